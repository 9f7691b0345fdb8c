"""Draws whole sequences from a seed.

A sequence of states has rounds. Each prepares some changes, makes them, puts a member through a recovery,
and then audits and uses the state. Its rounds together make every change that there is, so each change
meets the sequence's recovery.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import count
from random import Random
from typing import Final

from gauntlet.harness.conformance.sequences import large, options
from gauntlet.harness.conformance.sequences.arbitrary import Arbitrary
from gauntlet.harness.conformance.sequences.changes import CHANGES, Change, Changes, Names
from gauntlet.harness.conformance.sequences.steps import (
    FIRST,
    NOW,
    Audit,
    AwaitExpiry,
    AwaitSpace,
    Call,
    Contend,
    Entry,
    Follow,
    Lead,
    Leave,
    Restart,
    Return,
    Script,
    Send,
    Step,
    SwitchAuth,
    Wait,
    call,
)
from gauntlet.harness.faults.fault import ROOT

ROUNDS: Final = 4
MEMBERS: Final = ("m1", "m2", "m3")
_ARBITRARY_STEPS: Final = 60  # before each round that has any
_COMMIT_SECONDS: Final = 0.15  # etcd commits its database ten times a second
_FLAGS: Final = ("--bcrypt-cost=4", "--strict-reconfig-check=false")
_QUICK_ELECTIONS: Final = ("--heartbeat-interval=20", "--election-timeout=200")  # one voter has no rivals
_SHORT_LOG: Final = ("--snapshot-count=10",)
_RARE_COMMITS: Final = ("--backend-batch-interval=10m",)
_MANY_COMMITS: Final = ("--backend-batch-limit=1",)
_SLOW_ELECTIONS: Final = ("--election-timeout=2000",)  # so long a follower that is cut off trusts its leader
_RESPONSE_SECONDS: Final = 2.0  # for a member that is cut off; an earlier election would excuse its responses
_CRASHES: Final = 12  # each of four kinds after each of three preparations
_WRITE: Final = call("KV/Put", key=b"last")


@dataclass(frozen=True, slots=True)
class Interlude:
    """What `member` goes through in one round: `before` the changes are made, and in `stages` after them.
    Its state is probed after each stage."""

    stages: Sequence[Sequence[Step]]
    member: str = FIRST
    before: Sequence[Step] = ()


@dataclass(frozen=True, slots=True)
class Recovery:
    """One way in which a member has to get its state back. `interlude` gets the number of the round."""

    about: str
    interlude: Callable[[int], Interlude]
    nodes: int = 1
    flags: tuple[str, ...] = ()


def _crash_before_a_commit(_round: int) -> Interlude:
    return Interlude([[Restart("kill")]])


def _crash_after_a_commit(_round: int) -> Interlude:
    return Interlude([[Wait(_COMMIT_SECONDS), Restart("kill")]])


def _loss_of_power(round: int) -> Interlude:
    return Interlude([[Restart("power", under_load=round % 2 == 1)]])


def _maintenance(round: int) -> Interlude:
    """Each comes while the last write is not committed to the database."""
    maintenance = [_WRITE, call("Maintenance/Snapshot"), _WRITE, call("Maintenance/Defragment")]
    return Interlude([maintenance, [Restart("kill" if round else "restart")]])


def _snapshot(round: int) -> Interlude:
    """The member leads afterwards, because only a leader responds about leases. A sender is restarted before
    its next turn: for 30 s it would keep its log, and send no second snapshot."""
    sender, member = MEMBERS[round % 3], MEMBERS[(round + 1) % 3]
    before: list[Step] = [Restart("kill", (sender,))] if round >= 3 else []
    before += [Lead(sender), Leave("isolate", member)]
    return Interlude([[Return(by_snapshot=True)], [Lead(member)]], member, before)


def _snapshot_and_crash(round: int) -> Interlude:
    """It is down during the changes, and crashes again after the snapshot. That restart lets it send the next
    one."""
    sender, member = MEMBERS[round % 3], MEMBERS[(round + 1) % 3]
    before: list[Step] = [Lead(sender), Leave("kill", member)]
    crash = Restart("kill", (member,), under_load=True)
    return Interlude([[Return(by_snapshot=True), crash, Lead(member)]], member, before)


def _new_leader(round: int) -> Interlude:
    old, new = MEMBERS[round % 3], MEMBERS[(round + 1) % 3]
    ways = (
        Interlude([[Lead(new)]], new, [Lead(old)]),
        Interlude([[Return(by_snapshot=False), Lead(new)]], new, [Lead(old), Leave("kill", new)]),
        Interlude([[Restart("power", MEMBERS, under_load=True), Lead(new)]], new, [Lead(old)]),
        Interlude([[Restart("kill", (old,)), Lead(new)]], new, [Lead(old)]),
    )
    return ways[round]


RECOVERIES: Final = {
    "a_snapshot": Recovery("a running member installs a snapshot", _snapshot, 3, _SHORT_LOG),
    "a_snapshot_and_a_crash": Recovery(
        "a member installs a snapshot and crashes", _snapshot_and_crash, 3, (*_SHORT_LOG, *_MANY_COMMITS)
    ),
    "a_new_leader": Recovery("another member takes the lead", _new_leader, 3),
    "a_crash_before_a_commit": Recovery(
        "a member applies its log again", _crash_before_a_commit, flags=_RARE_COMMITS
    ),
    "a_crash_after_a_commit": Recovery(
        "a member reads its database", _crash_after_a_commit, flags=_SHORT_LOG
    ),
    "a_loss_of_power": Recovery("a member loses what it has not synced", _loss_of_power),
    "maintenance": Recovery(
        "a member sends a backup, defragments and restarts", _maintenance, flags=_RARE_COMMITS
    ),
}


class _Builder:
    """Collects the entries of a sequence.

    `is_compared`: two targets get it, so nothing may happen at a moment of a member's choosing.
    """

    def __init__(self, seed: int, name: str, is_compared: bool) -> None:
        self.random = Random(f"{seed}:{name}")
        self.is_compared = is_compared
        self.round = 0
        self._seed = self.random.randrange(2**31)
        self._entries: list[Entry] = []
        self._parts = count()

    def new_part(self) -> int:
        return next(self._parts)

    def add(self, steps: Iterable[Step], part: int | None = None, member: str = "") -> None:
        """`part`: a new one by default. `member` gets the requests, if one is given."""
        part = self.new_part() if part is None else part
        for step in steps:
            if member and isinstance(step, Call | Follow | Contend | AwaitExpiry):
                self._entries.append(Entry(replace(step, member=member), self.round, part))
            elif self.is_compared and isinstance(step, Restart):
                self._entries.append(Entry(replace(step, under_load=False), self.round, part))
            else:
                self._entries.append(Entry(step, self.round, part))

    def add_parts(self, parts: Iterable[Iterable[Step]]) -> None:
        for steps in parts:
            self.add(steps)

    def script(self, nodes: int = 1, flags: tuple[str, ...] = ()) -> Script:
        elections = _QUICK_ELECTIONS if nodes == 1 else ()
        return Script(self._entries, self._seed, nodes, (*_FLAGS, *elections, *flags))


def _deal(random: Random) -> list[list[Changes]]:
    """Returns the changes of each round. Together they are all, and every kind is spread evenly."""
    rounds: list[list[Changes]] = [[] for _ in range(ROUNDS)]
    for changes in CHANGES.values():
        for place, change in enumerate(random.sample(changes, len(changes)), random.randrange(ROUNDS)):
            rounds[place % ROUNDS].append(change)
    return rounds


def _round(
    builder: _Builder, changes: Sequence[Change], interlude: Interlude, auth: tuple[bool, bool]
) -> None:
    """`auth`: whether authentication is on before the changes, and after them."""
    member, parts = interlude.member, [(builder.new_part(), change) for change in changes]
    builder.add([SwitchAuth(auth[0])])
    builder.add(step for step in interlude.before if not isinstance(step, Leave))
    for part, change in parts:
        builder.add([*change.prepare, *change.probe], part, member)
    builder.add(step for step in interlude.before if isinstance(step, Leave))
    for part, change in sorted(parts, key=lambda entry: entry[1].turn):
        waits = [step for step in change.use if isinstance(step, AwaitExpiry) and builder.is_compared]
        builder.add([*change.make, *waits, *change.probe], part, member)
    builder.add([SwitchAuth(auth[1])])
    for stage in interlude.stages:
        builder.add_parts([step] for step in stage)
        for part, change in parts:
            builder.add(change.probe, part, member)
    builder.add([Audit(member)])
    builder.add([SwitchAuth(True)])
    for part, change in reversed(parts):
        builder.add(change.use, part, member)


def _all_rounds(builder: _Builder, interlude: Callable[[int], Interlude], with_arbitrary: bool) -> None:
    random = builder.random
    names, arbitrary = Names(random), Arbitrary(random, builder.is_compared)
    switches = random.sample([(True, True), (True, True), (False, True), (True, False)], ROUNDS)
    for builder.round, dealt in enumerate(_deal(random)):
        names.shuffle()
        if with_arbitrary:
            builder.add_parts([arbitrary.step()] for _ in range(_ARBITRARY_STEPS))
        _round(
            builder, [change(names) for change in dealt], interlude(builder.round), switches[builder.round]
        )


def states(name: str, seed: int, is_compared: bool = False, with_arbitrary: bool = False) -> Script:
    """Every change, crossed with the recovery of this name. `with_arbitrary`: any requests come between."""
    builder, recovery = _Builder(seed, name, is_compared), RECOVERIES[name]
    _all_rounds(builder, recovery.interlude, with_arbitrary)
    return builder.script(recovery.nodes, recovery.flags)


def pairs_of_options(seed: int, is_compared: bool = False) -> Script:
    builder = _Builder(seed, "options", is_compared)
    builder.add(options.store())
    for parts in (options.comparisons, options.reads, options.writes, options.watches):
        builder.add_parts(parts(builder.random))
    return builder.script()


def large_store(seed: int, is_compared: bool = False) -> Script:
    builder = _Builder(seed, "large", is_compared)
    builder.add_parts(large.fill(builder.random))
    builder.add_parts([[call("Maintenance/Defragment")], [Restart("kill")], [call("Maintenance/Snapshot")]])
    builder.add_parts([large.read(), large.stream(), large.crowd(), *large.discard()])
    builder.add_parts([[Restart("kill")], [AwaitSpace()], [Audit()]])
    return builder.script()


def without_a_quorum(seed: int, is_compared: bool = False) -> Script:
    """A follower, and then the leader, is asked about changes from which it is cut off."""
    builder = _Builder(seed, "quorum", is_compared)
    random, names = builder.random, Names(builder.random)
    kinds = ("keys", "leases", "leases", "members", "users")
    for builder.round, as_leader in enumerate((False, True)):
        member, other = random.sample(MEMBERS, 2)
        changes = [Change(make=[_WRITE], probe=list(options.ways_to_read(b"last")))]
        changes += [random.choice(CHANGES[kind])(names) for kind in kinds]
        parts = [(builder.new_part(), change) for change in changes]
        builder.add([Lead(member if as_leader else other)])
        for part, change in parts:
            builder.add(change.prepare, part, member)
        builder.add([Leave("isolate", member, as_leader), Lead(other)])
        for part, change in parts:
            # The others also use the state up, so what the member remembers of it is certainly outdated.
            builder.add([*change.make, *change.use], part, other)
            builder.add(_sent_to(member, [*change.probe, *change.use]), part)
        builder.add([Wait(_RESPONSE_SECONDS), Return(by_snapshot=False), Audit(member)])
    return builder.script(len(MEMBERS), _SLOW_ELECTIONS)


def _sent_to(member: str, steps: Iterable[Step]) -> Iterator[Send]:
    """Yields root's requests among the steps."""
    for step in steps:
        if isinstance(step, Call) and step.user == ROOT:
            yield Send(replace(step, member=member))


def crashes_during_writes(seed: int, _is_compared: bool = False) -> Script:
    """A follower, the leader and all members lose their power in turn, while a client writes. Before that,
    the member may have rewritten its database. A comparison gets the same writes."""
    builder = _Builder(seed, "crashes", is_compared=False)
    rewrites: Sequence[list[Step]] = (
        [],
        [call("Maintenance/Defragment")],
        [_WRITE, call("KV/Compact", revision=NOW)],
    )
    for builder.round in range(_CRASHES):
        member, other = builder.random.sample(MEMBERS, 2)
        builder.add(rewrites[builder.round % len(rewrites)], member=member)
        follower: list[Step] = [Lead(other), Restart("power", (member,), under_load=True)]
        leader: list[Step] = [Lead(member), Restart("power", (member,), under_load=True)]
        everybody: list[Step] = [Restart("power", MEMBERS, under_load=True)]
        builder.add((follower, leader, follower, everybody)[builder.round % 4])
        builder.add([call("KV/Range", key=b"load/", range_end=b"load0", keys_only=True)], member=member)
    builder.add([Audit()])
    return replace(builder.script(len(MEMBERS)), aims_crashes=True)


def requests_alone(seed: int, is_compared: bool) -> Script:
    """Every change among arbitrary requests, for a member that gets neither flags nor faults."""
    builder = _Builder(seed, "requests", is_compared)
    _all_rounds(builder, lambda _round: Interlude([]), with_arbitrary=True)
    return replace(builder.script(), flags=())


def endless(seed: int, is_compared: bool, with_recoveries: bool = True) -> Iterator[Script]:
    """Yields sequences of every sort in turn, each from a seed of its own."""
    random = Random(seed)
    while not with_recoveries:
        yield requests_alone(random.randrange(2**31), is_compared)
        yield replace(pairs_of_options(random.randrange(2**31), is_compared), flags=())
    while True:
        for name in random.sample(list(RECOVERIES), len(RECOVERIES)):
            yield states(name, random.randrange(2**31), is_compared, with_arbitrary=True)
        yield pairs_of_options(random.randrange(2**31), is_compared)
        yield large_store(random.randrange(2**31), is_compared)
        yield without_a_quorum(random.randrange(2**31), is_compared)
        yield crashes_during_writes(random.randrange(2**31), is_compared)
