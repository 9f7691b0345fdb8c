"""A fault that a user's command causes does not outlive Gauntlet, and one that does is reported."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
from gauntlet.harness.cli.root import call
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.faults import Command, FaultContext, FaultPlan, Phase, PlannedFault, Schedule
from gauntlet.harness.targets import TargetError, TargetOptions, create_target
from gauntlet.harness.targets.base import Member
from gauntlet.harness.testing import ClusterUnderTest, Settings
from gauntlet.harness.tools.undo_commands import needing_repair, unreported
from gauntlet.simulation.net import Conditions, Network
from gauntlet.simulation.running_loop import VirtualTime
from gauntlet.simulation.world import World
from support import free_ports, wait_until

pytestmark = pytest.mark.usefixtures("notes")

SECRET = "hunter2-of-the-operator"


class Scripted(Command):
    """Runs no process. Each try of its `undo` `takes` some seconds, and fails before the second `back`."""

    async def start(self):
        self.tries = self.params.get("tries", [])
        if failure := self.params.get("failure"):
            raise TargetError(failure)

    async def took_effect(self):
        return True

    async def heal(self):
        await asyncio.sleep(self.params.get("takes", 0))
        self.tries.append(now := self.target.clock.seconds())
        if now < self.params.get("back", 0):
            raise TargetError("ssh is away")


def scripted(id, start=0.0, **params):
    return PlannedFault(id, Scripted, start, start + 2.0, params)


def in_virtual_time(phases, load_seconds=0.0, story=None):
    """Carries the phases out, and returns the seconds at which each fault began and ended, by its ID."""

    async def main():
        world = World(1)
        VirtualTime(world, Network(world, Conditions()).add_machine("client", "10.0.1.1")).begin()
        clock = RunClock(asyncio.get_running_loop().time)
        target = SimpleNamespace(
            has_links=False, programs=(), wait_healthy=lambda _: asyncio.sleep(0), clock=clock, members={}
        )
        lines = SimpleNamespace(write=lambda _: None, flush=lambda: None)
        schedule = Schedule(
            FaultPlan(tuple(Phase(0, faults) for faults in phases)), FaultContext(target), lines
        )
        schedule.load_goes_on = lambda: clock.seconds() < load_seconds
        running = asyncio.create_task(schedule.run(clock))
        await (story(schedule, running) if story else running)
        return {
            record["id"]: (record["start_ns"] / 1e9, record["end_ns"] / 1e9) for record in schedule.records
        }

    return asyncio.run(main())


@pytest.mark.parametrize(("back", "load_seconds"), [(12, 0), (900, 3600)])
def test_an_undo_is_retried_and_the_next_faults_wait_for_it(back, load_seconds):
    tries = []
    first = scripted("f1", back=back, tries=tries)
    spans = in_virtual_time([(first, scripted("f2", start=3)), (scripted("f3"),)], load_seconds)
    assert tries[-2] < back <= tries[-1] <= back + 3
    assert tries[-1] == spans["f1"][1] <= spans["f2"][0] < spans["f3"][0]
    assert spans["f2"][1] - spans["f2"][0] == pytest.approx(2)


def test_a_fault_waits_for_an_undo_that_is_slow():
    spans = in_virtual_time([(scripted("f1", takes=50), scripted("f2", start=3))])
    assert spans["f2"][0] >= 52


def test_after_the_schedule_has_broken_off_no_fault_begins_and_the_tries_go_on():
    tries = []

    async def story(schedule, running):
        with pytest.raises(TargetError, match="ssh is away"):
            await running
        assert 32 <= tries[-1] <= 35
        await schedule.keep_undoing()

    phases = [(scripted("f1", back=70, tries=tries), scripted("f2", start=3)), (scripted("f3"),)]
    assert list(in_virtual_time(phases, story=story)) == ["f1"]
    assert tries[-2] < 70 <= tries[-1]


def test_an_undo_that_fails_does_not_hide_that_the_do_failed():
    async def story(schedule, running):
        with pytest.raises(TargetError, match=r"^no such host; ssh is away$"):
            await running
        assert schedule.records[0]["evidence"]["error"] == "no such host; not healed: ssh is away"

    in_virtual_time([(scripted("f1", back=900, failure="no such host"),)], story=story)


@pytest.mark.parametrize("at", [1, 10], ids=["during the fault", "during the retries"])
def test_a_cancelled_schedule_ends_soon_and_says_that_it_has_not_healed(at):
    async def story(_schedule, running):
        await asyncio.sleep(at)
        running.cancel()
        with pytest.raises(TargetError):
            await running

    assert in_virtual_time([(scripted("f1", back=900),)], 3600, story)["f1"][1] < at + 5


# Commands that really run, on members that are not there.


def absent_cluster(folder, ports):
    addresses = [f"127.0.0.1:{port}" for port in ports]
    target = create_target(f"endpoints:{','.join(addresses)}", TargetOptions(folder / "members"))
    for number, address in enumerate(addresses, 1):
        target.members[f"m{number}"] = Member(f"m{number}", "", address, None)
    return target


def command(target, do="true", undo="true"):
    return Command(
        "f1", {"members": list(target.members), "do": do, "undo": undo, "proves": ""}, FaultContext(target)
    )


@pytest.mark.integration
def test_a_note_counts_from_the_first_failure_and_its_script_repairs(run, tmp_path, monkeypatch, notes):
    target = absent_cluster(tmp_path, ports := free_ports(2))
    (folder := tmp_path / "it's here").mkdir()
    monkeypatch.chdir(folder)
    monkeypatch.setenv("WORD", "as at do")
    fault = command(target, undo="test {member} = m1 -o -e back || exit 255\necho $WORD >> {member}")
    run(fault.start())
    assert len(list(notes.iterdir())) == 2
    assert needing_repair() == []

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WORD", "later")
    for _ in range(2):
        with pytest.raises(TargetError, match="ended with 255 for m2"):
            run(fault.heal())
    assert (folder / "m1").read_text() == "as at do\n"
    (note,) = needing_repair([f"localhost:{ports[0]}"])
    assert unreported() == [str(note)]
    assert needing_repair(["127.0.0.1:1"]) == []
    with pytest.raises(TargetError, match=r"was not begun; the fault command was not undone on m2"):
        run(command(target, do="touch begun").start())
    assert not (tmp_path / "begun").exists()

    assert subprocess.run(["sh", note.path], check=False).returncode == 255
    (folder / "back").touch()
    subprocess.run(["sh", note.path], check=True)
    run(fault.heal())
    assert (folder / "m2").read_text() == "later\n"
    assert needing_repair() == unreported() == []


@pytest.mark.integration
def test_an_undo_that_hangs_counts_as_failed(run, tmp_path, monkeypatch):
    fault = command(absent_cluster(tmp_path, free_ports(1)), undo="sleep 600")
    run(fault.start())
    monkeypatch.setattr("gauntlet.harness.faults.command.SECONDS", 0.1)
    with pytest.raises(TargetError, match="had not ended for m1"):
        run(fault.heal())
    assert len(needing_repair()) == 1


@pytest.mark.integration
def test_commands_run_without_a_folder_for_notes(run, tmp_path):
    (tmp_path / "state").touch()
    fault = command(absent_cluster(tmp_path, free_ports(1)), undo=f"touch {tmp_path}/undone")
    run(fault.start())
    run(fault.heal())
    assert (tmp_path / "undone").exists()


def test_a_damaged_note_is_not_passed_over(notes):
    notes.mkdir(parents=True)
    (notes / "m1.sh").write_text("# {")
    assert "cannot be read" in str(*needing_repair())


# The first member's `do` ends, and the second's runs until it is killed. It writes down the watchdog's PID.
KILLED = f"""
import asyncio, os, pathlib, sys
from gauntlet.harness.faults import Command, FaultContext
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.base import Member
from gauntlet.harness.tools import watchdog

async def main():
    target = create_target("endpoints:127.0.0.1:1", TargetOptions(pathlib.Path("members")))
    for name, port in zip(("m1", "m2"), sys.argv[1:]):
        target.members[name] = Member(name, "", "127.0.0.1:" + port, None)
    with watchdog.scratch(parent=pathlib.Path()):
        pathlib.Path("watchdog").write_text(str(watchdog._WATCHDOG._process.pid))
        os.chdir("work")
        os.environ["WORD"] = "undone"
        await Command("f1", dict(
            members=["m1", "m2"],
            do="echo --password={SECRET}; test {{member}} = m1 || {{ sleep 600 & echo $! > do; wait; }}",
            undo=": --password={SECRET}; test {{member}} = m1 -o -e back && echo $WORD >> {{member}}",
            proves="",
        ), FaultContext(target)).start()

asyncio.run(main())
"""


def is_gone(pid):
    with suppress(FileNotFoundError, ProcessLookupError):
        return ") Z " in Path(f"/proc/{pid}/stat").read_text()
    return True


@pytest.mark.integration
@pytest.mark.parametrize("watchdog_too", [False, True])
def test_a_kill_of_the_whole_process_group(tmp_path, notes, watchdog_too):
    (work := tmp_path / "work").mkdir()
    script = [sys.executable, "-c", KILLED, *map(str, free_ports(2))]
    with subprocess.Popen(script, cwd=tmp_path, start_new_session=True) as harness:
        try:
            wait_until(lambda: (work / "do").exists() and (work / "do").read_text(), "the second `do`")
            watchdog, sleeper = (int(path.read_text()) for path in (tmp_path / "watchdog", work / "do"))
            if watchdog_too:
                os.kill(watchdog, signal.SIGKILL)
                os.kill(sleeper, signal.SIGKILL)
        finally:
            os.killpg(harness.pid, signal.SIGKILL)
    if watchdog_too:
        assert [note.member for note in needing_repair()] == ["m1", "m2"]
        assert not any(SECRET in path.read_text() for path in notes.iterdir())
        return
    wait_until(lambda: [note.member for note in needing_repair()] == ["m2"], "the first `undo`")
    wait_until(lambda: is_gone(sleeper), "the end of `do`")
    (work / "back").touch()
    wait_until(lambda: is_gone(watchdog), "the end of the watchdog")
    assert [(work / name).read_text() for name in ("m1", "m2")] == ["undone\n"] * 2
    assert needing_repair() == []


# Whole runs, on one real member that the commands leave alone.


@pytest.fixture(scope="module")
def target(tmp_path_factory):
    with ClusterUnderTest(Settings.of({"nodes": 1, "faults": "none"}), tmp_path_factory.mktemp("own")) as own:
        yield f"endpoints:{own.direct_endpoints['m1']}"


def write_plan(folder, undo, seconds=0.1):
    (folder / "plan.toml").write_text(
        f"[[phase]]\nquiet = 0\n[[phase.fault]]\nname = 'freeze'\nseconds = {seconds}\n"
        f"do = 'touch frozen'\nproves = 'test -e frozen'\nundo = '{undo}'\n"
    )


LOAD = ["--workload", "kv", "--clients", "2", "--rate", "50", "--duration", "0.5"]
REPAIR = "freeze was not undone on m1"


@pytest.mark.integration
def test_the_last_line_and_cleanup_name_the_repair(target, tmp_path, monkeypatch, capsys, notes):
    monkeypatch.chdir(tmp_path)
    for name in ("RECOVERY_SECONDS", "FOR_EACH_MEMBER", "RECOVERY_TIMEOUTS"):
        monkeypatch.setattr(f"gauntlet.harness.targets.deadlines.{name}", 0.1)
    monkeypatch.setattr("gauntlet.harness.engine.steps.load_under_faults.UNDO_SECONDS", 0.1)
    write_plan(tmp_path, f": --password={SECRET}; test -e back && rm frozen")
    assert call(["run", "--target", target, *LOAD, "--seed", "1", "--plan", "plan.toml", "--out", "run"]) == 2
    (note,) = notes.iterdir()
    output = capsys.readouterr().out
    assert output.splitlines()[-1].startswith("UNKNOWN: ")
    (saved,) = json.loads((tmp_path / "run/results.json").read_text())["not_undone"]
    assert REPAIR in saved
    assert f"`sh {note}`" in saved
    assert output.splitlines()[-1].endswith(saved)
    assert REPAIR in (tmp_path / "run/report.html").read_text()
    assert SECRET not in output
    assert "quieter machine" not in output

    assert call(["cleanup", "--target", target, "--json"]) == 3
    said = capsys.readouterr()
    assert json.loads(said.out)["not_undone"] == [saved]
    assert said.err == f"gauntlet: {saved}\n"
    note.unlink()
    assert call(["cleanup", "--target", target]) == 0
    assert capsys.readouterr().out == "no killed run is left below /gauntlet/\n"


SUITE = """
import pytest
from gauntlet.harness.engine.steps import load_under_faults
from gauntlet.harness.targets import deadlines

deadlines.RECOVERY_SECONDS = deadlines.FOR_EACH_MEMBER = deadlines.RECOVERY_TIMEOUTS = 0.1
load_under_faults.UNDO_SECONDS = 0.1

@pytest.mark.gauntlet(phases="plan.toml", workload="kv", clients=2, rate=50, duration=0.5, seed=1)
def test_that_expects_no_pass(gauntlet_run):
    assert gauntlet_run.verdict == "unknown"
"""


@pytest.mark.integration
def test_pytest_fails_and_ends_with_the_repair_and_the_watchdog_goes_on(target, tmp_path):
    write_plan(tmp_path, "test -e back && rm frozen")
    (tmp_path / "test_mine.py").write_text(SUITE)
    words = [sys.executable, "-m", "pytest", "--gauntlet-target", target, "--basetemp", "temporary"]
    done = subprocess.run(
        words, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    assert done.returncode == 1, done.stdout
    assert "1 passed, 1 error" in done.stdout
    assert REPAIR in done.stdout.splitlines()[-1]
    (tmp_path / "back").touch()
    wait_until(lambda: not needing_repair(), "the watchdog's `undo`")
    assert not (tmp_path / "frozen").exists()


@pytest.mark.integration
def test_signals_do_not_disturb_the_retries(target, tmp_path):
    write_plan(tmp_path, "touch tried; test -e back && rm frozen", seconds=600)
    words = [
        sys.executable,
        "-m",
        "gauntlet.harness",
        "run",
        "--target",
        target,
        "--plan",
        "plan.toml",
        *LOAD,
    ]
    with subprocess.Popen([*words, "--seed", "1"], cwd=tmp_path, stdout=subprocess.DEVNULL) as gauntlet:
        try:
            wait_until((tmp_path / "frozen").exists, "`do`")
            gauntlet.send_signal(signal.SIGTERM)
            wait_until((tmp_path / "tried").exists, "`undo`")
            for number in (signal.SIGINT, signal.SIGINT, signal.SIGHUP):
                gauntlet.send_signal(number)
            (tmp_path / "back").touch()
            assert gauntlet.wait() == 3
        finally:
            gauntlet.kill()
    wait_until(lambda: not needing_repair(), "`undo`")
    assert not (tmp_path / "frozen").exists()
