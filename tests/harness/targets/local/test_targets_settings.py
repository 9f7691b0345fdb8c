"""Members with production settings start and are found healthy, or the user is told what to change."""

from __future__ import annotations

import asyncio
import subprocess
from contextlib import closing

import pytest
import support
import yaml
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.targets import TargetError, TargetOptions, create_target
from gauntlet.harness.targets.local import containers
from gauntlet.harness.targets.local.member_flags import without_planned_variables
from gauntlet.harness.targets.local.merge_config_file import merged_config, read_config
from gauntlet.harness.tools.ports import PortPool
from support.docker_daemon import docker_daemon

QUICK = ("--heartbeat-interval=50", "--election-timeout=500")
QUOTA = b"etcd_server_quota_backend_bytes"


def nightly(*values):
    return pytest.param(*values, marks=pytest.mark.nightly)


@pytest.fixture
def url():
    with closing(PortPool()) as ports:
        yield f"http://127.0.0.1:{ports.take()}"


@pytest.fixture
def cluster(tmp_path):
    def cluster(spec, *flags, **options):
        options = {"nodes": 1, "proxied": False, "short_log": True, **options}
        return create_target(spec, TargetOptions(tmp_path / "members", flags=(*QUICK, *flags), **options))

    return cluster


@pytest.fixture
def script(tmp_path):
    def script(flags="", variables=""):
        path = tmp_path / "my-etcd"
        path.write_text(f'#!/bin/sh\n{variables} exec {support.etcd()} "$@" {flags}\n')
        path.chmod(0o755)
        return f"etcd:{path}"

    return script


async def started(target):
    async with target:
        target.check()
    return target


async def call(target, method, request):
    channel = target.wire(target.members["m1"].direct)
    try:
        return await channel.unary(f"/etcdserverpb.{method}", request.SerializeToString(), 10.0, ())
    finally:
        await channel.close()


@pytest.mark.integration
@pytest.mark.parametrize(
    ("source", "nodes", "tls"),
    [
        ("flag", 1, False),
        ("variable", 3, False),
        ("file", 3, True),
        nightly("flag", 3, True),
        nightly("file", 1, False),
        nightly("command", 3, False),
        nightly("shell", 3, False),
        nightly("node", 1, True),
    ],
)
def test_settings_arrive_with_http_on_another_port(source, nodes, tls, etcd, cluster, url, tmp_path, run):
    settings = {"listen-client-http-urls": url, "snapshot-count": 77, "quota-backend-bytes": 12345678}
    flags = [word for name, value in settings.items() for word in (f"--{name}", str(value))]
    spec, env, said = etcd, {}, []
    settings |= {"data-dir": str(tmp_path / "production"), "listen-client-urls": url}
    if source == "variable":
        flags, env = (
            [],
            {"ETCD_" + name.upper().replace("-", "_"): str(value) for name, value in settings.items()},
        )
    elif source in ("file", "node"):
        (tmp_path / "etcd.yml").write_text(yaml.safe_dump(settings))
        spec, flags = etcd if source == "file" else "reference", [f"--config-file={tmp_path}/etcd.yml"]
    elif source == "command":
        spec, flags = f"command:{support.etcd()} {{flags}} {' '.join(flags)}", []
    elif source == "shell":
        spec = f"command:sh -c 'exec {support.etcd()} {{flags}}'"
    flags += [
        "--max-request-bytes=4096",
        "--watch-progress-notify-interval=500ms",
        "--snapshot-catchup-entries=3",
    ]

    async def main():
        async with cluster(spec, *flags, env=env, nodes=nodes, tls=tls, say=said.append) as target:
            assert target.gateway is None
            for member in target.members.values():
                assert (await member.metric(QUOTA), member.log_entries) == (12345678, 80)
                assert member.version
                assert await member.wall_clock()
            with pytest.raises(RpcError, match="too large"):
                await call(target, "KV/Put", pb.PutRequest(key=b"k", value=bytes(5000)))

    run(main())
    assert not (tmp_path / "production").exists()
    assert any("own settings replace" in line for line in said) == (source in ("variable", "file", "node"))


@pytest.mark.integration
def test_a_hidden_flag_wins_over_the_short_log(cluster, script, run):
    target = run(started(cluster(script("--snapshot-count=10000 --snapshot-catchup-entries=9"), nodes=3)))
    for member in target.members.values():
        assert member.log_entries is None
        assert "conflicting" not in member.log.read_text()


@pytest.mark.integration
@pytest.mark.parametrize(
    ("flags", "variables", "nodes", "message"),
    [
        ("", "ETCD_NAME=mine", 1, "both ETCD_NAME and --name"),
        ("--listen-client-http-urls={}", "", 3, r"own settings name port \d+, which is in use"),
        ("--listen-client-urls={}", "", 1, r"m1 serves on port \d+, and not on"),
    ],
)
def test_a_hidden_obstacle_is_named(flags, variables, nodes, message, cluster, script, url, run, monkeypatch):
    monkeypatch.setattr("gauntlet.harness.targets.local.startup_log_diagnosis.FORWARDING_SECONDS", 0.0)
    with pytest.raises(TargetError, match=message):
        run(started(cluster(script(flags.format(url), variables), nodes=nodes)))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("spec", "flag", "message"),
    [
        ("reference", "--listen-client-urls={}", "leave --listen-client-urls out"),
        ("reference", "-listen-peer-urls={}", "leave --listen-peer-urls out"),
        ("reference", "--wal-dir=wal", "cannot share one --wal-dir"),
        ("reference", "--config-file=etcd.yml", "give its absolute path"),
        ("simulated", "--listen-client-urls={}", "leave --listen-client-urls out"),
        ("simulated", "--listen-client-http-urls={}", "one port for clients"),
        ("simulated", "--config-file=etcd.yml", "read no config file"),
    ],
)
def test_what_could_only_time_out_is_refused(spec, flag, message, cluster, url, tmp_path):
    with pytest.raises(TargetError, match=message):
        asyncio.run(started(cluster(spec, flag.format(url), nodes=3)))
    assert not list(tmp_path.rglob("m1.log"))


def test_a_proxy_leases_only_by_the_flag_that_confinement_refuses(cluster):
    target = cluster("proxy:reference", "-max-concurrent-streams", "5", "-experimental-leasing-prefix=x")
    assert target._flags == ["--max-concurrent-streams=5"]


def test_a_variable_reaches_a_simulated_member(cluster):
    target = asyncio.run(
        started(cluster("simulated", env={"ETCD_SNAPSHOT_COUNT": "77", "ETCD_NAME": "mine"}))
    )
    assert target.members["m1"].simulated.config.snapshot_count == 77


@pytest.mark.parametrize(
    ("text", "message"), [("a: [secret", r"not valid YAML \(line 1\)$"), ("- a", "must hold")]
)
def test_a_malformed_config_file(text, message, tmp_path):
    (tmp_path / "etcd.yml").write_text(text)
    with pytest.raises(TargetError, match=message):
        read_config("etcd.yml", tmp_path)


def test_flags_and_variables_override_a_config_file():
    entries = {
        "max-wals": 9,
        "max-txn-ops": 9,
        "experimental-corrupt-check-time": 9,
        "feature-gates": "A=true",
    }
    flags = ["--max-wals=1", "--pre-vote=1", "--corrupt-check-time=2s", "--feature-gates=B=true"]
    assert yaml.safe_load(merged_config(entries, flags, {"ETCD_MAX_TXN_OPS": "0x10", "TZ": "UTC"})) == {
        "max-wals": 1,
        "max-txn-ops": 16,
        "pre-vote": True,
        "corrupt-check-time": 2 * 10**9,
        "feature-gates": "A=true,B=true",
        "enable-grpc-gateway": True,
    }


@pytest.mark.integration
@pytest.mark.parametrize("alarm", ["NOSPACE", "CORRUPT"])
@pytest.mark.parametrize("program", ["etcd", nightly("reference")])
def test_health_minds_alarms_with_and_without_authentication(program, alarm, etcd, cluster, url, run):
    async def main():
        spec = etcd if program == "etcd" else program
        async with cluster(spec, f"--listen-client-http-urls={url}", "--bcrypt-cost=4") as target:
            member = target.members["m1"]
            await call(target, "Auth/UserAdd", pb.AuthUserAddRequest(name="root", password="root"))
            await call(target, "Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
            await call(
                target, "Maintenance/Alarm", pb.AlarmRequest(action="ACTIVATE", memberID=1, alarm=alarm)
            )
            assert await member.is_healthy(10.0) == (alarm == "NOSPACE")
            await call(target, "Auth/AuthEnable", pb.AuthEnableRequest())
            assert await member.is_healthy(10.0) == (alarm == "NOSPACE")
            assert await member.ask_version() == member.version

    run(main())


@pytest.mark.integration
def test_a_learner_is_healthy_while_it_has_a_leader(etcd, cluster, run):
    async def main():
        async with cluster(
            etcd, "--enable-grpc-gateway=false", "--strict-reconfig-check=false", spares=1
        ) as target:
            assert target.gateway is None
            leader, learner = target.members["m1"], target.spares["m2"]
            await call(
                target, "Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=[learner.peer_url], isLearner=True)
            )
            await learner.join(f"m1={leader.peer_url},m2={learner.peer_url}")
            async with asyncio.timeout(30):
                while not await learner.is_healthy():  # noqa: ASYNC110 - there is no event for it
                    await asyncio.sleep(0.05)
            await leader.kill()
            assert not await learner.is_healthy(0.3)

    run(main())


@pytest.mark.nightly
def test_an_image_with_variables_of_its_own(cluster, run):
    with docker_daemon():
        base = containers._image_of(str(support.etcd()), "etcd", print)
        variables = "ETCD_DATA_DIR=/data ETCD_NAME=mine ETCD_LISTEN_CLIENT_HTTP_URLS=http://127.0.0.1:2382"
        recipe = f"FROM {base}\nENV {variables}\n"
        image = subprocess.check_output(["docker", "build", "-q", "-"], input=recipe, text=True).strip()
        try:
            assert run(started(cluster(f"docker:{image}"))).versions["m1"]
        finally:
            subprocess.run(["docker", "rmi", "--no-prune", image], check=True)


def test_the_environment_of_a_deployed_member_does_not_lead_into_its_files(tmp_path):
    own = {"ETCD_WAL_DIR": "/srv/wal", "ETCD_LOG_OUTPUTS": "/srv/log", "ETCD_MAX_TXN_OPS": "200"}
    assert without_planned_variables(TargetOptions(tmp_path, env=own)).env == own
    deployed = TargetOptions(tmp_path, env=own | {"ETCD_DATA_DIR": "/srv/data"})
    assert without_planned_variables(deployed).env == {"ETCD_MAX_TXN_OPS": "200"}


def test_a_text_that_looks_like_a_number_is_merged_as_a_text():
    merged = yaml.safe_load(merged_config({}, ["--initial-cluster-token=123", "--max-wals=3"], {}))
    assert (merged["initial-cluster-token"], merged["max-wals"]) == ("123", 3)
