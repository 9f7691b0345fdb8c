"""Users search the troubleshooting page for what was printed, so its messages must be those of the source."""

from __future__ import annotations

import re
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
PACKAGES = ("api/gauntlet", "checkers/gauntlet", "checkers/porcupine", "harness/gauntlet")


def quoted_messages() -> list[str]:
    """Returns the code spans in the first column of each table of messages."""
    page = (TOP / "docs/start/troubleshooting.md").read_text(encoding="utf-8")
    rows = "".join(re.findall(r"^\| message \|.*\n((?:\|.*\n)+)", page, re.MULTILINE)).splitlines()
    return [message for row in rows for message in re.findall(r"`([^`]+)`", row.split("|")[1])]


def strings_of(path: Path) -> str:
    """Returns the lines of a module that have a string, without docstrings and with wrapped ones joined."""
    code = "".join(path.read_text(encoding="utf-8").split('"""')[::2])
    lines = re.sub(r'"\n\s*f?"', "", code).splitlines()
    return "\n".join(line for line in lines if '"' in line)


def test_every_quoted_message_is_in_the_source() -> None:
    modules = [strings_of(path) for package in PACKAGES for path in (TOP / package).rglob("*.py")]

    def is_in_a_module(message: str) -> bool:
        parts = message.split(" ... ")
        return any(all(part in module for part in parts) for module in modules)

    messages = quoted_messages()
    assert len(messages) > 75
    assert [message for message in messages if not is_in_a_module(message)] == []
    assert not is_in_a_module("only ... operations outside faults went well")
