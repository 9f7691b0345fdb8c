"""The external cluster of a command that makes no run."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
from gauntlet.harness.cli import settings
from gauntlet.harness.cli.terminal import layout
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.spec import TargetSpec
from gauntlet.harness.settings.terms import Terms

if TYPE_CHECKING:
    from gauntlet.harness.targets.endpoints import EndpointsTarget


def attach_to(command: str, values: dict[str, str]) -> EndpointsTarget:
    """Returns the cluster that the command line or the project's settings name. It sends no request."""
    from gauntlet.harness.provision.cluster import attach

    resolved = settings.resolve_command(settings.typed(values))
    resolved.keep_only(values, f"{command} has no use for that")
    if "target" not in resolved.settings:
        raise click.UsageError("Missing option '--target'.")
    if TargetSpec.parse(resolved.target).features.managed:
        raise HarnessError(f"{command} is for --target endpoints:HOST:PORT,..., not for {resolved.target}")
    terms = Terms.of(Options(**resolved.values))
    if terms.mistake:
        raise HarnessError(terms.mistake)
    for sentence in resolved.notes():
        layout.say(sentence)
    return attach(resolved.target, terms)
