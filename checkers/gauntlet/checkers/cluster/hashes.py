"""Checks the hashes and snapshots of members' stores.

- hashes: members return the same hash for the same revision and compact revision. No member reports the store
  as corrupt, unless a client raised that alarm or the member's disk was damaged.
- compaction: the compact revision in a hash response is not less than the last compaction that the member had
  acknowledged before the request. It is "the compacted revision when hash begins" (rpc.proto), and etcd
  caches the hash that a compaction computed: at that revision it reports the previous compaction. The
  compaction must also have been requested, since a hash with a compact revision of its own would be compared
  with no other.
- snapshots: a snapshot has the announced length, and its digest matches its content.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable
from hashlib import sha256
from typing import Any

from gauntlet.checkers.cluster.evidence import OlderCompaction, OtherHash
from gauntlet.checkers.cluster.headers import rebuilds
from gauntlet.checkers.cluster.report import fail, returned_at, who
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.effects import NEVER
from gauntlet.checkers.etcd.calls import (
    Compact,
    Other,
    Range,
    Refused,
    data,
)
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import Run, began_new
from gauntlet.checkers.timeline.known import known_store
from porcupine.history import Operation


def judge_hashes(run: Run, tally: Tally) -> None:
    found: dict[tuple[int, int], tuple[int, Operation]] = {}
    for operation, request, response in run.answered("Maintenance/HashKV"):
        revision = (
            response.get("hash_revision")
            or request.get("revision")
            or response.get("header", {}).get("revision", 0)
        )
        place = revision, response.get("compact_revision", 0)
        if place in found:  # one hash alone shows nothing
            tally.saw("hashes")
        hashed, by = found.setdefault(place, (response.get("hash", 0), operation))
        if hashed != response.get("hash", 0):
            text = (
                f"at revision {revision}, compacted at {place[1]}, {who(by)} has the hash {hashed} and "
                f"{who(operation)} the hash {response.get('hash', 0)}"
            )
            fail(tally, "hashes", Code.HASH_MISMATCH, text, by, operation, evidence=OtherHash(run, revision))
    if found and began_new(run) and not (run.others_compact or rebuilds(run)):
        _compactions_were_requested(run, tally)


def _may_have_compacted(history: Iterable[Operation]) -> dict[int, int]:
    """Maps each revision to the call time of the first compaction at that revision that may have taken
    effect.
    """
    called: dict[int, int] = {}
    for operation in history:
        refused = isinstance(operation.response, Refused) or not (operation.is_ok or operation.is_unknown)
        if isinstance(operation.call, Compact) and not refused:
            called.setdefault(operation.call.revision, operation.call_time_ns)
    return called


def _compactions_were_requested(run: Run, tally: Tally) -> None:
    requested, inherited = _may_have_compacted(run.history), known_store(run).inherited
    for operation, _, response in run.answered("Maintenance/HashKV"):
        compacted = response.get("compact_revision", 0)
        if compacted > max(inherited, 0) and requested.get(compacted, NEVER) > returned_at(operation):
            text = (
                f"{who(operation)} had a hash that was compacted at {compacted}, which nobody had requested"
            )
            fail(tally, "compaction", Code.UNREQUESTED_COMPACTION, text, operation)


def inherited_revisions(run: Run) -> range:
    """Returns the revisions that were written before the run, judging by the run's first read."""
    first = next((each for each in run.history if each.is_ok and not isinstance(each.call, Other)), None)
    if first is None or not isinstance(first.call, Range):
        return range(0)
    return range(2, next((each.revision for each in run.headers if each.id == first.id), 0) + 1)


def judge_compaction(history: Iterable[Operation], inherited: range, tally: Tally) -> None:
    """Checks that HashKV reports a compact revision no older than the last that its member acknowledged.

    Each member is judged by itself, since another one may be behind. Other clients may have compacted at any
    of the `inherited` revisions.
    """
    acknowledged: dict[Any, list[tuple[int, Operation]]] = defaultdict(list)  # by member, each further
    remembered = set(_may_have_compacted(history))
    for operation in sorted((each for each in history if each.is_ok), key=returned_at):
        compactions, call = acknowledged[operation.tags.get("member")], operation.call
        if isinstance(call, Compact) and not isinstance(operation.response, Refused):
            if call.revision > (compactions[-1][0] if compactions else 0):
                compactions.append((call.revision, operation))
        elif isinstance(call, Other) and call.rpc == "Maintenance/HashKV":
            response: Any = operation.response
            asked = call.request.get("revision", 0)
            place = bisect_left(compactions, operation.call_time_ns, key=lambda pair: returned_at(pair[1]))
            if (asked and asked in remembered) or asked in inherited:
                place = min(place, bisect_left(compactions, asked, key=lambda pair: pair[0]))
            if not place:
                continue
            revision, by = compactions[place - 1]
            tally.saw("compaction")
            told = response.get("compact_revision", 0)
            if told < revision:
                text = (
                    f"{who(by)} compacted up to revision {revision}; {who(operation)} had a hash that was "
                    f"compacted up to {told}"
                )
                evidence = OlderCompaction(asked, remembered)
                fail(
                    tally, "compaction", Code.HASH_OF_OLDER_COMPACTION, text, by, operation, evidence=evidence
                )


def judge_snapshots(run: Run, tally: Tally) -> None:
    for operation, _, answer in run.answered("Maintenance/Snapshot"):
        messages = answer["messages"]
        pieces = [data(each.get("blob", "")) for each in messages]
        sizes = [each.get("blob_bytes", len(piece)) for each, piece in zip(messages, pieces, strict=True)]
        tally.saw("snapshots")
        left = sum(sizes[:-1])
        for size, message in zip(sizes, messages, strict=True):
            left = max(0, left - size)  # the digest does not count
            said = message.get("remaining_bytes", 0)
            if said != left:
                text = f"{who(operation)} received {left} bytes where {said} were announced"
                fail(tally, "snapshots", Code.SNAPSHOT_WRONG_LENGTH, text, operation)
                break
        recorded = messages[-1].get("sha256_before") if messages else None
        if not pieces or pieces[-1].hex() != (recorded or sha256(b"".join(pieces[:-1])).hexdigest()):
            text = f"{who(operation)} was sent a copy of the store whose digest is another one"
            fail(tally, "snapshots", Code.SNAPSHOT_WRONG_DIGEST, text, operation)
