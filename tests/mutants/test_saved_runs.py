"""The checks find in a saved run of each mutant what saved/expected.tsv says. saved_runs.py makes them."""

import re
import runpy
import tarfile
from pathlib import Path

import pytest
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.plan import MUTANTS
from gauntlet.harness.records.rundir import RunDirectory

HERE = Path(__file__).parent
ROWS = runpy.run_path(str(HERE / "saved_runs.py"))["rows"]()


@pytest.mark.parametrize("row", ROWS, ids=lambda row: f"{row.mutant}-{row.check}")
def test_a_saved_run_shows_its_mutant(row, tmp_path):
    with tarfile.open(row.archive) as archive:
        archive.extractall(tmp_path)
    results = judge(RunDirectory.open(tmp_path))
    assert results["verdict"] != "valid"
    assert row.is_shown_by(results), [(check["name"], check["summary"]) for check in results["checks"]]


def test_every_mutant_has_one_unless_it_needs_megabytes():
    sources = (HERE / "one_rule.py").read_text() + (HERE / "one_member.py").read_text()
    sizes = runpy.run_path(str(HERE / "sizes.py"))["MUTANTS"]
    small = [name for name, (workload, _) in sizes.items() if workload not in ("bulk", "watchers")]
    assert {row.mutant for row in ROWS} == {*MUTANTS, *re.findall(r"@mutant\ndef (\w+)", sources), *small}
    assert {row.archive for row in ROWS} == set(HERE.glob("saved/*.tar.xz"))
