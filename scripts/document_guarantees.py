"""Writes the tables of docs/reference/guarantees.md from the declarations of the checks.

python scripts/document_guarantees.py            write them
python scripts/document_guarantees.py --check    write nothing; exit 1 if the page has others
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

from gauntlet.checkers.application.check import NAME as APPLICATION
from gauntlet.checkers.registry import BESIDE, CHECKERS
from gauntlet.harness.analysis.member_checks import MEMBER_CHECKS
from gauntlet.workloads.registry import BUILT_IN

PAGE = Path(__file__).resolve().parent.parent / "docs" / "reference" / "guarantees.md"
EVERY_RUN = "every run"


def table(name: str) -> str:
    if name == EVERY_RUN:
        head, rows = (
            "| check",
            {each.name: each.about for each in (*MEMBER_CHECKS.values(), CHECKERS["stats"])},
        )
    else:
        fed = [f"`{kind.name()}`" for kind in BUILT_IN if name in kind.checks and name not in BESIDE]
        head = f"Workloads: {', '.join(fed) if 0 < len(fed) < len(BUILT_IN) else 'all'}.\n\n| guarantee"
        if name == APPLICATION:
            head = "| rule"
        rows = {key: each.text for key, each in CHECKERS[name].guarantees.items()}
    return f"{head} | what it says |\n|---|---|\n" + "".join(f"| `{key}` | {rows[key]} |\n" for key in rows)


def main() -> str | None:
    old = new = PAGE.read_text(encoding="utf-8")
    for name in (*(name for name, each in CHECKERS.items() if each.guarantees), EVERY_RUN):
        begin, end = f"<!-- Generated: {name} -->", "<!-- End -->"
        new, found = re.subn(f"(?s){begin}.*?{end}", f"{begin}\n\n{table(name)}\n{end}", new)
        if not found:
            return f"{PAGE.name} needs a section with {begin} {end}"
    if sys.argv[1:] != ["--check"]:
        PAGE.write_text(new, encoding="utf-8")
    elif new != old:
        return f"{PAGE.name} is not current: python scripts/document_guarantees.py"
    return None


if __name__ == "__main__":
    sys.exit(main())
