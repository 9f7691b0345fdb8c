"""Generates conformance tests (sequences) from a seed. They mix requests with recoveries, such as restarts.

A test from `states` makes every known kind of change to the cluster's state, spread over its rounds, and so
checks that each change survives the test's recovery.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import cycle
from random import Random
from typing import Final

from gauntlet.checkers.cluster.reconfiguration import CONNECTING, HEALTH_INTERVAL
from gauntlet.harness.conformance.sequences import large_store as large
from gauntlet.harness.conformance.sequences import option_pairs, random_member_flags
from gauntlet.harness.conformance.sequences.generate_rounds import (
    LAX,
    Builder,
    add_round,
    begin_rounds,
    deal_changes,
)
from gauntlet.harness.conformance.sequences.pairs import Pairs
from gauntlet.harness.conformance.sequences.round_faults import COMMIT_SECONDS, Recovery, crash
from gauntlet.harness.conformance.sequences.state_change_catalog import CHANGES, Change
from gauntlet.harness.conformance.sequences.steps import (
    FIRST,
    NOW,
    Audit,
    AwaitSpace,
    Begin,
    Call,
    End,
    Lead,
    Script,
    Send,
    Step,
    Wait,
    call,
)
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.faults.fault import ROOT

MEMBERS: Final = ("m1", "m2", "m3")
_SIZES: Final = {1: 7.0, 3: 12.0, 5: 1.0}  # how often a cluster has each; five members cost the most
SHORT_LOG: Final = ("--snapshot-count=10",)
_RARE_COMMITS: Final = ("--backend-batch-interval=10m",)
# The simulator draws both settings, so a sequence that depends on etcd's defaults has to state them.
_USUAL_COMMITS: Final = ("--backend-batch-interval=100ms",)
LONG_LOG: Final = ("--snapshot-count=10000",)
_ONLY_IN_THE_LOG: Final = (*_RARE_COMMITS, *LONG_LOG)  # a snapshot commits the database too
_MANY_COMMITS: Final = ("--backend-batch-limit=1",)
_SLOW_ELECTIONS: Final = ("--election-timeout=2000",)  # so long a follower that is cut off trusts its leader
_RESPONSE_SECONDS: Final = 2.0  # for a member that is cut off; an earlier election would excuse its responses
_ABSENCES: Final = (("kill", "restart"), ("isolate", "pause"))  # only the first two close connections
_CRASHES: Final = 12  # each of four kinds after each of three preparations
_BETWEEN_OTHERS: Final = 7  # sequences of states, for each of another sort
_CONNECTED_SECONDS: Final = (
    HEALTH_INTERVAL + CONNECTING
) / 1e9 + 1  # then the age of the connections excuses no refusal
_SIMULATED_ETCD: Final = "simulated:etcd:3.7.4"  # every release can undergo the same there
_WRITE: Final = call("KV/Put", key=b"last")


@dataclass(frozen=True, slots=True)
class NamedRecovery:
    """A way for a member to recover, such as installing a snapshot, that has a conformance case of its own.

    The case checks that every known kind of change to the cluster's state survives this recovery.
    """

    about: str
    draw: Callable[[Builder], Recovery]
    nodes: int = 1
    flags: tuple[str, ...] = ()


def _crash(builder: Builder, *before: Step) -> Recovery:
    return Recovery([[*before, *crash("kill", [FIRST], builder.random)]])


def _loss_of_power(builder: Builder) -> Recovery:
    return Recovery([builder.cut_power([FIRST], under_load=builder.round % 2 == 1)])


def _maintenance(builder: Builder) -> Recovery:
    """Returns a recovery that takes a snapshot, defragments, and then restarts or kills the member.

    The snapshot and the defragmentation each come while the last write is not yet committed to the database.
    """
    maintenance = [_WRITE, call("Maintenance/Snapshot"), _WRITE, call("Maintenance/Defragment")]
    return Recovery([maintenance, crash("kill" if builder.round else "restart", [FIRST], builder.random)])


def _new_leader(builder: Builder) -> Recovery:
    old, new = builder.random.sample(MEMBERS, 2)
    steps: list[Step] = []
    before: list[Step] = []
    if builder.round == 1:
        before, steps = [Begin("kill", {"members": [new]})], [End("kill")]
    elif builder.round == 2:
        steps = builder.cut_power(MEMBERS, under_load=True)
    elif builder.round == 3:
        steps = crash("kill", [old], builder.random)
    return Recovery([[*steps, Lead(new)]], new, [Lead(old)], before)


NAMED: Final = {
    "a_snapshot": NamedRecovery(
        "a running member installs a snapshot",
        lambda builder: builder.recoveries.by_snapshot("isolate"),
        3,
        SHORT_LOG,
    ),
    "a_snapshot_and_a_crash": NamedRecovery(
        "a member installs a snapshot and crashes",
        lambda builder: builder.recoveries.by_snapshot("kill", then="kill"),
        3,
        (*SHORT_LOG, *_MANY_COMMITS),
    ),
    "a_new_leader": NamedRecovery("another member takes the lead", _new_leader, 3, _ONLY_IN_THE_LOG),
    "a_crash_before_a_commit": NamedRecovery(
        "a member applies its log again", _crash, flags=_ONLY_IN_THE_LOG
    ),
    "a_crash_after_a_commit": NamedRecovery(
        "a member reads its database",
        lambda builder: _crash(builder, Wait(COMMIT_SECONDS)),
        flags=(*SHORT_LOG, *_USUAL_COMMITS),
    ),
    "a_loss_of_power": NamedRecovery(
        "a member loses what it has not synced", _loss_of_power, flags=_USUAL_COMMITS
    ),
    "maintenance": NamedRecovery(
        "a member sends a backup, defragments and restarts", _maintenance, flags=_ONLY_IN_THE_LOG
    ),
}


def states(name: str, seed: int, abilities: Abilities) -> Script:
    """Returns a generated test that checks that every known kind of change to the cluster's state survives
    one kind of recovery. `name` selects the recovery, such as "a_snapshot" for installing a snapshot.
    """
    named = NAMED[name]
    builder = Builder(seed, name, abilities, named.nodes)
    for dealt, auth in zip(
        deal_changes(builder.random), begin_rounds(builder, with_arbitrary=False), strict=True
    ):
        add_round(builder, dealt, named.draw(builder), auth)
    return builder.script((*(LAX if named.nodes > 1 else ()), *named.flags))


def any_recoveries(seed: int, abilities: Abilities, pairs: Pairs, preferred: Sequence[str] = ()) -> Script:
    """Returns a generated test that changes the state of a random cluster, and checks it after random faults.

    It favours the combinations of fault and state change that `pairs` has counted least. If there are
    `preferred` faults, each round of the test has one of them.
    """
    random = Random(f"{seed}:cluster")
    sizes = [size for size, faults in abilities.faults.items() if faults]
    [nodes] = random.choices(sizes, [_SIZES[size] for size in sizes])
    builder, possible = Builder(seed, "any", abilities, nodes), abilities.faults[nodes]
    for auth in begin_rounds(builder, with_arbitrary=True):
        faults = [pairs.fault([name for name in possible if name in preferred] or possible)]
        if random.random() < 0.5:
            faults.insert(random.randrange(2), pairs.fault(possible))
        chosen = pairs.changes(faults)
        if not any(change in CHANGES["watches"] for change in chosen):  # streams are open across every fault
            chosen.insert(0, random.choice(CHANGES["watches"]))
        add_round(builder, chosen, builder.recoveries.draw(faults), auth)
    flags = random.choice(((), SHORT_LOG, _RARE_COMMITS))
    script = builder.script((*random.choice(((), LAX)), *flags))
    return on_any_cluster(replace(script, faults_are_drawn=True), abilities)


def on_any_cluster(script: Script, abilities: Abilities) -> Script:
    """Returns the script with a random client transport and, where possible, random member settings."""
    random = Random(f"{script.seed}:settings")
    script = replace(script, transport=random.choice(abilities.transports))
    if abilities.is_compared:  # many settings make a member act at moments of its own choosing
        return script
    if not (abilities.virtual_time or abilities.settings()):  # nothing is known of the program's flags
        return script
    return random_member_flags.with_settings(script, abilities, random)


def pairs_of_options(seed: int, abilities: Abilities) -> Script:
    builder = Builder(seed, "options", abilities)
    builder.add(option_pairs.store(builder.names))
    for parts in (option_pairs.comparisons, option_pairs.reads, option_pairs.writes, option_pairs.watches):
        builder.add_parts(parts(builder.names))
    return builder.script()


def large_store(seed: int, abilities: Abilities) -> Script:
    builder = Builder(seed, "large", abilities)
    lease, kill = builder.names.lease(), crash("kill", [FIRST], builder.random)
    builder.add_parts(large.fill(builder.random, lease))
    builder.add_parts([[call("Maintenance/Defragment")], kill, [call("Maintenance/Snapshot")]])
    builder.add_parts([large.read(lease), large.stream(), large.crowd(), *large.discard(lease)])
    builder.add_parts([kill, [AwaitSpace()], [Audit()]])
    return replace(builder.script(), needs_defaults=large.NEEDS_DEFAULTS)


def without_a_quorum(seed: int, abilities: Abilities) -> Script:
    """Returns a sequence that isolates a follower, then the leader, and queries each about changes it
    misses.
    """
    builder = Builder(seed, "quorum", abilities, len(MEMBERS))
    random, names = builder.random, builder.names
    kinds = ("keys", "leases", "leases", "members", "users")
    for builder.round, as_leader in enumerate((False, True)):
        member, other = random.sample(MEMBERS, 2)
        changes = [Change(make=[_WRITE], probe=list(option_pairs.ways_to_read(b"last", names)))]
        changes += [random.choice(CHANGES[kind])(names) for kind in kinds]
        parts = [(builder.new_part(), change) for change in changes]
        builder.add([Lead(member if as_leader else other)])
        for part, change in parts:
            builder.add(change.prepare, part, member)
        builder.add([Begin("isolate", {"members": [member]}), Lead(other)])
        for part, change in parts:
            # The others also use the state up, so what the member remembers of it is certainly outdated.
            builder.add([*change.make, *change.use], part, other)
            builder.add(_sent_to(member, [*change.probe, *change.use]), part)
        builder.add([Wait(_RESPONSE_SECONDS), End("isolate"), Audit(member)])
    return builder.script((*LAX, *_SLOW_ELECTIONS))


def _sent_to(member: str, steps: Iterable[Step]) -> Iterator[Send]:
    """Yields each of the user root's calls in `steps` as a `Send` to `member`, which awaits no response."""
    for step in steps:
        if isinstance(step, Call) and step.user == ROOT:
            yield Send(replace(step, member=member))


def changes_of_members(seed: int, abilities: Abilities) -> Script:
    """Returns a sequence that requests membership changes under etcd's default strict reconfiguration check.

    Each remaining member gets such requests while one member is down, and then while a second is unresponsive
    too. The cluster is as large as possible, to keep its quorum.
    """
    nodes = max(size for size, faults in abilities.faults.items() if faults)
    builder = Builder(seed, "members", abilities, nodes)
    random, present = builder.random, [f"m{number + 1}" for number in range(nodes)]
    drawn = [random.choice(names) for names in _ABSENCES[: (nodes - 1) // 2]]
    for builder.round, fault in enumerate(name for name in drawn if name in abilities.faults[nodes]):
        away = present.pop(random.randrange(len(present)))
        begin, _ = crash(fault, [away], random)
        builder.add([Lead(random.choice(present)), begin, Wait(_CONNECTED_SECONDS)])
        for member in present:
            change = random.choice(CHANGES["members"])(builder.names)
            builder.add([*change.probe, *change.prepare, *change.make, *change.use], member=member)
    builder.add([Audit()])
    return replace(builder.script(), needs_defaults=("strict-reconfig-check",))


def crashes_during_writes(seed: int, abilities: Abilities) -> Script:
    """Returns a sequence that cuts the power of a follower, the leader and all members in turn, under writes.

    Before a crash, the member may have rewritten its database. The writes are also made when two targets are
    compared.
    """
    builder = Builder(seed, "crashes", replace(abilities, is_compared=False), len(MEMBERS))
    rewrites: Sequence[list[Step]] = (
        [],
        [call("Maintenance/Defragment")],
        [_WRITE, call("KV/Compact", revision=NOW)],
    )
    for builder.round in range(_CRASHES):
        member, other = builder.random.sample(MEMBERS, 2)
        builder.add(rewrites[builder.round % len(rewrites)], member=member)
        if leader := (other, member, other, "")[builder.round % 4]:
            builder.add([Lead(leader), *builder.cut_power([member], under_load=True)])
        else:
            builder.add(builder.cut_power(MEMBERS, under_load=True))
        builder.add([call("KV/Range", key=b"load/", range_end=b"load0", keys_only=True)], member=member)
    builder.add([Audit()])
    return replace(builder.script(), aims_crashes=True)


def requests_alone(seed: int, abilities: Abilities) -> Script:
    """Returns a generated test that only sends requests, and so needs no server flags and no faults.

    It makes every known kind of change to the cluster's state, mixed with arbitrary requests.
    """
    builder = Builder(seed, "requests", abilities)
    for dealt, auth in zip(
        deal_changes(builder.random), begin_rounds(builder, with_arbitrary=True), strict=True
    ):
        add_round(builder, dealt, Recovery([]), auth)
    return replace(builder.script(), flags=())


def without_recoveries(seed: int, abilities: Abilities) -> Iterator[Script]:
    """Yields generated tests without end that only send requests, for a target that takes neither
    command-line flags nor faults.
    """
    random = Random(seed)
    while True:
        yield requests_alone(random.randrange(2**31), abilities)
        yield replace(pairs_of_options(random.randrange(2**31), abilities), flags=())


def endless(seed: int, abilities: Abilities) -> Iterator[Script]:
    """Yields generated conformance tests of every sort without end, each from its own seed.

    Most of them put members through random faults, and check the state after the recovery.
    """
    random = Random(seed)
    pairs = Pairs(random)
    for other in cycle(
        (changes_of_members, pairs_of_options, crashes_during_writes, without_a_quorum, large_store)
    ):
        for _ in range(_BETWEEN_OTHERS):
            yield any_recoveries(random.randrange(2**31), abilities, pairs)
        yield on_any_cluster(other(random.randrange(2**31), abilities), abilities)


def beyond_the_simulator(seed: int, abilities: Abilities) -> Iterator[Script]:
    """Yields generated tests for real processes, which cover what a simulated cluster cannot.

    They cycle through the client transports that the simulator lacks, and each round of a test has a fault
    that it lacks.
    """
    random, simulated = Random(seed), Abilities.of([_SIMULATED_ETCD])
    pairs = Pairs(random)
    only_real = [name for name in abilities.all_faults if name not in simulated.all_faults]
    transports = [transport for transport in abilities.transports if transport not in simulated.transports]
    transports = transports or [*abilities.transports]
    for transport in cycle(random.sample(transports, len(transports))):
        seed = random.randrange(2**31)
        yield any_recoveries(seed, replace(abilities, transports=[transport]), pairs, only_real)
