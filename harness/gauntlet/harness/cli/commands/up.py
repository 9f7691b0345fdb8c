"""The command `gauntlet up`, which keeps a cluster running under faults for the user's own clients."""

from __future__ import annotations

from typing import Any

from gauntlet.harness.cli.click_classes import command
from gauntlet.harness.cli.commands.run import run_options, run_with
from gauntlet.harness.cli.options import FIELDS, plan_options
from gauntlet.harness.plan import FOR_APPLICATIONS
from gauntlet.harness.settings.option_declaration import Scope
from gauntlet.harness.settings.options import names_in


@command()
@plan_options(*(name for name in FIELDS if name not in (*names_in(Scope.COMMAND), *FOR_APPLICATIONS)))
@plan_options("workload", show_default="none")
@plan_options("duration", show_default="until Ctrl-C")
@run_options
def up(**values: Any) -> int:
    """Keep a cluster under faults for your own clients until Ctrl-C, then check their history.

    It prints the endpoints as etcdctl's environment variables. Exit codes as for run.
    """
    return run_with(standing=True, **values)
