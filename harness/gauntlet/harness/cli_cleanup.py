"""The work of `gauntlet cleanup`."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from pathlib import Path

from gauntlet.api.errors import RpcError
from gauntlet.harness.confinement.cleanup import existing, remove
from gauntlet.harness.confinement.marker import markers
from gauntlet.harness.confinement.session import Session
from gauntlet.harness.confinement.terms import Terms
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.target_spec import is_external, without_proxy
from gauntlet.harness.targets import TargetOptions
from gauntlet.harness.targets.endpoints import EndpointsTarget
from gauntlet.harness.tasks import run_until_interrupted


def cleanup(target: str, prefix: str, credentials: str) -> int:
    """0 when no killed run has anything left below the prefix."""
    if not is_external(target):
        raise HarnessError(f"cleanup is for --target endpoints:HOST:PORT,..., not for {target}")
    if mistake := Terms(prefix).mistake:
        raise HarnessError(mistake)
    cluster = EndpointsTarget(without_proxy(target), TargetOptions(Path(), credentials=credentials))
    cluster.attach()
    try:
        run_until_interrupted(_remove(cluster, prefix))
    except RpcError as error:
        raise HarnessError(f"cannot clean up below {prefix}/: {error.message}") from error
    return 0


async def _remove(cluster: EndpointsTarget, prefix: str) -> None:
    """Keys without a marker are never deleted, whichever prefix is given."""
    async with aclosing(Session(cluster)) as session:
        found = [marker async for marker in markers(session, prefix)]
        answers = await asyncio.gather(*(marker.run_answers() for marker in found))
        for marker, alive in zip(found, answers, strict=True):
            if alive:
                print(f"{marker.prefix}: still running, and left alone", flush=True)
                continue
            removed = await remove(session, marker.prefix, await existing(session, marker.leases))
            print(
                f"{marker.prefix}: removed (keys: {removed.keys:,}, leases: {removed.leases:,})", flush=True
            )
    print(f"no killed run is left below {prefix}/")
