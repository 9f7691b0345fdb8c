"""Writes the tables of docs/flags.md from the node's own table of flags.

python scripts/document_flags.py            write them
python scripts/document_flags.py --check    write nothing; exit 1 if the page has others
"""

from __future__ import annotations

import sys
from itertools import groupby
from pathlib import Path

from gauntlet.reference.server.flags import FLAGS

PAGE = Path(__file__).resolve().parent.parent / "docs" / "flags.md"
BEGIN, END = "<!-- Written by scripts/document_flags.py -->\n", "<!-- End of it -->\n"


def tables() -> str:
    lines = []
    for group, flags in groupby(FLAGS.values(), lambda flag: flag.group):
        lines += [f"### {group}", "", "| flag | default | what it does |", "|---|---|---|"]
        for flag in flags:
            default = f"`{flag.default}`" if flag.default else ""
            note = f" Ignored with a warning: {flag.unsupported}." if flag.unsupported else ""
            lines.append(f"| `--{flag.name}` | {default} | {flag.words}{note} |")
        lines.append("")
    return "\n".join(lines) + "\n"


def main() -> int:
    old = PAGE.read_text(encoding="utf-8")
    before, _, rest = old.partition(BEGIN)
    _, _, after = rest.partition(END)
    new = f"{before}{BEGIN}\n{tables()}{END}{after}"
    if sys.argv[1:] == ["--check"]:
        if new != old:
            print(f"{PAGE.name} is not current: python scripts/document_flags.py", file=sys.stderr)
        return int(new != old)
    PAGE.write_text(new, encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
