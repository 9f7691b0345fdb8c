"""Types and callbacks that convert the values of options."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click
from gauntlet.harness.settings.option_declaration import join_lists, split_lists
from gauntlet.harness.settings.output_writable_check import check_output_file, check_output_folder
from gauntlet.harness.settings.pyproject_table import seconds


class OutputPath(click.Path):
    """A file or a folder that the command writes. `Command` calls `check` before the work begins."""

    def __init__(self, check: Callable[[Path], None]) -> None:
        super().__init__(path_type=Path, readable=False)
        self.check = check


a_file = click.Path(path_type=Path)
an_output_file = OutputPath(check_output_file)
an_output_folder = OutputPath(check_output_folder)


class Duration(click.types.FloatParamType):
    """A click type that parses a duration into seconds.

    `unit` is the number of seconds that a bare 1 stands for. With None a unit is required, as in Go.
    """

    name = "time"

    def __init__(self, *, positive: bool = False, unit: float | None = 1.0) -> None:
        self.positive, self.unit = positive, unit

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        try:
            found = seconds(value, self.unit)
        except ValueError as error:
            self.fail(str(error), param, ctx)
        if self.positive and not found > 0:
            self.fail(f"it must be greater than 0, not {value}", param, ctx)
        return found


def at_least_one(_ctx: click.Context, _param: click.Parameter, value: int | None) -> int | None:
    if value is not None and value < 1:
        raise click.BadParameter(f"it must be at least 1, not {value}")
    return value


def split(_ctx: click.Context, _param: click.Parameter, values: Sequence[str]) -> tuple[str, ...]:
    """Returns the items of a repeated option, each value of which may be a comma-separated list."""
    return split_lists(values)


def times(ctx: click.Context, param: click.Parameter, values: Sequence[str]) -> tuple[float, ...]:
    """Returns the durations, in seconds, of a repeated option whose values may be comma-separated lists."""
    return tuple(Duration().convert(word.strip(), param, ctx) for text in values for word in text.split(","))


def joined(_ctx: click.Context, _param: click.Parameter, values: Sequence[str]) -> str:
    """Merges the comma-separated lists of a repeated option into one. The value `none` or `auto` discards the
    items before it, and is itself discarded if another value follows.
    """
    return join_lists(values)
