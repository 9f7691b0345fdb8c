"""Target `simulated`: a whole cluster of Gauntlet's node in this process, in virtual time.

The event loop that starts the target uses virtual time until the target is stopped (running_loop.py). The
seed decides everything, so a run repeats to the last byte.
"""

from __future__ import annotations

import dataclasses
import json
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.format_versions import RUN_FORMAT
from gauntlet.harness.records.rundir import SIMULATION
from gauntlet.harness.targets.base import (
    COMMANDS,
    NETWORK,
    PEER_NETWORK,
    PROGRAMS,
    TRACED,
    MemberDied,
    StatusClient,
    Target,
    TargetError,
    TargetOptions,
    TargetSpecError,
)
from gauntlet.harness.targets.links import hide_spares
from gauntlet.harness.targets.local.member_flags import without_planned_variables
from gauntlet.harness.targets.local.member_programs import REFERENCE
from gauntlet.harness.text.member_log_parser import crash_excerpt
from gauntlet.harness.text.redaction import redact_arguments
from gauntlet.harness.transport.channel import Dial, wire_channel
from gauntlet.reference.mutants import mutated
from gauntlet.reference.server.flags import UsageError
from gauntlet.simulation.cluster import Cluster
from gauntlet.simulation.links import SimulatedLinks
from gauntlet.simulation.member import SimulatedClock, SimulatedDisk, SimulatedProcess
from gauntlet.simulation.member import SimulatedMember as SimulatedMember
from gauntlet.simulation.net import LOOPBACK
from gauntlet.simulation.options import Options
from gauntlet.simulation.process import Process
from gauntlet.simulation.running_loop import VirtualTime
from gauntlet.simulation.story import Story
from gauntlet.simulation.world import EPOCH, World


class SimulatedTarget(Target):
    parts: tuple[type, ...] = (SimulatedProcess, SimulatedDisk, SimulatedClock)
    only_our_node = True

    def _dial_by(self, wire: bool) -> Dial:
        return wire_channel

    def __init__(
        self, name: str, options: TargetOptions, chosen: Options | None = None, *, keep: bool = True
    ) -> None:
        """Creates the target without starting its cluster.

        `chosen` fixes the settings of the machines and the network, which are otherwise drawn from the seed.
        With `keep`, the members' logs and a summary are written to the run's directory at the end.
        """
        super().__init__(name, options)
        self._chosen = chosen
        self._keep = keep
        self._simulated: dict[str, SimulatedMember] = {}
        self._cluster: Cluster | None = None
        self._time: VirtualTime | None = None
        self._mutation = ExitStack()

    @property
    def cluster(self) -> Cluster:
        if self._cluster is None:
            raise TargetError(f"{self.name} is not started")
        return self._cluster

    def missing_for(self, capability: str) -> str | None:
        if capability in (NETWORK, PEER_NETWORK):
            return None
        if capability == PROGRAMS and len(self.programs) < 2:
            return "several versions: --target simulated:etcd:3.6.17,3.6.17,3.6.17,3.7.4"
        if capability == TRACED and (self.only_our_node or REFERENCE in self.programs):
            return "real etcd on every simulated member: --target simulated:etcd:VERSION"
        missing = super().missing_for(capability)
        if missing is None or capability == COMMANDS:
            return missing
        return "members that are local processes, not simulated ones"

    def now(self) -> datetime:
        return datetime.fromtimestamp(EPOCH + self.cluster.world.seconds, UTC)

    def witnesses(self, clients: Mapping[str, StatusClient]) -> Mapping[str, StatusClient]:
        return {name: self._simulated[name] for name in clients}

    async def start(self) -> None:
        self.options = without_planned_variables(self.options)
        cluster = self._cluster = self._make_cluster()
        if self.options.mutant:
            self._mutation.enter_context(mutated(self.options.mutant))
        self._time = VirtualTime(cluster.world, cluster.clients)
        self._time.begin()
        self._links = SimulatedLinks(cluster.network)
        hide_spares(self._links, self.spares)
        cluster.start()
        for name, member in self._simulated.items():
            if name in self.spare_names:
                self.spares[name] = member
                continue
            self.members[name] = member
            self.versions[name] = member.version
        await self.wait_healthy(self.options.start_timeout)

    @contextmanager
    def _gauntlet_precise_network(self) -> Iterator[None]:
        network = self.cluster.network
        drawn, network.conditions = network.conditions, LOOPBACK
        try:
            yield
        finally:
            network.conditions = drawn

    def move_time_here(self) -> None:
        """Switches the running event loop to the cluster's virtual time, and the previous loop back to real
        time.
        """
        assert self._time is not None
        self._time.end()
        self._time.begin()

    def _make_member(self, cluster: Cluster, process: Process) -> SimulatedMember:
        return SimulatedMember(SimulatedProcess(process, cluster, aims=self._chosen is None))

    def _suited(self, drawn: Options) -> Options:
        return drawn

    def _make_cluster(self) -> Cluster:
        options = self.options
        world = World(options.seed)
        chosen = self._chosen or self._suited(Options.drawn(world.random("options")))
        if options.episodes and self._chosen is None:
            chosen = chosen.for_episodes(options.short_log)
        if options.verbose:
            options.say(f"seed {options.seed}: {chosen}")
        try:
            cluster = Cluster(
                world,
                options.nodes,
                chosen,
                options.flags_of,
                options.env_of,
                options.spares,
                self.only_our_node,
            )
            for name, process in cluster.processes.items():
                member = self._simulated[name] = self._make_member(cluster, process)
                member.process.in_episodes = options.episodes
        except UsageError as error:
            raise TargetSpecError(f"{self.name}: {error}") from error
        if options.story:
            cluster.tell(Story(world, options.say))
        return cluster

    async def stop(self) -> None:
        cluster, self._cluster = self._cluster, None
        with self._mutation:
            if cluster is not None:
                with closing(cluster):
                    if self._keep:
                        self._write(cluster)
        self._links = None
        if self._time is not None:
            self._time.end()

    def write_logs(self) -> None:
        self.options.directory.mkdir(parents=True, exist_ok=True)
        for name, member in self._simulated.items():
            log = self.options.directory / f"{name}.log"
            log.write_text("".join(member.simulated.log.lines), encoding="utf-8")

    def _write(self, cluster: Cluster) -> None:
        """Writes the members' logs, and a JSON summary of the seed's choices and their results, to the run
        directory.

        The summary's digest is the same wherever the run is repeated.
        """
        self.write_logs()
        processes, world = cluster.processes, cluster.world
        fates = sum((process.files.fates for process in processes.values()), Counter[str]())
        summary = {
            "seed": world.seed,
            "options": dataclasses.asdict(cluster.options),
            "digest": world.digest,
            "seconds": world.seconds,
            "events": world.happened,
            "lives": {name: process.lives for name, process in processes.items()},
            "flags": {name: redact_arguments(member.flags) for name, member in self._simulated.items()},
            "clocks_set_at": cluster.clocks_set_at,
            "clock_rates": cluster.clock_rates,
            "unsynced": dict(sorted(fates.items())),
            "checkpoints": world.checkpoints,
        }
        text = json.dumps(RUN_FORMAT.stamped(summary), indent=2) + "\n"
        (self.options.directory / SIMULATION).write_text(text, encoding="utf-8")

    def check(self) -> None:
        for name, member in self._simulated.items():
            process = member.simulated
            if process.failure:
                raise HarnessError(f"the simulator could not run {name}: {process.failure}")
            if member.process.ended is not None and name in self.members:
                what = f"died: {member.process.ended}"
            elif process.errors:
                what = f"had an unhandled error: {process.errors[0]}"
            else:
                continue
            raise MemberDied(f"{name} {what}", crash_excerpt(member.log_tail))
