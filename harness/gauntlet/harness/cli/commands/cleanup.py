"""`gauntlet cleanup`."""

from __future__ import annotations

import sys
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from gauntlet.harness.cli import settings
from gauntlet.harness.cli.commands.run import no_config
from gauntlet.harness.cli.help import command
from gauntlet.harness.cli.options import cluster, plan_options, result_as_json
from gauntlet.harness.cli.terminal.as_json import print_json
from gauntlet.harness.confinement.terms import Terms
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.spec import TargetSpec

if TYPE_CHECKING:
    from gauntlet.harness.targets.endpoints import EndpointsTarget


@command()
@cluster("--target", metavar="TARGET", required=True, help="The cluster, as endpoints:HOST:PORT,...")
@plan_options("credentials", "prefix")
@result_as_json
@no_config
def cleanup(target: str, prefix: str, credentials: str, as_json: bool) -> int:
    """Remove the keys and leases that killed runs have left in an external cluster.

    Active runs, and other clients' keys and leases, are left alone.
    """
    from gauntlet.api.errors import RpcError
    from gauntlet.harness.targets import TargetOptions
    from gauntlet.harness.targets.endpoints import EndpointsTarget
    from gauntlet.harness.tasks import run_until_interrupted

    if not (spec := TargetSpec.parse(target)).external:
        raise HarnessError(f"cleanup is for --target endpoints:HOST:PORT,..., not for {target}")
    if mistake := Terms(prefix).mistake:
        raise HarnessError(mistake)
    permitted = settings.without_others_permissions({"target": target, "credentials": credentials})
    cluster = EndpointsTarget(spec.members, TargetOptions(Path(), credentials=permitted["credentials"]))
    cluster.attach()
    try:
        run_until_interrupted(_remove(cluster, prefix, as_json))
    except RpcError as error:
        raise HarnessError(f"cannot clean up below {prefix}/: {error.message}") from error
    return 0


async def _remove(cluster: EndpointsTarget, prefix: str, as_json: bool) -> None:
    """Keys without a marker are never deleted, whichever prefix is given."""
    import asyncio

    from gauntlet.harness.confinement.cleanup import existing, remove
    from gauntlet.harness.confinement.marker import markers
    from gauntlet.harness.confinement.session import Session

    say = partial(print, file=sys.stderr if as_json else sys.stdout, flush=True)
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
    say(f"no killed run is left below {prefix}/")
    if as_json:
        print_json({"runs": runs})
