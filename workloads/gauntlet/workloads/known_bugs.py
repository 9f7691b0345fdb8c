"""Bugs that released versions of etcd are known to have: what shows them, and which requests meet them.

A run says which of them it met. They do not make a verdict invalid, unless everything counts (`--strict`), so
that a suite goes red for what is new. A request that ends or spoils a cluster is kept out of such a run, so
that the bug does not hide the next one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.cluster import AFTER_A_REFUSAL
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.lease.rules import ID_USED_AGAIN
from gauntlet.checkers.watch.leftovers import LEFTOVER
from google.protobuf.message import Message
from porcupine.history import Operation

Shows = Callable[[Finding, Sequence[Operation]], bool]
Asks = Callable[[str, Any], bool]


@dataclass(frozen=True, slots=True)
class KnownBug:
    """`versions`: minor release -> (first, last) patch release that has it; None: the newest still does.
    `shows`: is this finding the bug? `asks`: does this request meet it, so that the cluster is lost?"""

    reference: str
    title: str
    versions: Mapping[str, tuple[int, int | None]]
    shows: Shows
    asks: Asks | None = None
    of_users: bool = False
    """Do only those meet it who may not do everything?"""
    faults: tuple[str, ...] = ()
    """Where it needs one of these: a run without them has met another bug."""
    stalled: Shows | None = None
    """What shows it in a run in which a database has stalled, where that is more."""

    def affects(self, version: str) -> bool:
        found = re.match(r"(\d+\.\d+)\.(\d+)", version)
        if found is None or found[1] not in self.versions:
            return False
        first, last = self.versions[found[1]]
        return first <= int(found[2]) and (last is None or int(found[2]) <= last)


NEWEST: Final = {"3.5": (0, None), "3.6": (0, None), "3.7": (0, None)}


def _label(*labels: str) -> Shows:
    return lambda finding, _operations: finding.label in labels


def _log(pattern: str) -> Shows:
    """A line in a member's log."""
    return lambda finding, _operations: finding.guarantee == "logs" and bool(re.search(pattern, finding.text))


# ---- requests ----


def _inner(txn: Any) -> Iterator[Any]:
    """All operations of a txn, those of inner ones included."""
    for operation in (*txn.success, *txn.failure):
        if operation.HasField("request_txn"):
            yield from _inner(operation.request_txn)
        else:
            yield operation


def _changes_a_key_twice(rpc: str, request: Any) -> bool:
    """In the two ways that etcd does not see: a delete from a key on, and a delete in a later inner txn."""
    if rpc != "KV/Txn":
        return False
    operations = list(_inner(request))
    ends = [
        each.request_delete_range.key
        for each in operations
        if each.HasField("request_delete_range") and each.request_delete_range.range_end == b"\0"
    ]
    puts = [each.request_put.key for each in operations if each.HasField("request_put")]
    return any(key >= begin for begin in ends for key in puts) or _deletes_what_was_put(request)


def _deletes_what_was_put(txn: Any) -> bool:
    for way in (txn.success, txn.failure):
        put: set[bytes] = set()  # by the inner txns so far
        for inner in (each.request_txn for each in way if each.HasField("request_txn")):
            if _deletes_what_was_put(inner):
                return True
            operations = list(_inner(inner))
            deletes = [
                each.request_delete_range for each in operations if each.HasField("request_delete_range")
            ]
            if any(key == each.key or each.key <= key < each.range_end for each in deletes for key in put):
                return True
            put.update(each.request_put.key for each in operations if each.HasField("request_put"))
    return False


def _writes_and_reads_the_past(rpc: str, request: Any) -> bool:
    """Members on which nobody waits leave the reads out, and with them the refusal of their revision."""
    if rpc != "KV/Txn":
        return False
    operations = list(_inner(request))
    return any(each.HasField("request_range") and each.request_range.revision for each in operations) and any(
        not each.HasField("request_range") for each in operations
    )


def _writes_and_reads(rpc: str, request: Any) -> bool:
    """Members on which nobody waits leave the reads out, and with them the question who may read."""
    operations = list(_inner(request)) if rpc == "KV/Txn" else []
    return len({each.HasField("request_range") for each in operations}) == 2


def _takes_urls_away(rpc: str, request: Any) -> bool:
    if rpc != "Cluster/MemberUpdate":
        return False
    urls = list(request.peerURLs)
    return not urls or not all(re.fullmatch(r"https?://[^/:]+:\d+", url) for url in urls)


LONGEST_KEY: Final = 32768  # bytes: etcd's database takes no longer ones


def _names_too_long(rpc: str, request: Any) -> bool:
    return rpc.startswith("Auth/") and any(
        len(str(getattr(request, name, "")).encode()) > LONGEST_KEY for name in ("name", "role", "user")
    )


def _unknown_alarm_action(rpc: str, request: Any) -> bool:
    return rpc == "Maintenance/Alarm" and request.action not in request.AlarmAction.values()


def _unknown_alarm(rpc: str, request: Any) -> bool:
    return rpc == "Maintenance/Alarm" and request.alarm not in pb.AlarmType.values()


def _raises_corrupt(rpc: str, request: Any) -> bool:
    """The one of the two alarms that can be done without: members raise NOSPACE by themselves."""
    return rpc == "Maintenance/Alarm" and (request.action, request.alarm) == (request.ACTIVATE, pb.CORRUPT)


# ---- findings ----


def _only_compares(finding: Finding, operations: Sequence[Operation]) -> bool:
    call = operations[-1].call if operations else None
    return finding.label == "stale answer" and isinstance(call, c.Txn) and not (call.success or call.failure)


def _inner_txns_change_a_key_twice(finding: Finding, operations: Sequence[Operation]) -> bool:
    call = operations[-1].call if operations else None
    if finding.label != "txn changed a key twice" or not isinstance(call, c.Txn):
        return False
    return any(isinstance(each, c.Txn) for each in (*call.success, *call.failure))


def _unsorted_limit(finding: Finding, operations: Sequence[Operation]) -> bool:
    """A range that is sorted by something else than keys, without an order, and not read as a whole: with a
    limit, or as a stream, which goes on behind the wrong key."""

    def asks(call: object) -> bool:
        if isinstance(call, c.Txn):
            return any(map(asks, (*call.success, *call.failure)))
        return isinstance(call, c.Range) and call.sort_target != "key" and call.sort_order == "none"

    wrong = finding.label in (
        *("range left out keys", "range in the wrong order"),
        *("range counted wrong", "range gave a key twice"),
    )
    return wrong and any(asks(operation.call) for operation in operations)


def _stayed_leader(*faults: str) -> Shows:
    """While it had one of these faults itself."""
    return lambda finding, _operations: (
        finding.guarantee == "leaders" and any(each.get("fault") in faults for each in finding.records)
    )


def _by_gateway(*labels: str) -> Shows:
    return lambda finding, operations: (
        finding.label in labels and any(each.tags.get("gateway") for each in operations)
    )


LAG: Final = 2_000_000_000  # ns by which a leader that serves may be behind in carrying entries out
STALLED_LAG: Final = 10_000_000_000  # the same where its database stalls


def _soon_after(
    operations: Sequence[Operation], first: tuple[type, ...], asked: tuple[type, ...], lag: int
) -> bool:
    """Was the second of them asked while a leader may not have carried out the first?"""
    if len(operations) != 2 or not (
        isinstance(operations[0].call, first) and isinstance(operations[1].call, asked)
    ):
        return False
    return operations[1].call_time_ns - (operations[0].return_time_ns or 0) < lag


def _renewed_too_late(finding: Finding, operations: Sequence[Operation], lag: int = LAG) -> bool:
    return finding.label == "lease came back" and _soon_after(operations, (object,), (c.KeepAlive,), lag)


def _before_the_leader_knew(finding: Finding, operations: Sequence[Operation], lag: int = LAG) -> bool:
    """It answered of a lease without the grant or the end that another member had told of."""
    label = finding.label.removesuffix(ID_USED_AGAIN)
    first = {"lease came back": (object,), "lease ended early": (c.Grant,)}.get(label, ())
    return _soon_after(operations, first, (c.KeepAlive, c.TimeToLive), lag)


def _without_the_right(inner: bool) -> Shows:
    """A txn that was carried out for somebody who may not; with an inner txn, or without."""

    def shows(finding: Finding, operations: Sequence[Operation]) -> bool:
        call = operations[-1].call if operations else None
        if finding.label != "answered without the right" or not isinstance(call, c.Txn):
            return False
        return inner == any(isinstance(each, c.Txn) for each in (*call.success, *call.failure))

    return shows


ENDED_EARLY: Final = ("lease ended early", "key gone before its lease")
ENDED_AFTER_A_PAUSE: Final = tuple(f"{label} after a leader's pause" for label in ENDED_EARLY)

CUT_LOG: Final = "bit-flip, and a log that was cut there"

KNOWN_BUGS: Final = (
    # It stands first: what a store does that has forgotten its last entries looks like many another bug.
    KnownBug(
        "damage taken for the end of the log",
        "a member cuts its log at a record whose length is damaged, and serves without the writes behind it",
        {"3.4": (0, None), **NEWEST},
        lambda _finding, _operations: True,
        faults=(CUT_LOG,),
    ),
    KnownBug(
        "CVE-2026-33343",
        "nobody asks whether a user may do what an inner txn does",
        {"3.4": (0, 41), "3.5": (0, 27), "3.6": (0, 8)},
        _without_the_right(inner=True),
    ),
    KnownBug(
        "etcd#21681",
        "a put in a txn shows the previous value to who may not read it",
        {"3.4": (0, 43), "3.5": (0, 29), "3.6": (0, 10)},
        _without_the_right(inner=False),
    ),
    KnownBug(
        "GHSA-xg4h-6gfc-h4m8",
        "who may read one key may watch all keys from there on",
        {"3.4": (0, None), "3.5": (0, 32), "3.6": (0, 13), "3.7": (0, 0)},
        _label("watched to the end without the right"),
    ),
    KnownBug(
        "CVE-2023-32082",
        "any user is told the keys of a lease",
        {"3.4": (0, 25), "3.5": (0, 8)},
        _label("told keys of a lease without the right", "told a new key of a lease without the right"),
    ),
    KnownBug(
        "keys of a lease",
        "a user is told keys of a lease that were attached after the member had checked who may read them",
        {"3.4": (26, None), **NEWEST, "3.5": (9, None)},
        _label("told a new key of a lease without the right"),
    ),
    KnownBug(
        "etcd#21694",
        "MemberUpdate turns a learner into a voter",
        {"3.5": (0, 30), "3.6": (0, 11)},
        _label("learner became a voter by itself"),
    ),
    KnownBug(
        "etcd#15096",
        "a learner that never started can be promoted",
        {"3.4": (0, 23), "3.5": (0, 6)},
        _label("promoted a learner that never started"),
    ),
    KnownBug(
        "etcd#16490",
        "the JSON gateway does not offer HashKV",
        {"3.5": (0, 9)},
        _by_gateway("not offered by the gateway"),
    ),
    KnownBug(
        "etcd#20693",
        "a watch from a negative revision ends as compacted, or keeps others from their events",
        {"3.4": (0, None), "3.5": (0, 23), "3.6": (0, 5)},
        _label("needless compaction notice", "lost watch event beside a watch from a negative revision"),
    ),
    KnownBug(
        "etcd#20757",
        "with authentication on, only the leader can promote a learner",
        {"3.4": (0, None), "3.5": (0, 27), "3.6": (0, 5)},
        lambda finding, operations: (
            finding.label == "never answered"
            and isinstance(operations[-1].call, c.Other)
            and operations[-1].call.rpc == "Cluster/MemberPromote"
        ),
    ),
    KnownBug(
        "etcd#18089",
        "a watch from the revision at which the store was compacted misses a delete",
        {"3.4": (0, 33), "3.5": (0, 15)},
        _label("lost the delete at the compaction"),
    ),
    KnownBug(
        "etcd#19179",
        "a watch from the revision at which the store was compacted can still miss a delete",
        {"3.4": (34, 35), "3.5": (16, 17)},  # earlier releases lose it anyway
        _label("lost the delete at the compaction"),
    ),
    KnownBug(
        "etcd#15619",
        "a role may be given a permission for a range that holds no key",
        {"3.4": (0, 24), "3.5": (0, 7)},
        _label("permission for no key"),
    ),
    KnownBug(
        "etcd#13541",
        "a member ends when its database is mapped anew while watchers catch up",
        {"3.5": (0, 1)},
        _log(r"syncWatchers|kvsToEvents"),
    ),
    KnownBug(
        "etcd#15220",
        "a progress notification overtakes events",
        {"3.4": (0, 24), "3.5": (0, 7)},
        _label("progress overtook an event", "progress went back"),
    ),
    KnownBug(
        "progress before a new watch",
        "the answer to a progress request can overtake the first events of a watch that was made after it",
        {"3.4": (0, None), **NEWEST},
        _label("progress overtook first events"),
    ),
    KnownBug(
        "etcd#13932",
        "a leader that is behind says that a lease is gone which another member has just granted",
        {"3.4": (0, 19), "3.5": (0, 2)},
        _before_the_leader_knew,
        stalled=partial(_before_the_leader_knew, lag=STALLED_LAG),
    ),
    KnownBug(
        "etcd#15247",
        "a leader that stood still revokes leases that its successor has renewed",
        {"3.4": (0, 30), "3.5": (0, 12)},
        _label(*ENDED_EARLY, *ENDED_AFTER_A_PAUSE),
        faults=("stalled-disk", "pause"),
    ),
    KnownBug(
        "revoked by a deposed leader",
        "a leader that wakes up trusts itself after one tick, and revokes leases that its successor renewed",
        {"3.4": (31, None), **NEWEST, "3.5": (13, None)},
        _label(*ENDED_AFTER_A_PAUSE),
    ),
    KnownBug(
        "lease ID used again",
        "the leader's revocation of a lease that ran out ends the next lease with its ID",
        {"3.4": (0, None), **NEWEST},
        _label(*(label + ID_USED_AGAIN for label in ENDED_EARLY)),
    ),
    KnownBug(
        "renewed by a deposed leader",
        "a leader that stood still renews leases, and tells their time, until it learns of its successor",
        {"3.4": (0, None), **NEWEST},
        _label("lease renewed in vain after a pause", "TTL too short by a member that stood still"),
    ),
    KnownBug(
        "etcd#13527",
        "a leader that waits for its disk goes on saying that it leads, long after another was elected",
        {"3.4": (0, None), **NEWEST},
        _stayed_leader("stalled-disk", "slow-disk"),
    ),
    KnownBug(
        "etcd#22326",
        "a member hangs when nobody reads what it prints: a leader goes on saying that it leads",
        NEWEST,
        _stayed_leader("unread-log"),
    ),
    KnownBug(
        "etcd#22140",
        "inner txns put keys although the store is out of space",
        {"3.4": (0, None), "3.5": (0, 32), "3.6": (0, 13), "3.7": (0, 0)},
        _label("inner txn put a key without space"),
    ),
    KnownBug(
        "alarm lowered with another",
        "when one of two alarms is lowered, writes are taken again, but not by a member that starts anew",
        {"3.4": (0, None), "3.5": (0, None)},
        _label("write without space after another alarm was lowered"),
        _raises_corrupt,
    ),
    KnownBug(
        "etcd#14758",
        "a lease whose end the leader has not carried out yet can be renewed, after others were told of it",
        {"3.7": (0, None)},
        _renewed_too_late,
        stalled=partial(_renewed_too_late, lag=STALLED_LAG),
    ),
    KnownBug(
        "etcd#22209",
        "ranges with keys_only tell lease 0",
        {"3.7": (0, None)},
        _label("range gave a wrong lease in keys_only"),
    ),
    KnownBug(
        "etcd#22612",
        "a limited range that is sorted by another target, without an order, returns the wrong keys",
        NEWEST,
        _unsorted_limit,
    ),
    KnownBug(
        "etcd#14110",
        "a member panics when a txn that only reads is given up while it is carried out",
        {"3.5": (0, 4)},
        _log(r"unexpected error during txn.*doSerialize"),
    ),
    KnownBug(
        "etcd#14891",
        "a member panics when it logs a txn as slow that only reads and was given up",
        {"3.4": (0, 22), "3.5": (5, 6)},
        _log(r"nil pointer.*warnOfExpensiveReadOnlyTxnRequest"),
    ),
    KnownBug(
        "etcd#22376",
        "a value is lost that a txn put after a delete to the end, when its revision is compacted",
        {**NEWEST, "3.5": (16, None)},
        _log(r"range failed to find revision pair"),
        _changes_a_key_twice,
    ),
    KnownBug(
        "etcd#16380",
        "inner txns may put and delete one key",
        NEWEST,
        _inner_txns_change_a_key_twice,
        _changes_a_key_twice,
    ),
    KnownBug(
        "etcd#22395",
        "a txn may delete all keys from one on, and put one of them: members panic",
        NEWEST,
        lambda finding, operations: (
            finding.label in ("txn changed a key twice", "key changed twice in a revision")
            or _log(r"txn\.(put|txn|Txn|executeTxn)\b|applyTxn|during txn with writes")(finding, operations)
        ),
        _changes_a_key_twice,
    ),
    KnownBug(
        "txn refused for its reads",
        "a txn whose reads its user may not do is refused, and carried out by other members: data differ",
        {"3.5": (0, None), "3.6": (0, None)},
        lambda finding, operations: (
            finding.label == "refused write was carried out"
            and "permission denied" in str(operations[-1].tags.get("error"))
        ),
        _writes_and_reads,
        of_users=True,
    ),
    KnownBug(
        "etcd#18667",
        "a txn that is refused for a revision it reads is carried out by other members: data differ",
        {"3.5": (0, None), "3.6": (0, None)},
        _label("refused write was carried out"),
        _writes_and_reads_the_past,
    ),
    KnownBug(
        "compare-only txn",
        "a txn that has no operations is answered from a member's own past",
        NEWEST,
        _only_compares,
    ),
    KnownBug(
        "etcd#21966",
        "a member that was removed panics when it is asked for its status",
        NEWEST,
        _log(r"IsLocalMemberLearner"),
    ),
    KnownBug(
        "users read during a snapshot",
        "with authentication on, a member panics when it looks up a user while it installs a snapshot",
        NEWEST,
        _log(r"nil pointer.*UnsafeRange < (schema\.unsafeGet|auth\.get)(User|Role)"),
    ),
    KnownBug(
        "update of a removed member",
        "a member panics at its start, over the update of a member that was removed since",
        {"3.5": (0, 16), "3.6": (0, 0)},  # 3.5.36 has a guard; the releases between were not looked at
        _log(r"UpdateRaftAttributes"),
    ),
    KnownBug(
        "refused update",
        "a MemberUpdate that was refused takes effect at the next start: lists of members differ",
        {"3.7": (0, None)},
        lambda finding, _operations: finding.label.endswith(AFTER_A_REFUSAL),
    ),
    KnownBug(
        "etcd#9173",
        "a member whose peer URLs are taken away or made wrong ends all members",
        NEWEST,
        _log(r"MemberUpdate|UpdatePeer|newURLs|failed to .*URL"),
        _takes_urls_away,
    ),
    KnownBug(
        "name above 32,768 bytes",
        "a user or role whose name is longer than a key of the database may be ends all members",
        NEWEST,
        _log(r"key too large"),
        _names_too_long,
    ),
    KnownBug(
        "alarm action without a name",
        "a member ends when it is asked for an alarm action that the API does not have",
        NEWEST,
        _log(r"maintenanceServer\)\.Alarm"),
        _unknown_alarm_action,
    ),
    KnownBug(
        "alarm without a name",
        "all members end when an alarm is raised of a kind that the API does not have",
        {"3.4": (0, None), "3.5": (0, None)},
        _log(r"unimplemented alarm activation"),
        _unknown_alarm,
    ),
    KnownBug(
        "alarm without a name in a downgrade",
        "a downgrade ends members whose log holds an alarm of a kind that the API does not have",
        {"3.6": (0, None), "3.7": (0, None)},
        _log(r"could not visit EnumNumber"),
        _unknown_alarm,
    ),
    KnownBug(
        "watch without prev_kv",
        "the first events of a new watch, and those sent while it is cancelled, can lack previous values",
        NEWEST,
        _label("missing previous value at first", "missing previous value while it was cancelled"),
    ),
    KnownBug(
        "watch ID used again",
        "what was on its way to a cancelled watch is sent to the next watch with its ID",
        {"3.4": (0, None), **NEWEST},
        _label(LEFTOVER),
    ),
    KnownBug(
        "replaced permission",
        "a role that gets WRITE in place of READ may keep both, if another range begins with the same key",
        NEWEST,
        _label("answered by a right that was replaced", "told of a right that was replaced"),
    ),
    KnownBug(
        "lease renewed by members",
        "a change of members that comes while another is under way renews all leases",
        NEWEST,
        _label("TTL too long after a change of members", "lease outlived its TTL after a change of members"),
    ),
    KnownBug(
        "hash without keys",
        "the hash of a store without keys changes while it is compacted: members call each other corrupt",
        NEWEST,
        _label("hash of a store without keys changed", "member calls a store without keys corrupt"),
    ),
    KnownBug(
        "compaction at 0",
        "a compaction at revision 0 freezes the hash of the present: members call each other corrupt",
        NEWEST,
        _label("hash of the compaction at 0", "member calls a store that was compacted at 0 corrupt"),
        lambda rpc, request: rpc == "KV/Compact" and not request.revision,
    ),
)

SPOILING: Final = tuple(bug.reference for bug in KNOWN_BUGS if bug.asks is not None)
"""Those that end or spoil a cluster, by requests that can be left out."""


def affecting(versions: Iterable[str]) -> list[KnownBug]:
    """Those that at least one of these versions has."""
    there = list(versions)
    return [bug for bug in KNOWN_BUGS if any(map(bug.affects, there))]


def meets(bugs: Iterable[KnownBug]) -> Callable[[str, Message, str], bool]:
    """Would this request of that user ("" is nobody) end or spoil a cluster that has these bugs?"""
    every = [bug.asks for bug in bugs if bug.asks is not None and not bug.of_users]
    of_users = [bug.asks for bug in bugs if bug.asks is not None]

    def meets_one(rpc: str, request: Message, user: str) -> bool:
        return any(asks(rpc, request) for asks in (every if user in ("", "root") else of_users))

    return meets_one


def recognise(
    bugs: Iterable[KnownBug], faults: Iterable[str] = ()
) -> Callable[[Finding, Sequence[Operation]], str | None]:
    """Gives the reference of the bug that a finding shows, for `Run.known`. faults: those of the run; any
    that made a member stand still is called `pause`; see also CUT_LOG."""
    had = set(faults)
    there = [
        (bug.reference, bug.stalled if bug.stalled and "stalled-database" in had else bug.shows)
        for bug in bugs
        if not bug.faults or had.intersection(bug.faults)
    ]

    def name(finding: Finding, operations: Sequence[Operation]) -> str | None:
        return next((reference for reference, shows in there if shows(finding, operations)), None)

    return name
