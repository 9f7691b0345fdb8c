"""Fault plans and bench baselines after an editor or a JSON tool has saved them again."""

import json
import re
from pathlib import Path

import pytest
from gauntlet.harness.bench.loads import LOADS, Sizes
from gauntlet.harness.bench.results import Results, Sample
from gauntlet.harness.bench.setting_combinations import cell_of
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults.command import COMMANDS
from gauntlet.harness.faults.planning.plan_file import read_plan
from gauntlet.harness.faults.registry import FaultSpecError

PLAN = '[[phase]]\n[[phase.fault]]\nname = "stop"\nseconds = 3\ndo = "true"\nundo = "true"\n'


@pytest.mark.parametrize(("encoding", "end"), [("utf-8-sig", "\r\n"), ("utf-16", "\n"), ("utf-8", "\r")])
def test_a_plan_in_another_encoding(tmp_path, encoding, end):
    (tmp_path / "plan").write_text(PLAN, encoding, newline=end)
    (fault,) = read_plan(tmp_path / "plan", ["m1"], "1", [COMMANDS]).phases[0].faults
    assert fault.params["undo"] == "true"


@pytest.mark.parametrize(("start", "piece"), [("a = ", "["), ("a", ".a"), ("", "#" * 999)])
def test_a_plan_beyond_a_limit(tmp_path, start, piece):
    (tmp_path / "plan").write_text(start + piece * 20_000)
    with pytest.raises(FaultSpecError, match="than the limit of"):
        read_plan(tmp_path / "plan", ["m1"], "1", [COMMANDS])


def test_the_limit_of_a_plan_is_the_one_in_the_manual(tmp_path):
    manual = (Path(__file__).parents[3] / "docs/test/histories.md").read_text()
    limit = int(re.search(r"a schedule file.*\| (\d+) MiB", manual)[1])
    (tmp_path / "plan").write_text(PLAN.ljust((limit << 20) + 1, "#"))
    with pytest.raises(FaultSpecError, match=f"limit of {limit} MiB"):
        read_plan(tmp_path / "plan", ["m1"], "1", [COMMANDS])


def test_an_invisible_character_in_a_plan_is_shown(tmp_path):
    (tmp_path / "plan").write_text(PLAN.replace("= 3", "=\xa03"), "utf-8")
    with pytest.raises(FaultSpecError, match=r"line 4.*=\\xa03"):
        read_plan(tmp_path / "plan", ["m1"], "1", [])


@pytest.fixture
def baseline(tmp_path):
    samples = [Sample(cell_of(load, 1, Sizes(), 1), "etcd", 0, {"rate": 12.5}) for load in LOADS]
    Results({}, ["etcd"], samples).save(tmp_path / "baseline")
    return tmp_path / "baseline"


def test_a_baseline_with_reordered_keys(baseline):
    reordered = json.loads(baseline.read_text(), object_pairs_hook=lambda pairs: dict(pairs[::-1]))
    baseline.write_text(json.dumps(reordered), "utf-16")
    assert Results.load(baseline).cells == [cell_of(load, 1, Sizes(), 1) for load in LOADS]


@pytest.mark.parametrize("figure", ["NaN", "null", '"fast"'])
def test_a_baseline_without_a_number_names_the_place(baseline, figure):
    baseline.write_text(baseline.read_text().replace("12.5", figure))
    with pytest.raises(HarnessError, match=r"samples\[0\].figures"):
        Results.load(baseline)
