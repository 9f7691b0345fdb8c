"""Real etcd in the simulator."""

import asyncio
import json
import re
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.cli.root import call
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.hunt.draw import with_seed
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.plan import SIMULATED, Plan
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.base import MemberDied
from gauntlet.harness.targets.instrumented_etcd.build import SERVER, Build
from gauntlet.harness.targets.instrumented_etcd.go_stdlib_overlay import SOURCES
from gauntlet.harness.tools.machine_load import cores
from gauntlet.simulation import simulated_cluster
from gauntlet.simulation.etcd import protocol
from gauntlet.simulation.etcd.disk import copy_out
from gauntlet.simulation.etcd.sockets import _MEASURED
from porcupine.search import Verdict
from support import tiers

pytestmark = [
    pytest.mark.integration,
    pytest.mark.needs("go"),
    pytest.mark.skipif(sys.platform != "linux", reason="needs Linux"),
    pytest.mark.xdist_group("real etcd"),
]
TARGET = "simulated:etcd:3.7.4"
SEEDS, REPEATED = tiers.count(20, 200), tiers.count(4, 20)
PLANTED = """
	if string(r.Key) == "loop" {
		for {
		}
	}
	for string(r.Key) == "poll" {
		s.LeaderChangedNotify()
	}
"""


def test_the_go_files_are_formatted():
    root = subprocess.check_output(["go", "env", "GOROOT"], text=True).strip()
    assert subprocess.check_output([Path(root, "bin/gofmt"), "-l", SOURCES]) == b""


@pytest.mark.nightly
def test_the_go_files_are_vetted():
    with Build("3.7.4", simulated=True).module() as (go, flags):
        go("vet", *flags, "./...")
        go("vet", *flags, *(f"hooks/{name}.go" for name in ("realtime", "locks", "coverage")))


def test_a_seed_replays_and_a_dump_does_not_change_it(tmp_path, capsys):
    options = f"--target {TARGET} --seed 1 -w kv --faults power,clock,stalled-disk --lock-delays 30%"
    assert call(["simulate", *options.split(), "-v", "--out", str(tmp_path / "a")]) == 0
    assert re.search(r"instrumented etcd 3\.7\.4 .* lock delays at \d\d+ sites", capsys.readouterr().out)
    [run] = (tmp_path / "a").iterdir()
    assert call(["replay", str(run), "--dump-at", "100ms", "--out", str(tmp_path / "elsewhere")]) == 0
    [dump] = tmp_path.glob("elsewhere/*/members/m1.goroutines-0.1s.txt")
    assert "etcdserver.(*EtcdServer).run" in dump.read_text()
    assert (dump.parent / "m1.log").read_bytes() == (run / "members/m1.log").read_bytes()


def test_a_member_that_starts_while_its_log_is_held_goes_on_afterwards(tmp_path):
    async def main():
        async with create_target(TARGET, TargetOptions(tmp_path, nodes=1, seed=1)) as cluster:
            member = cluster.members["m1"]
            await member.kill()
            await member.hold_log(True)
            await member.restart()
            await asyncio.sleep(0.5)
            assert not await member.is_healthy()
            await member.hold_log(False)
            await cluster.wait_healthy(5)

    asyncio.run(main())


def test_a_vacant_learner_and_pings_take_few_steps(tmp_path, monkeypatch):
    steps, step = [], protocol.Child.step
    monkeypatch.setattr(protocol.Child, "step", lambda child, data: steps.append(data) or step(child, data))

    async def main():
        options = TargetOptions(tmp_path, nodes=1, seed=1)
        async with create_target(TARGET, options) as target, target.connect("10.0.0.1:2379", 9) as client:
            request = pb.MemberAddRequest(peerURLs=["http://10.9.9.9:1"], isLearner=True)
            await client.call("/etcdserverpb.Cluster/MemberAdd", request)
            await asyncio.sleep(5)
            steps.clear()
            for _ in range(20):
                await client.status()
                await asyncio.sleep(1)

    asyncio.run(main())
    assert len(steps) < 900, "it takes 1,300 if every refusal is prompt"
    moments = [protocol.STEP.unpack_from(data)[0] / 1e9 for data in steps]
    waits = [moments[at] - moments[at - 1] for at, data in enumerate(steps) if _MEASURED in data]
    assert waits, "grpc-go has another ping now"
    assert max(waits) > 0.02, "the response to a ping waits for a timer, which is longer than a round trip"
    assert "dropped internal Raft message" not in (tmp_path / "m1.log").read_text()


def test_the_simulated_disk_sees_every_write(tmp_path):
    def content(folder):
        return {path.relative_to(folder): path.is_file() and path.read_bytes() for path in folder.rglob("*")}

    async def work():
        options = TargetOptions(tmp_path, seed=2, short_log=True)
        async with create_target(TARGET, options) as target, target.connect("10.0.0.1:2379", 9) as client:
            await target.members["m3"].kill()
            await asyncio.sleep(5)
            for number in range(220):
                await client.put(b"%d" % number, b"v" * 300)
            await client.defragment()
            await target.members["m3"].restart()
            await asyncio.sleep(35)  # old files are purged
            assert await target.members["m3"].received_snapshots()
            for name, member in target.members.items():
                copy_out(member.simulated.files, tmp_path / "copy")
                assert content(tmp_path / "copy") == content(tmp_path / f"{name}.data")

    asyncio.run(work())


def test_a_full_send_buffer_blocks_a_writer_within_a_step(monkeypatch):
    """Otherwise a leader encodes its whole backlog in one step, and looks like an endless loop."""
    value, send_buffer = b"v" * 500_000, 4 << 20
    step, totals = protocol.Child.step, []

    def counted(child, data):
        frames, due = step(child, data)
        written = Counter()
        for kind, socket, _, payload in frames:
            if kind == b"W":
                written[socket] += len(payload)
        totals.extend(written.values())
        return frames, due

    async def work():
        async with simulated_cluster(3, 1, etcd="3.7.4") as cluster:
            await cluster.kill("m3")
            await asyncio.sleep(5)
            for number in range(24):
                await cluster.client("m1").put(b"%d" % number, value)
            await cluster.restart("m3")
            await cluster.healthy()
            return await cluster.client("m3").get(b"23")

    monkeypatch.setattr(protocol.Child, "step", counted)
    assert asyncio.run(work()).kvs[0].value == value
    largest_message = 1 << 20
    assert send_buffer <= max(totals) <= send_buffer + largest_message


@pytest.mark.parametrize(("flags", "kept"), [([], 1), (["--unsafe-no-fsync"], 0)])
def test_power_loss_keeps_a_write_only_if_etcd_syncs(flags, kept):
    async def survives(seed):
        try:
            async with simulated_cluster(1, seed, etcd="3.7.4", flags=flags) as cluster:
                await cluster.client().put(b"k", b"v")
                await cluster.lose_power(cluster.leader)
                await cluster.restart("m1")
                await cluster.healthy()
                return (await cluster.client().get(b"k")).count
        except MemberDied:
            return 0

    assert all(asyncio.run(survives(seed)) for seed in range(4)) == kept


@pytest.mark.nightly
@pytest.mark.parametrize("release", ["3.7.4", "3.6.17", "3.5.36"])
def test_seeds_repeat_in_another_directory_on_busy_cores(release, tmp_path):
    plan = replace(SIMULATED, target=f"simulated:etcd:{release}", faults="all")

    async def runs(folder, jobs):
        free = asyncio.Semaphore(jobs)

        async def run(seed):
            async with free:
                outcome = await workers.attempt(with_seed(plan, seed), folder / str(seed))
            assert outcome.digest, outcome
            files = [*outcome.directory.glob("*.jsonl"), *outcome.directory.glob("members/*.log")]
            return outcome.digest, {file.name: hash(file.read_bytes()) for file in files}

        async with Workers(jobs) as workers:
            return await asyncio.gather(*map(run, range(1, 1 + REPEATED)))

    first = asyncio.run(runs(tmp_path / "a", cores()))
    assert asyncio.run(runs(tmp_path / "another" / "directory", 4 * cores())) == first
    assert len({digest for digest, _ in first}) == REPEATED


@pytest.mark.nightly
@pytest.mark.gauntlet_seeds(SEEDS, target=TARGET)
def test_many_seeds_find_nothing_new(gauntlet_campaign):
    gauntlet_campaign.check()
    assert gauntlet_campaign.runs == SEEDS


@pytest.mark.nightly
@pytest.mark.parametrize("programs", ["3.6.17,3.7.4,reference", "3.5.36,3.5.36,3.5.36,3.6.17"])
def test_mixed_members_are_upgraded(programs, tmp_path):
    plan = replace(SIMULATED, target=f"simulated:etcd:{programs}", workload="kv", faults="upgrade")
    outcome, again = (attempt(plan, tmp_path / name) for name in "ab")
    assert (outcome.verdict, outcome.digest) == (Verdict.VALID, again.digest)
    assert " went from " in (tmp_path / "a/faults.jsonl").read_text()


@pytest.mark.nightly
def test_locks_are_delayed_in_real_time(tmp_path):
    plan = Plan("etcd:3.6.17", workload="kv", faults="kill", duration=4, clients=6, lock_delays="30%")
    assert attempt(plan, tmp_path).verdict is Verdict.VALID
    assert len(json.loads((tmp_path / "plan.json").read_text())["delayed_at"]) > 10


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    """The server of a release, with an uncommitted patch."""
    root = tmp_path_factory.mktemp("etcd")
    with Build("3.7.4").module() as (go, _):
        source = Path(go("list", "-m", "-f", "{{.Dir}}", SERVER).strip())
    subprocess.run(["cp", "-r", "--no-preserve=mode", source, root / "server"], check=True)
    module, server = root / "server/go.mod", root / "server/etcdserver/v3_server.go"
    module.write_text(re.sub(r".*=> \..*\n", "", module.read_text()))
    for command in ("init", "add .", "-c user.name=t -c user.email=t@example.com commit -m release"):
        subprocess.run(["git", *command.split()], cwd=root, check=True, capture_output=True)
    server.write_text(re.sub(r"(func \(s \*EtcdServer\) Put\(.*)\n", rf"\1{PLANTED}", server.read_text()))
    return root


@pytest.mark.nightly
@pytest.mark.parametrize("key", [b"loop", b"poll"])
def test_a_goroutine_that_spins_is_reported_with_its_stack(checkout, key, monkeypatch):
    monkeypatch.setattr(protocol, "SPIN_SECONDS", 2.0)
    logs = []

    async def work():
        async with simulated_cluster(1, etcd=str(checkout)) as cluster:
            await asyncio.gather(cluster.client(timeout=60).put(key, b""), return_exceptions=True)
            logs.append(cluster.log("m1"))

    with pytest.raises(MemberDied, match="a goroutine spins"):
        asyncio.run(work())
    assert "(*EtcdServer).Put" in logs[0].partition("fatal error: a goroutine spins")[2]


@pytest.mark.nightly
def test_a_hunt_lists_the_lines_of_a_patch_that_it_missed(checkout, tmp_path, capsys):
    options = "--since HEAD --for 1s --first 1 -w kv --faults kill --nodes 1 --rate 30"
    assert (
        call(["hunt", "--target", f"simulated:etcd:{checkout}", *options.split(), "--out", str(tmp_path)])
        == 0
    )
    said = capsys.readouterr().out
    assert re.findall(r"not reached: server/etcdserver/v3_server.go:\d+: (.*)", said) == [
        "for {",
        "s.LeaderChangedNotify()",
    ]
    assert "2 of 4 changed lines" in said


@pytest.mark.nightly
@pytest.mark.parametrize(
    "chosen", ["--case kv.put_then_get", "--case *_a_crash_after_a_commit", "--random 200"]
)
def test_conformance_lists_the_lines_of_a_patch_that_it_missed(checkout, chosen, capsys):
    options = f"--since HEAD --seed 1 {chosen}"
    assert call(["conformance", "--target", f"etcd:{checkout}", *options.split()]) == 0
    assert "2 of 4 changed lines" in capsys.readouterr().out
