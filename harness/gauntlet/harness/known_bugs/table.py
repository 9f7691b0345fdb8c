"""Bugs that released versions of etcd are known to have: what shows them, and which requests meet them.

A run says which of them it met. They do not make a verdict invalid, unless everything counts (`--strict`), so
that a suite goes red for what is new. A request that ends or spoils a cluster is kept out of such a run, so
that the bug does not hide the next one.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.harness.known_bugs import asks, shows, triggers
from gauntlet.harness.known_bugs.asks import Asks
from gauntlet.harness.known_bugs.shows import Shows
from gauntlet.harness.known_bugs.triggers import Trigger
from gauntlet.harness.settings.spec import Version


@dataclass(frozen=True, slots=True)
class KnownBug:
    """`versions`: spans from the first release with it to the first without, as `3.4-3.4.25 3.5-`. Newer
    releases inherit a bug that nobody has fixed. `shows`: is this finding the bug? `asks`: does this request
    meet it, so that the cluster is lost? `cases`: the conformance cases that it fails."""

    reference: str
    title: str
    versions: str
    shows: Shows | None = None
    asks: Asks | None = None
    cases: tuple[str, ...] = ()
    of_users: bool = False
    """Do only those meet it who may not do everything?"""
    trigger: Trigger | None = None
    """Where a finding alone does not show it: a run without this has met another bug."""
    spoils: bool = False
    """Does it explain so much of what follows that the run proves nothing?"""
    lasts: bool = False
    """Does it stay with a cluster that looks healthy, so that later runs meet it too?"""

    def affects(self, version: str) -> bool:
        found, spans = Version.find(version), (span.split("-") for span in self.versions.split())
        return found is not None and any(
            Version.parse(first) <= found and (not fixed or found < Version.parse(fixed))
            for first, fixed in spans
        )

    @property
    def url(self) -> str:
        """Empty for a bug that has no number."""
        if self.reference.startswith("CVE-"):
            return f"https://www.cve.org/CVERecord?id={self.reference}"
        number = self.reference.partition("etcd#")[2]
        return number and f"https://github.com/etcd-io/etcd/issues/{number}"


ENDED_EARLY: Final = (Code.LEASE_ENDED_EARLY, Code.KEY_GONE_BEFORE_LEASE)
ENDED_AFTER_A_PAUSE: Final = tuple(code.variant("AFTER_PAUSE") for code in ENDED_EARLY)

KEEPS_ABANDONED_KEY: Final = KnownBug(
    "etcd#13330",
    "with authentication on, a cancelled Lock call leaves its key, which blocks later waiters",
    "3.4-",
    shows.waiter_of_a_user_stayed,
)

KNOWN_BUGS: Final = (
    KnownBug(
        "CVE-2026-33343",
        "nested transactions bypass permission checks",
        "3.4-3.4.42 3.5-3.5.28 3.6-3.6.9",
        shows.codes(Code.INNER_TXN_WITHOUT_PERMISSION),
        cases=("auth.txn_nested_put_denied", "auth.txn_nested_comparison_denied"),
    ),
    KnownBug(
        "etcd#21681",
        "a put in a txn returns the previous value without read permission",
        "3.4-3.4.44 3.5-3.5.30 3.6-3.6.11",
        shows.codes(Code.TXN_PREV_KV_WITHOUT_PERMISSION),
        cases=("auth.txn_prev_kv_denied",),
    ),
    KnownBug(
        "GHSA-xg4h-6gfc-h4m8",
        "permission to read one key allows watching all later keys",
        "3.4-3.5.33 3.6-3.6.14 3.7-3.7.1",
        shows.codes(Code.OPEN_WATCH_WITHOUT_PERMISSION),
    ),
    KnownBug(
        "CVE-2023-32082",
        "any user can list a lease's keys",
        "3.4-3.4.26 3.5-3.5.9",
        shows.codes(Code.LEASE_KEYS_DISCLOSED, Code.NEW_LEASE_KEY_DISCLOSED),
    ),
    KnownBug(
        "keys of a lease",
        "a lease's keys leak if they are attached after the permission check",
        "3.4.26-3.5 3.5.9-",
        shows.codes(Code.NEW_LEASE_KEY_DISCLOSED),
    ),
    KnownBug(
        "etcd#21694",
        "MemberUpdate turns a learner into a voter",
        "3.5-3.5.31 3.6-3.6.12",
        shows.with_call("Cluster/MemberUpdate", Code.LEARNER_BECAME_VOTER_BY_ITSELF),
    ),
    KnownBug(
        "etcd#15096",
        "a learner that never started can be promoted",
        "3.4-3.4.24 3.5-3.5.7",
        shows.codes(Code.PROMOTED_LEARNER_THAT_NEVER_STARTED),
    ),
    KnownBug(
        "etcd#16490",
        "the JSON gateway does not offer HashKV",
        "3.4-3.5.10",
        shows.with_call("Maintenance/HashKV", Code.NOT_OFFERED_BY_GATEWAY),
        cases=("gateway.maintenance_hash",),
    ),
    KnownBug(
        "etcd#20693",
        "a watch from a negative revision is cancelled as compacted, or makes others lose events",
        "3.4-3.5.24 3.6-3.6.6",
        shows.codes(Code.NEGATIVE_REVISION_COMPACTED, Code.LOST_EVENT_BESIDE_NEGATIVE_REVISION),
    ),
    KnownBug(
        "etcd#20757",
        "with authentication on, only the leader can promote a learner",
        "3.4-3.5.28 3.6-3.6.6",
        shows.with_call("Cluster/MemberPromote", Code.NEVER_ANSWERED),
    ),
    KnownBug(
        "etcd#18089",
        "a watch from the revision at which the store was compacted misses a delete",
        "3.4-3.4.34 3.5-3.5.16",
        shows.codes(Code.LOST_DELETE_AT_COMPACTION),
    ),
    KnownBug(
        "etcd#19179",
        "a watch from the revision at which the store was compacted can still miss a delete",
        "3.4.34-3.4.36 3.5.16-3.5.18",  # earlier releases lose it anyway
        shows.codes(Code.LOST_DELETE_AT_COMPACTION),
    ),
    KnownBug(
        "etcd#15619",
        "a permission on an empty range is accepted",
        "3.4-3.4.25 3.5-3.5.8",
        shows.codes(Code.PERMISSION_FOR_NO_KEY),
        cases=("auth.refuses_a_permission_over_an_empty_range",),
    ),
    KnownBug(
        "etcd#13541",
        "a member crashes if its database is remapped while watchers catch up",
        "3.5-3.5.2",
        shows.log(r"syncWatchers|kvsToEvents"),
    ),
    KnownBug(
        "etcd#15220",
        "a progress notification overtakes events",
        "3.4-3.4.25 3.5-3.5.8",
        shows.codes(Code.PROGRESS_OVERTOOK_EVENT, Code.PROGRESS_WENT_BACK),
    ),
    KnownBug(
        "etcd#20221",
        "a watch from a future revision gets older events or notifications",
        "3.4-3.4.38 3.5-3.5.22 3.6-3.6.2",
        shows.codes(Code.PROGRESS_BEFORE_START, Code.EVENT_BEFORE_START),
    ),
    KnownBug(
        "progress before a new watch",
        "a progress notification can overtake the first events of a later watch",
        "3.4-",
        shows.codes(Code.PROGRESS_OVERTOOK_FIRST_EVENTS),
    ),
    KnownBug(
        "etcd#13932",
        "a lagging leader reports a newly granted lease as expired",
        "3.4-3.4.20 3.5-3.5.3",
        shows.before_the_leader_knew,
        trigger=triggers.leader_lagged,
    ),
    KnownBug(
        "etcd#15247",
        "a stalled leader revokes leases that its successor has renewed",
        "3.4-3.4.31 3.5-3.5.13",
        shows.codes(*ENDED_EARLY, *ENDED_AFTER_A_PAUSE),
        trigger=triggers.leader_stood_still,
    ),
    KnownBug(
        "revoked by a deposed leader",
        "a leader that resumes after a pause or a stalled sync revokes leases that its successor renewed",
        "3.4.31-3.5 3.5.13-",
        shows.codes(*ENDED_AFTER_A_PAUSE),
    ),
    KnownBug(
        "lease ID used again",
        "a lease's expiry revokes the next lease with its ID",
        "3.4-",
        shows.codes(*(code.variant("WITH_REUSED_ID") for code in ENDED_EARLY)),
    ),
    KnownBug(
        "renewed by a deposed leader",
        "a deposed leader renews leases and returns stale TTLs until it learns of its successor",
        "3.4-",
        shows.codes(Code.RENEWAL_LOST_AFTER_PAUSE, Code.TTL_TOO_SHORT_AFTER_PAUSE),
    ),
    KnownBug(
        "etcd#13527",
        "a replaced leader with a stalled disk still claims to lead",
        "3.4-",
        shows.stayed_leader("stalled-disk", "slow-disk"),
    ),
    KnownBug(
        "etcd#22326",
        "blocked log output hangs a member, and a replaced leader still claims to lead",
        "3.5-",
        shows.stayed_leader("unread-log"),
    ),
    KnownBug(
        "etcd#22140",
        "nested transactions put keys under NOSPACE",
        "3.4-3.5.33 3.6-3.6.14 3.7-3.7.1",
        shows.codes(Code.INNER_TXN_PUT_KEY_WITHOUT_SPACE),
    ),
    KnownBug(
        "alarm lowered with another",
        "clearing one of two alarms allows writes, except on a member that restarts",
        "3.4-3.6",
        shows.codes(Code.WRITE_WITHOUT_SPACE_AFTER_LOWERED_ALARM),
        asks.raises_corrupt,
    ),
    KnownBug(
        "etcd#14758",
        "a lagging leader renews a revoked lease",
        "3.7-",
        shows.renewed_too_late,
        trigger=triggers.leader_lagged,
    ),
    KnownBug(
        "etcd#22209",
        "a keys_only range returns lease 0",
        "3.7-",
        shows.codes(Code.RANGE_KEYS_ONLY_WRONG_LEASE),
    ),
    KnownBug(
        "etcd#22612",
        "a limited range that is sorted by another target, without an order, returns the wrong keys",
        "3.4-",
        shows.codes(Code.RANGE_SORTED_AFTER_LIMIT),
    ),
    KnownBug(
        "etcd#14110",
        "cancelling a read-only txn crashes the member",
        "3.5-3.5.5",
        shows.log(r"unexpected error during txn.*doSerialize"),
    ),
    KnownBug(
        "etcd#14891",
        "logging a cancelled read-only txn as slow crashes the member",
        "3.4-3.4.23 3.5.5-3.5.7",
        shows.log(r"nil pointer.*warnOfExpensiveReadOnlyTxnRequest"),
    ),
    KnownBug(
        "etcd#22376",
        "compacting at a txn that puts a key after an open-ended delete loses the value",
        "3.5.16-",
        shows.log(r"range failed to find revision pair"),
        asks.changes_a_key_twice,
    ),
    KnownBug(
        "etcd#16380",
        "nested transactions can put and delete the same key",
        "3.4-",
        shows.inner_txns_change_a_key_twice,
        asks.changes_a_key_twice,
        cases=("txn.refuses_to_delete_what_an_earlier_nested_txn_puts",),
    ),
    KnownBug(
        "etcd#22395",
        "a txn that deletes an open-ended range and puts a key in it crashes members",
        "3.4-",
        lambda finding, operations: (
            shows.open_delete_of_a_put_key(finding, operations)
            or finding.has(Code.KEY_CHANGED_TWICE_IN_REVISION)
            or shows.log(r"txn\.(put|txn|Txn|executeTxn)\b|applyTxn|during txn with writes")(
                finding, operations
            )
        ),
        asks.changes_a_key_twice,
        cases=("txn.refuses_to_put_what_is_deleted_from_a_key_on",),
    ),
    KnownBug(
        "txn refused for its reads",
        "a txn denied for its reads is applied by the other members, which diverge",
        "3.4-3.7",
        shows.refused_for_a_read("etcdserver: permission denied"),
        asks.writes_and_reads,
        of_users=True,
        spoils=True,
    ),
    KnownBug(
        "etcd#18667",
        "a txn rejected for the revision it reads is applied by the other members, which diverge",
        "3.4-3.7",
        shows.refused_for_a_read(c.COMPACTED.message, c.FUTURE_REVISION.message),
        asks.writes_and_reads_the_past,
        spoils=True,
    ),
    KnownBug(
        "compare-only txn",
        "a txn without operations reads stale state",
        "3.4-",
        shows.only_compares,
    ),
    KnownBug(
        "etcd#21966",
        "Status crashes a removed member",
        "3.4-",
        shows.log(r"IsLocalMemberLearner"),
    ),
    KnownBug(
        "users read during a snapshot",
        "with authentication on, a member panics when it looks up a user while it installs a snapshot",
        "3.5-",
        shows.log(r"nil pointer.*UnsafeRange < (schema\.unsafeGet|auth\.get)(User|Role)"),
    ),
    KnownBug(
        "update of a removed member",
        "replaying the update of a removed member crashes a member at startup",
        "3.5-3.5.17 3.6-3.6.1",  # 3.5.36 has a guard; the releases between were not looked at
        shows.log(r"UpdateRaftAttributes"),
    ),
    KnownBug(
        "refused update",
        "a rejected MemberUpdate takes effect after a restart, and member lists diverge",
        "3.7-",
        shows.codes(
            Code.REMOVED_MEMBER_LISTED_AFTER_RESTART,
            Code.MEMBER_NOT_LISTED_AFTER_RESTART,
            Code.REFUSED_UPDATE_APPLIED_AFTER_RESTART,
            Code.MEMBER_UPDATE_UNDONE_AFTER_RESTART,
        ),
    ),
    KnownBug(
        "etcd#9173",
        "MemberUpdate with empty or invalid peer URLs crashes members",
        "3.4-",
        shows.log(r"MemberUpdate|UpdatePeer|newURLs|failed to .*URL"),
        asks.takes_urls_away,
    ),
    KnownBug(
        "name above 32,768 bytes",
        "a user or role name above 32,768 bytes crashes every member",
        "3.4-",
        shows.log(r"key too large"),
        asks.names_too_long,
    ),
    KnownBug(
        "alarm action without a name",
        "an unknown Alarm action crashes the member",
        "3.4-",
        shows.log(r"maintenanceServer\)\.Alarm|nil pointer.*AlarmResponse\)\.Size"),
        asks.unknown_alarm_action,
    ),
    KnownBug(
        "alarm without a name",
        "activating an unknown alarm type crashes every member",
        "3.4-3.6",
        shows.log(r"unimplemented alarm activation"),
        asks.unknown_alarm,
    ),
    KnownBug(
        "alarm NONE",
        "raising the alarm NONE for member 0 crashes every member",
        "3.4-3.5",
        shows.log(r"key required"),
        asks.raises_no_alarm,
    ),
    KnownBug(
        "alarm without a name in a downgrade",
        "an unknown alarm type in the log crashes members during a downgrade",
        "3.6-",
        shows.log(r"could not visit EnumNumber"),
        asks.unknown_alarm,
    ),
    KnownBug(
        "watch without prev_kv",
        "the first events of a new watch, and those sent while it is cancelled, can lack previous values",
        "3.4-",
        shows.codes(Code.MISSING_PREV_KV_AT_START, Code.MISSING_PREV_KV_AT_CANCEL),
    ),
    KnownBug(
        "watch ID used again",
        "a watch receives the events of a cancelled watch with the same ID",
        "3.4-",
        shows.codes(Code.LEFTOVER_OF_CANCELLED_WATCH),
    ),
    KnownBug(
        "replaced permission",
        "a role that gets WRITE in place of READ may keep both, if another range begins with the same key",
        "3.4-",
        shows.codes(Code.SERVED_BY_REPLACED_PERMISSION, Code.REPLACED_PERMISSION_LISTED),
    ),
    KnownBug(
        "lease renewed by members",
        "concurrent membership changes renew all leases",
        "3.5-",
        shows.codes(Code.TTL_TOO_LONG_AFTER_MEMBER_CHANGE, Code.LEASE_OUTLIVED_TTL_AFTER_MEMBER_CHANGE),
    ),
    KnownBug(
        "hash without keys",
        "compacting an empty store changes its hash, and raises a false CORRUPT alarm",
        "3.5-",
        shows.codes(Code.EMPTY_STORE_HASH_CHANGED, Code.CORRUPT_ALARM_WITHOUT_KEYS),
    ),
    KnownBug(
        "hash during a snapshot",
        "Hash reports an old revision while its member installs a snapshot",
        "3.5-",
        shows.codes(Code.REVISION_WENT_BACK),
        trigger=triggers.of_a_hash,
    ),
    KnownBug(
        "compaction at 0",
        "compacting at revision 0 freezes the hash, and raises a false CORRUPT alarm",
        "3.5-",
        shows.codes(Code.HASH_OF_COMPACTION_AT_0, Code.CORRUPT_ALARM_AFTER_COMPACTION_AT_0),
        lambda rpc, request: rpc == "KV/Compact" and not request.revision,
    ),
    KnownBug(
        "etcd#13554",
        "sort options are not checked, and an unknown sort target crashes the member",
        "3.4-3.6",
        lambda finding, _operations: finding.due == (c.INVALID_SORT.message, "no error"),
        cases=("errors.range_with_an_unknown_order", "errors.range_with_an_unknown_sort_target"),
    ),
    KnownBug(
        "etcd#13086",
        "granting a role no permission at all crashes the member",
        "3.4-3.4.25",
        shows.log(r"nil pointer.*authStore\)\.RoleGrantPermission"),
        lambda rpc, request: rpc == "Auth/RoleGrantPermission" and not request.HasField("perm"),
        cases=("auth.refuses_a_missing_permission",),
    ),
    KnownBug(
        "etcd#12165",
        "Authenticate is refused when the call carries an invalid token",
        "3.4-3.4.28",
        cases=("auth.a_changed_password_counts_at_once",),
    ),
    KnownBug(
        "etcd#16241",
        "a token is checked although authentication is off, and the call is refused",
        "3.4-3.4.28 3.5-3.5.10",
        cases=("errors.a_token_without_authentication_is_ignored",),
    ),
    KnownBug(
        "CVE-2026-33413",
        "any user may compact, move the leader and raise alarms",
        "3.4-3.4.42 3.5-3.5.28 3.6-3.6.9",
        cases=tuple(f"auth.only_root_may_{what}" for what in ("compact", "move_the_leader", "raise_alarms")),
    ),
    KnownBug(
        "etcd#11408",
        "Lock succeeds for a contender whose lease has expired",
        "3.4-3.5",
        shows.lock_without_its_key,
        cases=("lock.a_contender_whose_lease_is_revoked_gets_an_error",),
    ),
    KEEPS_ABANDONED_KEY,
    KnownBug(
        "hang after a denied watch",
        "after authentication denied one of its own watches, a member hands over no lock and no election",
        "3.4-",
        shows.inner_watch_hangs,
        trigger=triggers.denied_watch,
        lasts=True,
    ),
    KnownBug(
        "etcd#17502",
        "Lock and Campaign fail with `invalid auth token` for the outdated token of an earlier caller",
        "3.4-",
        shows.inner_watch_refused,
    ),
    KnownBug(
        "etcd#20426",
        "with ETCD_VERIFY, a leader panics when it sends a snapshot of a database that is ahead of it",
        "3.6-",
        shows.log(r"verifySnapshotIndex < \S+createMergedSnapshotMessage"),
    ),
    KnownBug(
        "compaction before the start",
        "a member panics if it takes longer to start than its --auto-compaction-retention",
        "3.5-",
        shows.log(r"nil pointer.*processInternalRaftRequestOnce < \S+Compact < v3compactor"),
    ),
    KnownBug(
        "etcd#13589",
        "the TTL of a v2 directory cannot be updated",
        "3.5-3.6",
        cases=("v2.a_directory_is_given_a_ttl_and_expires_whole",),
    ),
    KnownBug(
        "etcd#18055",
        "a member crashes if it receives a snapshot before it has installed the one before",
        "3.4-",
        shows.log(r"failed to open snapshot backend"),
    ),
    # These stand last: they explain nearly any finding, and make the run unknown.
    KnownBug(
        "lost rename of a snapshot",
        "a member that loses power just after it has installed a snapshot serves old data for good",
        "3.5-",
        shows.lost_entries,
        trigger=triggers.lost_rename,
        spoils=True,
    ),
    KnownBug(
        "damage taken for the end of the log",
        "a damaged record length truncates the WAL, and the member serves without the later writes",
        "3.4-",
        shows.lost_entries,
        trigger=triggers.cut_log,
        spoils=True,
    ),
)

BY_REFERENCE: Final = {bug.reference: bug for bug in KNOWN_BUGS}
SPOILING: Final = tuple(bug.reference for bug in KNOWN_BUGS if bug.asks is not None)
"""Those that end or spoil a cluster, by requests that can be left out."""
LASTING: Final = frozenset({*SPOILING, *(bug.reference for bug in KNOWN_BUGS if bug.lasts or bug.spoils)})
SPOILS_THE_RUN: Final = frozenset(bug.reference for bug in KNOWN_BUGS if bug.spoils)
