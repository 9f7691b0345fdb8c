"""The table of known bugs in etcd's releases, with their symptoms and the requests that trigger them.

A run reports which of these bugs it hit. They do not make its verdict invalid, except with `--strict`, so
that a suite fails only for new bugs. Without `--strict`, a run also avoids requests and disk damage that
would crash or corrupt the cluster, so that one bug does not hide the next. Bugs that lose data or skip checks
in old releases do make the verdict invalid, and a hint names the release that fixes them.
"""

from __future__ import annotations

from typing import Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd import calls as c
from gauntlet.harness.known_bugs import (
    lagging_leader,
    preconditions,
    requests_to_avoid,
    symptoms,
    triggers_in_history,
)
from gauntlet.harness.known_bugs.disk_bug_names import DAMAGED_LENGTH_BUG, LOST_RENAME_BUG
from gauntlet.harness.known_bugs.entry import KnownBug as KnownBug
from gauntlet.harness.known_bugs.harmless_bugs import ODDITIES

ENDED_EARLY: Final = (Code.LEASE_ENDED_EARLY, Code.KEY_GONE_BEFORE_LEASE)
ENDED_AFTER_A_PAUSE: Final = tuple(code.variant("AFTER_PAUSE") for code in ENDED_EARLY)
CHANGED_TWICE: Final = (Code.TXN_CHANGED_KEY_TWICE, Code.KEY_CHANGED_TWICE_IN_REVISION)
DIVERGED: Final = (Code.MEMBERS_DIFFER, Code.HASH_MISMATCH)
APPLIED_TWICE: Final = (Code.WRITE_APPLIED_TWICE, Code.REVISION_WITHOUT_WRITE, Code.UNREQUESTED_WRITE)
LOST_REVISIONS: Final = (
    *(Code.STALE_RESPONSE, Code.REVISION_WENT_BACK, Code.FALSE_FUTURE_REVISION),
    *(Code.REVISION_REUSED, Code.TWO_WRITES_WITH_ONE_REVISION),
)
LOST_WRITES: Final = (*LOST_REVISIONS, Code.ACKNOWLEDGED_WRITE_MISSING, Code.LOST_WRITE, Code.LOST_ELEMENT)
LOST_BESIDE_KEYS: Final = (
    *(Code.PERMISSION_NOT_LISTED, Code.REVOKED_PERMISSION_LISTED),
    *(Code.LEASE_NOT_LISTED, Code.REVOKED_LEASE_LISTED, Code.LEASE_CAME_BACK),
    *(Code.ALARM_NOT_LISTED, Code.ALARM_LISTED_WITHOUT_CAUSE),
)

LISTED_ON: Final = "2027-01-04"
LISTED_UP_TO: Final = ("3.4.45", "3.5.37", "3.6.18", "3.7.5")
"""The newest release of each series that this table was checked against, as of the date `LISTED_ON`."""

KEEPS_ABANDONED_KEY: Final = KnownBug(
    "etcd#13330",
    "with authentication on, a cancelled Lock call leaves its key, which blocks later waiters",
    "3.4-",
    symptoms.waiter_stayed,
    preconditions.waiter_was_logged_in,
)
HANGS_AFTER_A_DENIAL: Final = KnownBug(
    "hang after a denied watch",
    "after authentication denied one of its own watches, a member hands over no lock and no election",
    "3.4-",
    symptoms.inner_watch_hangs,
    preconditions.denied_watch,
    lasts=True,
)
KEEPS_OLD_TOKEN: Final = KnownBug(
    "etcd#17502",
    "Lock and Campaign fail with `invalid auth token` for the outdated token of an earlier caller",
    "3.4-",
    symptoms.inner_watch_refused,
    preconditions.another_caller_came_first,
)

KNOWN_BUGS: Final = (
    KnownBug(
        "CVE-2026-33343",
        "nested transactions bypass permission checks",
        "3.4-3.4.42 3.5-3.5.28 3.6-3.6.9 3.7-3.7.0-beta.0",
        symptoms.codes(Code.INNER_TXN_WITHOUT_PERMISSION),
        preconditions.in_code,
        cases=("auth.txn_nested_put_denied", "auth.txn_nested_comparison_denied"),
    ),
    KnownBug(
        "etcd#21681",
        "a put in a txn returns the previous value without read permission",
        "3.4-3.4.44 3.5-3.5.30 3.6-3.6.11 3.7-3.7.0-beta.0",
        symptoms.codes(Code.TXN_PREV_KV_WITHOUT_PERMISSION),
        preconditions.in_code,
        cases=("auth.txn_prev_kv_denied",),
    ),
    KnownBug(
        "GHSA-xg4h-6gfc-h4m8",
        "permission to read one key allows watching all later keys",
        "3.4-3.5.33 3.6-3.6.14 3.7-3.7.1",
        symptoms.codes(Code.OPEN_WATCH_WITHOUT_PERMISSION),
        preconditions.in_code,
    ),
    KnownBug(
        "CVE-2023-32082",
        "any user can list a lease's keys",
        "3.4-3.4.26 3.5-3.5.9",
        symptoms.codes(Code.LEASE_KEYS_DISCLOSED, Code.NEW_LEASE_KEY_DISCLOSED),
        preconditions.names(triggers_in_history.listing_keys_of_a_lease),
    ),
    KnownBug(
        "keys of a lease",
        "a lease's keys leak if they are attached after the permission check",
        "3.4.26-3.5 3.5.9-",
        symptoms.codes(Code.NEW_LEASE_KEY_DISCLOSED),
        preconditions.in_code,
    ),
    KnownBug(
        "etcd#21694",
        "MemberUpdate turns a learner into a voter",
        "3.4-3.5.31 3.6-3.6.12 3.7-3.7.0-beta.0",
        symptoms.codes(Code.LEARNER_BECAME_VOTER_BY_ITSELF),
        preconditions.names(triggers_in_history.member_update),
    ),
    KnownBug(
        "etcd#15096",
        "a learner that never started can be promoted",
        "3.4-3.4.24 3.5-3.5.7",
        symptoms.codes(Code.PROMOTED_LEARNER_THAT_NEVER_STARTED),
        preconditions.promoted_before_the_leader_knew,
    ),
    KnownBug(
        "etcd#16490",
        "the JSON gateway does not offer HashKV",
        "3.4-3.5.10",
        symptoms.codes(Code.NOT_OFFERED_BY_GATEWAY),
        preconditions.names(triggers_in_history.hash_of_keys),
        cases=("gateway.maintenance_hash",),
    ),
    KnownBug(
        "etcd#20693",
        "a watch from a negative revision is cancelled as compacted, or makes others lose events",
        "3.4-3.4.38 3.5-3.5.24 3.6-3.6.6 3.7-3.7.0-beta.0",
        symptoms.codes(Code.NEGATIVE_REVISION_COMPACTED, Code.LOST_EVENT_BESIDE_NEGATIVE_REVISION),
        preconditions.in_code,
    ),
    KnownBug(
        "etcd#20757",
        "with authentication on, only the leader can promote a learner",
        "3.4-3.5.28 3.6-3.6.6 3.7-3.7.0-beta.0",
        symptoms.promotion_hangs,
        preconditions.all_of(
            preconditions.at_a_follower, preconditions.after(triggers_in_history.with_authentication)
        ),
    ),
    KnownBug(
        "etcd#18089",
        "a watch from the revision at which the store was compacted misses a delete",
        "3.4-3.4.34 3.5-3.5.16",
        symptoms.codes(Code.LOST_DELETE_AT_COMPACTION),
        preconditions.in_code,
    ),
    KnownBug(
        "etcd#19179",
        "a watch from the revision at which the store was compacted misses a delete after a restart",
        "3.4.34-3.4.36 3.5.16-3.5.18",  # earlier releases lose it anyway
        symptoms.codes(Code.LOST_DELETE_AT_COMPACTION),
        preconditions.rebuilt_its_index,
    ),
    KnownBug(
        "etcd#15619",
        "a permission on an empty range is accepted",
        "3.4-3.4.25 3.5-3.5.8",
        symptoms.codes(Code.PERMISSION_FOR_NO_KEY),
        preconditions.names(triggers_in_history.grant_of_a_permission),
        cases=("auth.refuses_a_permission_over_an_empty_range",),
    ),
    KnownBug(
        "etcd#13541",
        "a member crashes if its database is remapped while watchers catch up",
        "3.5-3.5.2",
        symptoms.log(r"syncWatchers|kvsToEvents"),
        preconditions.was_watched,
    ),
    KnownBug(
        "etcd#15220",
        "a progress notification overtakes events",
        "3.4-3.4.25 3.5-3.5.8",
        symptoms.codes(Code.PROGRESS_OVERTOOK_EVENT, Code.PROGRESS_WENT_BACK),
        preconditions.progress_was_requested,
    ),
    KnownBug(
        "etcd#20221",
        "a watch from a future revision gets older events or notifications",
        "3.4-3.4.38 3.5-3.5.22 3.6-3.6.2 3.7-3.7.0-beta.0",
        symptoms.codes(Code.PROGRESS_BEFORE_START, Code.EVENT_BEFORE_START),
        preconditions.began_in_the_future,
    ),
    KnownBug(
        "progress before a new watch",
        "a progress notification can overtake the first events of a later watch",
        "3.4-",
        symptoms.codes(Code.PROGRESS_OVERTOOK_FIRST_EVENTS),
        preconditions.in_code,
    ),
    KnownBug(
        "etcd#13932",
        "a lagging leader reports a newly granted lease as expired",
        "3.4-3.4.20 3.5-3.5.3",
        symptoms.before_the_leader_knew,
        lagging_leader.behind_a_grant_or_an_end,
    ),
    KnownBug(
        "etcd#15247",
        "a stalled leader revokes leases that its successor has renewed",
        "3.4-3.4.31 3.5-3.5.13",
        symptoms.codes(*ENDED_AFTER_A_PAUSE),
        preconditions.in_code,
    ),
    KnownBug(
        "revoked by a deposed leader",
        "a leader that resumes after a pause or a stalled sync revokes leases that its successor renewed",
        "3.4.31-3.5 3.5.13-",
        symptoms.codes(*ENDED_AFTER_A_PAUSE),
        preconditions.in_code,
    ),
    KnownBug(
        "lease ID used again",
        "a lease's expiry revokes the next lease with its ID",
        "3.4-",
        symptoms.codes(*(code.variant("WITH_REUSED_ID") for code in ENDED_EARLY)),
        preconditions.in_code,
    ),
    KnownBug(
        "renewed by a deposed leader",
        "a deposed leader renews leases and returns stale TTLs until it learns of its successor",
        "3.4-",
        symptoms.codes(Code.RENEWAL_LOST_AFTER_PAUSE, Code.TTL_TOO_SHORT_AFTER_PAUSE),
        preconditions.in_code,
    ),
    KnownBug(
        "etcd#13527",
        "a replaced leader with a stalled disk still claims to lead",
        "3.4-",
        symptoms.codes(Code.REPLACED_LEADER_DID_NOT_STEP_DOWN),
        preconditions.leader_had(Effect.DISK_WAIT),
    ),
    KnownBug(
        "etcd#22326",
        "blocked log output hangs a member, and a replaced leader still claims to lead",
        "3.5-",
        symptoms.codes(Code.REPLACED_LEADER_DID_NOT_STEP_DOWN),
        preconditions.leader_had(Effect.OUTPUT_WAIT),
    ),
    KnownBug(
        "etcd#22140",
        "nested transactions put keys under NOSPACE",
        "3.4-3.5.33 3.6-3.6.14 3.7-3.7.1",
        symptoms.codes(Code.INNER_TXN_PUT_KEY_WITHOUT_SPACE),
        preconditions.in_code,
    ),
    KnownBug(
        "alarm lowered with another",
        "clearing one of two alarms allows writes, except on a member that restarts",
        "3.4-3.6",
        symptoms.codes(Code.WRITE_WITHOUT_SPACE_AFTER_LOWERED_ALARM),
        preconditions.in_code,
        asks=requests_to_avoid.raises_corrupt,
    ),
    KnownBug(
        "etcd#14758",
        "a lagging leader renews a revoked lease",
        "3.7-",
        symptoms.renewed_too_late,
        lagging_leader.behind_an_end,
    ),
    KnownBug(
        "etcd#22209",
        "a keys_only range returns lease 0",
        "3.7-",
        symptoms.codes(Code.RANGE_KEYS_ONLY_WRONG_LEASE),
        preconditions.in_code,
    ),
    KnownBug(
        "etcd#22612",
        "a limited range that is sorted by another target, without an order, returns the wrong keys",
        "3.4-",
        symptoms.codes(Code.RANGE_SORTED_AFTER_LIMIT),
        preconditions.in_code,
    ),
    KnownBug(
        "etcd#14110",
        "cancelling a read-only txn crashes the member",
        "3.5-3.5.5",
        symptoms.log(r"unexpected error during txn.*doSerialize"),
        preconditions.sent_to_the_member(triggers_in_history.unfinished_read_only_txn),
    ),
    KnownBug(
        "etcd#14891",
        "logging a cancelled read-only txn as slow crashes the member",
        "3.4-3.4.23 3.5.5-3.5.7",
        symptoms.log(r"nil pointer.*warnOfExpensiveReadOnlyTxnRequest"),
        preconditions.sent_to_the_member(triggers_in_history.unfinished_read_only_txn),
    ),
    KnownBug(
        "etcd#22376",
        "compacting at a txn that puts a key after an open-ended delete loses the value",
        "3.5.16-",
        symptoms.log(r"range failed to find revision pair"),
        preconditions.compacted_after(triggers_in_history.put_into_an_open_delete),
        asks=requests_to_avoid.changes_a_key_twice,
    ),
    KnownBug(
        "etcd#16380",
        "nested transactions can put and delete the same key",
        "3.4-",
        symptoms.codes(*CHANGED_TWICE),
        preconditions.changed_a_key_twice(triggers_in_history.delete_in_a_later_txn),
        asks=requests_to_avoid.changes_a_key_twice,
        cases=("txn.refuses_to_delete_what_an_earlier_nested_txn_puts",),
    ),
    KnownBug(
        "etcd#22395",
        "a txn that deletes an open-ended range and puts a key in it crashes members",
        "3.4-",
        symptoms.either(
            symptoms.codes(*CHANGED_TWICE),
            symptoms.log(r"txn\.(put|txn|Txn|executeTxn)\b|applyTxn|during txn with writes"),
        ),
        preconditions.changed_a_key_twice(triggers_in_history.put_into_an_open_delete),
        asks=requests_to_avoid.changes_a_key_twice,
        cases=("txn.refuses_to_put_what_is_deleted_from_a_key_on",),
    ),
    KnownBug(
        "txn refused for its reads",
        "a txn denied for its reads is applied by the other members, which diverge",
        "3.4-3.7.0-rc.0",
        symptoms.refused_txn_applied("etcdserver: permission denied"),
        preconditions.all_of(
            preconditions.names(triggers_in_history.txn_with_a_range),
            preconditions.applied_without_its_caller,
        ),
        asks=requests_to_avoid.writes_and_reads,
        of_users=True,
        spoils=True,
    ),
    KnownBug(
        "etcd#18667",
        "a txn rejected for the revision it reads is applied by the other members, which diverge",
        "3.4-3.7.0-rc.0",
        symptoms.refused_txn_applied(c.COMPACTED.message, c.FUTURE_REVISION.message),
        preconditions.all_of(
            preconditions.names(triggers_in_history.txn_with_a_range),
            preconditions.applied_without_its_caller,
        ),
        asks=requests_to_avoid.writes_and_reads_the_past,
        spoils=True,
    ),
    KnownBug(
        "compare-only txn",
        "a txn without operations reads stale state",
        "3.4-",
        symptoms.codes(Code.STALE_RESPONSE),
        preconditions.all_of(
            preconditions.ends_with(triggers_in_history.txn_without_operations), preconditions.may_lag
        ),
    ),
    KnownBug(
        "etcd#21966",
        "Status crashes a removed member",
        "3.4-",
        symptoms.log(r"IsLocalMemberLearner"),
        preconditions.members_changed,
    ),
    KnownBug(
        "users read during a snapshot",
        "with authentication on, a member panics when it looks up a user while it installs a snapshot",
        "3.5-",
        symptoms.log(r"nil pointer.*UnsafeRange < (schema\.unsafeGet|auth\.get)(User|Role)"),
        preconditions.all_of(
            preconditions.after(triggers_in_history.with_authentication),
            preconditions.crashed_after_a_snapshot,
        ),
    ),
    KnownBug(
        "update of a removed member",
        "replaying the update of a removed member crashes a member at startup",
        "3.5-3.5.31 3.6-3.6.1 3.7-3.7.0-beta.0",
        symptoms.log(r"UpdateRaftAttributes"),
        preconditions.updated_a_removed_member,
    ),
    KnownBug(
        "refused update",
        "a rejected MemberUpdate takes effect after a restart, and member lists diverge",
        "3.7-",
        symptoms.codes(
            Code.REMOVED_MEMBER_LISTED_AFTER_RESTART,
            Code.MEMBER_NOT_LISTED_AFTER_RESTART,
            Code.REFUSED_UPDATE_APPLIED_AFTER_RESTART,
            Code.MEMBER_UPDATE_UNDONE_AFTER_RESTART,
            Code.ERROR_WITHOUT_CAUSE,
            Code.MISSING_ERROR,
        ),
        preconditions.replayed_a_refused_update,
    ),
    KnownBug(
        "etcd#9173",
        "MemberUpdate with empty or invalid peer URLs crashes members",
        "3.4-",
        symptoms.log(r"MemberUpdate|UpdatePeer|newURLs|failed to .*URL"),
        preconditions.after(triggers_in_history.invalid_peer_urls),
        asks=requests_to_avoid.takes_urls_away,
    ),
    KnownBug(
        "name above 32,768 bytes",
        "a user or role name above 32,768 bytes crashes every member",
        "3.4-",
        symptoms.log(r"key too large"),
        preconditions.after(triggers_in_history.name_too_long),
        asks=requests_to_avoid.names_too_long,
    ),
    KnownBug(
        "alarm action without a name",
        "an unknown Alarm action crashes the member",
        "3.4-",
        symptoms.log(r"maintenanceServer\)\.Alarm|nil pointer.*AlarmResponse\)\.Size"),
        preconditions.sent_to_the_member(triggers_in_history.unknown_alarm_action),
        asks=requests_to_avoid.unknown_alarm_action,
    ),
    KnownBug(
        "alarm without a name",
        "activating an unknown alarm type crashes every member",
        "3.4-3.6.0-rc.0",
        symptoms.log(r"unimplemented alarm activation"),
        preconditions.after(triggers_in_history.unknown_alarm),
        asks=requests_to_avoid.unknown_alarm,
    ),
    KnownBug(
        "alarm NONE",
        "raising the alarm NONE for member 0 crashes every member",
        "3.4-3.5.0-rc.1",
        symptoms.log(r"key required"),
        preconditions.after(triggers_in_history.alarm_none),
        asks=requests_to_avoid.raises_no_alarm,
    ),
    KnownBug(
        "alarm without a name in a downgrade",
        "an unknown type of alarm or permission in the log crashes members during a downgrade",
        "3.6-",
        symptoms.log(r"could not visit EnumNumber"),
        preconditions.after(triggers_in_history.unknown_type_in_the_log),
        asks=requests_to_avoid.unknown_type_in_the_log,
    ),
    KnownBug(
        "watch without prev_kv",
        "the first events of a new watch, and those sent while it is cancelled, can lack previous values",
        "3.4-",
        symptoms.codes(Code.MISSING_PREV_KV_AT_START, Code.MISSING_PREV_KV_AT_CANCEL),
        preconditions.in_code,
    ),
    KnownBug(
        "watch ID used again",
        "a watch receives the events of a cancelled watch with the same ID",
        "3.4-",
        symptoms.codes(Code.LEFTOVER_OF_CANCELLED_WATCH),
        preconditions.in_code,
    ),
    KnownBug(
        "replaced permission",
        "a role that gets WRITE in place of READ may keep both, if another range begins with the same key",
        "3.4-",
        symptoms.codes(Code.SERVED_BY_REPLACED_PERMISSION, Code.REPLACED_PERMISSION_LISTED),
        preconditions.in_code,
    ),
    KnownBug(
        "lease renewed by members",
        "concurrent membership changes renew all leases",
        "3.4-",
        symptoms.codes(Code.TTL_TOO_LONG_AFTER_MEMBER_CHANGE, Code.LEASE_OUTLIVED_TTL_AFTER_MEMBER_CHANGE),
        preconditions.in_code,
    ),
    KnownBug(
        "hash without keys",
        "compacting an empty store changes its hash, and raises a false CORRUPT alarm",
        "3.5-",
        symptoms.codes(Code.EMPTY_STORE_HASH_CHANGED, Code.CORRUPT_ALARM_WITHOUT_KEYS),
        preconditions.in_code,
    ),
    KnownBug(
        "hash during a snapshot",
        "Hash reports an old revision while its member installs a snapshot",
        "3.5-",
        symptoms.codes(Code.REVISION_WENT_BACK),
        preconditions.all_of(preconditions.of_a_hash, preconditions.got_a_snapshot),
    ),
    KnownBug(
        "compaction at 0",
        "compacting at revision 0 freezes the hash, and raises a false CORRUPT alarm",
        "3.5-",
        symptoms.codes(Code.HASH_OF_COMPACTION_AT_0, Code.CORRUPT_ALARM_AFTER_COMPACTION_AT_0),
        preconditions.in_code,
        asks=lambda rpc, request: rpc == "KV/Compact" and not request.revision,
    ),
    KnownBug(
        "etcd#13554",
        "sort options are not checked, and an unknown sort target crashes the member",
        "3.4-3.6",
        symptoms.invalid_request_served,
        preconditions.invalid_sort_option,
        cases=("errors.range_with_an_unknown_order", "errors.range_with_an_unknown_sort_target"),
    ),
    KnownBug(
        "etcd#13086",
        "granting a role no permission at all crashes the member",
        "3.4-3.4.25 3.5-3.5.0-rc.1",
        symptoms.log(r"nil pointer.*authStore\)\.RoleGrantPermission"),
        preconditions.after(triggers_in_history.missing_permission),
        asks=lambda rpc, request: rpc == "Auth/RoleGrantPermission" and not request.HasField("perm"),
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
        "3.4-3.4.42 3.5-3.5.28 3.6-3.6.9 3.7-3.7.0-beta.0",
        cases=tuple(f"auth.only_root_may_{what}" for what in ("compact", "move_the_leader", "raise_alarms")),
    ),
    KnownBug(
        "etcd#11408",
        "Lock succeeds for a contender whose lease has expired",
        "3.4-3.5",
        symptoms.lock_without_its_key,
        preconditions.had_to_wait,
        cases=("lock.a_contender_whose_lease_is_revoked_gets_an_error",),
    ),
    KEEPS_ABANDONED_KEY,
    HANGS_AFTER_A_DENIAL,
    KEEPS_OLD_TOKEN,
    KnownBug(
        "etcd#20426",
        "with ETCD_VERIFY, a leader panics when it sends a snapshot of a database that is ahead of it",
        "3.6-",
        symptoms.log(r"verifySnapshotIndex < \S+createMergedSnapshotMessage"),
        preconditions.database_ahead_of_snapshot,
    ),
    KnownBug(
        "compaction before the start",
        "a member panics if it takes longer to start than its --auto-compaction-retention",
        "3.5-",
        symptoms.log(r"nil pointer.*processInternalRaftRequestOnce < \S+Compact < v3compactor"),
        preconditions.crashed_before_it_served,
    ),
    KnownBug(
        "start without a log",
        "a new member starts without a log, and panics, if the sync of its log's parent directory fails",
        "3.5-",
        symptoms.log(r"nil pointer dereference wal\.\(\*WAL\)"),
        preconditions.failed_at("sync:wal.Create+"),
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
        symptoms.log(r"failed to open snapshot backend"),
        preconditions.crashed_with_two_snapshots,
    ),
    # These are only named: a run that meets one stays invalid.
    KnownBug(
        "etcd#13766",
        "a member that crashes under load can skip a write, and diverges",
        "3.5-3.5.3",
        symptoms.codes(*LOST_WRITES, *DIVERGED),
        preconditions.restarted,
        counts=True,
    ),
    KnownBug(
        "etcd#14370",
        "a single member acknowledges a write before it is on the disk, and loses it in a crash",
        "3.4-3.4.21 3.5-3.5.5",
        symptoms.codes(*LOST_WRITES, *LOST_BESIDE_KEYS),
        preconditions.all_of(preconditions.single_member, preconditions.restarted),
        counts=True,
    ),
    KnownBug(
        "etcd#14429",
        "a member that takes a snapshot just after a list of alarms or an AuthStatus does not start again",
        "3.5.3-3.5.5 3.6-3.6.0-rc.0",  # builds of main had it while they reported 3.6.0-alpha.0
        symptoms.log(
            r"failed to recover v\w backend from snapshot|ConsistentIndex .* must be >= last snapshot"
        ),
        preconditions.all_of(
            preconditions.after(triggers_in_history.read_of_alarms_or_auth_status), preconditions.restarted
        ),
        counts=True,
    ),
    KnownBug(
        "etcd#14571",
        "a member keeps its old permissions after it installs a snapshot",
        "3.4.20-3.4.22 3.5.5-3.5.6",
        symptoms.codes(Code.FALSE_PERMISSION_DENIED, Code.SERVED_WITHOUT_PERMISSION, *DIVERGED),
        preconditions.all_of(
            preconditions.after(triggers_in_history.with_authentication), preconditions.got_a_snapshot
        ),
        counts=True,
    ),
    KnownBug(
        "etcd#14685",
        "a member that crashes in a defragmentation applies writes twice",
        "3.5-3.5.6",
        symptoms.codes(*APPLIED_TWICE, *DIVERGED, Code.STALE_RESPONSE),  # the healthy members look stale
        preconditions.crashed_in_a_defragmentation,
        counts=True,
    ),
    KnownBug(
        "etcd#15271",
        "a watch goes back in time after its member installs a snapshot",
        "3.4-3.4.25 3.5-3.5.8",
        symptoms.codes(Code.EVENT_SENT_TWICE, Code.EVENTS_OUT_OF_ORDER, Code.NEEDLESS_COMPACTION_NOTICE),
        preconditions.got_a_snapshot,
        counts=True,
    ),
    KnownBug(
        "etcd#17529",
        "a watch whose stream is full loses compacted events without a notice",
        "3.4-3.4.31 3.5-3.5.13",
        symptoms.codes(Code.SILENT_SKIP_OVER_COMPACTION, Code.LOST_WATCH_EVENT),
        preconditions.compacted_past_the_event,
        counts=True,
    ),
    KnownBug(
        "etcd#17780",
        "a member that crashes in a compaction can lower its revision",
        "3.4-3.4.32 3.5-3.5.14",
        symptoms.codes(*LOST_REVISIONS, *DIVERGED),
        preconditions.crashed_in_a_compaction,
        counts=True,
    ),
    KnownBug(
        "etcd#18842",
        "a member panics after a defragmentation has failed",
        "3.4-3.4.35 3.5-3.5.17",
        symptoms.log(r"nil pointer dereference bbolt\.\(\*Tx\)"),
        preconditions.left_a_defragmentation_unfinished,
        counts=True,
    ),
    KnownBug(
        "etcd#20271",
        "a defragmentation during the installation of a snapshot corrupts the database",
        "3.4-3.4.38 3.5-3.5.23 3.6-3.6.5 3.7-3.7.0-beta.0",
        symptoms.either(symptoms.codes(*DIVERGED), symptoms.log(r"(?i)page expected to be|defrag")),
        preconditions.defragmented_beside_a_snapshot,
        counts=True,
    ),
    KnownBug(
        "etcd#20418",
        "a linearizable read is stale after a member was paused",
        "3.4.20-3.4.42 3.5-3.5.28 3.6-3.6.9 3.7-3.7.0-beta.0",
        symptoms.codes(Code.STALE_RESPONSE),
        preconditions.read_during_a_pause,
        counts=True,
    ),
    KnownBug(
        "etcd#22386",
        "under NOSPACE, any user can delete keys, revoke leases, and change users and roles",
        "3.4-3.5.36",
        symptoms.codes(Code.SERVED_WITHOUT_PERMISSION, Code.SERVED_WITHOUT_LOGIN),
        preconditions.all_of(
            preconditions.ends_with(triggers_in_history.change),
            preconditions.after(triggers_in_history.raising_no_space),
        ),
        counts=True,
    ),
    *ODDITIES,
    # These stand last: they explain nearly any finding, and make the run unknown.
    KnownBug(
        LOST_RENAME_BUG,
        "a member that loses power just after it has installed a snapshot serves old data for good",
        "3.5-",
        symptoms.lost_entries,
        preconditions.lost_rename,
        spoils=True,
    ),
    KnownBug(
        DAMAGED_LENGTH_BUG,
        "a damaged record length truncates the WAL, and the member serves without the later writes",
        "3.4-",
        symptoms.lost_entries,
        preconditions.cut_log,
        spoils=True,
    ),
)

# No check looks for these, so they are no part of KNOWN_BUGS, and neither explain nor suppress a finding.
_ONLY_LISTED: Final = (
    KnownBug(
        "lost rename of a defragmentation",
        "a loss of power just after a defragmentation can bring back the old database, without later writes",
        "3.4-3.5.37 3.6-3.6.18 3.7-3.7.5",
    ),
    KnownBug(
        "empty range end",
        "a read with an explicitly empty range end returns all later keys, by the permission for one key",
        "3.4-3.5.37 3.6-3.6.18 3.7-3.7.5",
    ),
    KnownBug(
        "etcd#11613",
        "a defragmentation reuses the file of an interrupted one, and corrupts the database",
        "3.4-3.4.4",
    ),
    KnownBug(
        "etcd#11652",
        "a member that restarts applies changes of users and roles twice, and then diverges",
        "3.4-3.4.8",
    ),
    KnownBug(
        "etcd#20995",
        "removed members can stay in the database, and come back with an upgrade to 3.6",
        "3.4-3.5.26",
    ),
    KnownBug(
        "GHSA-3wh4-j44w-pg92",
        "with --listen-client-http-urls, gRPC accepts revoked client certificates",
        "3.4.25-3.5 3.5.8-3.5.32 3.6-3.6.13 3.7-3.7.0",
    ),
    KnownBug(
        "CVE-2021-28235",
        "with debugging on, the passwords of logins can be read",
        "3.4-3.4.25 3.5-3.5.8",
    ),
)
_ALSO_GRAVE: Final = ("CVE-", "GHSA-", "etcd#21681", "etcd#15247", "etcd#18089", "etcd#19179", "etcd#13541")
GRAVE: Final = (
    *(bug for bug in KNOWN_BUGS if bug.counts or bug.spoils or bug.reference.startswith(_ALSO_GRAVE)),
    *_ONLY_LISTED,
)
"""The serious known etcd bugs, which the command `gauntlet examine` lists for a cluster's release.

They lose or corrupt data, bypass permissions, or crash a member.
"""
BY_REFERENCE: Final = {bug.reference: bug for bug in KNOWN_BUGS}
SPOILING: Final = tuple(bug.reference for bug in KNOWN_BUGS if bug.asks is not None)
"""The references of the bugs that crash or corrupt a cluster through requests which a run can avoid."""
LASTING: Final = frozenset({*SPOILING, *(bug.reference for bug in KNOWN_BUGS if bug.lasts or bug.spoils)})
SPOILS_THE_RUN: Final = frozenset(bug.reference for bug in KNOWN_BUGS if bug.spoils)
