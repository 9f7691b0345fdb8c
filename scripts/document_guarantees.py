"""Writes the tables of docs/reference/guarantees.md and properties.md from the declarations of the checks.

python scripts/document_guarantees.py            write them
python scripts/document_guarantees.py --check    write nothing; exit 1 if the page has others
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

from gauntlet.checkers.application.check import NAME as APPLICATION
from gauntlet.checkers.codes import Code
from gauntlet.checkers.properties import MEANINGS, Property
from gauntlet.checkers.registry import BESIDE, CHECKERS
from gauntlet.harness.analysis.cluster_checks import MEMBER_CHECKS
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


def properties() -> str:
    rows = "".join(f"| `{name}` | {meaning} |\n" for name, meaning in MEANINGS.items())
    return f"| property | what it says |\n|---|---|\n{rows}"


def codes() -> str:
    table = "| property | codes |\n|---|---|\n"
    for name in (*Property, APPLICATION):
        own = sorted(f"`{code.id}`" for code in Code if code.violates == name)
        table += f"| `{name}` | {', '.join(own)} |\n"
    return table


def update(page: Path, tables: dict[str, str]) -> str | None:
    """Returns an error message, or None."""
    old = new = page.read_text(encoding="utf-8")
    for name, content in tables.items():
        begin, end = f"<!-- Generated: {name} -->", "<!-- End -->"
        new, found = re.subn(f"(?s){begin}.*?{end}", f"{begin}\n\n{content}\n{end}", new)
        if not found:
            return f"{page.name} needs a section with {begin} {end}"
    if sys.argv[1:] != ["--check"]:
        page.write_text(new, encoding="utf-8")
    elif new != old:
        return f"{page.name} is not current: python scripts/document_guarantees.py"
    return None


def main() -> str | None:
    names = (*(name for name, each in CHECKERS.items() if each.guarantees), EVERY_RUN)
    return update(PAGE, {name: table(name) for name in names}) or update(
        PAGE.with_name("properties.md"), {"properties": properties(), "codes": codes()}
    )


if __name__ == "__main__":
    sys.exit(main())
