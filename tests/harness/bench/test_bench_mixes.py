"""Any load runs beside any other, and each kind of request has figures of its own."""

import json
from dataclasses import replace

import pytest
from gauntlet.harness import cli
from gauntlet.harness.bench import baseline
from gauntlet.harness.bench.background_loads_option import NAMED_LOADS
from gauntlet.harness.bench.generator_job import Job, encoded
from gauntlet.harness.bench.load_generator_pool import shares
from gauntlet.harness.bench.loads import LOADS, Sizes
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.bench.results import Kind, Results, Sample
from gauntlet.harness.bench.setting_combinations import cell_of, parts_of
from gauntlet.harness.bench.tables import warnings
from gauntlet.harness.confinement.request_allow_list import Guard

CLASSES = '''
import asyncio
from gauntlet.workloads.workload import Workload, step

class Mixed(Workload):
    """Slow reads and fast writes."""

    @step(1)
    async def read(self):
        await asyncio.sleep(0.02)
        await self.etcd.range(self.a_key())

    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), "v")

class Reads(Workload):
    """Needs its keys."""

    @step(1)
    async def read(self):
        assert (await self.etcd.range(self.a_key())).kvs, "the key is missing"

class Exits(Workload):
    """Ends its process."""

    @step(1)
    async def leave(self):
        raise SystemExit("no configuration")
'''
SHORT = "--keys 20 --watchers 3 --leases 4 --in-flight 2 --rates none --rounds 1 --seconds 0.5 --save saved"


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "own_mixes.py").write_text(CLASSES)
    return tmp_path


def test_processes_of_several_jobs_share_no_key_no_lease_and_one_budget():
    guard = Guard("/p", 4000)
    job = Job("watch", Sizes(), ("a",), None, 2, 2, guard=guard, budget=4000)
    parts = [part for team in shares([job, replace(job, load="lease")], 2) for part in team]
    assert [part.sizes.part for part in parts] == [0, 1, 2, 3]
    assert sorted(lease for part in parts for lease in part.sizes.lease_ids) == list(guard.leases)
    assert sum(part.guard.budget for part in parts) == 4000


@pytest.mark.parametrize("prefill", [False, True])
def test_a_class_gets_keys_only_on_request(prefill):
    (part,) = parts_of(BenchPlan(loads=("a:B",), value_size=(9,), prefill=prefill))
    assert bool(part.filled_classes) is ("value_size" in dict(part.cell().sizes)) is prefill


def with_a_load_beside(rate, errors=0):
    cell = cell_of("put", 1, Sizes(), callers=1, beside="range")
    kinds = [Kind({"rate": rate + number, "errors": errors}, encoded([0.001])) for number in range(5)]
    samples = [
        Sample(cell, "a", number, {"rate": 100}, kinds={"range": kind}) for number, kind in enumerate(kinds)
    ]
    return Results({"turns": "long", "machine": {}}, ["a"], samples)


def test_a_load_that_starves_beside_another_is_worse(tmp_path):
    with_a_load_beside(1000).save(tmp_path / "saved")
    changes = baseline.changes(Results.load(tmp_path / "saved"), with_a_load_beside(500), 0.1)
    assert [change.cell.kind for change in changes if change.verdict == baseline.WORSE] == ["range"]


def test_errors_of_a_load_beside_another_are_a_warning():
    assert "1 in flight: range" in warnings(with_a_load_beside(1000, errors=3))[0]


@pytest.mark.parametrize("damaged", [b"?", encoded([0.001])[:-8]])
def test_damaged_latencies_are_a_warning(damaged):
    results = with_a_load_beside(1000)
    assert not warnings(results)
    sample = replace(results.samples[0], kinds={"range": Kind({"max": 1.0}, damaged)})
    (warning,) = warnings(replace(results, samples=[sample]))
    assert warning.endswith("range are damaged.")


@pytest.mark.integration
def test_each_step_and_each_load_beside_has_its_latency(folder, capsys):
    options = f"--target reference --target reference --load own_mixes:Mixed --beside grant+lists {SHORT}"
    assert cli.call(f"bench {options} --turns short --json".split()) == 0
    printed = json.loads(capsys.readouterr().out)
    assert printed["about"]["turns"] == "short"
    assert {row["cell"]["kind"] for row in printed["by_kind"]["comparisons"]} == {
        "read",
        "write",
        "grant",
        "lists",
    }
    for sample in Results.load(folder / "saved").samples:
        assert sample.kinds["read"].figures["p50"] >= 20
        assert sample.kinds["write"].figures["p50"] < sample.kinds["read"].figures["p50"]
        steps = sample.kinds["read"].figures["rate"] + sample.kinds["write"].figures["rate"]
        assert steps == pytest.approx(sample.figures["rate"], rel=0.001)
        assert sample.figures["seconds"] == pytest.approx(sample.kinds["lists"].figures["p50"] / 1000)


@pytest.mark.integration
def test_an_exception_in_a_class_shows_its_place_and_keys_can_be_written(folder, capsys):
    assert cli.call(f"bench --load own_mixes:Reads {SHORT}".split()) == 3
    printed = " ".join(capsys.readouterr().err.split())
    assert "own_mixes.py:22: AssertionError: the key is missing" in printed
    assert "--keys writes no keys for own_mixes:Reads" in printed
    assert cli.call(f"bench --load own_mixes:Reads --prefill {SHORT}".split()) == 0


@pytest.mark.integration
def test_an_exit_in_a_step_shows_its_place(folder, capsys):
    assert cli.call(f"bench --load own_mixes:Exits {SHORT}".split()) == 3
    said = " ".join(capsys.readouterr().err.split())
    assert "own_mixes.py:29: RuntimeError: the workload raised SystemExit('no configuration')" in said


@pytest.mark.nightly
@pytest.mark.parametrize("load", [*LOADS, "own_mixes:Mixed"])
def test_a_load_beside_every_other(load, folder):
    others = [*LOADS, *NAMED_LOADS, "own_mixes:Mixed"]
    assert (
        cli.call(f"bench --target etcd:3.7.4 --load {load} --beside {'+'.join(others)} {SHORT}".split()) == 0
    )
    (sample,) = Results.load(folder / "saved").samples
    assert sample.figures["rate"] > 0
    assert not sample.errors
    for name in others:
        assert sample.kinds[name].figures["rate"] > 0, name
        assert not sample.kinds[name].figures["errors"], name
