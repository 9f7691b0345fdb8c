"""Assembles the gRPC proxy from its flags and runs it."""

from __future__ import annotations

import math
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

from gauntlet.api.messages import services
from gauntlet.api.wire.client_connection import Metadata
from gauntlet.api.wire.http2_client import PING_SECONDS, Http2Channel
from gauntlet.api.wire.server import Limits, Server
from gauntlet.api.wire.types import Method
from gauntlet.proxy import tls
from gauntlet.proxy.calls import Calls
from gauntlet.proxy.cluster import MEMBER_LIST, WATCH, Cluster
from gauntlet.proxy.endpoints import as_url, find
from gauntlet.proxy.forward import Forwarder
from gauntlet.proxy.leader import LeaderMonitor
from gauntlet.proxy.leases import KEEP_ALIVE, KeepAlives, Renewer
from gauntlet.proxy.leasing import Leasing
from gauntlet.proxy.metrics import Metrics
from gauntlet.proxy.namespace import Namespace
from gauntlet.proxy.pages import Pages
from gauntlet.proxy.registration import Registration
from gauntlet.proxy.tasks import Tasks
from gauntlet.proxy.watches import Watches
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.settings import FlagValues
from google.protobuf.message import Message

GRACE_SECONDS = 1.0  # for calls under way when the proxy stops
MESSAGE_BYTES = 4 << 20  # what a gRPC server takes by default
HEADER_BYTES = 16 << 10  # far below what makes a member close the connection, which all clients share


@asynccontextmanager
async def serving(flags: FlagValues, log: Logger) -> AsyncIterator[None]:
    """Runs a gRPC proxy for the duration of the block. It listens whether or not a member is up.

    Raises UsageError for bad flags, and OSError if an address is in use.
    """
    secure = tls.for_clients(flags, log)
    async with AsyncExitStack() as stack:
        cluster = await _cluster(flags, log)
        stack.push_async_callback(cluster.close)
        tasks = await stack.enter_async_context(Tasks())
        tasks.start(cluster.check_health())
        if interval := flags.seconds("endpoints-auto-sync-interval"):
            tasks.start(cluster.follow_members(interval))
        metrics = Metrics()
        pages = Pages(cluster, tls.for_members(flags), metrics, tasks)
        methods = _methods(cluster, metrics, tasks, flags, log)
        handler = pages.with_profiles if flags.truth("enable-pprof") else pages
        servers = {"listen-addr": Server(methods, handler, limits=_limits(flags))}
        if flags.text("metrics-addr"):
            servers["metrics-addr"] = Server({}, pages)
        for flag, server in servers.items():
            stack.push_async_callback(server.close, GRACE_SECONDS)
            url = as_url(flags.text(flag), flag, "https" if secure else "http")
            plain = flag == "metrics-addr" and url.startswith(("http:", "unix:"))
            try:
                await server.listen(url, None if plain else secure)
            except ValueError as error:
                raise UsageError(f"--{flag}: {error}") from None
        log.info("started gRPC proxy", address=flags.text("listen-addr"), endpoint=cluster.url)
        yield


async def _cluster(flags: FlagValues, log: Logger) -> Cluster:
    secure = tls.for_members(flags)
    endpoints = await find(flags, "https" if secure else "http", secure, log)
    silence = max(flags.seconds("dial-keepalive-time") or math.inf, PING_SECONDS)
    keepalive = silence, flags.seconds("dial-keepalive-timeout") or math.inf
    idle = flags.truth("permit-without-stream")
    dial = partial(Http2Channel, tls=secure, keepalive_seconds=keepalive, ping_idle=idle)
    return Cluster([each.url for each in endpoints], dial, log)


def _methods(
    cluster: Cluster, metrics: Metrics, tasks: Tasks, flags: FlagValues, log: Logger
) -> dict[str, Method]:
    """Returns the proxy's handler for every etcd RPC, by path, and starts their background tasks.

    All calls but Watch, LeaseKeepAlive and MemberList are forwarded one by one.
    """
    calls = Calls(tasks, metrics, log, flags.truth("experimental-enable-grpc-logging"))
    namespace = Namespace(os.fsencode(flags.text("namespace")))
    forwarder = Forwarder(cluster, namespace, metrics, flags)
    leader = LeaderMonitor(cluster)
    tasks.start(leader.run())
    shared = {
        WATCH: Watches(cluster, namespace, metrics, tasks).serve,
        KEEP_ALIVE: KeepAlives(cluster, tasks).serve,
    }
    registration = Registration(forwarder, flags, log)
    if registration.prefix:
        tasks.start(registration.keep(Renewer(cluster, (), tasks)))
    unary: Callable[[str, Message, Metadata], Awaitable[Message]] = forwarder.unary
    if prefix := os.fsencode(flags.text("experimental-leasing-prefix")):
        leasing = Leasing(prefix, cluster, namespace, forwarder)
        tasks.start(leasing.run(log))
        unary = leasing.unary
    methods = {}
    for path, method in services.items():
        if path in shared:
            methods[path] = calls.streaming(method, partial(leader.guard, shared[path]))
        elif path == MEMBER_LIST and registration.address:
            methods[path] = calls.unary(method, registration.member_list)
        elif method.unary:
            methods[path] = calls.unary(method, partial(unary, path))
        else:
            methods[path] = calls.streaming(method, partial(forwarder.stream, path))
    return methods


def _limits(flags: FlagValues) -> Limits:
    return Limits(
        header_list_bytes=HEADER_BYTES,
        max_message_bytes=max(MESSAGE_BYTES, int(flags.text("max-send-bytes"))),
        max_concurrent_streams=int(flags.text("max-concurrent-streams")) or Limits().max_concurrent_streams,
        keepalive_min_time=flags.seconds("grpc-keepalive-min-time"),
        keepalive_interval=flags.seconds("grpc-keepalive-interval"),
        keepalive_timeout=flags.seconds("grpc-keepalive-timeout") or Limits().keepalive_timeout,
    )
