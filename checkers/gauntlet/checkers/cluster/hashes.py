"""Hashes and snapshots of a member's store.

- hashes: members that are asked for the hash of their store at one revision, and compacted at the same one,
  answer the same. None calls the store corrupt, unless somebody told it to or its disk was broken.
- compaction: a hash tells up to where its member had compacted, and that is not less than what the member
  had acknowledged before it was asked. But at the revision of a compaction etcd tells the hash that this
  compaction found, with the compaction before it: upstream's own tests demand that.
- snapshots: a copy of the store is as long as it was said to be, and its digest is that of its content.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256
from typing import Any

from gauntlet.checkers.cluster.evidence import OlderCompaction, OtherHash
from gauntlet.checkers.cluster.report import fail, returned_at, who
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.calls import (
    Compact,
    Other,
    Range,
    Refused,
    data,
)
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import Run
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


def inherited_revisions(run: Run) -> range:
    """The revisions that were written before the run, by the read with which it begins."""
    first = next((each for each in run.history if each.is_ok and not isinstance(each.call, Other)), None)
    if first is None or not isinstance(first.call, Range):
        return range(0)
    return range(2, next((each.revision for each in run.headers if each.id == first.id), 0) + 1)


def judge_compaction(history: Iterable[Operation], inherited: range, tally: Tally) -> None:
    """Of each member by itself: another one may be behind. Anybody may have compacted what is inherited."""
    compacted: dict[Any, tuple[int, Operation]] = {}  # member -> the furthest it had acknowledged
    remembered = {
        each.call.revision
        for each in history
        if isinstance(each.call, Compact)
        and (each.is_ok or each.is_unknown)
        and not isinstance(each.response, Refused)
    }
    for operation in sorted((each for each in history if each.is_ok), key=returned_at):
        member, call = operation.tags.get("member"), operation.call
        if isinstance(call, Compact) and not isinstance(operation.response, Refused):
            if call.revision > compacted.get(member, (0, operation))[0]:
                compacted[member] = call.revision, operation
        elif isinstance(call, Other) and call.rpc == "Maintenance/HashKV" and member in compacted:
            revision, by = compacted[member]
            response: Any = operation.response
            asked = call.request.get("revision", 0)
            if (
                returned_at(by) >= operation.call_time_ns
                or (asked and asked in remembered)
                or asked in inherited
            ):
                continue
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
