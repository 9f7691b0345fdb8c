"""The kinds of violation that the built-in checks report. Transaction anomalies have Adya's names instead
(`txn/anomalies.py`).
"""

from __future__ import annotations

from enum import StrEnum, unique
from functools import cached_property
from typing import Self

from gauntlet.checkers.properties import APPLICATION, Property

LINEARIZABILITY = Property.LINEARIZABILITY
REVISIONS = Property.REVISIONS
DURABILITY = Property.DURABILITY
WATCHES = Property.WATCHES
LEASES = Property.LEASES
ADMINISTRATION = Property.ADMINISTRATION
AVAILABILITY = Property.AVAILABILITY
EXACTNESS = Property.EXACTNESS


@unique
class Code(StrEnum):
    """A kind of violation. The enum member's name is the stable code, which programs and known bugs match,
    and its value is the human-readable label. `violates` names the property that is violated.
    """

    violates: str

    def __new__(cls, label: str, violates: str = "") -> Self:
        code = str.__new__(cls, label)
        code._value_, code.violates = label, violates
        return code

    @cached_property
    def id(self) -> str:
        """The code as it is spelled in results.json, such as `stale-response`."""
        return self.name.lower().replace("_", "-")

    def variant(self, circumstance: str) -> Code:
        """Returns the more specific code for this violation under a circumstance that hints at its cause,
        such as `AFTER_PAUSE`.
        """
        return Code[f"{self.name}_{circumstance}"]

    # values
    VALUES_NOT_LINEARIZABLE = "not linearizable", LINEARIZABILITY

    # etcd
    READ_OF_COMPACTED_REVISION = "answered from a compacted revision", EXACTNESS
    ACKNOWLEDGED_WRITE_MISSING = "answered write is not there", DURABILITY
    DELETE_WRONG_COUNT = "delete counted wrong", EXACTNESS
    DELETE_WRONG_PREV_KV = "delete with a wrong previous value", REVISIONS
    FALSE_KEY_NOT_FOUND = "a key that is there is not found", REVISIONS
    FALSE_FUTURE_REVISION = "a known revision is refused as a future one", REVISIONS
    LOGGED_WRITE_HAS_NO_EFFECT = "logged write has no effect", DURABILITY
    MISSING_ERROR = "request served that should have failed", EXACTNESS
    PUT_IGNORED_MISSING_KEY = "put kept what was not there", REVISIONS
    PUT_WRONG_PREV_KV = "put with a wrong previous value", REVISIONS
    RANGE_WRONG_COUNT = "range counted wrong", EXACTNESS
    RANGE_IGNORED_COUNT_ONLY = "range gave keys where a count was asked for", EXACTNESS
    RANGE_EXTRA_KEY = "range gave a key that was not there", REVISIONS
    RANGE_DUPLICATE_KEY = "range gave a key twice", EXACTNESS
    RANGE_WRONG_FIELD = "range gave a wrong field", REVISIONS
    RANGE_KEYS_ONLY_WRONG_LEASE = "range gave a wrong lease in keys_only", EXACTNESS
    RANGE_WRONG_ORDER = "range in the wrong order", EXACTNESS
    RANGE_SORTED_AFTER_LIMIT = "range was cut before it was sorted", EXACTNESS
    RANGE_MISSING_KEYS = "range left out keys", REVISIONS
    RANGE_OF_FUTURE_REVISION = "range of a revision still to come", REVISIONS
    RANGE_WRONG_MORE = "range told wrongly whether there is more", EXACTNESS
    FALSE_COMPACTED = "refused as compacted without a compaction", EXACTNESS
    REFUSED_WRITE_APPLIED = "refused write was carried out", REVISIONS
    REVISION_REUSED = "revision taken twice", DURABILITY
    REVISION_WITHOUT_WRITE = "revision that nobody took", REVISIONS
    STALE_RESPONSE = "stale answer", REVISIONS
    TWO_WRITES_WITH_ONE_REVISION = "two writes with one revision", REVISIONS
    TXN_WRONG_RESPONSE_KIND = "txn answered another kind of operation", EXACTNESS
    TXN_WRONG_RESPONSE_COUNT = "txn answered another number of operations", EXACTNESS
    TXN_CHANGED_KEY_TWICE = "txn changed a key twice", EXACTNESS
    TXN_WRONG_BRANCH = "txn took the wrong branch", REVISIONS
    WRITE_REPORTED_WRONG_REVISION = "write reported another revision than it took", REVISIONS
    WRITE_APPLIED_TWICE = "write carried out twice", REVISIONS
    WRITE_WRONG_METADATA = "write left wrong numbers", REVISIONS
    UNREQUESTED_WRITE = "write that nobody asked for", REVISIONS

    # watch
    UNREQUESTED_COMPACTION = "compaction that nobody made", WATCHES
    EVENTS_OUT_OF_ORDER = "events out of order", WATCHES
    EVENT_BEFORE_START = "event before the start", WATCHES
    EVENT_SENT_TWICE = "event sent twice", WATCHES
    PHANTOM_EVENT = "event that never was", WATCHES
    KEY_CHANGED_TWICE_IN_REVISION = "key changed twice in a revision", WATCHES
    LEFTOVER_OF_CANCELLED_WATCH = "answer for a cancelled watch with the same ID", WATCHES
    LOST_DELETE_AT_COMPACTION = "lost the delete at the compaction", WATCHES
    LOST_EVENT_BESIDE_NEGATIVE_REVISION = "lost watch event beside a watch from a negative revision", WATCHES
    LOST_WATCH_EVENT = "lost watch event", WATCHES
    MISSING_PREV_KV = "missing previous value", WATCHES
    MISSING_PREV_KV_AT_START = "missing previous value at first", WATCHES
    MISSING_PREV_KV_AT_CANCEL = "missing previous value while it was cancelled", WATCHES
    NEEDLESS_COMPACTION_NOTICE = "needless compaction notice", WATCHES
    NEGATIVE_REVISION_COMPACTED = "watch from a negative revision ended as compacted", WATCHES
    PROGRESS_BEFORE_START = "progress before the start", WATCHES
    PROGRESS_OVERTOOK_EVENT = "progress overtook an event", WATCHES
    PROGRESS_OVERTOOK_FIRST_EVENTS = "progress overtook first events", WATCHES
    PROGRESS_WENT_BACK = "progress went back", WATCHES
    REVISION_SPLIT = "revision split", WATCHES
    SILENT_SKIP_OVER_COMPACTION = "silent skip over a compaction", WATCHES
    RESPONSE_AFTER_CANCEL = "told after its end", WATCHES
    BROKEN_FRAGMENTS = "torn answer", WATCHES
    UNWANTED_EVENT = "unwanted event", WATCHES
    WATCHERS_DISAGREE = "watchers disagree", WATCHES
    WRONG_CREATE_FLAG = "wrong create flag", WATCHES
    WRONG_EVENT = "wrong event", WATCHES
    WRONG_PREV_KV = "wrong previous value", WATCHES

    # lease
    WRONG_LEASE_ID = "another lease id", LEASES
    KEY_GONE_BEFORE_LEASE = "key gone before its lease", LEASES
    KEY_GONE_BEFORE_LEASE_AFTER_PAUSE = "key gone before its lease after a leader's pause", LEASES
    KEY_GONE_BEFORE_LEASE_WITH_REUSED_ID = "key gone before its lease as the last with its ID ran out", LEASES
    KEY_OUTLIVED_LEASE = "key outlived its lease", LEASES
    KEY_NEVER_ATTACHED = "key that was never attached", LEASES
    LEASE_CAME_BACK = "lease came back", LEASES
    LEASE_ENDED_EARLY = "lease ended early", LEASES
    LEASE_ENDED_EARLY_AFTER_PAUSE = "lease ended early after a leader's pause", LEASES
    LEASE_ENDED_EARLY_WITH_REUSED_ID = "lease ended early as the last with its ID ran out", LEASES
    LEASE_GRANTED_TWICE = "lease granted twice", LEASES
    LEASE_ID_GIVEN_TWICE = "lease id given twice", LEASES
    LEASE_OUTLIVED_TTL = "lease outlived its TTL", LEASES
    LEASE_OUTLIVED_TTL_AFTER_MEMBER_CHANGE = "lease outlived its TTL after a change of members", LEASES
    RENEWAL_LOST_AFTER_PAUSE = "lease renewed in vain after a pause", LEASES
    LEASE_NEVER_GRANTED = "lease that nobody was granted", LEASES
    LEASE_NOT_LISTED = "live lease is not listed", LEASES
    REVOKED_LEASE_LISTED = "revoked lease is listed", LEASES
    WRONG_LEASE_KEYS = "wrong keys of a lease", LEASES
    TTL_TOO_LONG = "TTL too long", LEASES
    TTL_TOO_LONG_AFTER_MEMBER_CHANGE = "TTL too long after a change of members", LEASES
    TTL_TOO_SHORT = "TTL too short", LEASES
    TTL_TOO_SHORT_AFTER_PAUSE = "TTL too short by a member that stood still", LEASES
    WRONG_GRANTED_TTL = "wrong granted TTL", LEASES

    # lock, election
    GRANTED_OUT_OF_ORDER = "granted out of order", LEASES
    GRANTED_WITHOUT_KEY = "granted without its key", LEASES
    HOLDER_LOST_KEY = "holder lost its key", LEASES
    LEADER_DENIED = "leader denied", LEASES
    WRONG_LEADER_VALUE = "leader with another value", LEASES
    LED_AFTER_RESIGNING = "led after resigning", LEASES
    LOST_UPDATE = "lost update", LEASES
    OBSERVATION_MISSED = "observer missed a value", LEASES
    OBSERVATION_WENT_BACK = "observation went back", LEASES
    OLDER_KEY_LED_LATER = "an older key led later", LEASES
    OVERLAP_AS_DOCUMENTED = "overlap as documented", LEASES
    PROCLAIMED_AFTER_RESIGNING = "proclaimed after resigning", LEASES
    PROCLAIMED_BY_FORMER_LEADER = "proclaimed by a former leader", LEASES
    WRONG_LEADER = "shown who did not lead", LEASES
    TWO_HOLDERS_AT_ONCE = "two holders at once", LEASES
    TWO_LEADERS = "two leaders", LEASES
    WRITE_AFTER_RELEASE = "write after the release", LEASES
    WRITE_OF_FORMER_HOLDER = "write of a former holder", LEASES

    # auth
    SERVED_BY_REPLACED_PERMISSION = "answered by a right that was replaced", ADMINISTRATION
    SERVED_WITHOUT_LOGIN = "answered without a login", ADMINISTRATION
    SERVED_WITHOUT_PERMISSION = "answered without the right", ADMINISTRATION
    INNER_TXN_WITHOUT_PERMISSION = "inner txn served without permission", ADMINISTRATION
    TXN_PREV_KV_WITHOUT_PERMISSION = "txn returned a previous value without permission", ADMINISTRATION
    NEVER_ADDED_LISTED = "listed a user, role or permission that nobody added", ADMINISTRATION
    PERMISSION_NOT_LISTED = "did not tell of a right", ADMINISTRATION
    LOGGED_IN_WITH_OLD_PASSWORD = "logged in with an old password", ADMINISTRATION
    LOGGED_IN_WITH_WRONG_PASSWORD = "logged in with a wrong password", ADMINISTRATION
    PERMISSION_FOR_NO_KEY = "permission for no key", ADMINISTRATION
    REFUSED_DESPITE_PASSWORD = "refused despite the password", ADMINISTRATION
    FALSE_PERMISSION_DENIED = "refused despite the right", ADMINISTRATION
    TOKEN_REFUSED_THEN_ACCEPTED = "token refused, and then taken", ADMINISTRATION
    LEASE_KEYS_DISCLOSED = "told keys of a lease without the right", ADMINISTRATION
    NEW_LEASE_KEY_DISCLOSED = "told a new key of a lease without the right", ADMINISTRATION
    REVOKED_PERMISSION_LISTED = "told of a right that was gone", ADMINISTRATION
    REPLACED_PERMISSION_LISTED = "told of a right that was replaced", ADMINISTRATION
    OPEN_WATCH_WITHOUT_PERMISSION = "watched to the end without the right", ADMINISTRATION
    WATCH_WITHOUT_PERMISSION = "watched without the right", ADMINISTRATION

    # cluster
    ALARM_LISTED_WITHOUT_CAUSE = "alarm is listed although it is not raised", ADMINISTRATION
    ALARM_NOT_LISTED = "alarm is not told", ADMINISTRATION
    BACKUP_STALE = "backup lacks acknowledged writes", DURABILITY
    BACKUP_WRONG_KEYS = "backup differs from the store", DURABILITY
    TWO_CLUSTER_IDS = "answers of two clusters", ADMINISTRATION
    MEMBER_CHANGE_NOT_IN_RESPONSE = "change is not in its own answer", ADMINISTRATION
    CORRUPT_ALARM = "member calls its store corrupt", DURABILITY
    CORRUPT_ALARM_AFTER_COMPACTION_AT_0 = "member calls a store that was compacted at 0 corrupt", EXACTNESS
    CORRUPT_ALARM_WITHOUT_KEYS = "member calls a store without keys corrupt", EXACTNESS
    HASH_OF_COMPACTION_AT_0 = "hash of the compaction at 0", EXACTNESS
    HASH_OF_OLDER_COMPACTION = "hash of an older compaction", EXACTNESS
    EMPTY_STORE_HASH_CHANGED = "hash of a store without keys changed", EXACTNESS
    INNER_TXN_PUT_KEY_WITHOUT_SPACE = "inner txn put a key without space", ADMINISTRATION
    LEARNER_BECAME_VOTER_BY_ITSELF = "learner became a voter by itself", ADMINISTRATION
    HASH_MISMATCH = "members hold different data", DURABILITY
    MEMBER_ID_CHANGED = "member with another id", EXACTNESS
    NEVER_ANSWERED = "never answered", AVAILABILITY
    NOT_OFFERED_BY_GATEWAY = "not offered by the gateway", EXACTNESS
    MEMBER_NOT_LISTED = "not told of a member", ADMINISTRATION
    MEMBER_NOT_LISTED_AFTER_RESTART = "not told of a member after a refusal and a restart", ADMINISTRATION
    MEMBER_UPDATE_UNDONE = "member has the peer URLs from before its update", ADMINISTRATION
    MEMBER_UPDATE_UNDONE_AFTER_RESTART = (
        "member has its earlier peer URLs after a refusal and a restart",
        ADMINISTRATION,
    )
    PROMOTED_LEARNER_THAT_NEVER_STARTED = "promoted a learner that never started", ADMINISTRATION
    REFUSED_UPDATE_APPLIED = "refused update was carried out", ADMINISTRATION
    REFUSED_UPDATE_APPLIED_AFTER_RESTART = (
        "refused update was carried out after a refusal and a restart",
        ADMINISTRATION,
    )
    REPLACED_LEADER_DID_NOT_STEP_DOWN = "replaced leader did not step down", AVAILABILITY
    REVISION_WENT_BACK = "revision went back", REVISIONS
    SNAPSHOT_WRONG_LENGTH = "snapshot of another length", DURABILITY
    SNAPSHOT_WRONG_DIGEST = "snapshot with a wrong digest", DURABILITY
    TERM_WENT_BACK = "term went back", EXACTNESS
    REMOVED_MEMBER_LISTED = "told of a removed member", ADMINISTRATION
    REMOVED_MEMBER_LISTED_AFTER_RESTART = (
        "told of a removed member after a refusal and a restart",
        ADMINISTRATION,
    )
    TWO_MEMBERS_WITH_ONE_ID = "two members with one id", EXACTNESS
    WRITE_WITHOUT_SPACE = "write without space", ADMINISTRATION
    WRITE_WITHOUT_SPACE_AFTER_LOWERED_ALARM = (
        "write without space after another alarm was lowered",
        ADMINISTRATION,
    )

    # responses
    ERROR_WITHOUT_CAUSE = "error without a cause", EXACTNESS
    EVENT_AHEAD_OF_HEADER = "event ahead of its header", EXACTNESS
    INCOMPLETE_HEADER = "incomplete header", EXACTNESS
    MEMBER_CHANGED_BY_ITSELF = "member's name or URLs changed without a request", EXACTNESS
    RESPONSE_CONTRADICTS_REQUEST = "response contradicts its request", EXACTNESS
    STREAM_ENDED_WITHOUT_CAUSE = "stream ended without a cause", EXACTNESS
    TXN_WRONG_INNER_REVISION = "wrong revision inside a txn", EXACTNESS
    WATCH_CANCELLED_WITHOUT_CAUSE = "watch cancelled without a cause", EXACTNESS
    WATCH_REFUSED_WITHOUT_CAUSE = "watch refused without a cause", EXACTNESS
    WRONG_STATUS = "impossible status", EXACTNESS

    # set, counter, queue
    ADDS_AGAINST_REAL_TIME = "adds against real time", LINEARIZABILITY
    DEQUEUED_TWICE = "dequeued twice", LINEARIZABILITY
    DUPLICATED_ELEMENT = "duplicated element", LINEARIZABILITY
    ELEMENT_NEVER_ADDED = "element never added", LINEARIZABILITY
    ELEMENT_NEVER_ENQUEUED = "element never enqueued", LINEARIZABILITY
    FAILED_ADD_SEEN = "failed add seen", LINEARIZABILITY
    FAILED_ENQUEUE_SEEN = "failed enqueue seen", LINEARIZABILITY
    LOST_ELEMENT = "lost element", LINEARIZABILITY
    LOST_WRITE = "lost write", LINEARIZABILITY
    NO_ORDER = "no order", LINEARIZABILITY
    OUT_OF_ORDER = "out of order", LINEARIZABILITY
    QUEUE_NOT_EMPTY = "empty answer of a queue that held something", LINEARIZABILITY
    READS_WITHOUT_ORDER = "reads without an order", LINEARIZABILITY
    READ_FROM_FUTURE = "read from the future", LINEARIZABILITY
    REMOVED_ELEMENT_SEEN = "removed element seen", LINEARIZABILITY
    STALE_READ = "stale read", LINEARIZABILITY
    SUM_TOO_LARGE = "sum too great", LINEARIZABILITY
    SUM_TOO_SMALL = "sum too small", LINEARIZABILITY
    DUPLICATE_SUM = "two adds told the same sum", LINEARIZABILITY

    # application
    CHANGE_LEARNED_LATE = "change learned late", APPLICATION
    CUT_OFF_MEMBER_WATCHED = "watch stayed on a member that was cut off", APPLICATION
    LEASED_KEY_NOT_RESTORED = "leased key not restored", APPLICATION
    LOCK_NOT_USED = "lock no longer used", APPLICATION
    NOT_READY_AGAIN = "not ready again", APPLICATION
    REQUESTS_STOPPED = "requests stopped", APPLICATION
    RETRY_APPLIED_TWICE = "retry applied twice", APPLICATION
    RETRY_CANNOT_SUCCEED = "retry that cannot succeed", APPLICATION
    SILENT_CONNECTION_KEPT = "silent connection kept", APPLICATION
    UPDATE_LOST = "update lost", APPLICATION
    VERIFY_FAILED = "verification failed", APPLICATION
    WATCH_NOT_RESUMED = "watch not resumed", APPLICATION
    WATCH_RESUMED_WITH_GAP = "watch resumed with a gap", APPLICATION
    WRITE_UNDER_LOST_LOCK = "write under a lost lock", APPLICATION
    WRITE_WITHOUT_LOCK = "write without the lock", APPLICATION

    # liveness
    SERVICE_UNAVAILABLE = "an undisturbed member does not serve", AVAILABILITY
    MEMBER_STAYS_SLOW = "an undisturbed member stays far slower", AVAILABILITY
    RESPONSES_LOST = "a healthy member loses responses", AVAILABILITY
    OBSERVER_STALLED = "observer went silent", LEASES
    WATCH_STALLED = "watch went silent", WATCHES
    REQUIRE_LEADER_IGNORED = "stream that requires a leader stayed open without one", AVAILABILITY
    NO_FAILOVER = "no failover", AVAILABILITY
    OUTAGE_TOO_LONG = "outage too long", AVAILABILITY

    # members
    CRASH_IN_LOG = "crash", AVAILABILITY
    DATA_RACE = "data race", AVAILABILITY
    MEMBERS_DIFFER = "members differ", DURABILITY
    MEMBER_CRASHED = "a member ended by itself", AVAILABILITY
    MEMBER_NOT_RECOVERED = "a member did not serve again", AVAILABILITY
    TWO_LEADERS_IN_TERM = "two leaders in a term", DURABILITY
    VOTE_FORGOTTEN = "a member forgot its term or vote", DURABILITY
    VOTE_FOR_STALE_LOG = "a member voted for a candidate whose log is behind its own", DURABILITY
