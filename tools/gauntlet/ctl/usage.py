"""Generates help and shell completion for the commands with click. No other module of `ctl` imports click."""

from __future__ import annotations

from typing import Any

import click
from click.shell_completion import CompletionItem, get_completion_class, shell_complete
from gauntlet.api.go_text import duration_text
from gauntlet.ctl import COMPLETE, PROGRAM
from gauntlet.ctl.commands import all_commands
from gauntlet.ctl.failure import Failure
from gauntlet.ctl.grammar import Command, Flag
from gauntlet.ctl.root import ROOT


def described(command: Command | None = None, *, completing: bool = False) -> click.Command:
    """Converts `command`, by default the whole command tree, to a click command.

    The help lists global flags only once. With `completing`, every command gets them, for shell completion.
    """
    command = command or all_commands()
    inherited = [flag for flag in command.inherited if completing or flag not in ROOT.flags]
    params: list[click.Parameter] = [_option(flag) for flag in (*command.flags, *inherited)]
    name = (PROGRAM, *command.path)[-1]
    texts: dict[str, Any] = {"help": command.about, "short_help": command.about.partition("\n")[0]}
    if command.commands:
        children = [described(child, completing=completing) for child in command.commands.values()]
        return click.Group(name, children, params=params, **texts)
    if command.arguments:
        kind = click.Path() if command.arguments == "FILE" else None
        params.append(click.Argument(["words"], True, nargs=-1, metavar=command.arguments, type=kind))
    return click.Command(name, params=params, **texts)


def _option(flag: Flag) -> click.Option:
    def offer(_context: click.Context, _param: click.Parameter, begun: str) -> list[CompletionItem]:
        if flag.metavar == "FILE":
            return [CompletionItem(begun, type="file")]
        return [CompletionItem(word) for word in flag.offers if word.startswith(begun)]

    match default := flag.default:
        case True:
            default = "true"
        case float():
            default = duration_text(default)
        case tuple():
            default = ",".join(default)
    names = [f"--{flag.name}", *([f"-{flag.short}"] if flag.short else [])]
    about = f"{flag.help}  [default: {default}]" if default else flag.help
    if isinstance(flag.default, bool):
        return click.Option(names, is_flag=True, help=about)
    return click.Option(names, metavar=flag.metavar, help=about, shell_complete=offer)


def help_text(command: Command, program: str, *, whole: bool = False) -> str:
    """Returns the help of `command`. With `whole`, it includes the options that every command takes."""
    name = " ".join((program, *command.path))
    shown = described(command)
    if command is ROOT:
        shown.params, shown.help = shown.params[:1], shown.short_help
        shown.epilog = f"\b\n{program} put greeting hello\n{program} get --prefix greet -w json"
    names = [] if command is ROOT else ["-h", "--help"]
    text = click.Context(shown, info_name=name, help_option_names=names, max_content_width=100).get_help()
    if not any(flag in ROOT.flags for flag in (*command.inherited, *command.flags)):
        return text
    more = options_text() if whole else f"`{program} options` lists the options that every command takes."
    return f"{text}\n\n{more}"


def options_text() -> str:
    context = click.Context(
        click.Command(PROGRAM, params=list(map(_option, ROOT.flags))), max_content_width=100
    )
    formatter = context.make_formatter()
    formatter.write_text(" ".join(ROOT.about.partition("\n")[2].split()))
    context.command.format_options(context, formatter)
    return formatter.getvalue().rstrip()


def completion_script(shell: str) -> str:
    kind = get_completion_class(shell)
    if kind is None:
        raise Failure(f"the installed click cannot complete in {shell}: pip install --upgrade click")
    return kind(described(), {}, PROGRAM, COMPLETE).source()


def complete(instruction: str) -> int:
    """Handles a request from a shell's completion script, and returns the exit code."""
    return shell_complete(described(completing=True), {}, PROGRAM, COMPLETE, instruction)
