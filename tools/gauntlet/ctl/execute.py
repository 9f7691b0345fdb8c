"""Parses an etcdctl command line, runs the command and returns its exit code."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from gauntlet.api.go_text import duration_text
from gauntlet.ctl.commands import find
from gauntlet.ctl.console import Console
from gauntlet.ctl.failure import Exit, Failure, failing, require
from gauntlet.ctl.grammar import HELP, Flag, Line, UsageError
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.root import ROOT
from gauntlet.ctl.runtime import Runtime

_OTHER_VARIABLES = {"ETCDCTL_API", "ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"}
_HELP_ALL = Flag("help-all", False, "Show the options of every command too.")
_SECRET = {"user", "password", "auth-jwt-token"}


async def execute(arguments: Sequence[str], console: Console, program: str, runtime: Runtime[Any]) -> int:
    """Runs the command that `arguments` name and returns its exit code.

    `program` is the name of the executable, as shown in the help.
    """
    command = ROOT
    try:
        command, rest = find(arguments)
        line = Line(rest, (*command.inherited, *command.flags, HELP, _HELP_ALL))
        if line["help"] or line["help-all"] or command.action is None:
            from gauntlet.ctl.usage import help_text

            console.print(help_text(command, program, whole=line["help-all"]))
            return 0
        _read_environment(line, command.inherited, console)
        if line["debug"]:
            console.complain(*sorted(_setting(flag, line) for flag in command.inherited))
        invocation = Invocation(line, console, program, runtime)
        try:
            with failing(Exit.ERROR):
                await command.action(invocation)
                return 0
        finally:
            await invocation.close()
    except Failure as failure:
        if str(failure):
            console.complain(f"Error: {failure}")
        if isinstance(failure, UsageError):
            console.complain(f"See {' '.join((program, *command.path))} --help.")
        return int(failure.code)


def _read_environment(line: Line, flags: Sequence[Flag], console: Console) -> None:
    """Sets flags in `line` from their ETCDCTL_* environment variables, and warns about unknown variables.

    As in etcdctl, a flag does not override its variable: giving both is an error.
    """
    known = {flag.variable: flag for flag in flags}
    for variable, value in console.environment.items():
        if flag := known.get(variable):
            require(
                flag.name not in line.given,
                f"conflicting environment variable {variable}: unset it, or leave out --{flag.name}",
                Exit.ERROR,
            )
            if value:
                with failing(Exit.ERROR, f"invalid value for {variable}: {{}}"):
                    line.given[flag.name] = flag.convert(value)
        elif variable.startswith("ETCDCTL_") and variable not in _OTHER_VARIABLES:
            console.complain(f"warning: unrecognized environment variable {variable}")


def _setting(flag: Flag, line: Line) -> str:
    match value := line[flag.name]:
        case bool():
            value = str(value).lower()
        case float():
            value = duration_text(value)
        case tuple():
            value = f"[{','.join(value)}]"
    return f"{flag.variable}={'(hidden)' if value and flag.name in _SECRET else value}"
