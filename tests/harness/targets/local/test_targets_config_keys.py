"""Every setting that is merged into a config file is one that the real releases read from there."""

import json
import re
import subprocess

import psutil
import pytest
import yaml
from gauntlet.harness.settings.etcd_settings_parser import variable_of
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.errors import TargetSpecError
from gauntlet.harness.targets.local.merge_config_file import WITHOUT_A_KEY, merged_config
from support.needs import need

CURRENT = pytest.param("etcd", marks=pytest.mark.integration)
OLDER = [pytest.param(f"etcd 3.{minor}", marks=pytest.mark.nightly) for minor in (6, 5, 4)]
KEYS = ["snapshot-catchup-entries", "experimental-snapshot-catchup-entries"]
KEYS += ["experimental-snapshot-catch-up-entries"]
SAMPLES = {"bool": "true", "time": "1.5s", "int": "7", "uint": "7"}  # by the beginning of a Go type


def output_of(*command):
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    return done.stdout + done.stderr


@pytest.mark.parametrize("release", [pytest.param("etcd", marks=pytest.mark.nightly), *OLDER])
def test_etcd_knows_the_key_and_the_type_of_every_flag(release, tmp_path):
    """etcd ignores an unknown key. It rejects a map as the value of a known one, and then names its type."""
    etcd, path = need(release), tmp_path / "etcd.yml"

    def complaint(text):
        never_starts = {"listen-peer-urls": "nowhere"}
        path.write_text(yaml.safe_dump(never_starts | yaml.safe_load(text)))
        return output_of(etcd, "--config-file", path)

    listed = set(re.findall(r"^\s+--([\w-]+)", output_of(etcd, "--help"), re.MULTILINE))
    listed.add("experimental-snapshot-catchup-entries")  # which the help of 3.5 lacks
    without_a_key, samples = set(), []
    for name in sorted(name for name in listed if not name.startswith("proxy")):  # a proxy is no member
        try:
            merged = merged_config({}, [f"--{name}=MAP"], {})
        except TargetSpecError:
            continue
        if found := re.search(r"of type ([a-z]+)", complaint(merged.replace("MAP", "{a: 1}"))):
            samples.append(f"--{name}={SAMPLES.get(found[1], 'word')}")
        elif "not defined" not in output_of(etcd, f"--{name}=1", "--version"):
            without_a_key.add(name)
    assert without_a_key == listed & set(WITHOUT_A_KEY)
    assert len(samples) > 50
    for flag in samples:
        assert "unmarshal" not in complaint(merged_config({}, [flag], {})), flag


def started_with(release, text, tmp_path, run, **options):
    """Returns a member that was started with this config file, and the fields that it has logged."""
    (path := tmp_path / "etcd.yml").write_text(f"heartbeat-interval: 20\nelection-timeout: 200\n{text}")
    given = TargetOptions(tmp_path / "m", nodes=1, proxied=False, flags=(f"--config-file={path}",), **options)

    async def start():
        async with create_target(f"etcd:{need(release)}", given) as target:
            member = target.members["m1"]
            return member, psutil.Process(member.pid).cmdline()

    member, command = run(start())
    line = next(line for line in member.log.read_text().splitlines() if "starting an etcd server" in line)
    return member, json.loads(line) | {"command": command}


@pytest.mark.parametrize("key", ["max-wals", *KEYS])
@pytest.mark.parametrize("release", [CURRENT, *OLDER[:2]])
def test_the_log_is_as_short_as_gauntlet_believes(release, key, tmp_path, run):
    member, logged = started_with(release, f"{key}: 7", tmp_path, run, short_log=True)
    assert logged["snapshot-catchup-entries"] <= 500
    assert member.log_entries == logged["snapshot-count"] + logged["snapshot-catchup-entries"]


@pytest.mark.integration
def test_a_variable_without_a_key_becomes_a_flag(tmp_path, run):
    env = {variable_of(setting): "9s" for setting in WITHOUT_A_KEY}
    _, logged = started_with("etcd", "", tmp_path, run, env=env)
    assert {"--raft-read-timeout=9s", "--raft-write-timeout=9s"} <= set(logged["command"])


@pytest.mark.parametrize("in_the_file", KEYS)
@pytest.mark.parametrize(("flag", "key"), [(KEYS[0], KEYS[0]), (KEYS[1], KEYS[2])])
def test_a_flag_replaces_every_spelling_of_the_catch_up_entries(in_the_file, flag, key):
    merged = yaml.safe_load(merged_config({in_the_file: 9}, [f"--{flag}=5"], {}))
    assert merged == {"enable-grpc-gateway": True, key: 5}
