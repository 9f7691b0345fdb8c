"""Distributes a hunt's runs over the machines of a dask cluster (extra `distributed`).

The files of a run with symptoms are sent back. The scheduler needs Gauntlet. Each worker needs it too, and
the programs of the target or a way to get them. The user's own modules are sent with each run
(send_user_modules.py). A dask worker has threads of its own, so every run there starts a fresh process.
"""

from __future__ import annotations

import asyncio
import io
import json
import logging
import re
import subprocess
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, Self
from zipfile import ZIP_DEFLATED, ZipFile

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt import send_user_modules
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.workers import LONGEST, Workers, WorkersLost
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.option_declaration import Paths
from gauntlet.harness.settings.options import OPTIONS, option_of
from gauntlet.harness.targets.base import PATIENCE
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.harness.tools.safe_python_launch import python_command
from gauntlet.harness.tools.watchdog import scratch

try:
    from distributed import Client, KilledWorker, get_worker
except ModuleNotFoundError as error:
    raise HarnessError("--dask needs dask.distributed: pip install '.[distributed]' in a clone") from error

CONNECT_SECONDS = 60
ABSENT_SECONDS = 20.0  # for which the cluster may be without workers
NAMED = 3  # machines that one line names
_LOGGERS = ("distributed.client", "distributed.batched", "distributed.core", "tornado.application")
_NO_MODULE = re.compile(r"No module named '([\w.]+)'")
_RUN = f"{__name__}:run_on_worker"


class Machines(Workers):
    """A pool of workers that executes runs on the dask cluster whose scheduler is at `address`.

    `size` is the number of concurrent runs; 0 means as many as the dask workers have threads.
    """

    def __init__(self, address: str, size: int = 0) -> None:
        super().__init__(size)
        self._address = address
        self._given = size
        self._pack = cache(send_user_modules.pack)  # all runs get the same sources

    async def __aenter__(self) -> Self:
        try:
            connect: Any = Client  # which has no types
            self._client = await connect(self._address, asynchronous=True, timeout=CONNECT_SECONDS)
        except (OSError, ValueError) as error:
            raise HarnessError(f"there is no dask scheduler at {self._address}: {error}") from error
        if lacking := await self._who_lacks_gauntlet():
            await self._client.close(timeout=ABSENT_SECONDS)
            raise HarnessError(lacking)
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

    async def _who_lacks_gauntlet(self) -> str:
        """Returns a message naming the machines that cannot import `run_on_worker`, or "" if all can.

        The check uses only the standard library, which every machine has.
        """
        errors: dict[str, object] = {}
        try:
            await self._client.run_on_scheduler(resolve_name, _RUN)
        except Exception as error:  # dask raises the scheduler's own exception here, of any class
            errors[f"the dask scheduler at {self._address}"] = error
        with suppress(OSError):  # `_until_lost` reports a lost scheduler
            found = await self._client.run(resolve_name, _RUN, on_error="return")
            errors |= {f"the dask worker {address}": found[address] for address in sorted(found)}
        lacking = [
            f"{who} {_lack(error)}"
            for who, error in errors.items()
            if isinstance(error, ImportError | AttributeError | HarnessError)
        ]
        more = f"; and {len(lacking) - NAMED} more" if len(lacking) > NAMED else ""
        return "; ".join(lacking[:NAMED]) + more

    async def _until_lost(self) -> str:
        """Waits until the dask cluster has lost its scheduler or all its workers, and returns the reason.

        dask itself would wait for new workers indefinitely.
        """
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
        """Runs the plan on a dask worker, and returns the outcome.

        An error on a worker fails only this run. Raises WorkersLost when no worker is left.
        """
        running = asyncio.create_task(self._on_a_worker(plan, place))
        try:
            await asyncio.wait((running, self._lost), return_when=asyncio.FIRST_COMPLETED)
            if not running.done() or self._client.status != "running":
                raise WorkersLost(await asyncio.shield(self._lost))
            return running.result()
        finally:
            await ended(running)

    async def _on_a_worker(self, plan: Plan, place: Path) -> Outcome:
        modules = self._pack(send_user_modules.named_modules(plan))
        try:
            said, files = await self._client.submit(
                run_on_worker, plan.to_json(), modules, _named_files(plan), pure=False
            )
        except KilledWorker as error:
            died = f"every dask worker that tried this run died, the last one at {error.last_worker.address}"
            return Outcome(plan, failed=await self._who_lacks_gauntlet() or died)
        except Exception as error:  # dask raises the worker's own exception here, of any class
            # That worker may have joined after the check at the start, so all are asked again.
            raised = f"on a dask worker: {type(error).__name__}: {error}"
            return Outcome(plan, failed=await self._who_lacks_gauntlet() or raised)
        outcome = Outcome.from_json(said)
        if files:
            ZipFile(io.BytesIO(files)).extractall(place)
        return replace(outcome, directory=place if files else None)


def _not_a_lost_connection(record: logging.LogRecord) -> bool:
    """A logging filter that drops dask's tracebacks for lost connections.

    dask logs one for each, even after the client has closed. Gauntlet reports the losses that matter itself.
    """
    return not (record.exc_info and isinstance(record.exc_info[1], OSError))


def _lack(error: Exception) -> str:
    """Describes what a machine lacks, given the error with which it failed to import `run_on_worker`."""
    if "No module named 'gauntlet'" in str(error):
        return "lacks Gauntlet"
    if isinstance(error, AttributeError):
        return "has an older Gauntlet"
    return f"cannot import Gauntlet: {error}"


def _named_files(plan: Plan) -> dict[str, str]:
    """Returns the paths of the local files that the plan's options refer to, by option name."""
    names = (name for name, option in OPTIONS.items() if option.paths in (Paths.FILE, Paths.NAME_OR_FILE))
    return {option_of(name): getattr(plan, name) for name in names if _is_file(getattr(plan, name))}


def _is_file(path: str) -> bool:
    return Path(path).expanduser().is_file()


def run_on_worker(
    plan: dict[str, Any], modules: bytes, files: Mapping[str, str]
) -> tuple[dict[str, Any], bytes]:
    """Executes a run on a dask worker. Returns the outcome as JSON, and the zipped directory if it has
    symptoms.

    A failed outcome names the worker. `modules` comes from `send_user_modules.pack`. `files` maps options to
    the paths that must exist on the worker.
    """
    worker = f"the dask worker {get_worker().address}"

    def failure(why: str) -> tuple[dict[str, Any], bytes]:
        return Outcome(Plan.from_json(plan), failed=why).to_json(), b""

    for option, path in files.items():
        if not _is_file(path):
            return failure(f"{worker} lacks the file {path} of {option}: copy it there")
    try:
        outcome, packed = run(plan, modules)
    except subprocess.TimeoutExpired:
        return failure(f"a run on {worker} did not end in time")
    if outcome["failed"]:
        missing = _NO_MODULE.search(outcome["failed"])
        where = f"{worker} lacks the module {missing[1]}" if missing else f"on {worker}"
        outcome["failed"] = f"{where}: {outcome['failed']}"
    return outcome, packed


def run(plan: dict[str, Any], modules: bytes = b"") -> tuple[dict[str, Any], bytes]:
    """Executes a run in a subprocess. Returns the outcome as JSON, and the zipped directory if it has
    symptoms.
    """
    with scratch() as parent:
        place, unpacked = Path(parent, "run"), Path(parent, "modules")
        if modules:
            ZipFile(io.BytesIO(modules)).extractall(unpacked)
        command = python_command(
            "-m", send_user_modules.__name__, str(unpacked), json.dumps(plan), str(place)
        )
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            timeout=plan["duration"] + PATIENCE * LONGEST,
            check=False,
        )
        if done.returncode:
            why = done.stderr.strip().rpartition("\n")[2][-300:]
            why = why or f"the process of a run ended with {done.returncode}"
            return Outcome(Plan.from_json(plan), failed=why).to_json(), b""
        outcome = json.loads(done.stdout.replace(f"{unpacked}/", ""))  # that folder differs in every run
        packed = io.BytesIO()
        if outcome["symptoms"] and place.exists():
            with ZipFile(packed, "w", ZIP_DEFLATED) as files:
                for path in filter(Path.is_file, place.rglob("*")):
                    files.write(path, path.relative_to(place))
        return outcome, packed.getvalue()
