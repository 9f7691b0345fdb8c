"""Credentials by their form, and in what a plan shows of itself."""

import base64
import itertools
import json
import random
import shlex
import string

import pytest
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.engine.recorder import Recorder, RunClock
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.plan import Plan, PlanError
from gauntlet.harness.records.json_lines import LineWriter
from gauntlet.harness.text.redaction import (
    redact,
    redact_arguments,
    redact_bytes,
    redact_json,
    redact_logs,
    remember,
    remember_arguments,
)
from gauntlet.harness.transport.load_credentials import Credentials

SECRET = "s3cr3t,Xy"


@pytest.mark.parametrize(
    "form",
    [
        "kine --endpoint postgres://app:{}@db:5432/kine --listen 1",
        "kine --endpoint 'mysql://app:{}@tcp(db:3306)/kine'",
        "redis://:{}@db",
        "endpoints:root:{}@localhost:2379",
        "endpoints:https://root:{}@localhost:2379",
        "host=db password={} dbname=kine",
        "https://db/?access_token={}&x=1",
        *("ETCD_ROOT_PASSWORD={}", "m2:MYSQL_PWD={}", "AWS_SECRET_ACCESS_KEY={} run", "DB_PASS='{}'"),
        *(
            "MY_AUTH_TOKEN={}",
            "TLS_PRIVATE_KEY={}",
            "X-Vault-Token: {}",
            "ETCDCTL_USER=root:{}",
            'password = "{}"',
        ),
        *("etcdctl --user root:{} get a", "etcdctl --user=root:{}", "curl -u 'root:{}' x"),
        *("curl -fsSu root:{} x", "http --auth root:{} x", "app --password $'{}'"),
        *("app --password {} --v", 'app --db-password "{}"', "app --api-key={}; true"),
        '{{"msg":"deleted a simple token","token":"{}"}}',
        '{{"body":"{{\\"password\\": \\"{}\\"}}"}}',
        "-----BEGIN EC PRIVATE KEY-----\n{}\n-----END EC PRIVATE KEY-----\n",
    ],
)
def test_a_secret_is_known_by_its_form(form):
    assert redact(form.format(SECRET)) == form.format("REDACTED")


@pytest.mark.parametrize("token", ["AbCdEfGhIjKlMnOp.42", "eyJhbGciOiJIUzI1NiJ9.eyJ1IjoxfQ.c2ln-_"])
def test_so_is_a_token(token):
    assert redact(f"invalid auth token {token}, it says") == "invalid auth token REDACTED, it says"


@pytest.mark.parametrize(
    "text",
    [
        "--auth-token=jwt,sign-method=HS256,priv-key=/keys/a --auth-token-ttl=3 --initial-cluster-token=x",
        "ETCD_AUTH_TOKEN=simple ALLOW_EMPTY_PASSWORD=yes PWD=/home MAX_PASS=3",
        "--bypass=cache --password-file /run/pw",
        'sh -c "app --password $DB_PASSWORD" --token {name} --password --verbose',
        "docker run --user 1000:1000 etcd:3.7@sha256:abc",
        "proxy:grpc@3.7.4:endpoints:http://a:2379,http://b:2379",
        "etcdserver: authentication failed, invalid user ID or password",
        "app -token-ttl 5 -auth-token simple --no-password host --private-key ~/.ssh/id -u http://a:1",
        "ssh user@host ssh://Deploy7x@host git+ssh://git@host postgres://app@db docker://etcd@sha256:abc",
        "cannot get a token: context deadline exceeded; authorization: denied for this user",
        '{"auth-token":"simple","key":"/a/token","password":null,"secret":{"a":1},"user":"a:b"}',
        "--- PASS: TestPut (0.01s)",
        "open /run/secrets/password: permission denied",
        "docker:example/vault-secret:1.2 -v secret:/mnt endpoints:token:2379",
    ],
)
def test_what_only_looks_like_one_stays(text):
    assert redact(text) == text
    assert "$" in text or redact_arguments(text.split()) == tuple(text.split())


@pytest.mark.parametrize("secret", ["$ecret-1", "-secret-1", "simple,secret", "123/secret"])
def test_how_a_secret_begins_does_not_matter(secret):
    assert redact_arguments([f"A_TOKEN={secret}", "--password", secret])[::2] == (
        "A_TOKEN=REDACTED",
        "REDACTED",
    )


NAMES = [
    *(
        "password",
        "etcd-password",
        "providers.etcd.password",
        "DB_PASSWORD",
        "dbPassword",
        "passwd",
        "db-pass",
    ),
    *("token", "auth_token", "X-Api-Key", "apiKey", "client_secret", "secret-access-key", "mysql_pwd"),
]
IN_TEXT = [
    *(
        "app -NAME VALUE -v",
        "app --NAME  VALUE",
        "app -NAME=VALUE -v",
        "app --NAME 'VALUE'",
        'a -NAME "VALUE"',
    ),
    *("app --NAME \\\n  VALUE", "env NAME=VALUE app", "https://h/?NAME=VALUE&a=1", "Server=h;NAME=VALUE;a=1"),
    *("{'NAME': 'VALUE', 'a': 1}", "{b'NAME': b'VALUE'}", '{"NAME" : "VALUE"}', r'"{\"NAME\":\"VALUE\"}"'),
    *("f(NAME='VALUE')", "env['NAME'] = 'VALUE'", "[('NAME', 'VALUE')]", "['app', '-NAME', 'VALUE', '-v']"),
    *("NAME: VALUE", "a:\n  - NAME: VALUE # mine\n  - b: c", "NAME: 'VALUE'", "a: {NAME: VALUE, b: c}"),
    *("NAME: |\n  VALUE\nb: c", "- name: NAME\n  value: VALUE\n", '{"name": "NAME", "value": "VALUE"}'),
    *("12:00 got NAME: VALUE", "{User:a NAME:VALUE}", 'NAME:"VALUE"', "NAME = VALUE\n", "<NAME>VALUE</NAME>"),
    "é İ \udcff NAME=VALUE",
]
WITHOUT_A_NAME = [
    *(f"{scheme}://VALUE@host:1/a" for scheme in ("nats", "https", "redis", "amqps", "git+https")),
    *("https://VALUE:x-oauth-basic@host", "https://VALUE:@host", "http://a:VALUE@m1:1,http://a:VALUE@m2:1"),
    *(
        "--dsn=app:VALUE@tcp(db)/kine",
        "sshpass -p VALUE ssh a@b",
    ),
    *(
        "a -user root:VALUE b",
        "a --etcd.user=root:VALUE",
        "['curl', '-u', 'root:VALUE']",
        "sent Bearer VALUE",
    ),
    *(
        header.replace("VALUE", f"{scheme}VALUE")
        for scheme in ("", "Bearer ", "basic ", "Token ", "ApiKey ", "SSWS ", "AWS4-HMAC-SHA256 ", "custom ")
        for header in (
            *("Authorization: VALUE", "curl -H 'Proxy-Authorization: VALUE' h", "HTTP_AUTHORIZATION=VALUE"),
            *('{"authorization": "VALUE"}', "(('authorization', 'VALUE'),)", "map[Authorization:[VALUE]]"),
        )
    ),
]


def generated_secrets(count):
    draws = random.Random(1)
    characters = string.ascii_letters + string.digits + "-_.~+"
    return ["".join(["X7", *draws.choices(characters, k=draws.randint(6, 40)), "q"]) for _ in range(count)]


def test_every_name_in_every_spelling():
    forms = [form.replace("NAME", name) for form, name in itertools.product(IN_TEXT, NAMES)] + WITHOUT_A_NAME
    wrong = {
        form: redacted
        for form, secret in zip(forms, generated_secrets(len(forms)), strict=True)
        if (redacted := redact(form.replace("VALUE", secret))) != form.replace("VALUE", "REDACTED")
    }
    assert not wrong


def test_every_name_in_a_list_of_arguments():
    forms = [["-NAME", "VALUE"], ["--NAME", "VALUE"], ["-NAME=VALUE"], ["NAME=VALUE"], ["--env=NAME=VALUE"]]
    lists = [[word.replace("NAME", name) for word in form] for form in forms for name in NAMES]
    lists += [["-user", "a:VALUE"], ["--etcd-user=a:VALUE"], ["sshpass", "-p", "VALUE"]]
    for words, secret in zip(lists, generated_secrets(len(lists)), strict=True):
        given = ["app", *(word.replace("VALUE", f"{secret} 'a&b") for word in words), "-v"]
        expected = ["app", *(word.replace("VALUE", "REDACTED") for word in words), "-v"]
        assert redact_json(given) == list(redact_arguments(given)) == expected


@pytest.mark.parametrize(
    ("form", "secret"),
    [
        ("password: {}\nuser: a", "two words; and & more"),
        ('{{"password": "{}", "a": "b"}}', r"say \"this\" \\"),
        ('{{"password": {}}}', "271828"),
        ("Authorization: Digest {}", 'username="a", nonce="b c", response="d"'),
        ("Authorization: Token {}", "swordfish"),
        ('{{"/db/password":"{}', "cut-off"),
        ("/db/password: {}", "{hunter22"),
        ("nats://{}@host", "swordfish"),
        ("Set-Cookie: {}", "id=a1b2; Path=/"),
    ],
)
def test_a_secret_of_any_shape_goes_whole(form, secret):
    assert redact(form.format(secret)) == form.format("REDACTED")


def test_a_field_of_a_record_is_known_by_its_name():
    kept = {"ttl": "5", "token": "", "revoke-token": "revoke-token needs users", "members": ["m1"]}
    assert redact_json({"api_token": "a b", **kept}) == {"api_token": "REDACTED", **kept}


def test_a_longer_name_is_another_option():
    for name, end in itertools.product(NAMES, ("-file", "_ttl", ".path", "-stdin")):
        words = (f"--{name}{end}", "value", f"-{name}{end}=value", f"{name}{end}:", "value")
        assert redact_arguments(words) == words
        assert redact(" ".join(words)) == " ".join(words)


USABLE = (
    "gauntlet run --target etcd:/home/WORD/.cache/WORD/etcd --out WORD/run --prefix /WORD/a-WORD"
    " --flag=--endpoint=WORD://db/WORD?a=1 -- ./WORD.sh WORD_test"
)


@pytest.mark.parametrize(
    "word",
    ["postgres", "gauntlet", "etcd", "root", "123456", "2718281", "swordfish", "my-project", "Billing"],
)
def test_a_password_that_reads_like_a_name_leaves_paths_and_keys(monkeypatch, word):
    monkeypatch.setenv("DB_PASSWORD", word)
    words = tuple(USABLE.replace("WORD", word).split())
    assert redact_arguments(words) == words
    assert redact_bytes(line := " ".join(words).encode()) == line


@pytest.mark.parametrize(
    "word", ["INVALID", "unknown", "register", "reference", "client-cut", "restart", "271828"]
)
def test_our_own_words_and_numbers_are_removed_from_logs_only(monkeypatch, word):
    monkeypatch.setenv("DB_PASSWORD", word)
    assert redact_arguments(["app", word]) == ("app", word)
    assert redact_json({"effects": [word]}) == {"effects": [word]}
    assert redact_bytes(f"it is {word}.".encode()) == b"it is " + b"*" * len(word) + b"."


def test_the_name_of_the_working_directory_stays_in_paths(monkeypatch, tmp_path):
    (folder := tmp_path / "app2go").mkdir()
    monkeypatch.chdir(folder)
    remember("app2go")
    assert redact(f"{folder}/run has app2go") == f"{folder}/run has REDACTED"


@pytest.mark.parametrize("secret", ["swordfish", "my-little-pony", "hunter22", SECRET])
@pytest.mark.parametrize("form", ["{}", "it is {}.", "--pin={}", "a -p{}", "u:{}@h", "\x1b[1m{}", r"a\n{}"])
def test_a_secret_of_the_environment_is_removed_where_it_stands_alone(monkeypatch, secret, form):
    monkeypatch.setenv("DB_PASSWORD", secret)
    assert Plan(f"command:store {form.format(secret)}").redacted().target.endswith(form.format("REDACTED"))


def test_one_that_looks_like_nothing_else_is_removed_everywhere(monkeypatch):
    monkeypatch.setenv("DATABASE_URL", "postgres://app:hunter22@db/app")
    remember_arguments([])
    assert redact("postgres://db/hunter22/xhunter22x") == "postgres://db/REDACTED/xREDACTEDx"


def test_nor_how_a_shell_quotes_it():
    line = r"a --password '$ecret' --token=-x -uadmin:pw B_PASS=two\ words endpoints:http://u:1/x@h:1"
    assert redact(line) == (
        "a --password 'REDACTED' --token=REDACTED -uadmin:REDACTED B_PASS=REDACTED"
        " endpoints:http://u:REDACTED@h:1"
    )


def test_an_exported_secret_is_known_to_whoever_starts_a_target(monkeypatch, tmp_path):
    monkeypatch.setenv("MY_PASSWORD", SECRET)
    prepare(Plan(), tmp_path)
    assert redact(f"it is {SECRET}") == "it is REDACTED"


def test_an_argument_is_a_secret_as_a_whole_and_is_known_from_then_on():
    words = ["app", "--password", "two words", "-u", "me:it's mine", "A_TOKEN=x y", "--name", "a b"]
    assert shlex.join(redact_arguments(words)) == (
        "app --password REDACTED -u me:REDACTED A_TOKEN=REDACTED --name 'a b'"
    )
    assert redact("tried two words, two%20words and it's mine") == "tried REDACTED, REDACTED and REDACTED"


def test_a_log_keeps_its_length_and_its_writer(tmp_path):
    remember("pässword-1")
    log, before = tmp_path / "m1.log", b"\xff\n" * 600_000 + "got pässword-1 here\n".encode()
    with log.open("ab", buffering=0) as writer:
        writer.write(before)
        redact_logs([log, tmp_path / "gone.log"])
        writer.write(b"more\n")
    assert log.read_bytes() == before.replace("pässword-1".encode(), b"*" * 11) + b"more\n"


def test_a_key_in_place_of_its_path_is_not_printed():
    key = f"-----BEGIN PRIVATE KEY-----\n{SECRET}\n-----END PRIVATE KEY-----"
    with pytest.raises(HarnessError, match="name of a file") as raised:
        Credentials.read(environment={"ETCDCTL_CERT": key, "ETCDCTL_KEY": key})
    assert SECRET not in str(raised.value)


PLAN = Plan(f"command:kine --endpoint postgres://u:{SECRET}@db {{port}}", env=(f"A_PASSWORD={SECRET}", "B=c"))


def test_a_repeat_command_has_a_stand_in_and_does_not_run_with_it(tmp_path):
    assert "u:REDACTED@db {port}' --seed 1 --env=A_PASSWORD=REDACTED --env=B=c" in PLAN.command()
    with pytest.raises(PlanError, match="--target has REDACTED in place of a secret"):
        prepare(PLAN.redacted(), tmp_path)


def test_a_hunt_saves_no_secret_and_goes_on_when_it_is_given_again(tmp_path):
    given = {"target": PLAN.target, "env": PLAN.env, "first": 1}
    hunt = HuntDirectory.create(tmp_path, {"given": given, "seconds": 1, "settings": []})
    hunt.note(Outcome(PLAN, failed="it failed"))
    hunt.extend(1)
    hunt.write_index(hunt.findings())
    hunt.close()
    assert not [path for path in tmp_path.iterdir() if SECRET in path.read_text()]
    for again, plan in ((None, PLAN.redacted()), (given, PLAN)):
        (hunt := HuntDirectory(tmp_path, again)).close()
        assert (hunt.asked["given"]["target"], hunt.outcomes[0].plan) == (plan.target, plan)


def test_a_hunt_of_an_earlier_release_keeps_the_secret_that_it_has(tmp_path):
    asked = {"given": {"target": PLAN.target, "env": PLAN.env, "first": 1}, "seconds": 1, "settings": []}
    (tmp_path / "hunt.json").write_text(json.dumps(asked))
    for _ in range(2):
        hunt = HuntDirectory(tmp_path)
        hunt.extend(1)
        hunt.note(Outcome(PLAN))
        hunt.close()
    assert (hunt.asked["given"]["target"], hunt.outcomes[0].plan) == (PLAN.target, PLAN)


def test_the_history_keeps_what_checks_need_of_a_secret(tmp_path):
    recorder = Recorder(writer := LineWriter(tmp_path / "history"), RunClock())
    hashed = base64.b64encode(b"$2a$10$" + b"x" * 53).decode()
    passwords = [SECRET, "other", SECRET, "", "x" * 72, "x" * 80]
    for password in passwords:
        recorder.write({"rpc": "Auth/UserAdd", "request": {"password": password, "hashedPassword": hashed}})
    recorder.pending[1] = {"rpc": "Auth/Authenticate", "request": {"password": SECRET}}
    recorder.write({"rpc": "Auth/Authenticate", "request": {}, "response": {"token": "opaque-token"}})
    writer.close()
    text = (tmp_path / "history").read_text() + json.dumps(recorder.cut_off())
    assert not [secret for secret in (SECRET, "other", "xxx", hashed, "opaque-token") if secret in text]
    saved = [json.loads(line)["request"]["password"] for line in text.splitlines()[: len(passwords)]]
    assert saved[0] == saved[2] != saved[1]
    assert (saved[3], len(saved[4]), len(saved[5]), saved[5][:72]) == ("", 72, 73, saved[4])
    assert redact("a log has opaque-token") == "a log has REDACTED"
