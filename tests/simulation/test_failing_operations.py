"""The action `fail` of episodes: what it leaves on the disk, what it excuses, and real etcd under it."""

import sys
from pathlib import PurePath
from random import Random

import pytest
from gauntlet.harness.analysis.member_logs import findings
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.records.rundir import RunDirectory, read_lines
from gauntlet.harness.text.member_log_parser import OPERATION_FAILED, PROCESS_ENDED, parse
from gauntlet.simulation.files import FileSystem, ProcessFiles
from porcupine.search import Verdict

FATAL = '{"level":"fatal","msg":"discovery failed"}'
NIL = "panic: runtime error: invalid memory address or nil pointer dereference"
SAVE = "storage.storage.Save"


def on_real_etcd(tier):
    def mark(test):
        linux = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
        return tier(linux(pytest.mark.needs("go")(pytest.mark.xdist_group("real etcd")(test))))

    return mark


def play(path, *episodes, **changes):
    values = {"target": "simulated:etcd:3.7.4", "workload": "sizes", "faults": "none", "clients": 2}
    return attempt(SIMULATED.changed(values | {"nodes": 1, "episodes": episodes} | changes), path)


def failures(outcome):
    return [fault for fault in RunDirectory(outcome.directory).faults() if fault["name"] == "fail"]


def test_a_later_sync_does_not_save_what_a_failed_one_has_lost():
    contents, path = set(), PurePath("/log")
    for seed in range(20):
        system = FileSystem(Random(seed), lambda _note: None)
        files = ProcessFiles(system, lambda: None)
        fd = files.open(path, create=True)
        files.pwrite(fd, b"a", 0)
        files.fsync(fd)
        files.pwrite(fd, b"b", 1)
        files.fail_sync(fd)
        files.pwrite(fd, b"c", 2)
        files.fsync(fd)
        contents.add(files.read(path))
    assert contents == {b"abc", b"a\0c"}


def test_a_sync_saves_only_what_was_written_before_it_began():
    contents, path = set(), PurePath("/log")
    for seed in range(20):
        system = FileSystem(Random(seed), lambda _note: None)
        files = ProcessFiles(system, lambda: None)
        fd = files.open(path, create=True)
        system.sync_names()
        files.pwrite(fd, b"a", 0)
        before = files.changes(fd)
        files.pwrite(fd, b"b", 1)
        files.fsync(fd, before)
        system.lose_power()
        contents.add(files.read(path))
    assert contents == {b"a", b"ab"}


@pytest.mark.parametrize(
    ("lines", "is_a_finding"),
    [
        ([OPERATION_FAILED, FATAL, "panic: failed to open database"], False),
        ([OPERATION_FAILED, NIL], True),
        ([OPERATION_FAILED, "fatal error: a goroutine spins"], True),
        ([FATAL, OPERATION_FAILED], True),
        ([OPERATION_FAILED, PROCESS_ENDED, FATAL], True),
    ],
)
def test_only_the_process_whose_operation_failed_may_give_up(lines, is_a_finding):
    assert bool([*findings("m1", parse(lines))]) == is_a_finding


@on_real_etcd(pytest.mark.integration)
def test_a_member_exits_over_its_log_and_refuses_a_defragmentation(tmp_path):
    outcome = play(
        tmp_path,
        f"sizes.put,trap=write:wal.encoder.flush+3:{SAVE},do=fail,seed=1",
        f"sizes.put,trap=sync:wal.WAL.sync+12:{SAVE},do=fail,then=power,seed=2",
        "sizes.defragment,trap=open:backend.backend.defrag+23:etcdserver.EtcdServer.Defragment,do=fail",
    )
    assert outcome.verdict is Verdict.VALID, outcome
    done = list(failures(outcome))
    assert [fault["evidence"]["proof"] for fault in done] == ["m1 ended"] * 2 + ["m1 went on, and was killed"]
    assert all(fault["effects"] == ["restart"] and fault["targets"] == ["m1"] for fault in done)
    lines = read_lines(RunDirectory(outcome.directory).history_file)
    errors = [
        line["error"] for line in lines if line.get("rpc") == "Maintenance/Defragment" and "error" in line
    ]
    assert "input/output error" in errors[0]["message"]


@on_real_etcd(pytest.mark.nightly)
def test_a_start_without_a_log_is_a_known_bug(tmp_path):
    episode = "lost-disk,at=follower,trap=sync:wal.Create+119:etcdserver.bootstrapNewWAL,do=fail"
    outcomes = (play(tmp_path / str(seed), episode, nodes=3, seed=seed) for seed in range(1, 10))
    symptoms = next(outcome.symptoms for outcome in outcomes if outcome.symptoms)
    assert [*map(str, symptoms)] == ["start without a log"]


@on_real_etcd(pytest.mark.nightly)
@pytest.mark.parametrize("stimulus", ["sizes.put", "sizes.compact", "sizes.defragment", "restart"])
def test_etcd_survives_a_failure_at_every_file_site_of_a_stimulus(stimulus, tmp_path):
    reached = play(tmp_path / "survey", stimulus).episodes[0].visits["leader"]
    sites = [site for site in reached if not site.startswith(("lock:", "select:"))]
    outcome = play(tmp_path / "run", *(f"{stimulus},trap={site},do=fail" for site in sites))
    assert (outcome.verdict, outcome.symptoms) == (Verdict.VALID, ()), outcome
    assert 2 * len(failures(outcome)) > len(sites)
