"""Computes the Raft configuration that results from a membership change, without side effects.

Rules (Raft thesis, chapter 4; etcd's confchange notes):
1. A simple change alters at most one voter, so old and new majorities overlap.
2. Anything larger goes through a joint configuration: on entry the voters are copied to the outgoing half
   and the changes are applied to the incoming half; decisions need both; leaving drops the outgoing half.
3. Nobody is voter and learner at once. A voter of the outgoing half that shall become a learner waits in
   `learners_next` until the joint configuration is left.
4. Member 0 is ignored: the application writes 0 where it refuses a change that is already committed.
5. A configuration always keeps a voter.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from .errors import ConfChangeRefused
from .quorum import NO_VOTERS, Joint, Majority
from .types import ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState


@dataclass(frozen=True, slots=True)
class Configuration:
    """A Raft configuration: the voters and the learners. The learner tuples are sorted.

    With `auto_leave`, the leader leaves this joint configuration on its own as soon as it has applied it.
    """

    voters: Joint = NO_VOTERS
    learners: tuple[int, ...] = ()
    learners_next: tuple[int, ...] = ()
    auto_leave: bool = False

    @property
    def joint(self) -> bool:
        return len(self.voters.outgoing) > 0

    def members(self) -> list[int]:
        """Returns the ids of all voters and learners, to which a leader replicates, in ascending order."""
        return sorted({*self.voters.ids(), *self.learners})

    def conf_state(self) -> ConfState:
        """Returns this configuration as the ConfState that snapshots store."""
        return ConfState(
            voters=list(self.voters.incoming.ids),
            learners=list(self.learners),
            voters_outgoing=list(self.voters.outgoing.ids),
            learners_next=list(self.learners_next),
            auto_leave=self.auto_leave,
        )

    def __str__(self) -> str:
        text = f"voters={self.voters}"
        if self.learners:
            text += f" learners=({' '.join(f'{i:x}' for i in self.learners)})"
        if self.learners_next:
            text += f" learners_next=({' '.join(f'{i:x}' for i in self.learners_next)})"
        return text + " autoleave" if self.auto_leave else text


def restore(state: ConfState) -> Configuration:
    """Returns the configuration that a snapshot's ConfState describes. Raises ConfChangeRefused if
    invalid.
    """
    joint = Joint(Majority(state.voters), Majority(state.voters_outgoing))
    learners, learners_next = tuple(sorted(state.learners)), tuple(sorted(state.learners_next))
    voters = {*state.voters, *state.voters_outgoing}
    if (
        voters.intersection(learners)
        or not set(learners_next) <= set(state.voters_outgoing) - set(state.voters)
        or (state.auto_leave and not state.voters_outgoing)
        or (state.voters_outgoing and not state.voters)
    ):
        raise ConfChangeRefused(f"no configuration is like {state}")
    return Configuration(joint, learners, learners_next, state.auto_leave)


def as_v2(change: ConfChange | ConfChangeV2) -> ConfChangeV2:
    """Converts a ConfChange to the equivalent ConfChangeV2. A ConfChangeV2 is returned as it is."""
    if isinstance(change, ConfChangeV2):
        return change
    return ConfChangeV2(changes=[ConfChangeSingle(change.type, change.node_id)], context=change.context)


def changed(now: Configuration, change: ConfChangeV2) -> Configuration:
    """Returns the configuration after `change`: a simple change, or entering or leaving joint consensus.

    Raises ConfChangeRefused if the change is not allowed.
    """
    automatic = change.transition == ConfChangeTransition.AUTO
    if automatic and not change.changes:
        return leave_joint(now)
    if automatic and len(change.changes) == 1:
        return simple(now, change.changes)
    return enter_joint(now, change.transition != ConfChangeTransition.JOINT_EXPLICIT, change.changes)


def simple(now: Configuration, changes: Sequence[ConfChangeSingle]) -> Configuration:
    if now.joint:
        raise ConfChangeRefused("can't apply simple config change in joint config")
    after = _apply(now, changes)
    if len({*after.voters.incoming.ids} ^ {*now.voters.incoming.ids}) > 1:
        raise ConfChangeRefused("more than one voter changed without entering joint config")
    return after


def enter_joint(now: Configuration, auto_leave: bool, changes: Sequence[ConfChangeSingle]) -> Configuration:
    if now.joint:
        raise ConfChangeRefused("config is already joint")
    if not now.voters.incoming.ids:
        raise ConfChangeRefused("can't make a zero-voter config joint")
    both = Joint(now.voters.incoming, now.voters.incoming)
    return _apply(replace(now, voters=both, auto_leave=auto_leave), changes)


def leave_joint(now: Configuration) -> Configuration:
    if not now.joint:
        raise ConfChangeRefused("can't leave a non-joint config")
    learners = tuple(sorted({*now.learners, *now.learners_next}))
    return Configuration(Joint(now.voters.incoming), learners)


def _apply(now: Configuration, changes: Sequence[ConfChangeSingle]) -> Configuration:
    """Returns the configuration with `changes` applied, in order, to its incoming voters and its learners."""
    incoming, outgoing = set(now.voters.incoming.ids), now.voters.outgoing
    learners, learners_next = set(now.learners), set(now.learners_next)
    for change in changes:
        member, kind = change.node_id, change.type
        if member == 0 or kind == ConfChangeType.UPDATE_NODE:
            continue
        incoming.discard(member)
        learners.discard(member)
        learners_next.discard(member)
        if kind == ConfChangeType.ADD_NODE:
            incoming.add(member)
        elif kind == ConfChangeType.ADD_LEARNER_NODE:
            (learners_next if member in outgoing else learners).add(member)
    if not incoming:
        raise ConfChangeRefused("removed all voters")
    voters = Joint(Majority(incoming), outgoing)
    return Configuration(voters, tuple(sorted(learners)), tuple(sorted(learners_next)), now.auto_leave)
