"""Commands and standing clusters, on one real member."""

import asyncio
import json
import os
import shlex
import signal
import subprocess
import sys

import pytest
from gauntlet.harness.cli.root import call
from gauntlet.harness.engine.progress import Observer
from gauntlet.harness.engine.steps import split_history_into_epochs
from gauntlet.harness.records.rundir import read_lines
from gauntlet.harness.testing import ClusterUnderTest, HarnessError, PlanError, RunFailed, Settings
from support import free_port
from support.needs import need

pytestmark = pytest.mark.integration

# Arguments: how many puts, and the exit code. It uses the endpoint that the member advertises.
CLIENT = """
import contextlib, http.client, json, os, sys, time

def post(url, path, body):
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=5)
    connection.request("POST", path, json.dumps(body))
    return json.load(connection.getresponse())

url = post(os.environ["ETCDCTL_ENDPOINTS"], "/v3/cluster/member/list", {})["members"][0]["clientURLs"][0]
for _ in range(int(sys.argv[1])):
    with contextlib.suppress(OSError, http.client.HTTPException):
        post(url, "/v3/kv/put", {"key": "YQ==", "value": "Yg=="})
        print("<" + "wrote>")
    time.sleep(0.02)
sys.exit(int(sys.argv[2]))
"""


def client(puts, code=0):
    return [sys.executable, "-S", "-c", CLIENT, str(puts), str(code)]


def writers(result):
    lines = map(json.loads, result.directory.history_file.read_text().splitlines())
    return {
        (each["process"], each.get("life", 0))
        for each in lines
        if "process" in each and each.get("rpc") == "KV/Put"
    }


def written_plan(folder, seconds, *names, quiet=0.1):
    phases = (
        f'[[phase]]\nquiet = {quiet}\n[[phase.fault]]\nname = "{name}"\nseconds = {seconds}\n'
        for name in names
    )
    (folder / "plan.toml").write_text("".join(phases))
    return str(folder / "plan.toml")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with ClusterUnderTest(
        Settings.of({"nodes": 1, "faults": "none", "seed": 1}), tmp_path_factory.mktemp("runs")
    ) as cluster:
        yield cluster


def test_a_failed_command_is_not_held_against_the_store(cluster, capsys):
    result = cluster.run(application=client(3, code=7), shared=False)
    assert [word for _, word, _ in result.record.parts.listed()] == ["valid", "valid", "failed"]
    assert writers(result) == {("app1", 0)}
    with pytest.raises(RunFailed, match="exit code 7"):
        result.check()
    assert "&lt;wrote&gt;" in result.directory.report_file.read_text()
    assert call(["recheck", str(result.directory.path)]) == 4
    assert "FAILED: app1 ended with exit code 7" in capsys.readouterr().out


def test_copies_take_faults_in_turn(cluster, tmp_path):
    plan = written_plan(tmp_path, 0.2, "app-kill", "app-pause", "app-cut", quiet=0.2)
    result = cluster.run(application=client(3000), copies=2, ready="output:wrote", phases=plan, duration=1)
    assert result.record.parts.store.verdict == "valid"
    assert [each["words"] for each in result.directory.faults()] == [
        "app1 killed",
        "app2 paused",
        "app1 cut off",
    ]
    assert result.record.faults["took_effect"] == 3
    assert not result.record.caveats, "the user chose this limit"
    assert writers(result) >= {("app1", 0), ("app2", 0)}
    assert [each["process"] for each in result.directory.read_members()["exits"]] == ["app1", "app1", "app2"]


@pytest.mark.parametrize(("quiet", "verdict"), [(0, "valid"), (600, "unknown")])
def test_faults_end_with_the_command(cluster, tmp_path, quiet, verdict):
    plan = written_plan(tmp_path, 600, "client-cut", quiet=quiet)
    result = cluster.run(application=client(1 if quiet else 40), phases=plan, ready="output:wrote")
    assert result.verdict == verdict
    assert result.record.faults["took_effect"] == (not quiet)


# Arguments: a file, and what it holds meanwhile. It reads until that file exists, and then fails.
JOB = (
    CLIENT.partition("url = ")[0]
    + """
url = os.environ["ETCDCTL_ENDPOINTS"]
if sys.argv[2] == "lease":
    post(url, "/v3/lease/grant", {"TTL": 600})
post(url, "/v3/kv/put", {"key": "YQ==", "value": "Yg=="})
print("ready")
while not os.path.exists(sys.argv[1]):
    post(url, "/v3/kv/range", {"key": "YQ=="})
    time.sleep(0.05)
sys.exit(7)
"""
)


@pytest.mark.parametrize(
    ("holds", "longest", "code", "stopped_after"),
    [("nothing", 600, 4, 0), ("nothing", 1, 0, 1), ("lease", 600, 0, 0.5)],
    ids=["a job is awaited", "but not for ever", "a service is stopped"],
)
def test_the_default_limit(cluster, tmp_path, monkeypatch, capsys, holds, longest, code, stopped_after):
    go = tmp_path / "go"

    def end_the_job_once_it_is_awaited(_observer, view):
        if view.phase.startswith("waiting for the command to end") and longest == 600:
            go.touch()

    monkeypatch.setattr(Observer, "phase", end_the_job_once_it_is_awaited)
    monkeypatch.setattr("gauntlet.harness.plan.COMMAND_FAULTS", "none")
    monkeypatch.setattr("gauntlet.harness.plan.SERVICE_SECONDS", 0.5)
    monkeypatch.setattr("gauntlet.harness.plan.AWAITED_SECONDS", longest)
    job = [sys.executable, "-S", "-c", JOB, str(go), holds]
    result = cluster.run(application=job, copies=2, ready="output:ready")
    assert (result.exit_code, result.results["stopped_after"]) == (code, stopped_after)
    assert "--duration" not in result.command

    assert call(["recheck", str(result.directory.path)]) == code
    verdict_line = capsys.readouterr().out.splitlines()[-1]
    said = f"stopped at the default limit of {stopped_after} s, and a longer --duration waits for it"
    for text in (verdict_line, result.report.read_text(), result.describe()):
        assert (said in text) == bool(stopped_after)


@pytest.mark.parametrize(
    ("values", "said"),
    [
        ({"application": ["sh", "-c", "echo oops; exit 2"]}, "exit code 2, and never connected.*oops"),
        ({"application": ["sleep", "60"], "ready_timeout": 0.1}, "did not connect.*ETCDCTL_ENDPOINTS"),
        ({"application": ["sleep", "60"], "ready": "exec:true", "duration": 0.5}, "never connected"),
    ],
)
def test_a_command_that_never_connects(cluster, values, said):
    with pytest.raises(HarnessError, match=said):
        cluster.run(**values)


def test_up_records_each_process_beside_a_workload(cluster):
    before = cluster.endpoints
    with cluster.up(workload="register", clients=2, rate=50) as up:
        assert up.endpoints == cluster.endpoints == before
        for _ in range(2):
            subprocess.run(client(2), env=os.environ | up.environment, check=True)
        assert cluster.call(cluster.target.members["m1"].is_healthy())
        with pytest.raises(PlanError, match="inside up"):
            cluster.run()
    up.result.check()
    assert len(writers(up.result)) == 2
    assert cluster.endpoints == before


@pytest.mark.parametrize("error", [KeyError, KeyboardInterrupt])
def test_a_block_that_raises_leaves_the_cluster_usable(cluster, error):
    with pytest.raises(error), cluster.up(faults="client-cut"):
        raise error
    assert error is KeyboardInterrupt or cluster.results[-1].verdict == "unknown"
    assert cluster.call(cluster.target.members["m1"].is_healthy(through_link=True))


def test_up_without_a_client_proves_nothing(cluster):
    async def scenario():
        async with cluster.up() as up:
            assert await cluster.acall(cluster.target.members["m1"].is_healthy())
        return up.result

    assert "no application was recorded" in asyncio.run(scenario()).record.undecided.reason


@pytest.mark.nightly
def test_gauntlet_up_gives_the_verdict_on_a_signal(tmp_path):
    command = [sys.executable, "-m", "gauntlet.harness", "up", "--nodes=1", "--faults=none"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as up:
        try:
            exported = next(line for line in up.stdout if line.startswith("export ")).split()[1]
            subprocess.run(["env", exported, *client(3)], check=True)
        finally:
            up.send_signal(signal.SIGTERM)
        assert "\nVALID" in up.stdout.read()
    assert up.returncode == 0


def test_a_large_history_of_an_application_becomes_epochs(cluster, monkeypatch):
    monkeypatch.setattr(split_history_into_epochs, "WHOLE_BYTES", 5000)
    result = cluster.run(application=client(80, code=7), shared=False)
    assert [each.verdict for each in result.record.epochs] == ["valid", "invalid"]
    assert [word for _, word, _ in result.record.parts.listed()] == ["valid", "valid", "failed"]
    assert (result.exit_code, result.results["stats"]["counts"]["put"]["ok"] >= 80) == (4, True)
    lines = read_lines(result.directory.history_file)
    assert sum("process" in each and each.get("rpc") == "KV/Put" for each in lines) == 80


# Takes a lock with a lease, which it lets expire, and writes under it before and after. Argument: the TTL.
LOSES_ITS_LOCK = """
lease=$(etcdctl lease grant "$0" | cut -d' ' -f2)
etcdctl put /leader me --lease "$lease"; etcdctl put /data/x 1
sleep 4.5
etcdctl put /data/x 2
"""


@pytest.mark.parametrize(
    ("ttl", "verdict"), [(2, "invalid"), pytest.param(60, "valid", marks=pytest.mark.nightly)]
)
def test_a_lock_is_followed_through_epochs(cluster, ttl, verdict):
    need("etcd 3.4")  # for its etcdctl
    command = ["sh", "-c", LOSES_ITS_LOCK, str(ttl)]
    result = cluster.run(application=command, locks=["/leader=/data"], epoch=1.8, shared=False)
    assert len(result.record.epochs) > 2
    assert result.verdict == verdict
    assert verdict == "valid" or result.record.explanation["code"] == "write-under-lost-lock"


# Watches at the fixed port of its first argument, and never again. It checks its other arguments.
WATCHES_ONCE = """
import contextlib, http.client, os, sys, time

port, addresses, host, first = sys.argv[1:]
assert "http://" + addresses == os.environ["ETCDCTL_ENDPOINTS"] == f"http://{host}:{first}"
connection = http.client.HTTPConnection("127.0.0.1", int(port))
connection.request("POST", "/v3/watch", '{"create_request": {"key": "YQ=="}}')
with contextlib.suppress(OSError, http.client.HTTPException):
    connection.getresponse().read()
time.sleep(600)
"""


def test_a_dead_watch_beside_a_writer_and_a_last_command(cluster, capsys):
    port = free_port()
    arguments = [str(port), "{etcd-addresses}", "{etcd-host}", "{etcd-port}"]
    result = cluster.run(
        application=[sys.executable, "-S", "-c", WATCHES_ONCE, *arguments],
        writer=shlex.join(client(3000)),
        verify='grep -c wrote "$GAUNTLET_RUN/application/writer.log" && exit 5',
        port=port,
        faults="compact-while-away,late-write",
        duration=0.5,
        recovery=0.1,
    )
    [application] = (check for check in result.record.checks if check.name == "application")
    assert [each["code"] for each in application.findings] == ["watch-not-resumed", "verify-failed"]
    assert "--verify ended with exit code 5" in application.findings[1]["text"]
    assert writers(result) == {("writer", 0)}
    assert result.record.faults["never_arose"] == {"late-write": "no --lock is declared"}
    assert call(["recheck", str(result.directory.path), "--lock", "/l=a", "--json"]) == 1
    assert "--lock=/l=a" in json.loads(capsys.readouterr().out)["command"]


def test_recovery_is_judged_when_a_plan_is_over_and_the_command_goes_on(cluster, tmp_path, monkeypatch):
    said, go, port = [], tmp_path / "go", free_port()

    def end_the_command_once_it_is_awaited(_observer, message):
        said.append(message)
        if message.startswith("waiting for the command to end"):
            go.touch()

    monkeypatch.setattr(Observer, "say", end_the_command_once_it_is_awaited)
    script = WATCHES_ONCE.replace("time.sleep(600)", f"while not os.path.exists('{go}'): time.sleep(0.05)")
    script = script.replace(
        "connection.getresponse().read()", "print(r := connection.getresponse()); r.read()"
    )
    plan = tmp_path / "plan.toml"
    plan.write_text('[[phase]]\nquiet = 0.3\n[[phase.fault]]\nname = "long-outage"\naway_seconds = 0.1')
    arguments = [str(port), "{etcd-addresses}", "{etcd-host}", "{etcd-port}"]
    command = [sys.executable, "-S", "-c", script, *arguments]
    result = cluster.run(application=command, port=port, phases=str(plan), recovery=0.5, ready="output:HTTP")
    assert any(line.startswith("the faults are over: app1 no longer watches a") for line in said)
    assert result.verdict == "valid", "a command that ends by itself owes nothing"
