"""The entry point of `gauntlet-etcd gateway start` and `gauntlet-etcd grpc-proxy start`."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager

from gauntlet.proxy.flags import COMMANDS
from gauntlet.reference.server.flags import UsageError, describe, parse
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.settings import FlagValues


def main(command: str, arguments: Sequence[str]) -> int:
    """Runs a proxy until SIGTERM or SIGINT, and returns the exit status.

    Raises UsageError for bad arguments.
    """
    table = COMMANDS[command]
    starts = list(arguments[:1]) == ["start"]
    flags = FlagValues(parse(arguments[1:] if starts else arguments, {}, table), table)
    if flags.truth("help") or not arguments:
        print(f"Usage: gauntlet-etcd {command} start [flags]", *describe(table), sep="\n")
        return 0
    if not starts:
        raise UsageError(f"a command is missing: gauntlet-etcd {command} start [flags]")
    log = Logger("debug" if "debug" in table and flags.truth("debug") else "info")
    log.relay()
    if command == "gateway":  # which needs neither protobuf nor metrics
        from gauntlet.proxy.gateway import serving
    else:
        from gauntlet.proxy.server import serving
    try:
        asyncio.run(_until_signal(serving(flags, log)))
    except OSError as error:
        print(f"gauntlet-etcd: {error.strerror or error}", file=sys.stderr)
        return 1
    return 0


async def _until_signal(proxy: AbstractAsyncContextManager[None]) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with proxy:
        await stop.wait()
