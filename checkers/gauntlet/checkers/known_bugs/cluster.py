"""The circumstances in which etcd's hashes, alarms and lists of members are known to be wrong."""

from __future__ import annotations

from itertools import chain
from typing import Any

from gauntlet.checkers.cluster.evidence import (
    CalledCorrupt,
    OlderCompaction,
    OtherHash,
    TookSpace,
    WrongMembers,
)
from gauntlet.checkers.cluster.members import URLS_TAKEN
from gauntlet.checkers.cluster.report import error_text, returned_at
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.calls import Compact, Refused
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.timeline.presence import NEVER
from gauntlet.checkers.timeline.store import EVERYTHING


def other_hash(evidence: OtherHash, _finding: Finding) -> Code | None:
    return Code.EMPTY_STORE_HASH_CHANGED if _without_keys(*evidence) else None


def older_compaction(evidence: OlderCompaction, _finding: Finding) -> Code | None:
    return Code.HASH_OF_COMPACTION_AT_0 if not evidence.requested and 0 in evidence.compactions else None


def took_space(evidence: TookSpace, _finding: Finding) -> Code | None:
    if evidence.depth > 1:
        return Code.INNER_TXN_PUT_KEY_WITHOUT_SPACE
    lowered = any(moment.call < returned_at(evidence.operation) for moment in evidence.lowered)
    return Code.WRITE_WITHOUT_SPACE_AFTER_LOWERED_ALARM if lowered else None


def wrong_members(evidence: WrongMembers, finding: Finding) -> Code | None:
    """Returns the `AFTER_RESTART` variant of the finding's code if a restarted member may have replayed a
    refused MemberUpdate from its log, or else None.
    """
    updates = (update.call_time_ns for update in evidence.refused if URLS_TAKEN in error_text(update))
    logged, listed = min(updates, default=NEVER), returned_at(evidence.operation)
    again = logged < listed and evidence.restarts.touches(logged, listed)
    return Code(finding.label).variant("AFTER_RESTART") if again else None


def _without_keys(run: Run, revision: int) -> bool:
    known = known_store(run)
    return known.tells(revision) and not known.store.range(*EVERYTHING, revision)


def called_corrupt(evidence: CalledCorrupt, _finding: Finding) -> Code | None:
    """Returns the code of a known false CORRUPT alarm if the store had been compacted at revision 0, or had
    no keys at a compaction. Otherwise returns None. The store may also have been emptied during the last
    compaction.
    """
    run, told = evidence
    compacted = [
        each.call.revision
        for each in run.history
        if isinstance(each.call, Compact)
        and each.call_time_ns < returned_at(told)
        and not isinstance(each.response, Refused)
    ]
    if 0 in compacted:
        return Code.CORRUPT_ALARM_AFTER_COMPACTION_AT_0
    response: Any = told.response
    meanwhile = range(max(compacted), response.get("header", {}).get("revision", 0) + 1) if compacted else ()
    deleted = (
        revision
        for revision, changes in known_store(run).store.changes.items()
        if revision in meanwhile and changes and changes[-1].kv is None
    )
    empty = any(_without_keys(run, each) for each in chain(compacted, deleted))
    return Code.CORRUPT_ALARM_WITHOUT_KEYS if empty else None
