"""An exception in a workload discards no history: a violation wins, and without one it stays an error."""

import asyncio
import json
import sys
from itertools import islice

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.cli import call
from gauntlet.harness.hunt import session
from gauntlet.harness.testing import ClusterUnderTest, RunFailed, Settings, run_once
from gauntlet.reference.apply import operations
from gauntlet.workloads import Workload, beside, step
from gauntlet.workloads.register import Register

LIGHT = {"target": "simulated", "nodes": 1, "faults": "none", "seed": 1}
LIGHT |= {"rate": 30, "clients": 3, "duration": 4}
LIGHT |= {"unattended": True}


class ReadsBack(Workload):
    """Trusts the store to have what it has just written."""

    @step(1)
    async def write(self):
        key = f"{self.prefix}/{self.fresh()}"
        await self.etcd.put(key, "1")
        (await self.elsewhere.range(key)).kvs[0]


class Mistaken(Workload):
    """Raises on a correct store, after some writes."""

    by_epochs = True

    @step(1)
    async def write(self):
        if (await self.etcd.put(f"{self.prefix}/k", self.fresh())).header.revision > 80:
            raise IndexError("a mistake")


class InOneSeed(Workload):
    """Raises in the run with the seed 2, whatever the store responds."""

    @step(1)
    async def write(self):
        await self.etcd.put(key := f"{self.prefix}/{self.fresh()}", "1")
        if self.settings.seed == 2 and key.endswith(".3"):
            await self.etcd.range(key)
            raise IndexError("a mistake")


class AtTheEnd(Workload):
    """Raises only in the final reads."""

    @step(1)
    async def write(self):
        await self.etcd.put(key := f"{self.prefix}/{self.fresh()}", "1")
        await self.elsewhere.range(key)

    async def finish(self, etcd):
        raise IndexError("a mistake")


class Beside(AtTheEnd):
    """Raises only beside its steps."""

    finish = Workload.finish

    @beside
    async def fail(self, etcd):
        raise IndexError("a mistake")


class OnALossyStore(InOneSeed):
    """A hunt's runs are in other processes, which no fixture reaches."""

    async def begin(self):
        lose_keys(pytest.MonkeyPatch())


@pytest.fixture
def lossy_store(monkeypatch):
    lose_keys(monkeypatch)


def lose_keys(monkeypatch):
    """Simulated members do not find the third key that each client writes."""
    body = operations.range_body

    def lossy(view, request):
        return body(view, pb.RangeRequest(key=b"another") if request.key.endswith(b".3") else request)

    monkeypatch.setattr(operations, "range_body", lossy)


def options(workload):
    values = LIGHT | {"workload": f"{__name__}:{workload.__name__}"}
    return [f"--{name}" if value is True else f"--{name}={value}" for name, value in values.items()]


class Exits(Mistaken):
    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), self.fresh())
        sys.exit(0)


class AwaitsACancelledTask(Mistaken):
    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), self.fresh())
        task = asyncio.create_task(asyncio.sleep(1))
        task.cancel()
        await task


@pytest.mark.parametrize(
    ("workload", "raised"), [(Exits, "SystemExit"), (AwaitsACancelledTask, "CancelledError")]
)
def test_no_step_ends_a_client_or_the_command_in_silence(workload, raised, tmp_path, capsys):
    assert call(["run", *options(workload), f"--out={tmp_path / 'out'}"]) == 3
    said = "".join(capsys.readouterr().err.split())
    assert f"errorat{__file__}" in said
    assert f"raised{raised}" in said


@pytest.mark.gauntlet_expect("invalid")
def test_a_scenario_fails_with_the_violation(lossy_store, tmp_path):
    with (
        ClusterUnderTest(Settings.of({"target": "simulated", "seed": 1}), tmp_path) as running,
        pytest.raises(RunFailed, match="also had an exception"),
        running.scenario(workload=ReadsBack) as cluster,
    ):
        cluster.wait_until(lambda: cluster.client().get("never written"))


def assert_ends_with_the_error(output, before=""):
    assert output.err.splitlines()[-1].startswith(f"gauntlet: {before}error at {__file__}")
    assert not [line for line in output.out.splitlines() if line.startswith(("UNKNOWN", "VALID"))]


def only_run(folder):
    (plan,) = (path for path in folder.rglob("plan.json") if "epochs" not in path.parts)
    return str(plan.parent)


@pytest.mark.gauntlet_expect("invalid")
@pytest.mark.parametrize("workload", [ReadsBack, AtTheEnd, Beside])
@pytest.mark.parametrize("is_standing", [False, True])
def test_a_violation_wins(workload, is_standing, lossy_store, tmp_path):
    settings = Settings.of(LIGHT | {"workload": workload, "duration": 2})
    if is_standing:
        with ClusterUnderTest(settings, tmp_path) as cluster:
            result = cluster.run()
    else:
        result = run_once(settings, tmp_path)
    assert (result.verdict, result.exit_code) == ("invalid", 1)
    assert result.record.explanation["guarantee"] == "reads"
    assert f"the run also had an exception: error at {__file__}" in result.describe()
    assert "IndexError" in result.directory.crash_file.read_text()
    assert call(["recheck", str(result.directory.path)]) == 1


@pytest.mark.parametrize(("workload", "more"), [(Mistaken, {}), (Mistaken, {"epoch": 1}), (AtTheEnd, {})])
def test_without_a_violation_it_stays_an_error(workload, more, tmp_path, capsys):
    with pytest.raises(IndexError, match="a mistake"):
        run_once(Settings.of(LIGHT | {"workload": workload} | more), tmp_path)
    assert call(["recheck", only_run(tmp_path)]) == 3
    assert_ends_with_the_error(capsys.readouterr())
    if not more:
        assert call(["check", only_run(tmp_path)]) == 2
        assert "the run had an exception" in capsys.readouterr().out
    assert call(["runs", str(tmp_path), "--json"]) == 0
    assert [run["state"] for run in json.loads(capsys.readouterr().out)] == ["failed"]


@pytest.mark.parametrize(("workload", "code"), [(ReadsBack, 1), (Mistaken, 3)])
@pytest.mark.parametrize("command", ["run", "simulate"])
def test_a_command_exits_accordingly(command, workload, code, lossy_store, tmp_path, capsys):
    assert call([command, *options(workload), f"--out={tmp_path / 'out'}"]) == code
    if (command, code) == ("run", 3):
        assert_ends_with_the_error(capsys.readouterr())


@pytest.mark.gauntlet_expect("unknown")
def test_a_built_in_workload_goes_on_and_its_exception_is_no_pass(tmp_path, monkeypatch):
    def once(workload, original=Register.a_key):
        monkeypatch.setattr(Register, "a_key", original)
        raise IndexError("a mistake")

    monkeypatch.setattr(Register, "a_key", once)
    result = run_once(Settings.of(LIGHT | {"workload": "register", "duration": 2}), tmp_path)
    assert (result.verdict, result.exit_code, result.record.state) == ("unknown", 3, "complete")
    assert "IndexError: a mistake" in result.headline
    assert result.record.stats["operations"] > 40


@pytest.mark.integration
@pytest.mark.parametrize(
    ("workload", "code", "word"), [("OnALossyStore", 1, "invalid"), ("InOneSeed", 3, "unknown")]
)
def test_a_hunt_passes_over_no_exception(workload, code, word, tmp_path, monkeypatch, capsys):
    plans = session._plans
    monkeypatch.setattr(session, "_plans", lambda *given: islice(plans(*given), 3))
    values = "--target simulated --faults none --rate 15 --clients 3 --duration 2 --first 1 --jobs 1"
    hunt = [
        "hunt",
        *values.split(),
        f"--workload={__name__}:{workload}",
        "--no-shrink",
        f"--out={tmp_path}/hunt",
    ]
    assert call(hunt) == code
    output = capsys.readouterr()
    if code == 3:
        assert_ends_with_the_error(output, "seed 2: ")
        assert output.out.splitlines()[-1].startswith("3 runs")
    else:
        assert output.out.splitlines()[-1].startswith("INVALID: 3 runs")
        assert "seed 2: error at" not in output.err
    assert f'<p class="lead"><span class="chip {word}' in (tmp_path / "hunt/index.html").read_text()
