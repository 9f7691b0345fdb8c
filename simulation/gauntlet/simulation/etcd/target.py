"""Target `simulated:etcd:...`: the simulated cluster, with real etcd for some or all of its members."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import cast

from gauntlet.harness.settings.instrumented_etcd_environment import goroutines_file
from gauntlet.harness.targets.base import (
    MemberDied,
    StatusClient,
    TargetOptions,
    TargetSpecError,
)
from gauntlet.harness.targets.instrumented_etcd.build import Binary
from gauntlet.harness.targets.local.member_programs import Program, check_together, programs_of, successor
from gauntlet.simulation.cluster import Cluster
from gauntlet.simulation.etcd.life import EtcdLife
from gauntlet.simulation.etcd.member import EtcdDisk, EtcdMember, EtcdProcess
from gauntlet.simulation.member import SimulatedClock
from gauntlet.simulation.options import Options
from gauntlet.simulation.process import Process
from gauntlet.simulation.target import SimulatedTarget
from gauntlet.simulation.world import SECOND


class SimulatedEtcd(SimulatedTarget):
    parts = (EtcdProcess, EtcdDisk, SimulatedClock)
    only_our_node = False

    def __init__(
        self, name: str, options: TargetOptions, chosen: Options | None = None, *, keep: bool = True
    ) -> None:
        super().__init__(name, options, chosen, keep=keep)
        self._given = programs_of(self.spec, options)
        self._programs = {program.name: program for program in self._given}

    @property
    def programs(self) -> Sequence[str]:
        return tuple(self._programs)

    @property
    def etcd_versions(self) -> list[str]:
        return sorted({binary.version for binary in self.instrumented})

    @property
    def instrumented(self) -> list[Binary]:
        return [program.binary for program in self._programs.values() if program.binary]

    def witnesses(self, clients: Mapping[str, StatusClient]) -> Mapping[str, StatusClient]:
        return clients

    def delay_locks(self, on: bool) -> None:
        super().delay_locks(on)
        for member in self._simulated.values():
            member.simulated.delays_locks = on

    async def start(self) -> None:
        for program in self._programs.values():
            await asyncio.to_thread(program.find, self.options.say)
        check_together(self._given[: self.options.nodes])
        try:
            await super().start()
        except MemberDied as error:
            for process in self.cluster.processes.values():
                if process.ended and not process.files.syncs:  # it has refused its flags
                    said = "".join(process.log.lines)
                    raise TargetSpecError(f"{self.name} did not start: {error}", said) from error
            raise

    def _suited(self, drawn: Options) -> Options:
        """Returns the randomly drawn simulation options, adjusted for real etcd, for example with a faster
        disk.

        etcd syncs several times where Gauntlet's node does one piece of work, and would otherwise never keep
        up.
        """
        if self.options.short_log:
            drawn = replace(
                drawn,
                snapshot_count=min(drawn.snapshot_count, 100),
                catch_up_entries=min(drawn.catch_up_entries, 100),
            )
        return replace(drawn, disk_ms=min(drawn.disk_ms, 5.0), segment_bytes=4 * drawn.segment_bytes)

    def _make_member(self, cluster: Cluster, process: Process) -> EtcdMember:
        program = self._given[min(len(self._simulated), len(self._given) - 1)]
        process.interleaving = self.options.interleaving
        return EtcdMember(process, cluster, self.options, program, self._program_for, self._chosen is None)

    def _program_for(self, member: EtcdMember, name: str) -> Program:
        others = [cast(EtcdMember, each).runs for each in self.members.values() if each is not member]
        return successor(member.runs, name, self._programs, others, self.name)

    def dump_goroutines_after(self, seconds: float) -> None:
        self.cluster.world.after(round(seconds * SECOND), self._dump, seconds)

    def _dump(self, seconds: float) -> None:
        for name, process in self.cluster.processes.items():
            if isinstance(process.life, EtcdLife):
                file = self.options.directory / goroutines_file(name, seconds)
                file.write_text(process.life.goroutines().lstrip(), encoding="utf-8")
