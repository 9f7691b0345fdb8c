"""The parser of a member's settings reads them as etcd does."""

import json
import re
import shutil
import subprocess
from random import Random

import pytest
from gauntlet.harness.settings.etcd_settings_parser import parse_flags, read_settings, same_value, variable_of
from support.needs import need


def test_a_flag_names_its_setting_and_keeps_its_words():
    words = [
        "-a=1=2",
        "--quota-backend-bytes",
        "-1",
        "--pre-vote",
        "x",
        "--own",
        "--experimental-memory-mlock",
    ]
    assert parse_flags(words) == [
        ("a", "1=2", ("-a=1=2",)),
        ("quota-backend-bytes", "-1", ("--quota-backend-bytes", "-1")),
        ("pre-vote", "true", ("--pre-vote",)),
        ("own", "true", ("--own",)),
        ("memory-mlock", "true", ("--experimental-memory-mlock",)),
    ]


def test_values_are_compared_by_their_meaning():
    assert all(same_value(*pair) for pair in [("0x10", "020"), ("0.3s", "300ms"), ("1", "true"), ("a", "a")])
    assert not any(same_value(*pair) for pair in [("010", "10"), ("1", "1s"), ("2", "true"), ("a", "b")])


@pytest.mark.parametrize(
    ("command", "flags", "expected"),
    [
        ("etcd {flags} --max-txn-ops 5", [], 5),
        ("etcd {flags} --max-txn-ops 5", ["--max-txn-ops=6"], 6),
        ("env ETCD_MAX_TXN_OPS=5 etcd {flags}", [], 5),
        ("env ETCD_MAX_TXN_OPS= ETCD_EXPERIMENTAL_MAX_TXN_OPS=5 etcd {flags}", [], 128),
        ("sh -c 'export ETCD_MAX_TXN_OPS=5; exec etcd {flags}'", [], 5),
        ("sh -c 'etcd {flags} --max-txn-ops=5'", ["--max-txn-ops=6"], 5),
        ("sh -c 'etcd {flags} --max-txn-ops=5 $@' sh", ["--max-txn-ops=6"], 6),
        ("sh -c 'etcd {flags} --max-txn-ops=$LIMIT'", [], None),
        ("sh -c 'etcd {flags}", [], 128),
    ],
)
def test_the_visible_words_of_a_command(command, flags, expected):
    assert read_settings(flags, command=command).integer("max-txn-ops", 128) == expected


@pytest.mark.parametrize("content", [None, b"- a list", b"a: [", b"\xff\x00"])
def test_a_config_file_that_cannot_be_read_leaves_everything_unknown(tmp_path, content):
    if content:
        (tmp_path / "etcd.yml").write_bytes(content)
    settings = read_settings(["--max-txn-ops=5"], {"ETCD_CONFIG_FILE": "etcd.yml"}, directory=tmp_path)
    assert settings.integer("max-txn-ops", 128) is None
    assert settings.compacts() is None


def test_flags_override_a_merged_config_file(tmp_path):
    (tmp_path / "etcd.yml").write_text("max-txn-ops: 4\nquota-backend-bytes: 8.589934592e+09")
    settings = read_settings(["--config-file=etcd.yml", "--max-txn-ops=5"], directory=tmp_path, merged=True)
    assert (settings.integer("max-txn-ops"), settings.integer("quota-backend-bytes")) == (5, 8 << 30)


NUMBERS = ["70000", "0x12345", "0777777", "0o654321", "1_000_000", "0b11110000111100001"]
TEXTS = {
    "max-request-bytes": NUMBERS,
    "quota-backend-bytes": [*NUMBERS, "-1", "+90000"],
    "pre-vote": ["true", "false", "0", "1", "T", "False"],
    "corrupt-check-time": ["0", "30s", "0.5m", "+1s500ms", ".01h", "2000000us"],
    "auto-compaction-retention": ["0", "00", "0s", "0h0m", "1", "09", "5m"],
    "feature-gates": ["CompactHashCheck=true", "CompactHashCheck=false", "InitialCorruptCheck=true"],
}
IN_A_FILE = {
    **TEXTS,
    "max-request-bytes": ["70000", "0x12345", "0777777", "1.048576e+07"],
    "quota-backend-bytes": ["-1", "1_000_000"],
    "pre-vote": ["true", "false", "no", "On"],
    "corrupt-check-time": ["0", "30000000000"],
    "auto-compaction-retention": ["'0'", "'1'", "5m"],
}
ADDRESSES = {
    "listen-client-urls": "unix://client:0",
    "advertise-client-urls": "unix://client:0",
    "listen-peer-urls": "unix://peer:0",
}


def draw_flags_and_variables(random):
    flags, env = [], {"TZ": "UTC"}
    for setting, texts in TEXTS.items():
        if random.random() < 0.3:
            env[variable_of(setting)] = random.choice([*texts, ""])
            continue
        for _ in range(random.randrange(3)):
            flag, text = random.choice(["-", "--"]) + setting, random.choice(texts)
            without_equals = [flag] if setting == "pre-vote" else [flag, text]
            flags += random.choice([[f"{flag}={text}"], without_equals])
    return flags, env


def logged_settings(flags, env, directory):
    command = [need("etcd"), *(f"--{name}={url}" for name, url in ADDRESSES.items()), *flags]
    with subprocess.Popen(command, cwd=directory, env=env, stderr=subprocess.PIPE, text=True) as etcd:
        try:
            return json.loads(next(line for line in etcd.stderr if "starting an etcd server" in line))
        finally:
            etcd.kill()


@pytest.mark.integration
@pytest.mark.parametrize("count", [16, pytest.param(400, marks=pytest.mark.nightly)])
def test_etcd_reads_generated_settings_alike(tmp_path, count):
    for seed in range(count):
        random = Random(seed)
        (directory := tmp_path / str(seed)).mkdir()
        flags, env = draw_flags_and_variables(random)
        if seed % 4 == 0:
            entries = {name: random.choice(IN_A_FILE[name]) for name in random.sample(list(IN_A_FILE), 4)}
            lines = (f"{name}: {text}\n" for name, text in (ADDRESSES | entries).items())
            (directory / "etcd.yml").write_text("".join(lines))
            if random.random() < 0.5:
                flags += ["--config-file", "etcd.yml"]
            else:
                env["ETCD_CONFIG_FILE"] = "etcd.yml"
        print(seed, flags, env)
        ours, logged = read_settings(flags, env, directory=directory), logged_settings(flags, env, directory)
        assert ours.integer("max-request-bytes", 1536 << 10) == logged["max-request-bytes"]
        assert ours.integer("quota-backend-bytes", 2 << 30) == logged["quota-backend-bytes"]
        assert ours.boolean("pre-vote", True) == logged["pre-vote"]
        assert f"{ours.seconds('corrupt-check-time', 0):g}s" == logged["corrupt-check-time-interval"]
        assert ours.compacts() == (logged["auto-compaction-retention"] != "0s")
        assert ours.feature("CompactHashCheck", False) == ("CompactHashCheck=true" in logged["feature-gates"])
        shutil.rmtree(directory)


@pytest.mark.nightly
@pytest.mark.parametrize("program", ["etcd", "etcd 3.4"])
def test_etcd_agrees_which_flags_take_the_next_word(program):
    def output(*arguments):
        done = subprocess.run([need(program), *arguments], capture_output=True, text=True, timeout=20)
        return done.stdout + done.stderr

    flags = set(re.findall(r"(?m)^  (--[a-z][\w-]+)", output("--help")))
    assert len(flags) > 50
    for flag in sorted(flags):
        said = output("--version", flag)
        if "not defined" not in said:
            (parsed,) = parse_flags([flag, "word"])
            assert (parsed.value == "word") == ("flag needs an argument" in said), flag
            assert not parsed.setting.startswith("experimental-")
