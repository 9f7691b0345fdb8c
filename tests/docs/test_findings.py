"""The count of bugs in the README is that of the tables in docs/evidence/findings.md."""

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

    assert total in (TOP / "README.md").read_text(encoding="utf-8")
