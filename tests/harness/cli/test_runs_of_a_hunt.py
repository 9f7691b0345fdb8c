"""`gauntlet runs` on the directory of a hunt."""

import json

from gauntlet.harness.cli import call
from gauntlet.harness.hunt.directory import HuntDirectory


def test_its_page_stays_and_its_folders_are_no_runs(tmp_path, write_run, capsys):
    hunt = tmp_path / "hunt"
    asked = {"given": {"target": "simulated", "first": 1}, "seconds": 1, "settings": []}
    HuntDirectory.create(hunt, asked).close()
    (hunt / "findings" / "lost-write").mkdir(parents=True)
    (hunt / "runs").mkdir()
    write_run([]).rename(hunt / "runs" / "first")
    (hunt / "index.html").write_text("the findings")
    assert call(["runs", str(hunt), "--json"]) == 0
    assert len(json.loads(capsys.readouterr().out)) == 1
    assert (hunt / "index.html").read_text() == "the findings"
