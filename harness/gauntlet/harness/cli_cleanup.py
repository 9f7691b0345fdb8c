"""The work of `gauntlet cleanup`."""

from __future__ import annotations

from pathlib import Path

from gauntlet.harness.confinement.cleanup import remove_runs
from gauntlet.harness.confinement.terms import Terms
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.target_spec import is_external, without_proxy
from gauntlet.harness.targets import TargetOptions
from gauntlet.harness.targets.endpoints import EndpointsTarget
from gauntlet.harness.tasks import run_until_interrupted


def cleanup(target: str, prefix: str, credentials: str) -> int:
    """0 when no run has anything left below the prefix."""
    if not is_external(target):
        raise HarnessError(f"cleanup is for --target endpoints:HOST:PORT,..., not for {target}")
    if mistake := Terms(prefix).mistake:
        raise HarnessError(mistake)
    cluster = EndpointsTarget(without_proxy(target), TargetOptions(Path(), credentials=credentials))
    cluster.attach()
    run_until_interrupted(_remove(cluster, prefix))
    return 0


async def _remove(cluster: EndpointsTarget, prefix: str) -> None:
    async for removed in remove_runs(cluster, prefix):
        print(f"{removed.prefix}: removed {removed.keys:,} keys and {removed.leases:,} leases", flush=True)
    print(f"no run is left below {prefix}/")
