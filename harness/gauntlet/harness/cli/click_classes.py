"""The click classes that all commands share, which format their help and their errors."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource
from gauntlet.harness.cli import ignored_options
from gauntlet.harness.cli.option_types import OutputPath
from gauntlet.harness.cli.short_help import COMMANDS, FIRST_DAY, TARGET, FirstDay
from gauntlet.harness.cli.suggestions import unknown_command
from gauntlet.harness.cli.text_layout import folded, width_of
from gauntlet.harness.errors import unknown
from gauntlet.harness.text.redaction import redact
from gauntlet.harness.tools.interrupt import EXIT_CODE

PROGRAM = "gauntlet"
COMPLETE = "_GAUNTLET_COMPLETE"
PRINTED = Path("-")  # as the file of --json
_ALL, _ARGUMENTS = "gauntlet.help_all", "gauntlet.arguments"  # in a context's meta


class Option(click.Option):
    """A click option that the help lists under the heading `group`."""

    def __init__(self, *args: Any, group: str = "Options", **more: Any) -> None:
        more.setdefault("show_default", more.get("default") != "")
        if more.get("multiple"):
            more["help"] += " Repeatable."
            if isinstance(more.get("default"), str):
                more["default"] = [more["default"]]
        super().__init__(*args, **more)
        self.group = group


class OneOf(click.Choice[str]):
    """A choice among a few words. `what` names their kind, such as "shell", in the error message."""

    def __init__(self, what: str, *words: str) -> None:
        super().__init__(words)
        self._what = what

    def get_invalid_choice_message(self, value: Any, ctx: click.Context | None) -> str:
        return unknown(self._what, str(value), self.choices)


class Command(click.Command):
    """A click command whose help groups its options, and which never ignores a value silently.

    Before it runs, it warns of values that a later one replaces or that `why_unused` reports as unused, and
    it refuses an output path that cannot be written.
    """

    def __init__(
        self, *args: Any, why_unused: ignored_options.WhyUnused = lambda _name, _values: "", **more: Any
    ) -> None:
        super().__init__(*args, **more)
        self.why_unused = why_unused

    def invoke(self, ctx: click.Context) -> Any:
        self.check_values(ctx)
        return super().invoke(ctx)

    def check_values(self, ctx: click.Context) -> None:
        ignored_options.tell_of_replaced(ctx, ctx.meta[_ARGUMENTS])
        unused = ignored_options.tell_of_unused(ctx, self.why_unused)
        for param in self.params:
            if isinstance(param.type, OutputPath) and param not in unused:
                name = str(param.name)
                is_default = ctx.get_parameter_source(name) is ParameterSource.DEFAULT
                if not is_default and ctx.params[name] != PRINTED:
                    param.type.check(ctx.params[name])

    def get_short_help_str(self, limit: int = 0) -> str:
        return _first_paragraph(self.help)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        takes_none = not any(isinstance(param, click.Argument) for param in self.params)
        if "--" in args[:-1] and takes_none and not (ctx.allow_extra_args or ctx.resilient_parsing):
            ctx.fail(f"{ctx.command_path} takes no command; `{PROGRAM} run -- COMMAND` does")
        ctx.meta[_ARGUMENTS] = tuple(args)
        return super().parse_args(ctx, args)

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        return [*super().get_params(ctx), _HELP_ALL]

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        first_day = _first_day(ctx)
        shown = first_day.options.split() if first_day and _ALL not in ctx.meta else []
        options = [param for param in self.get_params(ctx) if isinstance(param, click.Option)]
        groups: dict[str, list[tuple[str, str]]] = {}
        for param in [each for name in shown for each in options if name in each.opts] or options:
            if record := param.get_help_record(ctx):
                name, text = record
                if shown and text.startswith("What to test:"):
                    text = TARGET
                group = groups.setdefault("Options" if shown else getattr(param, "group", "Options"), [])
                group.append((name, text.replace(".0]", "]")))
        if shown:
            groups["Options"].append(("--help-all", f"Show all {len(options) - 2} options."))
        for title, records in groups.items():
            with formatter.section(title):
                formatter.write_dl(records)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_epilog(ctx, formatter)
        if first_day := _first_day(ctx):
            with formatter.section("Examples"):
                for example in first_day.examples:
                    formatter.write(f"  {ctx.command_path} {example}".rstrip() + "\n")


def _first_day(ctx: click.Context) -> FirstDay | None:
    return FIRST_DAY.get(ctx.command_path.removeprefix(f"{PROGRAM} "))


def _help_all(ctx: click.Context, _param: click.Parameter, asked: bool) -> None:
    if asked and not ctx.resilient_parsing:
        ctx.meta[_ALL] = True
        click.echo(ctx.get_help())
        ctx.exit()


_HELP_ALL = click.Option(
    ["--help-all"], is_flag=True, is_eager=True, expose_value=False, hidden=True, callback=_help_all
)


class Wrapper(Command):
    """A command that takes another program's command line after `--`, as its parameter `application`.

    Without the dashes, a stray word is still an error.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        cut = args.index("--") if "--" in args else len(args)
        if args[cut:] == ["--"] and not ctx.resilient_parsing:
            ctx.fail("a command must follow --")
        rest = super().parse_args(ctx, args[:cut])
        ctx.params["application"] = tuple(args[cut + 1 :])
        return rest

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx), "[-- COMMAND...]"]


class Group(click.Group):
    command_class = Command
    group_class = type  # groups within it are of this class too

    def get_short_help_str(self, limit: int = 0) -> str:
        return _first_paragraph(self.help)

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        return [*super().get_params(ctx), _HELP_ALL]

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if self.get_command(ctx, args[0]) is None and not args[0].startswith("-"):
            ctx.fail(unknown_command(args[0], self.list_commands(ctx)))
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if ctx.parent:
            return super().format_commands(ctx, formatter)
        width = max(len(name) for commands in COMMANDS.values() for name in commands)
        for title, commands in COMMANDS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), about) for name, about in commands.items()])
        return None

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)  # in the order in which they were added

    def invoke(self, ctx: click.Context) -> Any:
        """Runs the subcommand. On an interrupt it returns Gauntlet's error exit code instead of click's
        own.
        """
        try:
            result = super().invoke(ctx)
            sys.stdout.flush()
        except KeyboardInterrupt:
            return fail("interrupted")
        return result


def fail(message: str) -> int:
    """Prints an error message to standard error, and returns the exit code for a failure of the harness.

    On a terminal the message is wrapped between words.
    """
    print(
        folded(" ".join(redact(message).split()), width_of(sys.stderr), "gauntlet: ", "  "), file=sys.stderr
    )
    return EXIT_CODE


def _first_paragraph(text: str | None) -> str:
    return " ".join((text or "").split("\n\n")[0].split())


command = partial(click.command, cls=Command)
option = partial(click.option, cls=Option)
