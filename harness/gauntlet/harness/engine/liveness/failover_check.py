"""Tests failover: a quorum that the faults have left up and connected has to serve requests.

Rules:
1. The quorum's members are asked in turn, bypassing the client links. A member that serves a linearizable
   read gets a recorded write (probe_writes.py), and only that write proves a failover. The read is enough
   if the run or its user may not write, or if the run has left the store no space on purpose.
2. The members get the deadline of an election. It restarts whenever the faults change, and while the members
   make progress: their terms rise, or they apply entries and serve no read yet. On Gauntlet's own cluster, a
   slow control (the measurement of the machine's speed) extends it too. So does a period in which Gauntlet
   has a token for none of the members, because its logins may have been lost.
3. Even with progress, the wait ends after `ROUNDS` deadlines or the recovery deadline, whichever is later.
4. A failure is a violation only if there was no progress, the control was fast, and the election timeout is
   known.
5. Members that are not a quorum need not serve. A refused read is recorded, but has no consequences.
6. A store other than etcd may let an isolated leader continue, for example under a lock in an object store.
   If the quorum has not served after the shortest deadline, the members outside it get a write too. If one of
   them accepts it, no failover was required. The checks of the data judge whether accepting it was correct.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.environment.effects import Effect, causes_of
from gauntlet.harness.engine.liveness.probe_writes import ServiceWrites
from gauntlet.harness.engine.liveness.slow_machine_detection import Control
from gauntlet.harness.engine.liveness.trial_runner import Trials
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.injection.reachable_members import is_clear_cut, survivors
from gauntlet.harness.records.schema import QuorumTrial
from gauntlet.harness.targets.base import examination_of
from gauntlet.harness.targets.deadlines import ELECTION_SECONDS, deadlines_of
from gauntlet.harness.targets.errors import TargetError
from gauntlet.harness.targets.external.examination.query_member import listed_members
from gauntlet.harness.targets.external.is_etcd import is_another_store
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.harness.targets.health import NOT_PERMITTED
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.workloads.client import OLD_TOKEN, Avoided

ROUNDS: Final = 4
_REQUESTS_IN_A_DEADLINE: Final = 40
_REFUSALS: Final = frozenset((*NOT_PERMITTED, Code.UNIMPLEMENTED, Code.FAILED_PRECONDITION, Code.DATA_LOSS))


class _Outcome(Enum):
    SERVED = auto()
    REFUSED = auto()
    SILENT = auto()
    SERVED_ELSEWHERE = auto()
    OTHER_FAULTS = auto()


@dataclass(slots=True)
class _Responses:
    """What the members have responded during one failover trial. `readers` are those that served a read."""

    readers: set[str] = field(default_factory=set)
    last_error: str = ""
    refusal: str = ""
    old_leader: str = ""


class FailoverWatch:
    def __init__(self, trials: Trials, writes: ServiceWrites) -> None:
        self._writes = writes
        self._trials, self._run, self._target = trials, trials.run, trials.run.target
        self._members, self._clock = trials.members, trials.clock
        self._deadlines = deadlines_of(self._target)
        self._pause = min(self._deadlines.election / _REQUESTS_IN_A_DEADLINE, 0.5)

    async def await_quorum(self, fault: Fault, active: Collection[Fault], holds_the_fault: bool) -> None:
        """Waits until the members that the active faults have left alone serve requests, and records the
        trial.

        Raises TargetError if they are a quorum and do not serve. `holds_the_fault` says whether the fault
        lasts until this returns. It implements `AwaitQuorum`.
        """
        if not is_clear_cut(fault):
            return
        since = self._clock.seconds()
        if not holds_the_fault:  # no election is over sooner, so a brief block gets no request
            await asyncio.sleep(min(state_of(self._target).election_timeout or 1.0, 2.0))
        is_undisturbed = True
        while True:
            quorum = survivors(self._target, active)
            if quorum and await self._try(fault, quorum, active, holds_the_fault, since, is_undisturbed):
                return
            if holds_the_fault and not quorum and all(other is fault for other in active):
                return
            await asyncio.sleep(self._pause)
            since, is_undisturbed = self._clock.seconds(), False

    async def _try(
        self,
        fault: Fault,
        quorum: list[str],
        active: Collection[Fault],
        holds_the_fault: bool,
        since: float,
        is_undisturbed: bool,
    ) -> bool:
        """Tests once whether the members in `quorum` serve requests despite the `active` faults, and records
        it.

        Raises TargetError if they do not serve. Returns False if the test has to be repeated, as when the
        faults changed before it had a result. The wait counts from `since`. `holds_the_fault` says that
        `fault` lasts until the test ends, and `is_undisturbed` that this is the first attempt.
        """
        trials, deadline = self._trials, self._deadlines.election
        if not holds_the_fault and 2 * len(quorum) <= len(self._target.members):
            return False
        control = Control(
            self._run, trials.load.usage, {name: trials.connections.direct[name] for name in quorum}
        )
        limit = since + max(ROUNDS * deadline, self._deadlines.recovery)
        # A member that another fault has just released may still be starting.
        waits_for_the_machine = trials.facts.managed or not is_undisturbed
        due = max(since, self._settled_at()) + deadline
        responses = _Responses()
        while True:
            async with control.measuring():
                outcome, got_on, lacked_tokens = await self._ask_until(due, quorum, active, responses)
            if outcome is _Outcome.OTHER_FAULTS:
                return False
            if outcome is not _Outcome.SILENT:
                break
            if not await self._is_a_quorum(quorum):
                return True
            may_be_slow = got_on or lacked_tokens or (waits_for_the_machine and not control.was_prompt)
            if not may_be_slow or self._clock.seconds() >= limit:
                break
            due = self._clock.seconds() + deadline
        trial = QuorumTrial(
            fault.id,
            fault.words(),
            quorum,
            self._clock.ns(),
            round(self._clock.seconds() - since, 3),
            served=outcome is _Outcome.SERVED,
        )
        trials.journal.members.quorums.append(trial)
        if outcome is not _Outcome.SILENT:
            trial.refusal = responses.refusal
            if outcome is _Outcome.SERVED_ELSEWHERE:
                trial.refusal = f"no failover was due, because {responses.old_leader} went on taking writes"
            return True
        trial.served_reads, trial.last_error = bool(responses.readers), responses.last_error
        trial.members = list(map(examination_of(self._target).label, quorum))
        trial.control_seconds, trial.doubt = round(control.slowest, 3), self._doubt(control, got_on)
        raise TargetError(trial.failure)

    async def _ask_until(
        self, due: float, quorum: list[str], active: Collection[Fault], responses: _Responses
    ) -> tuple[_Outcome, bool, bool]:
        """Tests failover: sends requests to the quorum's members in turn, until there is an outcome or `due`
        passes.

        Returns the outcome, whether the members' terms or applied indexes advanced meanwhile, and whether at
        some point Gauntlet had an auth token for none of them. Requests overlap, because one that was
        forwarded to the old leader is lost.
        """
        requests: list[asyncio.Task[_Outcome]] = []
        outcome, before, lacked_tokens = _Outcome.SILENT, None, False
        # Until then the statuses may be from before the fault, and the members apply what was committed.
        settled = self._clock.seconds() + self._deadlines.election / 10
        overdue = self._clock.seconds() + ELECTION_SECONDS - self._pause
        try:
            for member in itertools.cycle(quorum):
                is_last = self._clock.seconds() >= due  # also if Gauntlet was held up until then
                requests.append(asyncio.create_task(self._ask(member, responses)))
                if self._clock.seconds() >= overdue:
                    outside = self._may_lead_on(quorum)
                    requests += (asyncio.create_task(self._ask_outside(name, responses)) for name in outside)
                waiting = [request for request in requests if not request.done()]
                await asyncio.sleep(self._pause)
                outcomes = {request.result() for request in waiting if request.done()}
                if survivors(self._target, active) != quorum:
                    return _Outcome.OTHER_FAULTS, False, lacked_tokens
                if _Outcome.SERVED in outcomes:
                    return _Outcome.SERVED, True, lacked_tokens
                if _Outcome.SERVED_ELSEWHERE in outcomes:
                    return _Outcome.SERVED_ELSEWHERE, False, lacked_tokens
                if all(map(self._lacks_a_token, quorum)):
                    lacked_tokens = True
                if _Outcome.REFUSED in outcomes:
                    outcome = _Outcome.REFUSED
                if is_last or (outcome is _Outcome.REFUSED and self._members.current() in quorum):
                    break
                if before is None and self._clock.seconds() >= settled:
                    before = self._progress(quorum, responses)
        finally:
            await ended(*requests)
        return outcome, self._progress(quorum, responses) != before, lacked_tokens

    async def _ask(self, member: str, responses: _Responses) -> _Outcome:
        view = self._members.view
        try:
            await view.calls[member]("KV/Range", pb.RangeRequest(key=view.key), self._deadlines.election)
        except RpcError as error:
            responses.last_error = error.message
            awaits_a_login = error.message in OLD_TOKEN and self._lacks_a_token(member)
            if awaits_a_login or error.code not in _REFUSALS:
                return _Outcome.SILENT
            responses.refusal = f"a read was refused: {error.message}"
            return _Outcome.REFUSED
        responses.readers.add(member)
        responses.refusal = ""
        return await self._write(member, responses)

    async def _write(self, member: str, responses: _Responses) -> _Outcome:
        write = self._writes.send(member)
        error = await asyncio.shield(write) if write else Avoided()
        if error is None:
            return _Outcome.SERVED
        if isinstance(error, Avoided):
            responses.refusal = "the run may send no write"
            return _Outcome.SERVED
        responses.last_error = error.message
        is_not_for_us = error.code in NOT_PERMITTED and error.message not in OLD_TOKEN
        if is_not_for_us or not_offered(error) or self._writes.is_refused_on_purpose(error.message):
            responses.refusal = f"a write was refused: {error.message}"
            return _Outcome.SERVED
        return _Outcome.SILENT

    def _may_lead_on(self, quorum: Sequence[str]) -> list[str]:
        """Returns the running members outside the quorum, one of which may still be leader.

        Some stores let an isolated leader continue, so that no failover is due. etcd does not, and gets [].
        """
        if not is_another_store(self._target):
            return []
        return [
            name for name, member in self._target.members.items() if member.running and name not in quorum
        ]

    async def _ask_outside(self, member: str, responses: _Responses) -> _Outcome:
        write = self._writes.send(member)
        if write is None or await asyncio.shield(write) is not None:
            return _Outcome.SILENT
        responses.old_leader = member
        return _Outcome.SERVED_ELSEWHERE

    def _lacks_a_token(self, member: str) -> bool:
        client = self._trials.connections.watchers.get(member)
        return (client is not None and client.needs_token) or self._writes.awaits_a_login(member)

    def _progress(self, quorum: Sequence[str], responses: _Responses) -> list[tuple[int, int | None]]:
        """Returns each quorum member's term and applied index, which are compared over time to detect
        progress.

        The index is None for a member that has served a read: it has caught up, so applying more is no
        progress.
        """
        statuses = self._members.statuses
        return [
            (statuses[name].raftTerm, None if name in responses.readers else statuses[name].raftAppliedIndex)
            for name in quorum
            if name in statuses
        ]

    def _settled_at(self) -> float:
        """Returns the run time, in seconds, after which no earlier fault can still disconnect the members.

        After a firewall has dropped packets, TCP may back off for as long again as the fault lasted.
        """
        if self._trials.facts.managed:
            return 0.0
        causes = (cause for record in self._trials.journal.faults.kept for cause in causes_of(record))
        drops = (cause for cause in causes if cause.effect in (Effect.PARTITION, Effect.UNDECLARED))
        return max((2 * cause.end - cause.start for cause in drops), default=0) / 1e9

    async def _is_a_quorum(self, names: Sequence[str]) -> bool:
        """Returns whether these members are a majority of the voters.

        It asks the cluster for the voters, because clients may have changed them, and not all have an
        endpoint.
        """
        statuses = self._members.statuses
        listed = await listed_members(self._members.view.calls[names[0]])
        voters = {
            member.id for member in listed or examination_of(self._target).members if not member.learner
        }
        if not voters or not all(name in statuses for name in names):
            return 2 * len(names) > max(len(voters), len(self._target.members) + len(self._run.absent))
        return 2 * len(voters & {statuses[name].header.member_id for name in names}) > len(voters)

    def _doubt(self, control: Control, got_on: bool) -> str:
        """Returns why a failed failover trial may not be the store's fault, or "" if there is no such doubt.

        `got_on` says whether the members made progress during the trial.
        """
        if not control.was_prompt:
            return "local reads or syncs were slow too"
        if got_on:
            return "they were still electing or catching up"
        if not control.covers_the_disk:
            return "their network or their disks may be the reason"
        if state_of(self._target).election_timeout is None:
            return "their election timeout is unknown"
        return ""
