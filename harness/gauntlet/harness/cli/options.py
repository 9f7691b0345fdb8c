"""Builds click options from the declarations in settings/options.py, and defines other shared options."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from dataclasses import fields
from functools import partial
from typing import Any

from gauntlet.harness.cli import completion
from gauntlet.harness.cli.click_classes import option
from gauntlet.harness.cli.option_types import Duration
from gauntlet.harness.plan import DEFAULT, MUTANTS, Plan
from gauntlet.harness.settings.external_limits import Terms
from gauntlet.harness.settings.option_declaration import CLUSTER, HEADINGS, LOAD, OUTPUT
from gauntlet.harness.settings.options import OPTIONS

# The limits and permissions of the commands that inject no faults.
TERMS = tuple(field.name for field in fields(Terms))
# The options of a plan that can be typed, in the order of the help.
FIELDS = tuple(
    name
    for heading in HEADINGS
    for name in OPTIONS
    if OPTIONS[name].usage and OPTIONS[name].heading == heading
)
_OFFERED: dict[str, Callable[[str], completion.Words]] = {
    "target": completion.targets,
    "mutant": lambda _incomplete: [(name, "") for name in MUTANTS],
    "workload": completion.workloads,
    "checks": completion.checks,
    "faults": completion.faults,
    "toxiproxy": completion.toxiproxies,
}

cluster = partial(option, group=CLUSTER)
load = partial(option, group=LOAD)
output = partial(option, group=OUTPUT)
as_json = option("--json", "as_json", is_flag=True, help="Print JSON.")
verbose = output("-v", "--verbose", is_flag=True, help="Print every check, and the whole of a violation.")
result_as_json = output(
    "--json", "as_json", is_flag=True, help="Print the result as JSON. Progress goes to standard error."
)


def plan_options[F: Callable[..., Any]](
    *names: str, defaults: Plan | None = DEFAULT, **overrides: Any
) -> Callable[[F], F]:
    """Returns a decorator that gives a command the options for these fields of a run's plan.

    Without `defaults`, an option that is not given is None, False or empty. `overrides` are passed to
    `option`.
    """

    def decorate(function: F) -> F:
        for name in reversed(names):
            arguments = _click_arguments(name, defaults) | overrides
            function = option(*OPTIONS[name].flags, name, **arguments)(function)
        return function

    return decorate


def _click_arguments(name: str, defaults: Plan | None) -> dict[str, Any]:
    declared = OPTIONS[name]
    arguments: dict[str, Any] = {"group": declared.heading, "help": declared.help}
    if declared.is_switch:
        arguments["is_flag"] = True
    else:
        arguments["metavar"] = declared.metavar
    if declared.is_repeated or declared.commas:
        arguments["multiple"] = True
        arguments["callback"] = lambda _context, _param, texts: declared.parse(texts)
    elif isinstance(declared.default, str):
        arguments["callback"] = lambda _context, _param, text: text and declared.parse([text])
    else:
        arguments["type"] = Duration() if declared.is_time else type(declared.default)
    if name == "seed":
        arguments |= {"default": lambda: secrets.randbelow(2**31), "show_default": False}
    elif defaults is not None:
        arguments["default"] = getattr(defaults, name)
    if name in _OFFERED:
        arguments["shell_complete"] = completion.offer(_OFFERED[name])
    return arguments
