"""Resolves the external cluster for commands that make no run, such as `examine` and `cleanup`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import click
from gauntlet.harness.cli import ignored_options, settings, text_layout
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.external_limits import Terms
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.project import ENDPOINTS_VARIABLE
from gauntlet.harness.settings.target_spec import TargetSpec, endpoints_target

if TYPE_CHECKING:
    from gauntlet.harness.targets.external.endpoints_target import EndpointsTarget

_BEGINS_WITH_AN_ADDRESS: Final = re.compile(r"(\w+://|\[|[^\s,:]+:\d+(,|$))")


def with_plain_addresses(_context: click.Context, _param: click.Parameter, text: str | None) -> str | None:
    """Converts an etcdctl-style list of addresses into an `endpoints:` target. Other values are unchanged."""
    if text is None:
        return None
    target = endpoints_target(text)
    try:
        return target if TargetSpec.parse(target).endpoints else text
    except ValueError:
        # With the prefix, the error names the mistake in the list.
        return target if _BEGINS_WITH_AN_ADDRESS.match(text) else text


def attach_to(command: str, values: dict[str, str]) -> EndpointsTarget:
    """Returns the external cluster that `command` is to work on, without sending it any request.

    The cluster is named by the command line or the project's settings, or else by the environment variable of
    the command's --target, if it has one.
    """
    from gauntlet.harness.targets.target_from_options import attach

    given = settings.typed(values)
    resolved = settings.resolve_command(given)
    if values["target"] and "target" not in given:
        of_variable = endpoints_target(values["target"])
        if TargetSpec.parse(resolved.target).features.managed:
            resolved = settings.resolve_command(given | {"target": of_variable})
        elif of_variable != resolved.target:
            named = resolved.settings["target"]
            ignored_options.tell(ENDPOINTS_VARIABLE, f"`{named.key}` {named.place} comes first")
    resolved.keep_only(values, f"{command} has no use for that")
    if "target" not in resolved.settings:
        raise click.UsageError("Missing option '--target'.")
    if TargetSpec.parse(resolved.target).features.managed:
        named = resolved.settings["target"]
        origin = f", which is `{named.key}` {named.place}" if named.is_default else ""
        raise HarnessError(
            f"{command} is for --target endpoints:HOST:PORT,..., not for {resolved.target}{origin}"
        )
    terms = Terms.of(Options(**resolved.values))
    if terms.mistake:
        raise HarnessError(terms.mistake)
    for sentence in resolved.notes():
        text_layout.say(sentence)
    return attach(resolved.target, terms, say=text_layout.say)
