"""Parses an etcdctl v2 command line, runs the command and returns its exit code."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gauntlet.ctl.console import Console
from gauntlet.ctl.failure import Failure, failing, require
from gauntlet.ctl.grammar import HELP, Command, Flag, Line
from gauntlet.ctl.v2 import auth, cluster, keys  # noqa: F401 - they add their commands
from gauntlet.ctl.v2.root import BAD_ARGUMENTS, FORMATS, ROOT
from gauntlet.ctl.v2.session import NO_V2, Session, error

VERSION = "3.4.23"
"""The version of etcdctl that the v2 mode emulates."""
_HELP = Command("Show the help of a command.", (), ROOT, "help [COMMAND]")


async def execute_v2(arguments: Sequence[str], console: Console, program: str) -> int:
    try:
        command, rest = ROOT.find(list(_with_two_dashes(arguments)))
        line = Line(rest, (*command.inherited, *command.flags, HELP))
        require(line["output"] in FORMATS, f"Unsupported output format: {line['output']}", BAD_ARGUMENTS)
        if line["version"]:
            console.print(f"etcdctl version: {VERSION}", "API version: 2")
        elif line["help"] or command.action is None:
            from gauntlet.ctl.usage import help_text

            console.print(help_text(ROOT.find(line.words)[0] if command is _HELP else command, program))
        else:
            try:
                with failing(BAD_ARGUMENTS):
                    await command.action(Session(line, console))
            except KeyError:  # JSON, but not that of v2
                raise error(NO_V2) from None
    except Failure as failure:
        if str(failure):
            console.complain(str(failure))
        return int(failure.code)
    return 0


def _all_flags(command: Command) -> Iterator[Flag]:
    yield from command.flags
    for child in command.commands.values():
        yield from _all_flags(child)


def _with_two_dashes(arguments: Sequence[str]) -> Iterator[str]:
    """Yields the arguments with flags such as `-ttl` rewritten to `--ttl`, since etcdctl v2 accepted both."""
    flags = {flag.name: flag for flag in (*_all_flags(ROOT), HELP)}
    words, is_value = iter(arguments), False
    for word in words:
        name, equals, _ = word.lstrip("-").partition("=")
        flag = flags.get(name) if word.startswith("-") and not is_value else None
        yield "--" + word.lstrip("-") if flag else word
        if word == "--" and not is_value:
            yield from words
        is_value = flag is not None and not equals and not isinstance(flag.default, bool)
