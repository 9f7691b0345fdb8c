"""Finds the first step of a generated test to which two stores responded differently.

Watches and the reads that audit the members' state are not compared. The model of etcd judges those for each
store by itself.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.normalise import Normaliser
from gauntlet.harness.conformance.sequences.single_run import Trial
from gauntlet.harness.conformance.sequences.steps import Audit, Call, Script, Step
from gauntlet.harness.faults.fault import ROOT
from gauntlet.harness.known_bugs.matching import meets
from gauntlet.harness.known_bugs.table import KNOWN_BUGS
from google.protobuf.message import Message

_REFUSALS: Final = (errors.USER_EMPTY, errors.INVALID_AUTH_TOKEN, errors.PERMISSION_DENIED)
"""The errors that a deleted user may get, which a comparison treats as equal.

Which one the user gets depends on the tokens that a member has kept across a snapshot.
"""


class Difference(NamedTuple):
    """The first two responses in which two targets differ.

    `taken` is the number of steps up to and including the one that got them.
    """

    taken: int
    responses: tuple[str, str]


def for_any_release(script: Script) -> Script:
    """Returns the script without the requests that only one target of a comparison might get.

    These are the requests that are avoided on any release because of a known bug, and those with which an
    audit repeats failed RPCs. The latter write, and depend on timing and on the release. The audit at the end
    of the run, which is not compared, still sends them.
    """
    is_avoided = meets(KNOWN_BUGS)
    entries = []
    for entry in script.entries:
        step = entry.step
        if isinstance(step, Audit):
            entries.append(replace(entry, step=replace(step, repeats=False)))
        elif not (isinstance(step, Call) and is_avoided(step.rpc, step.request, step.user)):
            entries.append(entry)
    return replace(script, entries=entries)


def first_difference(script: Script, one: Trial, other: Trial) -> Difference | None:
    """Returns the first step to which the two runs of `script` got different responses, or None.

    The search stops at the first step whose effect is uncertain on either target.
    """
    steps = script.steps[: min(one.player.exact, other.player.exact)]
    texts = (_texts(steps, trial.player.outcomes, script.nodes) for trial in (one, other))
    for taken, (left, right) in enumerate(zip(*texts, strict=False), start=1):
        if left != right:
            return Difference(taken, (left, right))
    return None


def _texts(steps: Sequence[Step], outcomes: Sequence[object], nodes: int) -> Iterator[str]:
    names = Normaliser(0)
    names.shows_hashes = True
    for step, outcome in zip(steps, outcomes, strict=False):
        if isinstance(outcome, pb.LeaseGrantResponse):
            names.known_leases.add(outcome.ID)
        if isinstance(step, Call) and _is_left_open(step, nodes):
            yield ""
        elif isinstance(step, Call) and step.user != ROOT and nodes > 1 and outcome in _REFUSALS:
            yield "refused"
        elif isinstance(outcome, list):
            yield _text_of_pieces(outcome, names)
        elif isinstance(outcome, Message):
            yield names.outcome(_without_timing(outcome, nodes))
        else:
            yield names.outcome(outcome)


def _is_left_open(step: Call, nodes: int) -> bool:
    """Returns whether two correct targets may respond differently to this call, so that it is not compared.

    A follower's own state may be behind. Keys that sort as equal come in any order, and etcd has a known bug
    with `keys_only`. The model still judges all of these.
    """
    request: Any = step.request
    if isinstance(request, pb.HashKVRequest) and request.revision:  # a compaction may be under way
        return True
    if nodes > 1 and isinstance(request, pb.LeaseLeasesRequest | pb.HashKVRequest | pb.StatusRequest):
        return True
    if nodes > 1 and isinstance(request, pb.MemberListRequest) and not request.linearizable:
        return True
    return any(
        read.keys_only or read.sort_target or (read.serializable and nodes > 1)
        for read in _ranges_in(request)
    )


def _ranges_in(request: Any) -> Iterator[pb.RangeRequest]:
    if isinstance(request, pb.RangeRequest):
        yield request
    elif isinstance(request, pb.TxnRequest):
        for operation in (*request.success, *request.failure):
            if kind := operation.WhichOneof("request"):
                yield from _ranges_in(getattr(operation, kind))


def _without_timing(response: Any, nodes: int) -> Message:
    copy: Message = type(response)()
    copy.CopyFrom(response)
    if isinstance(copy, pb.LeaseTimeToLiveResponse) and copy.TTL > 0:
        copy.TTL = copy.grantedTTL
    if isinstance(copy, pb.AlarmResponse):  # which etcd lists in no order
        copy.alarms.sort(key=lambda alarm: (alarm.memberID, alarm.alarm))
    if nodes > 1 and isinstance(copy, pb.LeaseTimeToLiveResponse):
        copy.ClearField("header")
    return copy


def _text_of_pieces(pieces: Sequence[Any], names: Normaliser) -> str:
    """Returns comparable text for a streamed response, regardless of how the member split it into messages.

    For a snapshot, only the shape is described, because the contents cannot agree.
    """
    if not pieces:
        return "nothing"
    if isinstance(pieces[0], pb.SnapshotResponse):
        size = sum(len(piece.blob) for piece in pieces)
        return (
            f"a backup of whole pages and a checksum: {size % 512 == 32}, {pieces[-1].remaining_bytes} left"
        )
    whole = type(pieces[0])()
    for piece in pieces:
        whole.MergeFrom(piece)
    return names.message(whole)
