"""The command `gauntlet cleanup`, which removes what killed runs have left in an external cluster."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import aclosing
from functools import partial
from typing import TYPE_CHECKING

from gauntlet.harness.cli import settings
from gauntlet.harness.cli.attach_external_cluster import attach_to
from gauntlet.harness.cli.click_classes import command
from gauntlet.harness.cli.options import cluster, plan_options, result_as_json
from gauntlet.harness.cli.terminal.as_json import print_json
from gauntlet.harness.errors import HarnessError, printable

if TYPE_CHECKING:
    from gauntlet.harness.targets.external.endpoints_target import EndpointsTarget


@command()
@cluster("--target", metavar="TARGET", help="The cluster, as endpoints:HOST:PORT,...")
@plan_options("credentials", "prefix")
@result_as_json
@settings.no_config(reads_all=True)
def cleanup(as_json: bool, **values: str) -> int:
    """Remove the keys and leases that killed runs have left in an external cluster.

    Active runs, and other clients' keys and leases, are left alone. If a run on this machine has left a
    member broken, because your `undo` never succeeded, it says how to repair that, and exits with 3.
    """
    from gauntlet.api.errors import RpcError
    from gauntlet.harness.records.external_cluster_status import Severity, in_a_line
    from gauntlet.harness.targets.external.examination.examine_cluster import examine
    from gauntlet.harness.tools.cancel_safe_asyncio import run_until_interrupted
    from gauntlet.harness.tools.undo_commands import needing_repair

    cluster = attach_to("cleanup", values)
    prefix = cluster.options.prefix
    addresses = list(cluster.direct_endpoints.values())
    say = partial(print, file=sys.stderr if as_json else sys.stdout, flush=True)
    examination = run_until_interrupted(examine(cluster))
    fatal = examination.problems_of(Severity.FATAL)
    if examination.is_split or (fatal and not any(endpoint.serves for endpoint in examination.endpoints)):
        raise HarnessError(
            in_a_line([f"cannot clean up below {prefix}/: {fatal[0]}", *needing_repair(addresses)])
        )
    try:
        runs, unmarked = run_until_interrupted(_remove(cluster, prefix, say))
    except RpcError as error:
        failure = f"cannot clean up below {prefix}/: {error.message}"
        raise HarnessError("; ".join([failure, *map(str, needing_repair(addresses))])) from error
    repairs = [str(note) for note in needing_repair(addresses)]
    if as_json:
        print_json({"runs": runs, "not_undone": repairs, "unmarked": unmarked})
    if repairs:
        raise HarnessError("; ".join(repairs))
    say(f"no killed run is left below {prefix}/")
    for run in unmarked:
        say(printable(f"but {run}/ has keys and no marker; they may be anybody's, and were left alone"))
    for note in needing_repair():
        say(printable(f"but at other addresses, {note}"))
    for endpoint in examination.endpoints:
        if not endpoint.serves:
            say(
                f"but {endpoint.name} ({endpoint.address}) does not serve; if a run on another machine had"
                " fault commands, run `gauntlet cleanup` there"
            )
    return 0


async def _remove(
    cluster: EndpointsTarget, prefix: str, say: Callable[[str], None]
) -> tuple[dict[str, dict[str, int]], list[str]]:
    """Deletes the keys and leases of the runs below `prefix` that are no longer running.

    Returns the outcome for each run, and the prefixes of runs that have keys but no marker key. Those keys
    are never deleted, whichever prefix is given.
    """
    import asyncio

    from gauntlet.harness.confinement.delete_keys_and_leases import existing, remove
    from gauntlet.harness.confinement.run_marker_key import markers, unmarked_runs
    from gauntlet.harness.targets.external.unrecorded_client import Session

    runs: dict[str, dict[str, int]] = {}
    async with aclosing(Session(cluster)) as session:
        found = [marker async for marker in markers(session, prefix)]
        answers = await asyncio.gather(*(marker.run_answers() for marker in found))
        for marker, alive in zip(found, answers, strict=True):
            if alive:
                runs[marker.prefix] = {"running": True}
                say(f"{marker.prefix}: still running, and left alone")
                continue
            removed = await remove(session, marker.prefix, await existing(session, marker.leases))
            runs[marker.prefix] = {"running": False, "keys": removed.keys, "leases": removed.leases}
            say(f"{marker.prefix}: removed (keys: {removed.keys:,}, leases: {removed.leases:,})")
        return runs, await unmarked_runs(session, prefix)
