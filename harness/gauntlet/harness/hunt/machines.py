"""Runs on the machines of a dask cluster (extra `distributed`). What one of them shows comes back with its
files.

Each machine needs Gauntlet, and the programs of the target or Go to build them. A worker of dask has threads
of its own, so every run there is a process that begins anew.
"""

from __future__ import annotations

import io
import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Self
from zipfile import ZIP_DEFLATED, ZipFile

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.workers import LONGEST, Workers
from gauntlet.harness.plan import Plan

try:
    from distributed import Client
except ModuleNotFoundError as error:
    raise HarnessError("--dask needs dask.distributed: pip install '.[distributed]' in a clone") from error

CONNECT_SECONDS = 60


class Machines(Workers):
    """`address`: of the scheduler. `size`: how many runs at a time; 0: as many as the workers have
    threads."""

    def __init__(self, address: str, size: int = 0) -> None:
        super().__init__(size)
        self._address = address
        self._given = size

    async def __aenter__(self) -> Self:
        try:
            connect: Any = Client  # which has no types
            self._client = await connect(self._address, asynchronous=True, timeout=CONNECT_SECONDS)
        except (OSError, ValueError) as error:
            raise HarnessError(f"there is no dask scheduler at {self._address}: {error}") from error
        self.size = self._given or sum((await self._client.nthreads()).values()) or 1
        return await super().__aenter__()

    async def __aexit__(self, *why: object) -> None:
        await self._client.close()
        await super().__aexit__(*why)

    async def attempt(self, plan: Plan, place: Path) -> Outcome:
        said, files = await self._client.submit(run, plan.to_json(), pure=False)
        outcome = Outcome.from_json(said)
        if files:
            ZipFile(io.BytesIO(files)).extractall(place)
        return replace(outcome, directory=place if files else None)


def run(plan: dict[str, Any]) -> tuple[dict[str, Any], bytes]:
    """On a machine of the cluster: the outcome, and the packed directory of a run that shows something."""
    with TemporaryDirectory(prefix="gauntlet-") as parent:
        place = Path(parent, "run")
        command = [sys.executable, "-m", "gauntlet.harness.hunt.attempt", json.dumps(plan), str(place)]
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=plan["duration"] + LONGEST, check=False
        )
        if done.returncode:
            return Outcome(Plan.from_json(plan), failed=done.stderr[-300:]).to_json(), b""
        outcome = json.loads(done.stdout)
        packed = io.BytesIO()
        if outcome["symptoms"] and place.exists():
            with ZipFile(packed, "w", ZIP_DEFLATED) as files:
                for path in filter(Path.is_file, place.rglob("*")):
                    files.write(path, path.relative_to(place))
        return outcome, packed.getvalue()
