"""How commands and their help look, whatever they do."""

from __future__ import annotations

import sys
from functools import partial
from typing import Any

import click
from gauntlet.harness.cli_errors import fail
from gauntlet.harness.errors import unknown


class Option(click.Option):
    """`group` is the heading that it stands under in the help."""

    def __init__(self, *args: Any, group: str = "Options", **more: Any) -> None:
        super().__init__(*args, **{"show_default": more.get("default") != "", **more})
        self.group = group


class OneOf(click.Choice[str]):
    """A word of a few; `what` they are."""

    def __init__(self, what: str, *words: str) -> None:
        super().__init__(words)
        self._what = what

    def get_invalid_choice_message(self, value: Any, ctx: click.Context | None) -> str:
        return unknown(self._what, str(value), self.choices)


class Command(click.Command):
    """Help whose options stand in groups, and whose sentences are whole."""

    def get_short_help_str(self, limit: int = 0) -> str:
        return _first_paragraph(self.help)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        groups: dict[str, list[tuple[str, str]]] = {}
        for param in self.get_params(ctx):
            record = param.get_help_record(ctx) if isinstance(param, click.Option) else None
            if record is not None:
                name, text = record
                group = groups.setdefault(getattr(param, "group", "Options"), [])
                group.append((name, text.replace(".0]", "]")))
        for title, records in groups.items():
            with formatter.section(title):
                formatter.write_dl(records)


class Group(click.Group):
    command_class = Command
    group_class = type  # groups within it are of this class too

    def get_short_help_str(self, limit: int = 0) -> str:
        return _first_paragraph(self.help)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if self.get_command(ctx, args[0]) is None and not args[0].startswith("-"):
            ctx.fail(unknown("command", args[0], self.list_commands(ctx)))
        return super().resolve_command(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)  # in the order of this file

    def invoke(self, ctx: click.Context) -> Any:
        """click has an exit code of its own for an interrupt."""
        try:
            result = super().invoke(ctx)
            sys.stdout.flush()
        except KeyboardInterrupt:
            return fail("interrupted")
        return result


def _first_paragraph(text: str | None) -> str:
    return " ".join((text or "").split("\n\n")[0].split())


option = partial(click.option, cls=Option)
