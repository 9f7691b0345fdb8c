"""A long run: epoch after epoch is played and then checked, so memory does not grow with its length.

The cluster stands throughout, and idles while an epoch is checked. It is replaced only where the checks of a
workload need a new one, or a known bug has spoiled it. The first violation ends the run.
"""

from __future__ import annotations

import asyncio
import gc
import itertools
from collections.abc import Callable
from pathlib import Path

from gauntlet.api.memory import return_free_memory
from gauntlet.harness.analysis.apart import judge_apart, names_a_class
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.confinement.claim import Claim, claimed
from gauntlet.harness.engine.carry import Carried
from gauntlet.harness.engine.epochs import needing_the_whole_run, needs_new_clusters
from gauntlet.harness.engine.observer import Observer, Stop, Stopped, View
from gauntlet.harness.engine.phases import Epoch, Play
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.engine.recording import recording
from gauntlet.harness.instrumented.settings import delayed_sites
from gauntlet.harness.known_bugs.table import LASTING
from gauntlet.harness.records.rundir import EPOCH_OF, EPOCHS, INTERRUPTED, RunDirectory
from gauntlet.harness.records.schema import Members, Results, results_of
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.data import remove_data
from gauntlet.harness.tasks import shielded
from porcupine.search import Verdict


class NewLogs:
    """Gives each run on a standing cluster what the members have logged since the one before."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._read: dict[str, int] = {}  # bytes of each log

    def copy_to(self, members: Path) -> None:
        self._target.write_logs()
        for log in self._target.options.directory.glob("*.log"):
            with log.open("rb") as file:
                file.seek(self._read.get(log.name, 0))
                (members / log.name).write_bytes(file.read())
                self._read[log.name] = file.tell()


class Soak:
    """Like `Play`. `target` is the cluster that stands now. new_target: makes another, where that is
    allowed."""

    def __init__(
        self,
        prepared: PreparedRun,
        directory: RunDirectory,
        observer: Observer,
        stop: Stop,
        logs: NewLogs | None = None,
        new_target: Callable[[], Target] | None = None,
    ) -> None:
        self.target = prepared.target
        self.view = View(prepared.plan, directory.path, waiting=lambda: sorted(self.target.waiting))
        self._prepared, self._directory, self._observer, self._stop = prepared, directory, observer, stop
        self._logs, self._new_target = logs or NewLogs(self.target), new_target
        self._members = Members()
        self._carried: Carried | None = None
        directory.update_plan(**{EPOCHS: 0}, saw_epochs=needing_the_whole_run(prepared.plan))
        observer.begin(self.view)

    def phase(self, phase: str) -> None:
        self.view.phase = phase
        self._observer.phase(self.view)

    async def run(self) -> None:
        claim = None
        try:
            async with claimed(self._prepared.plan, self.target, self._observer.announce) as claim:
                for number in itertools.count(1):
                    play = await self._play(number, claim)
                    results = await self._check(play.directory, number)
                    if play.is_last:
                        self._directory.update_plan(finished=True)
                    if play.is_last or not await self._can_go_on(results):
                        return
                    self.view.clock, self.view.earlier = None, self.view.earlier + play.load_seconds
        finally:
            self._members.guard = claim.account if claim else None
            self._directory.write_members(self._members.to_json())

    async def _play(self, number: int, claim: Claim | None) -> Play:
        prepared = self._prepared.of_epoch(number, self.target)
        epoch = Epoch(self.view, claim, self._carried)
        self._directory.update_plan(**{EPOCHS: number})
        with recording(prepared, self._directory.epoch(number).path) as directory:
            whole = self._directory.read_plan()  # only all of it repeats an epoch, which inherits a store
            belongs = {EPOCH_OF: [whole["started"], number], "command": whole["command"]}
            directory.update_plan(continued=epoch.carried is not None, **belongs)
            play = Play(prepared, directory, self._observer, self._stop, epoch)
            try:
                await play.run()
                directory.update_plan(load_seconds=round(play.load_seconds, 3))
            finally:
                self._members, self._carried = play.members, play.carried
                self._logs.copy_to(directory.members)
                if prepared.plan.delays_locks:
                    directory.update_plan(delayed_at=delayed_sites(self.target.options.directory))
        if not directory.has_begun or directory.read_plan()["state"] == INTERRUPTED:
            raise Stopped
        return play

    async def _check(self, directory: RunDirectory, number: int) -> Results:
        self.phase(f"checking epoch {number}")
        gc.collect()
        return_free_memory()
        if self._prepared.plan.spec.simulated:  # where no time passes meanwhile
            judge(directory)
        else:
            await shielded(self._judge(directory, number))
        results = results_of(directory)
        assert results is not None
        if results.verdict is Verdict.UNKNOWN and results.undecided:
            self._observer.say(f"epoch {number} is inconclusive: {results.undecided.reason}")
        return results

    async def _judge(self, directory: RunDirectory, number: int) -> None:
        """What another process fails at is repeated in this one, which then raises the error."""
        if not names_a_class(directory):
            if not (code := await judge_apart(directory)):
                return
            self._observer.say(f"the check of epoch {number} ended with exit code {code}; checking again")
        await asyncio.to_thread(judge, directory)

    async def _can_go_on(self, results: Results) -> bool:
        """With a new cluster, if need be. Where not, the run says why, unless the epoch does."""
        if results.verdict is Verdict.INVALID:
            return False
        if self._stop.asked:
            raise Stopped
        bugs = [bug for check in results.checks for bug in check.known_bugs]
        hashes, members = self._members.hashes, self._members
        down = members.died or members.unhealthy or members.faults_broke_off
        spoiled = bugs and (down or not (hashes and hashes.equal) or not LASTING.isdisjoint(bugs))
        if self._new_target and (spoiled or (needs_new_clusters(self._prepared.plan) and not down)):
            await self._replace_cluster(self._new_target)
        elif spoiled or down or self._carried is None:
            why = f"a known bug ({', '.join(bugs)}) spoiled the cluster" if spoiled else "the cluster failed"
            self._directory.update_plan(ended_early=why)
            return False
        return True

    async def _replace_cluster(self, new_target: Callable[[], Target]) -> None:
        self.view.endpoints = ()
        self.phase("starting a new cluster")
        await self.target.stop()
        remove_data(folder := self.target.options.directory)
        for log in folder.glob("*.log"):  # the epochs have them
            log.unlink()
        self.target, self._carried = new_target(), None
        self._logs = NewLogs(self.target)
        await self._stop.unless(self.target.start())
