"""Runs on the machines of a dask cluster (extra `distributed`). What one of them shows comes back with its
files.

Each machine needs Gauntlet, and the programs of the target or a way to get them. A worker of dask has threads
of its own, so every run there is a process that begins anew.
"""

from __future__ import annotations

import asyncio
import io
import json
import logging
import subprocess
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Self
from zipfile import ZIP_DEFLATED, ZipFile

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.workers import LONGEST, Workers, WorkersLost
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets.base import PATIENCE
from gauntlet.harness.tools.python import python_command
from gauntlet.harness.tools.tasks import ended
from gauntlet.harness.tools.watchdog import scratch

try:
    from distributed import Client, KilledWorker
except ModuleNotFoundError as error:
    raise HarnessError("--dask needs dask.distributed: pip install '.[distributed]' in a clone") from error

CONNECT_SECONDS = 60
ABSENT_SECONDS = 20.0  # for which the cluster may be without workers
_LOGGERS = ("distributed.client", "distributed.batched", "distributed.core", "tornado.application")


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
        self._lost = asyncio.create_task(self._until_lost())
        for logger in map(logging.getLogger, _LOGGERS):
            logger.addFilter(_not_a_lost_connection)
        return await super().__aenter__()

    async def __aexit__(self, *why: object) -> None:
        await ended(self._lost)
        with suppress(OSError):
            await self._client.close(timeout=ABSENT_SECONDS)
        await super().__aexit__(*why)

    async def _until_lost(self) -> str:
        """Says why the cluster can make no more runs. dask itself waits for new workers indefinitely."""
        seen, task = time.monotonic(), asyncio.current_task()
        while time.monotonic() - seen < ABSENT_SECONDS:
            try:
                if await asyncio.wait_for(self._client.nthreads(), CONNECT_SECONDS):
                    seen = time.monotonic()
            except Exception:  # a client that is closing raises errors of many types
                return f"the dask scheduler at {self._address} no longer responds"
            if task is not None and task.cancelling():  # which `wait_for` hides if it comes with the result
                raise asyncio.CancelledError
            await asyncio.sleep(ABSENT_SECONDS / 20)
        return f"the dask cluster at {self._address} has had no workers for {ABSENT_SECONDS:g} s"

    async def attempt(self, plan: Plan, place: Path) -> Outcome:
        """An error on a worker costs this run. WorkersLost when no worker is left."""
        running = asyncio.create_task(self._on_a_worker(plan, place))
        try:
            await asyncio.wait((running, self._lost), return_when=asyncio.FIRST_COMPLETED)
            if not running.done() or self._client.status != "running":
                raise WorkersLost(await asyncio.shield(self._lost))
            return running.result()
        finally:
            await ended(running)

    async def _on_a_worker(self, plan: Plan, place: Path) -> Outcome:
        try:
            said, files = await self._client.submit(run, plan.to_json(), pure=False)
        except KilledWorker:
            return Outcome(plan, failed="every dask worker that tried this run died")
        except subprocess.TimeoutExpired:
            return Outcome(plan, failed="a run on a dask worker did not end in time")
        except Exception as error:  # whatever was raised there
            return Outcome(plan, failed=f"on a dask worker: {type(error).__name__}: {error}")
        outcome = Outcome.from_json(said)
        if files:
            ZipFile(io.BytesIO(files)).extractall(place)
        return replace(outcome, directory=place if files else None)


def _not_a_lost_connection(record: logging.LogRecord) -> bool:
    """dask logs a traceback for each, even after the client has closed. Where it matters, we report it."""
    return not (record.exc_info and isinstance(record.exc_info[1], OSError))


def run(plan: dict[str, Any]) -> tuple[dict[str, Any], bytes]:
    """On a machine of the cluster: the outcome, and the packed directory of a run that shows something."""
    with scratch() as parent:
        place = Path(parent, "run")
        command = python_command("-m", "gauntlet.harness.hunt.attempt", json.dumps(plan), str(place))
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            timeout=plan["duration"] + PATIENCE * LONGEST,
            check=False,
        )
        if done.returncode:
            why = done.stderr[-300:] or f"the process of a run ended with {done.returncode}"
            return Outcome(Plan.from_json(plan), failed=why).to_json(), b""
        outcome = json.loads(done.stdout)
        packed = io.BytesIO()
        if outcome["symptoms"] and place.exists():
            with ZipFile(packed, "w", ZIP_DEFLATED) as files:
                for path in filter(Path.is_file, place.rglob("*")):
                    files.write(path, path.relative_to(place))
        return outcome, packed.getvalue()
