"""Finds the values of a command line that have no effect, and warns the user.

Each warning goes to standard error before the work begins, because not every command has a summary. Commands
that have one repeat the warning there.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import click
from click.core import ParameterSource
from gauntlet.harness.cli.text_layout import say
from gauntlet.harness.settings.option_declaration import ONLY_THE_LAST, as_given, split_lists

WhyUnused = Callable[[str, Mapping[str, Any]], str]
"""A function that returns why a command-line parameter has no effect, or "" if it has one.

It takes the parameter's name and the values of all parameters.
"""

_TOLD: Final = "gauntlet.told"  # in a context's meta


def tell(subject: str, why: str) -> None:
    """Warns that the current command ignores `subject`, and keeps the warning for the command's summary."""
    sentence = f"ignored {subject}: {why}"
    click.get_current_context().meta.setdefault(_TOLD, []).append(sentence)
    say(sentence)


def told() -> list[str]:
    """Returns the warnings about ignored options that `tell` has printed for the current command."""
    return list(click.get_current_context().meta.get(_TOLD, ()))


def tell_of_replaced(context: click.Context, arguments: Sequence[str]) -> None:
    """Warns of each value among the arguments that a later value of the same option has replaced."""
    for option, values in _typed_values(context, arguments).items():
        result = context.params.get(str(option.name))
        if not option.multiple:
            if earlier := [value for value in dict.fromkeys(values) if value != values[-1]]:
                tell(", ".join(_as_typed(option, value) for value in earlier), ONLY_THE_LAST)
        elif isinstance(result, str):  # a list that `none` or `auto` may have started again
            kept = split_lists([result])
            if lost := [word for word in dict.fromkeys(split_lists(values)) if word not in kept]:
                later = _as_typed(option, result)
                tell(_as_typed(option, ",".join(lost)), f"{later} comes later, and replaces that")


def tell_of_unused(context: click.Context, why_unused: WhyUnused) -> list[click.Parameter]:
    """Warns of the options on the command line that `why_unused` reports as ineffective, and returns them."""
    by_reason: dict[str, list[click.Parameter]] = {}
    for param in context.command.params:
        name = str(param.name)
        is_typed = (
            name in context.params and context.get_parameter_source(name) is ParameterSource.COMMANDLINE
        )
        if is_typed and (why := why_unused(name, context.params)):
            by_reason.setdefault(why, []).append(param)
    for why, params in by_reason.items():
        tell(", ".join(_flag(param, context.params[str(param.name)]) for param in params), why)
    return [param for params in by_reason.values() for param in params]


def _typed_values(context: click.Context, arguments: Sequence[str]) -> dict[click.Option, list[Any]]:
    """Returns all values that the command line gives to each option.

    Click keeps only the last, so this parses the arguments again as if every option were repeatable.
    """
    params = context.command.get_params(context)
    repeatable = [copy.copy(param) for param in params]
    for param in repeatable:
        param.multiple = True
    parser = click.Command(None, params=repeatable, add_help_option=False).make_parser(context)
    values = parser.parse_args(list(arguments))[0]
    options = (param for param in params if isinstance(param, click.Option))
    return {option: values[option.name] for option in options if option.name in values}


def _flag(param: click.Parameter, value: object) -> str:
    """Returns the option's long flag, or the negative one of a switch that is turned off."""
    flags = param.secondary_opts if value is False and param.secondary_opts else param.opts
    return next(flag for flag in flags if flag.startswith("--"))


def _as_typed(option: click.Option, value: object) -> str:
    """Returns the option with its value as on the command line, or the flag alone if `value` is no string."""
    flag = _flag(option, value)
    return as_given(flag, value) if isinstance(value, str) else flag
