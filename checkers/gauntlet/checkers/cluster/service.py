"""Checks that a running member serves every kind of request, and that a replaced leader steps down.

- service: a member that serves other requests leaves no kind of request unanswered, and its JSON gateway
  offers the same calls as its gRPC API. A gateway that serves nothing counts as disabled, unless it is known
  to be enabled.
- leaders: a leader that was replaced stops reporting itself as the leader. It must notice within two election
  timeouts that no majority responds to it (Ongaro's thesis, 6.2). This check allows five, and counts only
  time in which the member runs.

That each term has one leader cannot be checked here: etcd reports the current leader, but the term of the
last entry that it applied. The members' logs show who became leader
(`gauntlet.harness.analysis.member_logs`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import groupby, pairwise
from operator import itemgetter
from typing import Any, Final

from gauntlet.checkers.cluster.report import fail, returned_at, who
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import ANY
from gauntlet.checkers.etcd.calls import (
    Compact,
    Other,
    Put,
)
from gauntlet.checkers.guarantees import Finding, Tally, seconds
from gauntlet.checkers.run import Fields, Run, error_of
from porcupine.history import Operation

WAITING: Final = frozenset({"Lock/Lock", "Election/Campaign"})  # for others, as long as it takes
GIVEN_UP: Final = frozenset({"DEADLINE_EXCEEDED", "UNAVAILABLE", "CANCELLED"})
PATIENCE: Final = 1_000_000_000  # ns that a call must have had
SETTLED: Final = 2_000_000_000  # ns after an interruption
MEANWHILE: Final = 10  # writes that the member carried out while such calls waited
TIMES: Final = 3  # that it happened, and never otherwise
STEP_DOWN: Final = 5  # election time-outs
AWAKE: Final = 500_000_000  # ns for which an answer shows that its member ran


def judge_leaders(run: Run, election_ms: int, tally: Tally) -> None:
    """Checks that a replaced leader steps down within `STEP_DOWN` election timeouts. This can be observed
    only while both it and its successor respond.
    """
    replaced: dict[tuple[str, int], list[Fields]] = defaultdict(list)
    for each in run.rivals:
        replaced[min(each["terms"].items(), key=itemgetter(1))].append(each)
    for (member, term), seen in replaced.items():
        tally.saw("leaders")
        times = [each["at_ns"] for each in seen]
        awake = sum(min(later - earlier, AWAKE) for earlier, later in pairwise(times))
        if awake > STEP_DOWN * election_ms * 1_000_000:
            successor, its_term = max(reversed(seen[-1]["terms"].items()), key=itemgetter(1))
            text = (
                f"From {seconds(times[0])} to {seconds(times[-1])} {member} said {len(times)} times that it "
                f"leads, in term {term}, and each time another member did too: in the end {successor}, in "
                f"term {its_term}. An election timeout is at most {election_ms} ms."
            )
            effects: dict[str, set[str]] = defaultdict(set)
            for cause in environment(run).causes:
                if cause.member == member and cause.start <= times[-1] and cause.served >= times[0]:
                    effects[cause.fault].add(str(cause.effect))
            suffered = (
                {"fault": fault, "member": member, "effects": sorted(effects[fault])} for fault in effects
            )
            label, records = Code.REPLACED_LEADER_DID_NOT_STEP_DOWN, (seen[0], seen[-1], *suffered)
            tally.fail(Finding("leaders", label, text, records, at_ns=times[-1]))


def judge_service(run: Run, tally: Tally) -> None:
    """Checks that no member leaves all requests of one kind unanswered while it serves other requests, and
    that its JSON gateway offers the same calls as gRPC.

    A single lost response is no violation. For calls on keys and leases, it is enough that all calls between
    two restarts go unanswered. Other calls may take long on a correct member.
    """
    interrupted = environment(run).interrupted
    writes: dict[Any, list[Operation]] = {}
    kinds: dict[tuple[Any, str], list[Operation]] = {}
    for operation in run.history:
        member, call = operation.tags.get("member"), operation.call
        if isinstance(call, Put) and operation.is_ok:
            writes.setdefault(member, []).append(operation)
        kind = call.rpc if isinstance(call, Other) else type(call).__name__
        kinds.setdefault((member, kind), []).append(operation)

    _gateway(kinds, environment(run).settings.gateways, tally)

    def meanwhile(operation: Operation) -> int:
        """Returns how many writes the member completed while this call waited for a response. Returns 0 if
        the wait proves nothing, because it was short or the member was interrupted.
        """
        begun, back = operation.call_time_ns, returned_at(operation)
        member = str(operation.tags.get("member", ANY))
        if back - begun < PATIENCE or interrupted(member, begun - SETTLED, back):
            return 0
        others = writes.get(member, ())
        return sum(begun < each.call_time_ns and returned_at(each) < back for each in others)

    for (_, kind), operations in kinds.items():
        if kind in WAITING or len(operations) < TIMES:
            continue
        tally.saw("service")
        for calls in _between_restarts(run, operations):
            if not all(map(_given_up, calls)):
                continue
            carried_out = [number for each in calls if (number := meanwhile(each))]
            if len(carried_out) >= TIMES and sum(carried_out) >= MEANWHILE:
                text = (
                    f"{who(calls[0])} did not respond to {kind}, nor the {len(calls) - 1} times after "
                    "that, while it served other requests"
                )
                finding = Finding.of("service", Code.NEVER_ANSWERED, f"{text}.", *calls[:TIMES])
                finding.brief = f"{who(calls[0])} responded to none of {len(calls)} {kind} requests"
                tally.fail(finding, *calls[:TIMES])
                break


def _between_restarts(run: Run, operations: list[Operation]) -> Iterator[list[Operation]]:
    """Yields the groups of calls to examine for a member that never answers one kind of request.

    `operations` share one kind and one member, and are the first group. For calls on keys and leases, those
    between each two restarts of the member form a further group.
    """
    yield operations
    if isinstance(operations[0].call, (Other, Compact)):
        return
    restarts = environment(run).restarts(str(operations[0].tags.get("member", ANY)))
    for _, life in groupby(operations, lambda call: bisect_left(restarts.starts, call.call_time_ns)):
        yield list(life)


def _given_up(operation: Operation) -> bool:
    return error_of(operation).get("code") in GIVEN_UP


def _gateway(
    kinds: Mapping[tuple[Any, str], Sequence[Operation]], known_to_be_on: Collection[str], tally: Tally
) -> None:
    serving = {
        member
        for (member, _), operations in kinds.items()
        if any(operation.is_ok and operation.tags.get("gateway") for operation in operations)
    }
    for (member, kind), operations in kinds.items():
        by_json = [each for each in operations if each.tags.get("gateway")]
        if member not in serving and member not in known_to_be_on:
            tally.saw("service", len(by_json), excuse="a JSON gateway that is off")
            continue
        unknown = [each for each in by_json if error_of(each).get("code") == "UNIMPLEMENTED"]
        tally.saw("service", len(by_json))
        if unknown and any(each.is_ok and not each.tags.get("gateway") for each in operations):
            text = f"{who(unknown[0])} knew no {kind}, which the same member serves over gRPC"
            fail(tally, "service", Code.NOT_OFFERED_BY_GATEWAY, text, unknown[0])
