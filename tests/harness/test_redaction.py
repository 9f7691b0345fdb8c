"""Credentials by their form, and in what a plan shows of itself."""

import base64
import json
import shlex

import pytest
from gauntlet.harness.engine.prepare import prepare
from gauntlet.harness.engine.recorder import Recorder, RunClock
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.plan import Plan, PlanError
from gauntlet.harness.records.lines import LineWriter
from gauntlet.harness.redaction import redact, redact_arguments, redact_logs, remember
from gauntlet.harness.transport.credentials import Credentials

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
