"""Assembles a running member: node, driver, disk, peers, services and listeners on one asyncio loop."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from traceback import format_exception
from typing import Any
from urllib.parse import urlsplit

from gauntlet.api.messages import membershippb
from gauntlet.api.wire.server import Server, turns_of
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.cluster import Cluster
from gauntlet.reference.driver import Driver
from gauntlet.reference.lease import min_ttl
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.node import Node, NodeConfig
from gauntlet.reference.ports import DiskFailedError
from gauntlet.reference.raft.config import Config as RaftConfig
from gauntlet.reference.raft.rawnode import RawNode
from gauntlet.reference.raft.trace import TracedNode
from gauntlet.reference.server.bootstrap import Bootstrap, ExistingCluster, bootstrap, raft_storage
from gauntlet.reference.server.cluster_pages import serve_cluster
from gauntlet.reference.server.config import Config
from gauntlet.reference.server.disk import CorruptDataError
from gauntlet.reference.server.front import Front
from gauntlet.reference.server.hashes import serve_hashes
from gauntlet.reference.server.host import Host
from gauntlet.reference.server.ids import request_ids
from gauntlet.reference.server.leader import LeaderClient, serve_leases
from gauntlet.reference.server.listeners import Listeners
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.methods import Api
from gauntlet.reference.server.metrics.tally import Tally
from gauntlet.reference.server.passwords import BcryptPasswords
from gauntlet.reference.server.peers.links import Links
from gauntlet.reference.server.peers.transport import PeerTransport
from gauntlet.reference.server.release import VERSION
from gauntlet.reference.server.storage import StableStorage
from gauntlet.reference.server.tls import AddressChecked, Contexts
from gauntlet.reference.server.tokens import make_tokens
from gauntlet.reference.server.upkeep import Upkeep, answer_of
from gauntlet.reference.server.versions import VersionMonitor

APPLIED_AT_ONCE = 256 * 1024
"""The most bytes of committed entries that are applied before other events are handled: about 20 ms of
work.
"""

DEFECT = "the member failed"  # begins the reason for an end that is its own fault


class Member:
    """A complete etcd-compatible member. Create it inside the event loop that it will run on.

    `start` returns once the member serves clients.
    """

    def __init__(
        self,
        config: Config,
        log: Logger,
        host: Host,
        on_end: Callable[[str | None], None],
        existing: ExistingCluster | None = None,
        contexts: Contexts | None = None,
        listeners: Listeners | None = None,
    ) -> None:
        """Opens the data directory and assembles the member's components.

        `on_end` is called when the member ends by itself: with the reason, or None if it was removed.
        `existing` is the cluster that a new member joins, and `listeners` its sockets if they are already
        bound. Raises UsageError or DataDirError if the flags or the data directory cannot be used.
        """
        self.config = config
        self.on_ready: Callable[[], None] = lambda: None  # called before the first client is served
        self.log = log
        self._host = host
        self._loop = asyncio.get_running_loop()
        self._on_end = on_end
        self._tls = contexts or Contexts(config, log)
        self._listeners = listeners or Listeners(config, host.open_socket)
        # --auth-token may be refused, so this comes before the data directory is touched.
        self._tokens = make_tokens(config.auth_token, config.auth_token_ttl, host.clock.wall)
        boot = bootstrap(config, host, existing)
        self.restarted = boot.restarted
        recovered = boot.recovered
        self.member_id = recovered.node_id
        self.cluster_id = recovered.cluster_id
        self._disk = StableStorage(boot.disk, boot.database, host.files, host.make_worker, self._fail)
        self.driver = Driver(
            self._disk,
            self._loop,
            config.upkeep.compaction_pause,
            config.upkeep.commit_interval,
            config.upkeep.commit_limit,
            on_tick=self._tick,
            on_end=self._ended,
        )
        machine = self._make_machine(boot)
        self._peers = self.driver.network = self._make_peers(machine.cluster)
        self.node = self.driver.node = self._make_node(boot, machine)
        self._leader = LeaderClient(self.node, self._loop, self._tls.dial)
        self._passwords = BcryptPasswords(
            config.bcrypt_cost, host.random, partial(host.make_worker, "bcrypt", self._fail)
        )
        self._versions = VersionMonitor(self.node, VERSION, self._tls.dial, config.upkeep.downgrade_check)
        self._turns = turns_of(self._loop)
        self._api = Api(self.node, self._leader, self._passwords, config, host.clock.wall, self._turns)
        serve_leases(self._peers.routes, self._api.leases)
        serve_cluster(self._peers.routes, self.node, self._api.cluster)
        self._tally = Tally()
        self._tally.disk = boot.disk.tally
        self._tally.promotions = self._api.cluster.promotions
        self._tally.received_snapshots = self._peers.received_snapshots
        self._v2 = None
        if config.v2.enabled:
            from gauntlet.reference.v2.api import V2Api

            self._v2 = V2Api(config, log, self._api, self._passwords, self._peers.peers, host.clock.wall)
        self._front = Front(
            config,
            log,
            self.node,
            self._api.methods(),
            self._peers.peers,
            self._tls,
            self._tally,
            host,
            self._turns,
            self._v2,
        )
        self._upkeep = Upkeep(config, log, self.node, self._tls.dial, self._turns)
        serve_hashes(self._peers.routes, self.node, self._turns)
        self._peer_server = self._make_peer_server()
        log.info(
            "restarting local member" if self.restarted else "starting local member",
            local_member_id=f"{self.member_id:x}",
            cluster_id=f"{self.cluster_id:x}",
            commit_index=recovered.hard_state.commit,
            applied_index=self.node.machine.applied_index,
        )

    def _make_peers(self, cluster: Cluster) -> PeerTransport:
        config = self.config
        return PeerTransport(
            member_id=self.member_id,
            cluster=cluster,
            local_urls=list(config.advertise_peer_urls),
            loop=self._loop,
            handler=self.driver,
            clock=self._host.clock,
            links=Links(
                self._tls.dial,
                local_host(config),
                config.sockets.read_timeout,
                config.sockets.write_timeout,
            ),
            on_removed=self.driver.leave,
        )

    def _make_peer_server(self) -> Server:
        handler = self._peers.http_handler
        if self._tls.peers is not None and not self.config.tls.peer.skip_address_check:
            handler = AddressChecked(handler, self._host.make_worker("names", self._fail))
        return Server({}, handler, wall=self._host.clock.wall)

    def _make_machine(self, boot: Bootstrap) -> StateMachine:
        config = self.config
        self._defragment(boot)
        machine = StateMachine(
            Store(boot.backend),
            cluster_id=self.cluster_id,
            min_lease_ttl=min_ttl(config.election_ticks, config.tick_seconds),
            quota_bytes=config.quota_bytes,
            max_learners=config.max_learners,
            compaction_batch=config.compaction_batch,
            tokens=self._tokens,
            lease_checkpoints=config.enabled("LeaseCheckpoint"),
            persist_checkpoints=config.enabled("LeaseCheckpointPersist"),
        )
        machine.cluster.seed(boot.joining)
        return machine

    def _defragment(self, boot: Bootstrap) -> None:
        """Defragments the database at startup if its free space reaches
        --bootstrap-defrag-threshold-megabytes.
        """
        threshold, sizes = self.config.upkeep.defrag_threshold, boot.database.sizes
        if not threshold:
            return
        if sizes.file - sizes.in_use < threshold:
            self.log.info(
                "Skipping defragmentation",
                current_db_size_bytes=sizes.file,
                current_db_size_in_use_bytes=sizes.in_use,
                bootstrap_defrag_threshold_bytes=threshold,
            )
            return
        problem = boot.database.defragment()
        boot.backend.follow(boot.database.sizes)
        if problem is None:
            size = boot.database.sizes.file
            self.log.info("finished defragmenting directory", current_db_size_bytes=size)
        else:
            self.log.warn("failed to defragment", error=problem)

    def _make_node(self, boot: Bootstrap, machine: StateMachine) -> Node:
        config, clock = self.config, self._host.clock
        storage = raft_storage(boot.recovered, machine.conf_state)
        raft = self._make_raft(
            RaftConfig(
                id=self.member_id,
                election_tick=config.election_ticks,
                heartbeat_tick=1,
                storage=storage,
                random=self._host.random.randrange,
                applied=machine.applied_index,
                max_size_per_msg=config.max_raft_message,
                max_committed_size_per_ready=APPLIED_AT_ONCE,
                max_inflight_msgs=config.max_inflight,
                check_quorum=True,
                pre_vote=config.pre_vote,
                log=self._raft_log,
            )
        )
        return Node(
            NodeConfig(
                member_id=self.member_id,
                cluster_id=self.cluster_id,
                tick_seconds=config.tick_seconds,
                election_ticks=config.election_ticks,
                snapshot_count=config.snapshot_count,
                catch_up_entries=config.catch_up_entries,
                max_request_bytes=config.max_request_bytes,
                priority_requests=config.enabled("PriorityRequest"),
                fast_keep_alive=config.enabled("FastLeaseKeepAlive"),
            ),
            raft,
            storage,
            machine,
            self._peers,
            self._disk,
            clock.monotonic,
            request_ids(self.member_id, int(clock.wall() * 1000)),
            self.driver.wake,
        )

    def _make_raft(self, config: RaftConfig) -> RawNode:
        path = self.config.raft_trace
        if not path:
            return RawNode(config)

        def record(event: dict[str, Any]) -> None:
            # All members add to one file, and each event is there before anybody can hear of it.
            with open(path, "ab", buffering=0) as file:
                file.write(json.dumps(event).encode() + b"\n")

        return TracedNode(config, record)

    def _raft_log(self, level: str, line: str) -> None:
        self.log.log("warn" if level == "warning" else level, line)

    # Life.

    async def start(self) -> None:
        """Connects to the peers, publishes this member to the cluster, and starts serving clients."""
        for url in self.config.listen_peer_urls:
            tls = self._tls.peers if urlsplit(url).scheme.endswith("s") else None
            await self._peer_server.listen(url, tls, self._listeners.take(url))
        await self._peers.start()
        await self._front.listen_metrics(self._listeners)
        self.driver.turn()
        if self.config.advance_election and self.node.machine.conf_state.voters == [self.member_id]:
            # Nobody else can lead: no need to wait for them.
            self.node.raft.campaign()
        self.driver.tick()
        await self._publish()
        await self._upkeep.initial_check(self.restarted)
        if self._v2 is not None:
            self._v2.start()
        self.on_ready()
        await self._front.listen(self._listeners)
        self._upkeep.start()
        self.log.info("ready to serve client requests")

    async def stop(self) -> None:
        """Shuts down gracefully: transfers leadership, responds to all pending requests and closes the
        disk.
        """
        if self.node.is_leader and not self.driver.ended:
            await self._hand_over()
        self.driver.stop()
        self._listeners.close()
        await self._upkeep.stop()
        await self._front.close(0.5)
        if self._v2 is not None:
            await self._v2.stop()
        await self._peers.stop()
        await self._peer_server.close(0.1)
        await self._versions.close()
        await self._leader.close()
        await self._passwords.close()
        changes = None if self.driver.broken else self.node.take_changes()
        await self._disk.close(self.node.unsaved, changes)

    async def _hand_over(self) -> None:
        voters = sorted(set(self.node.machine.conf_state.voters) - {self.member_id})
        target = self._peers.longest_connected(voters)
        if target is None:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(1.0):
                await answer_of(partial(self.node.transfer_leadership, target))

    async def _publish(self) -> None:
        """Proposes this member's name and client URLs to the cluster, retrying until they are applied."""
        request = membershippb.ClusterMemberAttrSetRequest(
            member_ID=self.member_id,
            member_attributes=membershippb.Attributes(
                name=self.config.name, client_urls=self.config.advertise_client_urls
            ),
        )
        propose = partial(self.node.propose, "cluster_member_attr_set", request)
        while not self.driver.ended:
            applied: Applied = await answer_of(propose)
            if applied.error is None:
                self.log.info(
                    "published local member to cluster through raft", cluster_id=f"{self.cluster_id:x}"
                )
                return
            self.log.warn("failed to publish local member", error=applied.error.message)
            # A member that is far behind refuses at once, and needs the loop to catch up.
            await asyncio.sleep(self.node.config.tick_seconds)

    def _fail(self, error: Exception) -> None:
        self.driver.end(error)

    def _tick(self) -> None:
        self._api.watches.tick()
        self._versions.tick()

    def _ended(self, error: Exception | None) -> None:
        if error is None or isinstance(error, DiskFailedError | CorruptDataError):
            self._on_end(None if error is None else str(error))
            return
        self.log.error(DEFECT, error=repr(error), stacktrace="".join(format_exception(error)))
        self._on_end(f"{DEFECT}: {error!r}")


def local_host(config: Config) -> str:
    """Returns the local address to dial peers from, or "" to let the system choose.

    With the feature gate SetMemberLocalAddr, it is the first advertised peer IP address that others can
    reach.
    """
    if config.enabled("SetMemberLocalAddr"):
        for url in config.advertise_peer_urls:
            host = urlsplit(url).hostname or ""
            try:
                address = ip_address(host)
            except ValueError:
                continue
            if not (address.is_loopback or address.is_unspecified):
                return host
    return ""
