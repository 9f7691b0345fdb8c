"""Runs a member from start to stop, given its settings, and produces the process's exit status."""

from __future__ import annotations

import asyncio
import gc
import signal
import sys
from collections.abc import Callable
from typing import Any, NoReturn

from gauntlet.api.memory import return_free_memory, reuse_free_memory
from gauntlet.api.wire import turns
from gauntlet.reference.backend import KEY
from gauntlet.reference.formats.version import NewerFormatError
from gauntlet.reference.membership import ClusterConfigError
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.node import Node
from gauntlet.reference.ports import DiskFailedError
from gauntlet.reference.server.announce import described
from gauntlet.reference.server.config import Config
from gauntlet.reference.server.discovery import ClusterFullError, DiscoveryError, discover
from gauntlet.reference.server.disk import DataDirError
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.garbage import INTERVAL, Collector
from gauntlet.reference.server.host import Host
from gauntlet.reference.server.join import has_log, look_around
from gauntlet.reference.server.listeners import Listeners
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.log_files import standard
from gauntlet.reference.server.member import Member
from gauntlet.reference.server.system import notify_systemd, real_host
from gauntlet.reference.server.tls import Contexts, provisional_certificates

EXIT_FAILED = 1
REFUSALS = (UsageError, ClusterConfigError, DiscoveryError, DataDirError, DiskFailedError, NewerFormatError)
BUSY = 50  # proposals that wait
SWITCH_INTERVAL = turns.SLICE * turns.BRIEF * 2 / 3  # seconds


def live(config: Config, log: Logger) -> int:
    """Runs a member until it is told to stop; returns the exit status."""
    # The disk thread asks for the GIL only after waiting this long, and each poll of the loop starts that
    # wait anew. If a busy loop's shortest turn were shorter than the wait, the thread would starve.
    sys.setswitchinterval(SWITCH_INTERVAL)
    reuse_free_memory()
    try:
        # Not uvloop: it always opens an io_uring, and then the fault `power` cannot tell what was synced.
        return asyncio.run(run(config, log, real_host()))
    except REFUSALS as error:
        return _failed(error)
    except OSError as error:
        return _failed(error.strerror or error)


def _failed(reason: object) -> int:
    standard(sys.stderr).write(f"gauntlet-etcd: {reason}\n")
    return EXIT_FAILED


def _collect_garbage(node: Node) -> None:
    loop = asyncio.get_running_loop()
    collector = Collector(loop.time, node.machine.backend.count(KEY))

    def look(last: Store) -> None:
        store, stored = node.machine.store, node.machine.backend.count(KEY)
        if store is not last:
            collector.replaced(stored)  # and by the next look nothing here holds the old one
        else:
            collector.look(stored, busy=len(node.proposals) >= BUSY)
        loop.call_later(INTERVAL, look, store)

    def follow_log() -> None:
        collector.follow_log(node.log_growth)
        loop.call_later(INTERVAL, follow_log)

    look(node.machine.store)
    loop.call_later(INTERVAL / 2, follow_log)  # in turns, so that their pauses do not add up


async def run(config: Config, log: Logger, host: Host) -> int:
    """Runs a member, or a v2 proxy, as this process, with signal handling. Returns the exit status."""
    stop = asyncio.Event()

    def ready() -> None:
        return_free_memory()
        try:
            notify_systemd()
        except OSError as error:
            log.warn("failed to notify systemd for readiness", error=str(error))

    def loaded(member: Member) -> None:
        _collect_garbage(member.node)
        member.on_ready = ready
        # Before there is a member nothing needs to be ended in order: signals do what they always do.
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, stop.set)

    if config.v2.proxy != "off":
        if not has_log(config, host.files):
            await run_proxy(config, log, host)
        log.warn("--proxy is ignored: the data directory is that of a member")
    try:
        reason = await live_in(config, log, host, stop, loaded)
    except ClusterFullError:
        if not config.v2.proxy_if_full:
            raise
        log.warn("discovery cluster is full, falling back to proxy")
        await run_proxy(config, log, host)
    return 0 if reason is None else _failed(reason)


async def run_proxy(config: Config, log: Logger, host: Host) -> NoReturn:
    """Runs this process as a v2 proxy. A proxy has nothing to save, so signals simply terminate it."""
    from gauntlet.reference.v2.proxy import Proxy

    gc.enable()
    await Proxy(config, log, host).run()


async def live_in(
    config: Config,
    log: Logger,
    host: Host,
    stop: asyncio.Event,
    on_member: Callable[[Member], None],
) -> str | None:
    """Runs a member in the current event loop until `stop` is set or the member ends by itself.

    Returns the reason why the member failed, or None if it did not. `on_member` is called with the member
    before it starts; `stop` takes effect from then on. If the member cannot start, raises one of REFUSALS or
    OSError.
    """
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[str | None] = loop.create_future()

    def end(reason: str | None) -> None:
        if not ended.done():
            ended.set_result(reason)

    listeners = Listeners(config, host.open_socket)
    try:
        with provisional_certificates(config):
            contexts = Contexts(config, log)
            log.info("starting an etcd server", **described(config))
            existing = await look_around(config, host.files, contexts.dial)
            config = await discover(config, log, host.files)
            member = Member(config, log, host, end, existing, contexts, listeners)
    except BaseException:
        listeners.close()
        raise
    on_member(member)
    start = loop.create_task(member.start())
    stopped = loop.create_task(stop.wait())
    over: set[asyncio.Future[Any]] = {stopped, ended}
    await asyncio.wait({start, *over}, return_when=asyncio.FIRST_COMPLETED)
    if start.done() and start.exception() is None:
        await asyncio.wait(over, return_when=asyncio.FIRST_COMPLETED)
    stopped.cancel()
    start.cancel()
    await asyncio.wait({start})
    await member.stop()
    if not start.cancelled() and (failed := start.exception()) is not None:
        raise failed
    if ended.done() and ended.result() is not None:
        return ended.result()
    log.info("the member was removed from the cluster" if ended.done() else "stopped")
    return None
