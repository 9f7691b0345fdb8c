"""The placeholders of `--shell`, and of a fault's own commands.

    {host}, {port}   those of the endpoint that the user gave
    {member}         Gauntlet's name for that endpoint: m1, m2 ...
    {name}           the name that the cluster lists for the member

In a fault's commands, `{name}` stays where it may belong to the command itself: after `$`, `%`, `{` or a
backslash, in quotes, in a here-document, and as the marker of xargs. Gauntlet 0.5.0 passed it on everywhere,
and such commands must keep working.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from typing import Final

from gauntlet.harness.faults.shell.member_machine_shell import plain_word

NAME: Final = "{name}"
_PLACEHOLDER: Final = re.compile(r"\{(member|name|host|port)\}")
_SHELL_SYNTAX: Final = re.compile(
    r"""
      \\.                   # an escaped character
    | '[^']*'               # single quotes
    | "(?:\\.|[^"\\])*"     # double quotes
    | <<.*                  # a here-document, and whatever follows it
    | [$%{]?\{name\}
    """,
    re.VERBOSE | re.DOTALL,
)
_XARGS_MARKER: Final = re.compile(r"\bxargs\b.*(?:-[IJ] ?|-i|--replace=)['\"]?\{name\}")


def values_of(member: str, address: str, name: str) -> dict[str, str]:
    """Returns the values for `{member}`, `{name}`, `{host}` and `{port}` in a user's shell command.

    `member` is Gauntlet's name for the member, such as m1, and `name` is the cluster's. `address` is
    HOST:PORT.
    """
    host, _, port = address.rpartition(":")
    return {"member": member, "name": name, "host": host.strip("[]"), "port": port}


def fill_shell(line: str, values: Mapping[str, str]) -> str:
    """Returns the command of `--shell` with its placeholders replaced. Raises Refused for an unsafe value."""
    return _PLACEHOLDER.sub(lambda found: plain_word(values[found[1]], found[0]), line)


def fill_command(line: str, values: Mapping[str, str]) -> str:
    """Returns a fault's command with its placeholders replaced. Raises Refused for an unsafe name."""
    positions = name_positions(line)

    def value(found: re.Match[str]) -> str:
        if found[0] != NAME:
            return shlex.quote(values[found[1]])
        return plain_word(values["name"], NAME) if found.start() in positions else NAME

    return _PLACEHOLDER.sub(value, line)


def name_positions(line: str) -> list[int]:
    """Returns the offsets at which `{name}` is a placeholder in a fault's command."""
    if _XARGS_MARKER.search(line):
        return []
    return [found.start() for found in _SHELL_SYNTAX.finditer(line) if found[0] == NAME]


def passes_name_on(line: str) -> bool:
    """Returns whether a fault's command has a `{name}` that is not replaced as a placeholder.

    The shell variable `${name}` does not count.
    """
    return line.count(NAME) - line.count(f"${NAME}") > len(name_positions(line))
