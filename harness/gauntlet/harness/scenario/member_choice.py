"""Chooses the member for a step of a scenario: the leader, a follower, or one that no fault affects."""

from __future__ import annotations

from typing import Final, cast

from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.errors import ScenarioError, unknown
from gauntlet.harness.faults.fault import APPLICATION, names_no_leader
from gauntlet.harness.faults.injection.reachable_members import survivors
from gauntlet.harness.faults.injection.scenario_controlled_faults import Blocks
from gauntlet.harness.faults.member_roles import FOLLOWER, LEADER, assign_roles, wait_for_leader
from gauntlet.harness.plan import DEFAULT
from gauntlet.harness.records.external_cluster_status import STATUS_DENIED
from gauntlet.harness.targets.base import SHELL, Target, examination_of
from gauntlet.harness.targets.current_members import member_or_spare
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.learned_target_facts import state_of

PATIENT_SECONDS: Final = 10.0
# Seconds for a leader to confirm a read. One that is cut off uses them up, so a wait begins with few.
_CONFIRMATION: Final = 3.0
_FIRST_CONFIRMATION: Final = 0.3


def check_name(target: Target, member: str) -> None:
    """Raises ScenarioError unless `member` is the name of a member or a spare member, `leader` or
    `follower`.
    """
    known = [*target.members, LEADER, FOLLOWER]
    if not isinstance(cast(object, member), str):
        raise ScenarioError(f"a member is given by its name, such as {known[0]!r}, not as {member!r}")
    if member not in known and member not in target.spares:
        raise ScenarioError(unknown("member", member, known))


class MemberChoice:
    def __init__(self, live: LiveRun, blocks: Blocks) -> None:
        self._live, self._blocks, self._target = live, blocks, live.run.target

    @property
    def learners(self) -> list[str]:
        """The names of the spare members that have joined as learners, even if the test has stopped them."""
        hit = {name for fault in self._blocks.in_force if fault.takes_down for name in fault.members}
        return [
            name
            for name, spare in self._target.spares.items()
            if spare.pid is not None or name in self._blocks.stopped or (name in hit and spare.crashed_at())
        ]

    async def for_call(self, member: str) -> str:
        """Returns the name of the member to send a request to. An empty `member` picks the healthiest."""
        return (await self.resolve(member) if member else self.by_health())[0]

    async def present(self, *members: str) -> list[str]:
        """Returns the members' names, with `leader` and `follower` replaced by the members in those roles.

        Raises ScenarioError for a member that is not currently in the cluster.
        """
        if (
            (LEADER in members or FOLLOWER in members)
            and self._blocks.stopped
            and not self._blocks.has_a_running_quorum
        ):
            raise ScenarioError(f"there is no leader{self.circumstances()}: name the member")
        names, known = await self.resolve(*members), [*self._target.members, *self.learners]
        for name in names:
            if name not in known:
                raise ScenarioError(f"{name} is not in the cluster: the members are {', '.join(known)}")
        return names

    async def resolve(self, *members: str) -> list[str]:
        """Returns the names, with `leader` and each `follower` replaced by a member that currently has that
        role.
        """
        for member in members:
            if member in self._live.run.absent:
                raise ScenarioError(f"{member} was down when this scenario began, and takes no part in it")
            check_name(self._target, member)
        if not {LEADER, FOLLOWER} & set(members):
            return list(members)
        if await names_no_leader(self._live.context):
            leader = min(self.by_health(), key=lambda name: name in members)
        else:
            leader = await self.wait_for_leader()
        names = assign_roles(members, leader, self.by_health())
        if names is None:
            raise ScenarioError(f"the cluster has too few followers for {', '.join(members)}")
        return names

    def by_health(self) -> list[str]:
        """Returns the members: first those that no fault hits, and last those that do not run."""
        members, connected = self._target.members, survivors(self._target, self._blocks.in_force)
        return sorted(
            members, key=lambda name: (not members[name].running, self.is_hit(name), name not in connected)
        )

    def is_hit(self, member: str) -> bool:
        """Returns whether the member is affected by an active fault, is not running, or has left the cluster.

        A fault that names no members counts as affecting all of them.
        """
        faults = (fault for fault in self._blocks.in_force if fault.needs != APPLICATION)
        is_named = any(member in fault.members or not fault.members for fault in faults)
        return (
            is_named
            or member in state_of(self._target).departed
            or not member_or_spare(self._target, member).running
        )

    def timeout_at(self, member: str) -> float:
        """Returns the timeout in seconds for a call to this member that has no timeout of its own.

        The run's timeout is short, so that a call which a fault has stopped ends soon. Other calls get more,
        unless the user has set the timeout, so that a busy machine does not fail the test.
        """
        timeout = self._live.run.plan.timeout
        members = self._target.members
        may_lack_quorum = 2 * sum(map(self.is_hit, members)) >= len(members)
        if timeout != DEFAULT.timeout or self.is_hit(member) or may_lack_quorum:
            return timeout
        return PATIENT_SECONDS

    async def leader(self, seconds: float = _CONFIRMATION) -> str | None:
        """Returns the name of the leader if it confirms a read with a quorum within `seconds`, or else None.

        A leader that is cut off goes on claiming to lead for a while, so its claim alone is not enough.
        """
        observer = self._live.members
        claimed = await observer.sample()
        member = self._target.members.get(claimed.member or "")
        if member is None or await self._is_cut_off(member.name) or not await member.is_healthy(seconds):
            return None
        return member.name if await observer.sample() == claimed else None

    async def _is_cut_off(self, member: str) -> bool:
        """Returns whether faults have cut the member off from a majority of the cluster.

        A test read cannot show this, since a store that serves stale reads would respond even then.
        """
        members = self._target.members
        closed = [other for other in members if await self._are_cut_apart(member, other)]
        return 2 * (len(members) - len(closed)) <= len(members)

    async def _are_cut_apart(self, one: str, other: str) -> bool:
        faults, both_ways = self._blocks.in_force, {f"{one}>{other}", f"{other}>{one}"}
        if any(fault.needs == SHELL and both_ways <= set(fault.links) for fault in faults):
            return True
        if not both_ways <= {link for fault in faults for link in fault.links}:
            return False
        links = self._target.links
        states = [await links.state(links.peer(*ends)) for ends in ((one, other), (other, one))]
        return not any(state.enabled for state in states)

    async def wait_for_leader(self, timeout: float | None = None, other_than: str | None = None) -> str:
        if examination_of(self._target).hides_status:
            raise ScenarioError(f"{STATUS_DENIED}: name the member, or give the user that role")
        began = self._live.clock.seconds()
        if timeout is None:
            timeout = deadlines_of(self._target).recovery

        async def confirmed() -> str | None:
            return await self.leader(_FIRST_CONFIRMATION + (self._live.clock.seconds() - began) / 4)

        leader = await wait_for_leader(confirmed, timeout, other_than)
        if leader is None or leader == other_than:
            found = f"{leader} still leads" if leader else "no leader with a quorum"
            raise ScenarioError(f"{found} after {timeout:g} s{self.circumstances()}")
        return leader

    def circumstances(self) -> str:
        """Returns a clause such as ", with <the active faults>" to append to a message, or "" without
        faults.
        """
        faults = self._blocks.in_force
        return f", with {' and '.join(fault.words() for fault in faults)}" if faults else ""
