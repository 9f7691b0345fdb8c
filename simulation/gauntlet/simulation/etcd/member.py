"""A member of a simulated cluster that runs real etcd. It may also run Gauntlet's node, before or
afterwards.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Callable, Collection
from pathlib import Path

from gauntlet.harness.known_bugs.disk_bug_names import DAMAGED_LENGTH_BUG, LOST_RENAME_BUG
from gauntlet.harness.settings.etcd_settings_parser import parse_flags, read_settings
from gauntlet.harness.settings.instrumented_etcd_environment import delay_environment
from gauntlet.harness.targets.base import TargetOptions
from gauntlet.harness.targets.local.member_programs import Program, as_spelled, flags_in, respelled
from gauntlet.harness.targets.local.rejected_join import ATTEMPT_LINES, was_turned_away
from gauntlet.harness.targets.local.short_raft_log import short_log
from gauntlet.harness.targets.machine.data_files import Damage, data_of, flip_bit
from gauntlet.harness.targets.member import avoids_bug
from gauntlet.harness.targets.member_parts import StallingDisk, UpgradableProcess
from gauntlet.harness.text.member_log_parser import DAMAGED, MENDED
from gauntlet.reference.server.release import VERSION
from gauntlet.simulation.cluster import Cluster
from gauntlet.simulation.etcd.disk import copy_in, copy_out
from gauntlet.simulation.etcd.life import EtcdLife, Launch
from gauntlet.simulation.etcd.trap import EtcdTrap
from gauntlet.simulation.member import SimulatedDisk, SimulatedMember, SimulatedProcess
from gauntlet.simulation.process import NodeLife, Process

MOST_MISSED = 2000  # entries: writing more takes too long
LOOKS, LOOK_SECONDS = 300, 0.005  # at the log, before a kill
_CALLER = re.compile(r'"caller":"[^"]+"')


class EtcdMember(SimulatedMember):
    def __init__(
        self,
        process: Process,
        cluster: Cluster,
        options: TargetOptions,
        program: Program,
        program_for: Callable[[EtcdMember, str], Program],
        aims: bool,
    ) -> None:
        super().__init__(EtcdProcess(self, process, cluster, aims))
        self._cluster, self._options, self._program_for = cluster, options, program_for
        self._data = data_of(options.directory, self.name)
        self.disk = EtcdDisk(self, self._data)
        self._trap = EtcdTrap(process.log.write)
        process.files.is_certain = self._is_an_avoided_rename
        self._run(program)

    def change_program(self, name: str) -> None:
        self._run(self._program_for(self, name))

    def _run(self, program: Program) -> None:
        self.runs, self.version = program, program.version or VERSION
        self.trap = self._trap if program.binary else None
        self._cluster.install(self.name, self._new_life if program.binary else NodeLife)
        held = short_log(0, read_settings(self.flags, self._options.env_of(self.name)), "")[1]
        self.log_entries = held if held and held <= MOST_MISSED else None

    def _is_an_avoided_rename(self, names: Collection[str]) -> bool:
        """Returns whether a directory change of `names` must survive a power loss, to avoid a known etcd bug.

        That is so for the rename of a snapshot to etcd's database, in a run that avoids LOST_RENAME_BUG.
        """
        makes_a_database = "db" in names and any(name.endswith(".snap.db") for name in names)
        return makes_a_database and self.runs.is_etcd and avoids_bug(self, LOST_RENAME_BUG)

    @property
    def flags(self) -> list[str]:
        """The member's command-line flags: the simulator's defaults, followed by the user's.

        Only defaults that the binary knows are included, in its spelling. A default that the user's settings
        would duplicate is left out where etcd rejects the duplicate.
        """
        known = flags_in(self.runs.binary.help) if self.runs.binary else None
        given, environment = self._options.flags_of(self.name), self._options.env_of(self.name)
        by_flag, by_variable = read_settings(given).values, read_settings(env=environment).values
        flags: list[str] = []
        for setting, _, (flag,) in parse_flags(self._cluster.own_flags[self.name]):
            twice = setting == "snapshot-catchup-entries" and setting in by_flag  # it has two spellings
            if not twice and setting not in by_variable:
                flags += filter(None, [flag if known is None else respelled(flag, known)])
        return as_spelled([*flags, *given, "--data-dir=."], self.runs.release)

    def _new_life(self, process: Process) -> EtcdLife:
        options, binary = self._options, self.runs.binary
        assert binary is not None
        environment = {
            "GAUNTLET_SEGMENT_BYTES": str(self._cluster.options.segment_bytes),
            **delay_environment(options.lock_delays, options.seed),
            **options.env_of(self.name),
        }
        launch = Launch(binary.path, self.flags, environment, self._data, options.coverage, self._trap)
        return EtcdLife(process, launch)


class EtcdProcess(SimulatedProcess, UpgradableProcess):
    def __init__(self, member: EtcdMember, simulated: Process, cluster: Cluster, aims: bool) -> None:
        super().__init__(simulated, cluster, aims)
        self._member = member

    def install(self, program: str) -> None:
        self._member.change_program(program)

    @property
    def program(self) -> str:
        return self._member.runs.name

    @property
    def turned_away(self) -> bool:
        said = bool(self.simulated.ended) and was_turned_away(self._member.log_tail(ATTEMPT_LINES))
        return said or super().turned_away

    @property
    def must_stop_in_time(self) -> bool:
        return not self._member.runs.is_etcd

    async def _aim(self) -> None:
        """Waits for a good moment to kill the member, usually soon after an unusual line in its log.

        Such a line indicates rare work, which a random moment would seldom hit.
        """
        lines, random = self.simulated.log.lines, self.random
        seen, read = Counter(_CALLER.findall("".join(lines))), len(lines)
        for _ in range(LOOKS if random.random() < 0.7 else 0):
            await asyncio.sleep(LOOK_SECONDS)
            fresh, read = _CALLER.findall("".join(lines[read:])), len(lines)
            seen.update(fresh)
            if any(random.random() * seen[each] < 1 for each in fresh):
                await asyncio.sleep(0.2 * random.random() ** 3)
                return
        await super()._aim()


class EtcdDisk(SimulatedDisk, StallingDisk):
    def __init__(self, member: EtcdMember, data: Path) -> None:
        super().__init__(member.process)
        self._member = member
        self._data = data
        self._damage: Damage | None = None

    async def flip_bit(self) -> str:
        """Flips one bit in etcd's files and returns where, or "" if there is no suitable place.

        As with a real disk, only data that etcd protects with checksums is damaged.
        """
        copy_out(self.simulated.files, self._data)
        spare_lengths = avoids_bug(self._member, DAMAGED_LENGTH_BUG)
        damage = self._damage = flip_bit(self._data, self._process.random, spare_lengths)
        self._member.damaged_file = damage.file.name if damage else ""
        if damage is not None:
            copy_in(self.simulated.files, self._data, damage.file)
            self._process.excused = True
            self.simulated.log.write(f"{DAMAGED}\n")
        return str(damage or "")

    async def mend_disk(self) -> bool:
        await super().mend_disk()
        process, stalls = self.simulated, self.simulated.stalls
        stalls.database, stalls.other_files, stalls.database_ms = False, False, 0
        damage, self._damage = self._damage, None
        if damage is not None:
            process.log.write(f"{MENDED}\n")
            if not process.running:
                copy_out(process.files, self._data)
                if not damage.undo():
                    return False
                copy_in(process.files, self._data, damage.file)
        return True

    async def stall_disk(self, but_database: bool) -> None:
        self.simulated.stalls.other_files, self.simulated.stalls.database = True, not but_database

    async def stall_database(self, ms: int) -> bool:
        self.simulated.stalls.database_ms = ms
        return True

    async def hold_log(self, held: bool) -> None:
        self.simulated.stalls.log = held
