"""The bug counts in the README are those of the tables in docs/evidence/findings.md."""

from __future__ import annotations

from pathlib import Path

TOP = Path(__file__).resolve().parents[2]


def test_bug_counts_match_the_tables() -> None:
    findings = (TOP / "docs" / "evidence" / "findings.md").read_text(encoding="utf-8")
    newest = findings.partition("## In the newest releases")[2].partition("\n## ")[0]
    introduction, *tables = newest.split("\n### ")
    tracker, grove, unreported = (table.count("\n| [") for table in tables)
    total = f"{tracker + grove + unreported} bugs"
    assert total in introduction

    readme = (TOP / "README.md").read_text(encoding="utf-8")
    for claim in (total, f" {tracker} are in etcd's tracker", f" {grove} more", f"the other {unreported},"):
        assert claim in readme
