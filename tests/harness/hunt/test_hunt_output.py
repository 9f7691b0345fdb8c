"""The whole output of a hunt, from 16 saved runs of simulated etcd 3.7.4. It needs no etcd."""

import json
import sys
import tarfile
from pathlib import Path

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.hunt import session
from gauntlet.harness.hunt.directory import HuntDirectory

pytestmark = pytest.mark.integration

SAVED = Path(__file__).with_name("saved") / "hunt-on-etcd.tar.xz"
EXPECTED = Path(__file__).parents[1] / "cli" / "outputs" / "hunt.txt"


@pytest.fixture(autouse=True)
def finished_hunt(tmp_path, monkeypatch):
    """Its time is up, so resuming it makes no run. The clock stays where the hunt has left it."""
    with tarfile.open(SAVED) as archive:
        archive.extractall(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(HuntDirectory, "seconds", property(lambda directory: directory.spent))
    monkeypatch.setattr(session, "warm_up", lambda: None)


def test_a_terminal_of_80_columns(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert call(["hunt", "--out", "hunt"]) == 0
    printed = capsys.readouterr()
    assert printed.err + printed.out == EXPECTED.read_text()


def test_the_json_and_the_page_have_all_that_the_terminal_only_counts(capsys):
    assert call(["hunt", "--out", "hunt", "--json"]) == 0
    result, page = json.loads(capsys.readouterr().out), Path("hunt/index.html").read_text()
    assert result["tested"] == "simulated:etcd:3.7.4"
    assert "valid</span> etcd 3.7.4 (simulated): 16 runs" in page
    assert (len(result["caveats"]), sum(result["caveats"].values())) == (9, 10)
    assert page.count(" run)</li>") + page.count(" runs)</li>") == 9
    assert "liveness.failover" in result["unjudged_guarantees"]
    assert all(f">{name}</td>" in page for name in result["unjudged_guarantees"])


def test_nothing_is_called_unjudged_if_a_run_of_an_earlier_release_may_have_judged_it(capsys):
    first, *others = map(json.loads, (runs := Path("hunt/runs.jsonl")).read_text().splitlines())
    for added_since in ("properties", "linearizability_bugs", "guarantees", "caveats"):
        del first[added_since]
    runs.write_text("".join(f"{json.dumps(line)}\n" for line in (first, *others)))
    assert call(["hunt", "--out", "hunt"]) == 0
    printed = capsys.readouterr().out
    assert "no run judged" not in printed
    assert "; 15 of 16 histories are linearizable, and the rest were not tested for that" in printed
