"""Works out when a run's faults kept a process of the service under test from reaching any quorum of
members.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import combinations, pairwise
from typing import Final

from gauntlet.checkers.environment.effects import ANY, BACKEND, NEVER, UNNOTICED, Cause, Effect, causes_of
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.run import Fields, Run

_OF_CLIENTS: Final = {Effect.CLIENTS}
_OF_MEMBERS: Final = {Effect.RESTART, Effect.PAUSE, Effect.STALL, Effect.PARTITION, Effect.UNDECLARED}
_DISRUPTIVE: Final = {*_OF_CLIENTS, *_OF_MEMBERS, Effect.LAG}


def outage_words(faults: Sequence[Fields]) -> Iterator[str]:
    """Yields one clause for a summary, naming the longest fault that hit clients and the longest that hit a
    member. Yields nothing if no such fault took effect.
    """
    effective = (fault for fault in faults if (fault.get("evidence") or {}).get("took_effect"))
    causes = [cause for fault in effective for cause in causes_of(fault) if cause.end < NEVER]
    clauses = []
    for whose, effects in (("clients", _OF_CLIENTS), ("a member", _OF_MEMBERS)):
        if lengths := [(cause.end - cause.start, cause.fault) for cause in causes if cause.effect in effects]:
            length_ns, name = max(lengths)
            clauses.append(f"{length_ns / 1e9:.1f} s for {whose} by {name}")
    if clauses:
        yield f"longest outage: {' and '.join(clauses)}"


def unnoticed_silences(run: Run, name: str) -> Iterator[Span]:
    """Yields the time spans in which the named process of the service under test kept using silent
    connections, although new connections would have worked.
    """
    for fault in run.faults:
        if UNNOTICED in fault.get("measured", ()) and name in _subjects(fault):
            yield Span(fault["start_ns"], fault["end_ns"])


def without_quorum(run: Run, name: str) -> Windows:
    """Returns the time spans in which the named process of the service under test could not reach a majority
    of undisturbed members.
    """
    names = {process.name for process in run.processes.values()}
    causes = [
        _for_process(cause, name)
        for fault in run.faults
        if name in _subjects(fault) or names.isdisjoint(_subjects(fault))
        if UNNOTICED not in fault.get("measured", ())
        for cause in causes_of(fault)
        if cause.effect in _DISRUPTIVE
    ]
    members = ({header.member for header in run.headers} | {cause.member for cause in causes}) - {ANY}
    moments = sorted({moment for cause in causes for moment in (cause.start, cause.served)})
    causes.sort(key=lambda cause: -cause.start)
    spans: list[Span] = []
    in_force: list[Cause] = []
    for start, end in pairwise(moments):
        while causes and causes[-1].start <= start:
            in_force.append(causes.pop())
        in_force = [cause for cause in in_force if cause.served > start]
        if in_force and not _leave_a_quorum(in_force, members):
            spans.append(Span(start, end))
    return Windows(spans)


def _for_process(cause: Cause, name: str) -> Cause:
    """Returns a fault's effect as it appears to the named process of the service under test.

    A fault of the process itself cuts it off from every member. A member that has lost its backend serves no
    client, whichever other members it reaches.
    """
    if cause.member == name:
        return cause._replace(member=ANY)
    return cause._replace(peer=ANY) if cause.peer.startswith(BACKEND) else cause


def _subjects(fault: Fields) -> set[str]:
    """Returns the members and processes that the fault hit, or whose links it hit."""
    return {str(target).partition(">")[0] for target in fault.get("targets") or ()}


def _leave_a_quorum(causes: Sequence[Cause], members: Collection[str]) -> bool:
    return any(
        not any({cause.member, cause.peer} <= {ANY, *majority} for cause in causes)
        for majority in combinations(members, len(members) // 2 + 1)
    )
