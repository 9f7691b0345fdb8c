"""The steps of a scenario that add, promote and remove members."""

from __future__ import annotations

from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.kinds.failpoint_arming import Failpoint
from gauntlet.harness.faults.kinds.permanent_membership_changes import (
    AddLearner,
    AddMember,
    PromoteMember,
    RemoveMember,
)
from gauntlet.harness.faults.planning.resolve_requested_fault import FaultRequest
from gauntlet.harness.scenario.fault_context_manager import begin, end
from gauntlet.harness.scenario.underlying_run import Session
from gauntlet.harness.targets import PROCESS
from gauntlet.harness.targets.current_members import member_or_spare


async def add(session: Session, as_learner: bool) -> str:
    target, learners = session.target, session.members.learners
    free = [name for name in target.spares if name not in learners]
    if not target.spare_names:
        raise ScenarioError(f"{target.spec.short} cannot start further members")
    if not free:
        raise ScenarioError(
            f"there is no machine for more than {len(target.members) + len(learners)} members"
        )
    if len(learners) >= session.live.facts.bounds("max_learners")[1]:
        raise ScenarioError(
            f"every member joins as a learner, and --max-learners allows none beside {', '.join(learners)}"
        )
    await _change(session, AddLearner if as_learner else AddMember, free[0])
    return free[0]


async def promote(session: Session, member: str) -> None:
    (name,) = await session.members.present(member)
    if name in session.target.members:
        raise ScenarioError(f"{name} is no learner")
    if not session.target.spares[name].running:
        raise ScenarioError(f"{name} is down, so it cannot catch up")
    await _change(session, PromoteMember, name)


async def remove(session: Session, member: str) -> str:
    target = session.target
    (name,) = await session.members.resolve(member)
    if name not in session.members.learners and (name not in target.members or len(target.members) == 1):
        raise ScenarioError(f"{name} cannot be removed: the members are {', '.join(target.members)}")
    if not (target.can(PROCESS) and member_or_spare(target, name).peer_url):
        raise ScenarioError(f"members of {target.spec.short} cannot be removed")
    stop = session.blocks.stopped.get(name)
    for fault in session.blocks.in_force:
        heals_without_it = declaration_of(type(fault)).kills or (fault.links and not fault.takes_down)
        if name in fault.members and not (heals_without_it or fault is stop or isinstance(fault, Failpoint)):
            raise ScenarioError(f"{name} cannot be removed before {fault.name()} has ended")
    await _change(session, RemoveMember, name)
    if stop is not None:
        await end(session, stop)
    return name


async def _change(session: Session, kind: type[Fault], member: str) -> None:
    if session.blocks.has_only_stops and not session.blocks.has_a_running_quorum:
        raise ScenarioError(f"there is no quorum to change the members{session.members.circumstances()}")
    fault = await begin(session, FaultRequest(kind, {"members": [member]}))
    try:
        await session.live.follow_members()
    finally:
        await end(session, fault)
