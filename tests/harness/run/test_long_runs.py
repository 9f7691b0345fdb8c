"""Long runs are checked in epochs; killed ones, and those that fill the disk, up to where they came."""

import errno
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from dataclasses import replace

import pytest
import support
from gauntlet.api.messages import mvccpb
from gauntlet.checkers import Check
from gauntlet.checkers.etcd.calls import Put, Range
from gauntlet.checkers.responses import raft
from gauntlet.harness import cli
from gauntlet.harness.analysis import pipeline
from gauntlet.harness.engine import epoch_loop, recorder
from gauntlet.harness.engine.load import epoch_keys
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.engine.steps import split_history_into_epochs
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.plan import SIMULATED, Plan, PlanError
from gauntlet.harness.records.json_lines import LineWriter
from gauntlet.harness.records.run_listing import find_runs
from gauntlet.harness.records.rundir import RunDirectory, RunDirectoryError
from gauntlet.harness.report.verbose_figures import epoch_words
from gauntlet.harness.run import conclude
from gauntlet.harness.testing import ClusterUnderTest, Settings, run_once
from gauntlet.reference.apply import StateMachine
from gauntlet.reference.mvcc import keyindex
from gauntlet.workloads.register import Register
from support.bystander import Bystander

SLOW = replace(SIMULATED, workload="register", faults="none", rate=2.0, clients=3, unattended=True)


def run(folder, **changes):
    return run_once(Settings(SLOW.changed(changes)), folder)


@pytest.mark.parametrize(
    ("changes", "epochs"),
    [
        ({"duration": 120}, 1),
        ({"duration": 121}, 3),
        ({"duration": "8h"}, 480),
        ({"duration": "8h", "epoch": "8h"}, 1),
        ({"duration": 10, "epoch": 4}, 3),
        ({"duration": 60, "workload": "heavy"}, 4),
        ({"duration": 600, "workload": "auth"}, 10),
        ({"duration": 600, "until": 200}, 1),
    ],
)
def test_how_many_epochs_a_run_has(changes, epochs, tmp_path):
    assert prepare(Plan(faults="none").changed(changes), tmp_path).epochs == epochs


@pytest.mark.integration
def test_epochs_add_up_to_one_run(tmp_path, monkeypatch):
    monkeypatch.setattr(epoch_keys, "KEPT_KEYS", 3)
    changes = {"workload": "set,lease,watch", "faults": "kill,isolate", "rate": 10, "unattended": False}
    result = run(tmp_path, duration=12, epoch=4, auth=True, seed=2, **changes)
    result.check()
    epochs = result.directory.epochs()
    assert [each.history_file.name for each in epochs] == ["history.jsonl.gz"] * 3
    assert [each.read_plan()["continued"] for each in epochs] == [False, True, True]
    operations = [each.read_results()["stats"]["operations"] for each in epochs]
    assert result.record.stats["operations"] == sum(operations)
    written = set(
        re.findall(r'"/gauntlet/e1/set/\d/[\d.]+"', "".join(epochs[0].text_of(epochs[0].history_file)))
    )
    assert len(written) > 3, "the first epoch has too few keys for any to be deleted"
    first = json.loads(next(epochs[2].text_of(epochs[2].history_file)))
    assert sum(kv["key"].startswith("/gauntlet/e1/") for kv in first["response"]["kvs"]) == 3
    assert [each.path for each in find_runs(tmp_path)] == [result.directory.path]
    assert conclude(result.directory).record.stats["counts"] == result.record.stats["counts"]

    assert epochs[1].read_results()["command"] == result.command

    data = epochs[1].history_file.read_bytes()
    for damage, reason in (
        (lambda: epochs[1].history_file.write_bytes(data[:-100]), "damaged or cut off"),
        (lambda: shutil.rmtree(epochs[1].path), "0002 does not exist"),
        (lambda: shutil.copytree(epochs[0].path, epochs[1].path), "is not epoch 2 of this run"),
    ):
        damage()
        assert reason in conclude(result.directory).record.undecided.reason


class Written(Check):
    """Every key that is read was put. Only the first epoch gives it something to count."""

    def judge(self, run, tally):
        written = {call.key for _, call, _ in run.answered(Put)}
        for operation, _, answer in run.answered(Range):
            if any(kv.key not in written for kv in answer.kvs):
                tally.accuse("written", "from nowhere", "Never put.", operation)
        if not run.continued:
            tally.saw("written")

    promises = ("written",)


def test_a_users_check_sees_only_its_epoch_and_needs_only_one(tmp_path, monkeypatch):
    result = run(
        tmp_path, duration=12, epoch=6, workload="set", checks=[Written], nodes=1, rate=10, unattended=False
    )
    assert [each.verdict for each in result.record.epochs] == ["valid", "unknown"]
    result.check()

    monkeypatch.delattr(sys.modules[__name__], "Written")
    with pytest.raises(RunDirectoryError, match="no check"):
        conclude(result.directory)
    assert result.directory.read_results()["verdict"] == "valid"


def test_an_epoch_counts_if_a_known_bug_hides_its_findings(tmp_path):
    result = run(
        tmp_path, duration=12, epoch=6, workload="set", checks=[Written], nodes=1, rate=10, unattended=False
    )
    result.check()
    results = (idle := result.directory.epoch(2)).read_results()
    met = {"times": 1, "first": {"label": "stale response"}}
    results["checks"][0]["details"]["known_bugs"] = {"damage taken for the end of the log": met}
    idle.write_results(results)
    again = conclude(result.directory, just_recorded=True)
    assert (again.verdict, again.record.deciding) == ("unknown", 2)


class Mine(Register):
    """It has not said that it can start again in each epoch."""


class ByEpochs(Register):
    """It has."""

    by_epochs = True


@pytest.mark.parametrize(
    ("changes", "epochs"),
    [
        ({"workload": Mine}, 1),
        ({"checks": [Written]}, 1),
        ({"workload": ByEpochs}, 3),
        ({"workload": ByEpochs, "checks": [Written]}, 1),
        ({"workload": Mine, "epoch": 60}, 3),
        ({"workload": Mine, "duration": "8h"}, 480),
    ],
)
def test_a_users_classes_get_the_whole_run_unless_they_or_memory_say_otherwise(changes, epochs, tmp_path):
    assert prepare(Plan(duration=121, faults="none").changed(changes), tmp_path).epochs == epochs


def test_the_readers_of_a_short_run_take_a_long_one(tmp_path, capsys):
    result = run(tmp_path, workload=Mine, faults="pause", duration=8, epoch=4)
    assert epoch_words(result.record).endswith("mine saw one epoch at a time")
    faults, changes = result.directory.faults(), result.directory.leader_changes()
    assert len(faults) == result.results["faults"]["total"]
    assert len({each["id"] for each in faults}) == len(faults) > 1
    assert changes == sorted(changes)
    for model in ([], ["--model", "etcd"]):
        assert cli.call(["check", str(result.directory.path), "--json", *model]) == 0
        checked = json.loads(capsys.readouterr().out)
        assert (checked["epochs"], checked["operations"]) == (
            2,
            result.results["stats"]["operations"] + result.results["stats"]["probes"],
        )


@pytest.mark.integration
def test_a_member_that_ends_while_an_epoch_is_checked_is_a_finding(tmp_path, monkeypatch):
    check = epoch_loop.Soak._check

    async def crash(self, epoch):
        if epoch.number == 1:
            os.kill(self.target.members["m1"].pid, signal.SIGKILL)
        return await check(self, epoch)

    monkeypatch.setattr(epoch_loop.Soak, "_check", crash)
    result = run(tmp_path, target="reference", nodes=1, rate=30, duration=60, epoch=1)
    assert (result.verdict, result.record.deciding) == ("invalid", len(result.record.epochs))
    assert "member-crashed" in {each["code"] for check in result.record.checks for each in check.findings}


def test_a_write_that_vanishes_minutes_later_ends_the_run(tmp_path, monkeypatch):
    """All members forget the same key of the first epoch at the same entry, so that their hashes agree."""
    apply = StateMachine.apply

    def forgetting(machine, index, term, request, now):
        if request.name == "put" and request.body.key.startswith(b"/gauntlet/e4/"):
            keys = machine.store.index
            for key in keys.live_keys(b"/gauntlet/e1/set/0", b"/gauntlet/e1/set/1"):
                keys._live.remove(key)
                del keys._tables[hash(key) % keyindex._TABLES][key]
        return apply(machine, index, term, request, now)

    monkeypatch.setattr(StateMachine, "apply", forgetting)
    result = run(tmp_path, duration="8h", workload="set", nodes=1, rate=1)
    assert [each.verdict for each in result.record.epochs][:4] == ["valid"] * 3 + ["invalid"]
    assert sum(each.seconds for each in result.record.epochs) < 300
    assert result.exit_code == 1
    assert "/gauntlet/e1/set/0" in json.dumps(result.results["checks"])
    assert result.report == result.directory.epoch(4).report_file
    assert result.report.exists()
    assert 'href="epochs/0004/report.html"' in result.directory.report_file.read_text()


def test_a_workload_that_changes_users_gets_a_new_cluster_for_each_epoch(tmp_path):
    result = run(tmp_path, duration=6, epoch=3, workload="auth", rate=40, clients=6, nodes=1)
    result.check()
    assert [each.new_cluster for each in result.record.epochs] == [False, True]


def test_an_epoch_ends_when_its_history_is_large(tmp_path, monkeypatch):
    monkeypatch.setattr(split_history_into_epochs, "EPOCH_BYTES", 100_000)
    result = run(tmp_path, duration=8, epoch=4, rate=200, nodes=1)
    result.check()
    assert len(result.record.epochs) > 2
    assert sum(each.seconds for each in result.record.epochs) > 7.5


def test_a_later_epoch_inherits_a_long_log(tmp_path, monkeypatch):
    monkeypatch.setattr(raft, "BATCH", 5)
    monkeypatch.setattr(raft, "APPLY_NS", 10_000_000)  # as if the first epoch had lasted for hours
    run(tmp_path, duration=20, epoch=10, rate=30, nodes=1, unattended=False).check()


def test_a_standing_cluster_takes_long_runs(tmp_path):
    with ClusterUnderTest(Settings(replace(SLOW, rate=20.0, nodes=1)), tmp_path) as cluster:
        assert [len(cluster.run(duration=4, epoch=2).record.epochs) for _ in range(2)] == [2, 2]
        cluster.assert_valid()


def test_no_delete_covers_the_keys_of_an_epoch_to_come(monkeypatch):
    monkeypatch.setattr(epoch_keys, "KEPT_KEYS", 0)
    keys = sorted(b"/p/e%d/%s" % (number, name) for number in range(1, 22) for name in (b"a", b"z"))
    ranges = list(epoch_keys.surplus([mvccpb.KeyValue(key=key) for key in keys], "/p"))
    others = [b"/p/e%d/a" % number for number in range(22, 300)]
    assert [key for key in (*keys, *others) if any(begin <= key < end for begin, end in ranges)] == keys


def test_what_goes_beyond_the_budget_is_deleted_in_ranges_that_spare_other_keys(monkeypatch):
    monkeypatch.setattr(epoch_keys, "KEPT_KEYS", 16)
    ours = [b"/p/e%d/%s/%03d" % (epoch, name, n) for epoch in (1, 2) for name in (b"a",) for n in range(50)]
    keys = sorted([b"/other", b"/p/e1x", b"/p/marker", *ours])
    ranges = list(epoch_keys.surplus([mvccpb.KeyValue(key=key) for key in keys], "/p"))
    left = [key for key in keys if not any(begin <= key < end for begin, end in ranges)]
    assert len(ranges) == 2
    assert left == sorted([b"/other", b"/p/e1x", b"/p/marker", *ours[:8], *ours[50:58]])


@pytest.mark.integration
@pytest.mark.parametrize(
    ("changes", "verdict"),
    [
        ({"workload": "mixed", "clients": 16, "faults": "kill,isolate"}, "unknown"),
        ({"workload": "append", "epoch": 3}, "unknown"),
        ({"mutant": "reused-revisions", "faults": "kill", "nodes": 1}, "invalid"),
    ],
)
@pytest.mark.parametrize("lines", [1200, pytest.param(2500, marks=pytest.mark.nightly)])
def test_a_run_that_fills_the_disk_is_checked_up_to_there(changes, verdict, lines, tmp_path, monkeypatch):
    monkeypatch.setattr(recorder, "CHECKPOINT_SECONDS", 0.02)
    write, room = LineWriter.write_encoded, iter(range(lines))

    def until_full(writer, line):
        if next(room, None) is None:
            raise OSError(errno.ENOSPC, "No space left on device")
        write(writer, line)

    with monkeypatch.context() as full:
        full.setattr(LineWriter, "write_encoded", until_full)
        with pytest.raises(HarnessError, match=r"the disk is full: .*gauntlet recheck"):
            run(tmp_path, duration=60, rate=100, **changes)
    (path,) = tmp_path.iterdir()
    result = conclude(RunDirectory(path))
    assert (result.verdict, result.interrupted) == (verdict, True)
    assert result.record.stats["operations"] > 200
    assert verdict == "invalid" or result.record.checks[0].verdict == "valid"


@pytest.mark.integration
def test_a_killed_harness_leaves_a_run_that_can_be_checked(tmp_path, capsys):
    options = "-w heavy --clients 3 --rate 3 --nodes 1 --faults none --duration 8h --epoch 2"
    command = [sys.executable, "-m", "gauntlet.harness", "run", *options.split(), "--out", tmp_path]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as harness:
        try:
            support.wait_until(RunDirectory(tmp_path).epoch(2).checkpoint_file.exists)
            with pytest.raises(RunDirectoryError, match="still going on"):
                RunDirectory.open(tmp_path)
        finally:
            harness.kill()
    assert not (tmp_path / "members" / "toxiproxy.log").exists()
    assert cli.call(["recheck", str(tmp_path), "--json"]) == 2
    results = json.loads(capsys.readouterr().out)
    assert results["epochs"][0]["verdict"] == "valid"
    assert results["undecided"]["reason"].startswith("the run was interrupted after ")


@pytest.mark.integration
def test_a_long_run_keeps_to_its_prefix_of_an_external_cluster(tmp_path):
    with Bystander("reference", tmp_path / "etcd", nodes=1) as used:
        plan = Plan(target=used.target, workload="kv,set", faults="none", clients=4, duration=3.0, epoch=1.5)
        result = run_once(Settings(plan), tmp_path / "runs")
        assert [each.verdict for each in result.record.epochs] == ["valid", "valid"]
        used.assert_unharmed()


class Content(Check):
    def judge(self, run, tally):
        tally.saw("content")

    promises = ("content",)


@pytest.mark.integration
def test_epochs_are_checked_in_another_process_where_that_can_be_done(tmp_path, monkeypatch):
    here = []
    monkeypatch.setattr(
        epoch_loop, "judge", lambda epoch: here.append(epoch.path.name) or pipeline.judge(epoch)
    )

    def checked_here(**changes):
        here.clear()
        cluster.run(duration=2, epoch=1, **changes).check()
        return here

    plan = Plan(workload="register", faults="none", nodes=1, clients=2)
    with ClusterUnderTest(Settings(plan), tmp_path) as cluster:
        assert checked_here() == []
        assert checked_here(checks=[Content]) == ["0001", "0002"]
        monkeypatch.setattr(sys, "executable", shutil.which("false"))
        assert checked_here() == ["0001", "0002"]


@pytest.mark.parametrize("changes", [{"until": 5}, {"only": "f1"}])
def test_epochs_that_a_run_cannot_have_are_an_error(changes, tmp_path):
    with pytest.raises(PlanError, match="--epoch cannot divide"):
        prepare(Plan(duration=20, epoch=5).changed(changes), tmp_path)


def test_a_target_with_a_dial_of_its_own_is_reached_only_by_it(tmp_path):
    target, own = prepare(Plan(), tmp_path).target, object()
    target.__class__ = type("Tunnelled", (type(target),), {"dial": property(lambda _: own)})
    assert target.wire is own


@pytest.mark.parametrize(
    ("changes", "unlinked"),
    [
        ({"faults": "none"}, "client peer"),
        ({"faults": "kill,pause"}, "client peer"),
        ({"faults": "kill,client-cut"}, "peer"),
        ({"faults": "isolate"}, "client"),
        ({"faults": "restore"}, ""),
        ({"faults": "none", "toxiproxy": "embedded"}, ""),
        ({"faults": "none", "standing": True}, ""),
    ],
)
def test_links_that_no_fault_breaks_get_no_proxy(changes, unlinked, tmp_path):
    assert prepare(Plan().changed(changes), tmp_path).target.options.unlinked == {*unlinked.split()}
