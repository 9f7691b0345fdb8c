"""What a signal handler raises ends a run without a verdict, wherever the signal arrives."""

import asyncio
import itertools
import signal
import threading
from contextlib import AsyncExitStack, suppress

import pytest
from gauntlet.checkers.registry import apply
from gauntlet.checkers.run import Run
from gauntlet.checkers.store.check import check_etcd
from gauntlet.harness.analysis import check_budget
from gauntlet.harness.engine.recorder import Recorder
from gauntlet.harness.hunt.simulate import campaign
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.run import run
from gauntlet.harness.testing import ClusterUnderTest, Settings, run_once
from gauntlet.harness.tools import signal_handler_exceptions
from gauntlet.reference.driver import Driver
from gauntlet.reference.node import Node
from gauntlet.simulation.process import Worker
from gauntlet.simulation.testing import simulated_cluster
from gauntlet.simulation.world import World
from gauntlet.workloads.workload import Workload

pytest_plugins = ["pytester"]

PLAN = SIMULATED.changed({"workload": "register", "faults": "none", "nodes": 1, "duration": 1, "clients": 2})
ERRORS = [pytest.fail.Exception, TimeoutError, ValueError, KeyboardInterrupt, SystemExit]
# A method, and the number of the call in which the signal arrives.
POINTS = {
    "a member's start": (Node, "__init__", 1),
    "a member's callback": (Driver, "_cycle", 40),
    "a member's disk": (Worker, "_do", 10),
    "the simulator": (World, "note", 100),
    "the harness": (Recorder, "write", 5),
    "a workload": (Workload, "a_key", 5),
    "a check": (type(check_etcd), "__call__", 1),
}


@pytest.fixture
def alarm():
    """Installs a handler of SIGALRM that raises an error of this type, and returns the error."""
    before = signal.getsignal(signal.SIGALRM)

    def install(kind):
        error = kind("time is up")

        def handler(_number, _frame):
            raise error

        signal.signal(signal.SIGALRM, handler)
        return error

    yield install
    signal.signal(signal.SIGALRM, before)


def ring():
    signal.raise_signal(signal.SIGALRM)


def ring_and_hang():
    ring()
    threading.Event().wait()


def at(monkeypatch, point, act=ring):
    owner, name, number = POINTS[point]
    original, calls = getattr(owner, name), itertools.count(1)

    def method(*arguments, **keywords):
        if next(calls) == number:
            act()
        return original(*arguments, **keywords)

    monkeypatch.setattr(owner, name, method)


def assert_ends_with(error, folder, work):
    handler = signal.getsignal(signal.SIGALRM)
    with pytest.raises(type(error)) as raised:
        work()
    assert raised.value is error
    assert signal.getsignal(signal.SIGALRM) is handler
    assert not list(folder.rglob("results.json"))
    records = [*folder.rglob("*.log"), *folder.rglob("*.json*")]
    assert not [path for path in records if "time is up" in path.read_text()]


@pytest.mark.parametrize("kind", ERRORS)
@pytest.mark.parametrize("point", POINTS)
def test_a_run_ends_with_the_error(alarm, monkeypatch, tmp_path, point, kind):
    at(monkeypatch, point)
    assert_ends_with(alarm(kind), tmp_path, lambda: run_once(Settings(PLAN), tmp_path))


@pytest.mark.parametrize("point", ["a member's callback", "a workload", "a check"])
def test_code_that_hangs_is_ended_too(alarm, monkeypatch, tmp_path, point):
    monkeypatch.setattr(signal_handler_exceptions, "STUCK_SECONDS", 0.3)
    at(monkeypatch, point, ring_and_hang)
    assert_ends_with(alarm(TimeoutError), tmp_path, lambda: run_once(Settings(PLAN), tmp_path))


@pytest.mark.parametrize("kind", ERRORS)
def test_a_check_without_the_harness(alarm, monkeypatch, tmp_path, kind):
    at(monkeypatch, "a check")
    assert_ends_with(alarm(kind), tmp_path, lambda: apply(check_etcd, Run()))


def test_a_standing_cluster_can_run_again(alarm, monkeypatch, tmp_path):
    error = alarm(TimeoutError)
    with ClusterUnderTest(Settings(PLAN), tmp_path) as cluster:
        at(monkeypatch, "a member's disk")
        assert_ends_with(error, tmp_path, cluster.run)
        cluster.run().check()


def test_a_run_in_the_callers_loop(alarm, monkeypatch, tmp_path):
    at(monkeypatch, "a member's callback")
    assert_ends_with(alarm(TimeoutError), tmp_path, lambda: asyncio.run(run(PLAN, tmp_path / "run")))


def test_a_campaign(alarm, monkeypatch, tmp_path):
    at(monkeypatch, "a member's callback")
    assert_ends_with(alarm(TimeoutError), tmp_path, lambda: campaign(PLAN, [1]))


@pytest.mark.parametrize(
    ("kind", "installed_inside"), [(TimeoutError, False), (SystemExit, False), (pytest.fail.Exception, True)]
)
def test_a_simulated_cluster(alarm, monkeypatch, kind, installed_inside):
    async def main():
        async with simulated_cluster(members=1):
            if installed_inside:
                alarm(kind)
            at(monkeypatch, "a member's callback")
            await asyncio.sleep(60)
            raise AssertionError("the test went on")

    alarm(kind)
    with pytest.raises(kind, match="time is up"):
        asyncio.run(main())


def test_a_simulated_cluster_of_a_fixture(alarm, monkeypatch):
    alarm(TimeoutError)
    with asyncio.Runner() as runner:
        fixture = AsyncExitStack()
        runner.run(fixture.enter_async_context(simulated_cluster(members=1)))
        at(monkeypatch, "a member's callback")
        with pytest.raises(asyncio.CancelledError):
            runner.run(asyncio.sleep(60))
        with pytest.raises(TimeoutError, match="time is up"):
            runner.run(fixture.aclose())


def test_the_callers_own_code_can_catch_it(alarm):
    async def main():
        async with simulated_cluster(members=1) as cluster:
            with pytest.raises(TimeoutError):
                ring()
            await cluster.client().put(b"key", b"value")

    alarm(TimeoutError)
    asyncio.run(main())


@pytest.mark.parametrize("seconds", [0.01, 1000])
def test_a_check_does_not_delay_an_alarm(alarm, seconds):
    alarm(TimeoutError)
    before = signal.setitimer(signal.ITIMER_REAL, 0)
    try:
        with suppress(TimeoutError):
            signal.setitimer(signal.ITIMER_REAL, seconds)
            check_budget._within(100, threading.Event().wait if seconds < 1 else list)
        left, _ = signal.getitimer(signal.ITIMER_REAL)
    finally:
        signal.setitimer(signal.ITIMER_REAL, *before)
    assert max(seconds - 100, 0) <= left < seconds


def test_a_handler_that_raises_nothing_changes_nothing(alarm, monkeypatch, tmp_path):
    rung = []
    signal.signal(signal.SIGALRM, lambda *_: rung.append(True))
    at(monkeypatch, "a member's callback")
    at(monkeypatch, "a check")
    run_once(Settings(PLAN), tmp_path).check()
    assert len(rung) == 2


def test_the_same_error_of_a_member_is_its_bug(alarm, monkeypatch, tmp_path):
    def bug():
        raise TimeoutError("time is up")

    alarm(TimeoutError)
    at(monkeypatch, "a member's callback", bug)
    assert run_once(Settings(PLAN), tmp_path).verdict == "invalid"


def test_pytest_timeout(pytester):
    pytester.makepyfile(
        """
        import pytest

        @pytest.mark.timeout(0.25, method="signal")
        @pytest.mark.gauntlet(target="simulated", workload="register", faults="none", duration=100, seed=1)
        def test_it(gauntlet_run):
            gauntlet_run.check()
        """
    )
    result = pytester.runpytest_inprocess("-p", "no:cacheprovider", "-p", "no:hypothesispytest")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["E * Failed: Timeout*"])
    assert "gauntlet runs" not in result.stdout.str()
