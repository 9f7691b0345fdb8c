"""Drives a long run as consecutive parts (epochs). Each is checked while the next one runs, so memory use
stays constant.

The same cluster serves all epochs. It is replaced only if a workload's checks need a new one, or if a known
bug has corrupted it. The first violation ends the run, unless the cluster serves a user's application.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Callable

from gauntlet.api.memory import return_free_memory
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.engine.checking.early_check import check_early
from gauntlet.harness.engine.checking.subprocess_check import judge_apart, names_a_class
from gauntlet.harness.engine.nemesis.scripted import Script
from gauntlet.harness.engine.planning.epochs import needs_new_clusters
from gauntlet.harness.engine.planning.prepare import PreparedRun, fitted
from gauntlet.harness.engine.planning.unsuitable_faults import BYPASSED
from gauntlet.harness.engine.play import play
from gauntlet.harness.engine.progress import Observer, Stop, Stopped, View
from gauntlet.harness.engine.recording.cluster_journal import Journal
from gauntlet.harness.engine.recording.epoch_files import Epoch, Epochs
from gauntlet.harness.engine.recording.epoch_files import NewLogs as NewLogs
from gauntlet.harness.engine.recording.run_directory import schedule_fields
from gauntlet.harness.known_bugs.table import LASTING
from gauntlet.harness.records.rundir import INTERRUPTED, SPOILED_BY, RunDirectory
from gauntlet.harness.records.schema import members_of, results_of
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.machine.data_files import remove_data
from gauntlet.harness.tools.cancel_safe_asyncio import ended, shielded
from porcupine.search import Verdict

CHECKED_EARLY = 10.0  # seconds of load, from which on a second check is worth its cost


class Soak:
    """Drives a run through all its epochs, checks each, and replaces the cluster when necessary.

    `target` is the current cluster. `logs` is given for a cluster that is used by more than this run.
    `new_target` creates another cluster, where that is allowed. `script` directs a scripted run.
    """

    def __init__(
        self,
        prepared: PreparedRun,
        directory: RunDirectory,
        observer: Observer,
        stop: Stop,
        logs: NewLogs | None = None,
        new_target: Callable[[], Target] | None = None,
        script: Script | None = None,
    ) -> None:
        self.target = prepared.target
        self.view = View(prepared.plan, directory.path, waiting=lambda: sorted(self.target.waiting))
        self._prepared, self._directory, self._observer, self._stop = prepared, directory, observer, stop
        self._new_target = None if prepared.plan.relayed else new_target
        self._epochs = Epochs(prepared, directory, logs)
        self._enough = asyncio.Event()  # ends the load on this cluster
        self._script = script
        self._first = 1  # the number of its first epoch
        self._spoiled_by = ""  # known bugs
        self._violated = False
        observer.begin(self.view)

    def phase(self, phase: str) -> None:
        self.view.phase = phase
        self._observer.phase(self.view)

    async def run(self) -> None:
        await self._fit_faults()
        for need in self._prepared.unmet:
            self._observer.unmet_need(need.sentence, need.of_the_user)
        if overtime := self._prepared.overtime:
            self._observer.say(overtime)
        checking = asyncio.create_task(self._check_in_turn(), name="checks of epochs")
        checking.add_done_callback(lambda _: self._enough.set())
        try:
            while not self._violated and await self._play(checking):
                await self._replace_cluster()
        finally:
            await ended(checking)

    async def _fit_faults(self) -> None:
        fitting = await self._stop.unless(fitted(self._prepared))
        if fitting is not self._prepared:
            self._prepared = fitting
            self._directory.update_plan(**schedule_fields(fitting))
        if any(reason.endswith(BYPASSED) for reason in fitting.faults.refused.values()):
            self._observer.say(
                "no member has used the links between members since the cluster began to serve, so faults on"
                f" them are left out: they need {BYPASSED}"
            )

    async def _play(self, checking: asyncio.Task[None]) -> bool:
        """Runs epochs on the current cluster. Returns whether the run should continue on a new cluster."""
        epochs, view = self._epochs, self.view
        prepared = self._prepared.on_cluster(self.target, self._first, view.earlier)
        journal = Journal(prepared, epochs, view, self._observer)
        early: list[asyncio.Task[None]] = []
        checks_early = (
            self._observer.impatient
            and not view.plan.spec.features.virtual_time
            and view.plan.duration >= CHECKED_EARLY
        )

        def start_check() -> None:
            check = check_early(self._directory, self._observer.say)
            early.append(asyncio.create_task(check, name="early check"))

        try:
            await play(
                prepared,
                journal,
                self._stop,
                self._enough,
                self._script,
                start_check if checks_early else None,
            )
        finally:
            await ended(*early)
            if epochs.count:
                self._directory.write_members(journal.members.to_json())
        if not epochs.count:
            return False
        view.clock, view.earlier = None, view.earlier + journal.load_seconds
        finished = view.plan.relayed or view.earlier >= view.plan.duration - 0.2
        self._directory.update_plan(finished=finished)
        members = journal.members
        down = members.died or members.unhealthy or members.faults_broke_off
        planned = needs_new_clusters(view.plan) and not down
        if finished or not planned or epochs.sealed.qsize() > 1 or view.plan.spec.features.virtual_time:
            await self._wait_for_checks(checking)
        if finished or self._violated:
            return False
        if self._new_target and (planned or self._spoiled_by):
            return True
        why = (
            f"a known bug ({self._spoiled_by}) spoiled the cluster"
            if self._spoiled_by
            else "the cluster failed"
        )
        self._directory.update_plan(ended_early=why)
        return False

    async def _wait_for_checks(self, checking: asyncio.Task[None]) -> None:
        self.phase(f"checking epoch {self._epochs.count}")
        done = asyncio.create_task(self._stop.unless(self._epochs.sealed.join()))
        try:
            for task in (await asyncio.wait((done, checking), return_when=asyncio.FIRST_COMPLETED))[0]:
                task.result()
        finally:
            await ended(done)

    async def _check_in_turn(self) -> None:
        while True:
            epoch = await self._epochs.sealed.get()
            if epoch.directory.read_plan()["state"] != INTERRUPTED:
                await self._check(epoch)
            self._epochs.sealed.task_done()

    async def _check(self, epoch: Epoch) -> None:
        directory, standing = epoch.directory, epoch.number >= self._first
        if standing and self._spoiled_by:
            directory.update_plan(**{SPOILED_BY: self._spoiled_by})
        gc.collect()
        return_free_memory()
        if self._prepared.plan.spec.features.virtual_time:  # where no time passes meanwhile
            judge(directory)
        else:
            await shielded(self._judge(directory, epoch.number))
        results, members = results_of(directory), members_of(directory)
        assert results is not None
        if results.verdict is Verdict.INVALID:
            self._observer.say(f"epoch {epoch.number} is invalid")
            self._violated = not self._prepared.plan.relayed
        bugs = [bug for check in results.checks for bug in check.known_bugs]
        healthy = members.border or (members.hashes and members.hashes.equal)
        down = members.died or members.unhealthy or members.faults_broke_off
        if standing and bugs and (down or not healthy or not LASTING.isdisjoint(bugs)):
            self._spoiled_by = self._spoiled_by or ", ".join(dict.fromkeys(bugs))
        if self._violated or (self._spoiled_by and not self._prepared.plan.relayed):
            self._enough.set()

    async def _judge(self, directory: RunDirectory, number: int) -> None:
        """Checks an epoch, in a subprocess if possible.

        If the subprocess fails, the check is repeated in this process, which then raises the error.
        """
        if not names_a_class(directory):
            if not (code := await judge_apart(directory)):
                return
            self._observer.say(f"the check of epoch {number} ended with exit code {code}; checking again")
        await asyncio.to_thread(judge, directory)

    async def _replace_cluster(self) -> None:
        assert self._new_target is not None
        if self._stop.asked:
            raise Stopped
        self._first, self._spoiled_by, self.view.endpoints = self._epochs.count + 1, "", ()
        self._enough.clear()
        self.phase("starting a new cluster")
        await self.target.stop()
        remove_data(folder := self.target.options.directory)
        for log in folder.glob("*.log"):  # the epochs have them
            log.unlink()
        self.target = self._new_target()
        self._epochs.logs = NewLogs(self.target)
        await self._stop.unless(self.target.start())
