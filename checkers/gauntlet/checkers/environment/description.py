"""Answers the checks' questions about a run's settings, faults and leaders. No rule reads a fault's record or
a command-line flag itself.

A method that looks for an excuse returns the cause in a few words, or an empty string if there is no excuse.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from gauntlet.checkers.environment.effects import ANY, BACKEND, Cause, Effect, causes_of
from gauntlet.checkers.environment.leadership import Leadership
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.facts import (
    DEFAULT_MAX_LEARNERS,
    DEFAULT_QUOTA,
    DEFAULT_TOKEN_SECONDS,
    Facts,
    MemberFacts,
)
from gauntlet.checkers.run import CARRIED, UNLIMITED, Run, current_facts

SECOND: Final = 1_000_000_000
ELECTION_MS: Final = 1000  # etcd's default
LONGEST_ELECTION_MS: Final = 50_000  # that it accepts
RECONNECT: Final = SECOND  # after a fault, until its connections are new
SETTLED: Final = 2 * SECOND  # the same after an undeclared one

HOLDS: Final = frozenset({Effect.RESTART, Effect.PAUSE, Effect.STALL, Effect.LAG})
"""The fault effects that delay a member's work."""
DEPOSES: Final = frozenset({Effect.RESTART, Effect.PAUSE, Effect.STALL, Effect.PARTITION, Effect.MEMBERSHIP})


@dataclass(frozen=True, slots=True)
class Settings:
    """The members' settings that the checks depend on. If the members are configured outside Gauntlet, each
    setting is the most extreme that etcd allows.
    """

    election_ms: int | None
    """The longest election timeout of a member; None if it is unknown."""
    request_bytes: int
    """The largest request size, in bytes, that every member accepts."""
    quota_bytes: int
    compares_hashes: bool
    """Whether any member may compare hashes with the others, and so raise the alarm CORRUPT itself."""
    certificates: bool
    """Whether any member may authenticate a user by the client's TLS certificate."""
    gateways: Collection[str]
    """The members that are known to have a JSON gateway."""
    token_ns: int
    """The minimum lifetime of an auth token, in ns. A signed token's expiry is rounded down to a second."""
    learners: tuple[int, int]
    """The lower and upper bound on the number of learners that the members' settings allow."""
    strict_reconfig_check: bool | None
    """Whether any member runs with `--strict-reconfig-check`, or None if that is unknown for some member."""

    @classmethod
    def of(cls, run: Run) -> Settings:
        facts = current_facts(run) or _facts_from_flags(run)
        election_ms = run.election_ms or run.limit("election-timeout", ELECTION_MS)[1]
        return cls(
            None if election_ms == UNLIMITED else election_ms,
            run.limit("max-request-bytes", run.model.max_request_bytes)[0],
            run.limit("quota-backend-bytes", DEFAULT_QUOTA)[0],
            facts.may_be_on("corruption_checks"),
            facts.may_be_on("client_cert_auth"),
            {name for name, member in facts.members.items() if member.gateway},
            (facts.bounds("token_seconds")[0] - 1) * SECOND,
            facts.bounds("max_learners"),
            None if facts.is_unknown("strict_reconfig_check") else facts.may_be_on("strict_reconfig_check"),
        )


def _facts_from_flags(run: Run) -> Facts:
    """Derives some of the members' settings from the flags of a `Run` that was constructed by hand. A setting
    that any flag mentions counts as unknown.
    """
    names = {ANY, *(header.member for header in run.headers)}
    if run.flags is None:
        return Facts(dict.fromkeys(names, MemberFacts(corruption_checks=None, client_cert_auth=None)))
    flags = " ".join(run.flags).lower()
    member = MemberFacts(
        corruption_checks=None if re.search("corrupt|hash", flags) else False,
        client_cert_auth=None if re.search("client.cert.auth", flags) else False,
        gateway=None if re.search("grpc.gateway|client.http.urls", flags) else True,
        token_seconds=None if re.search("ttl", flags) else DEFAULT_TOKEN_SECONDS,
        max_learners=None if re.search("max.learners", flags) else DEFAULT_MAX_LEARNERS,
    )
    return Facts(dict.fromkeys(names, member))


class Environment:
    def __init__(self, run: Run) -> None:
        self.settings = Settings.of(run)
        self.leadership = Leadership(run)
        self.causes = [cause for record in run.faults for cause in causes_of(record)]
        self.stalls = [
            Cause(Effect.STALL, member, start, end, end, "a stall", exact=False)
            for member, start, end in run.stalls
        ]
        """The periods in which a member was unresponsive although no fault had stopped it.

        They excuse no violation, but can be the circumstances of a known bug.
        """
        self.own_faults = sum(CARRIED not in record for record in run.faults)
        """The number of the run's faults, not counting those carried over from other epochs of a long run."""
        self._knows_members = run.knows_members
        self._windows: dict[tuple[frozenset[Effect], str], Windows] = {}
        self._interruptions: dict[str, Windows] = {}
        self._restarts: dict[str, Windows] = {}
        self._backend_faults: dict[str, Windows] = {}

    def of(self, effects: Collection[Effect], member: str = ANY) -> Iterator[Cause]:
        """Yields the `Cause` of each fault that had one of these effects on the member. Behind a load
        balancer the member cannot be identified, so faults on any member match.
        """
        for cause in self.causes:
            if cause.effect in effects and (cause.hits(member) or not self._knows_members):
                yield cause

    def windows(self, effects: Iterable[Effect], member: str = ANY) -> Windows:
        """Returns the time spans of the faults with one of these effects on the member, each from the fault's
        start until the cluster had recovered.
        """
        if (key := (frozenset(effects), member)) not in self._windows:
            self._windows[key] = Windows(Span(each.start, each.served, str(each)) for each in self.of(*key))
        return self._windows[key]

    def restarts(self, member: str) -> Windows:
        """Returns the time spans in which the member may have been restarted. A fault that does not declare
        its effects may restart members other than its targets.
        """
        if member not in self._restarts:
            undeclared = (cause for cause in self.of({Effect.RESTART}) if not cause.declared)
            causes = {*self.of({Effect.RESTART}, member), *undeclared}
            self._restarts[member] = Windows(Span(cause.start, cause.served, str(cause)) for cause in causes)
        return self._restarts[member]

    def interrupted(self, member: str, start: int, end: int) -> str:
        """Returns why a call to the member may have been lost or refused although other calls were served
        around it, or "" if there is no such reason.

        The reason is an election, or a fault of the member, of its leader, of the link between them, or of
        its link to a backend.
        """
        if cause := self._interruptions_of(member).cause(start, end):
            return cause
        elected = self.leadership.changes.cause(start - RECONNECT, end)
        return "" if elected and self.leadership.is_current(member, start, end) else elected

    def _interruptions_of(self, member: str) -> Windows:
        if member not in self._interruptions:
            own = [
                *self.of({*HOLDS, Effect.CLIENTS, Effect.MEMBERSHIP}, member),
                *self.of({Effect.UNDECLARED}),
                *self._of_backend_links(member),
            ]
            spans = list(map(_until_reconnected, own))
            for cause in self.of(HOLDS - {Effect.LAG}):
                spans += self.leadership.while_leading(cause.member, _until_reconnected(cause))
            for link in self.of({Effect.PARTITION}, member):
                spans += self.leadership.while_leading(link.peer, _until_reconnected(link))
            self._interruptions[member] = Windows(spans)
        return self._interruptions[member]

    def without_its_backend(self, member: str, start: int, end: int) -> str:
        """Returns the fault because of which the member may have passed on errors from its database or object
        store between `start` and `end`, or "" if there is none.
        """
        if member not in self._backend_faults:
            self._backend_faults[member] = Windows(map(_until_reconnected, self._of_backend_links(member)))
        return self._backend_faults[member].cause(start, end)

    def _of_backend_links(self, member: str) -> Iterator[Cause]:
        return (cause for cause in self.of({Effect.PARTITION}, member) if cause.peer.startswith(BACKEND))

    def behind(self, member: str, start: int, end: int) -> str:
        """Returns the fault because of which the member may have lagged behind the others in applying entries
        between `start` and `end`, or "" if there is none.
        """
        effects = {*HOLDS, Effect.PARTITION, Effect.MEMBERSHIP, Effect.UNDECLARED}
        return self.windows(effects, member).cause(start, end)

    def stale_leader(self, member: str, call: int, back: int, settle: int) -> str:
        """Returns why the member's response may have come from the memory of a leader that was deposed or not
        yet up to date, or "" if there is no such reason.

        `call` and `back` are the times of the request and the response. `settle` is how many ns that state
        can last after a fault or an election.
        """
        since = call - settle
        if cause := self._undeclared_deposals.cause(since, back):
            return cause
        if self.leadership.is_current(member, call, back):
            return ""
        return self.leadership.changes.cause(since, back) or self._deposals.cause(since, back)

    @cached_property
    def _undeclared_deposals(self) -> Windows:
        causes = self.of({Effect.UNDECLARED})
        return Windows(Span(each.start, each.served, str(each)) for each in causes if each.deposes)

    @cached_property
    def _deposals(self) -> Windows:
        """The time spans of declared faults that may have cost the leader its in-memory state. A restart of
        the leader does so without any election; other faults count only if an election may have happened.
        """
        leadership, spans = self.leadership, []
        for cause in (each for each in self.of(DEPOSES) if each.declared):
            span = Span(cause.start, cause.served, str(cause))
            elected = not leadership.observed or leadership.changes.touches(span.start, span.end)
            if elected or (cause.effect is Effect.RESTART and leadership.while_leading(cause.member, span)):
                spans.append(span)
        return Windows(spans)

    @cached_property
    def requests_delayed(self) -> Windows:
        """The time spans in which a request may be delayed on its way to the leader. Each fault's span is
        extended by its own duration, because TCP backs off for as long again as its packets were lost.
        """
        spans = [Span(cause.start, cause.served + cause.end - cause.start) for cause in self.causes]
        return Windows([*spans, *self.leadership.elections])

    @cached_property
    def leader_delays(self) -> Windows:
        """The time spans in which the leader may be late with its own work, because a fault delays it or may
        keep it from committing.
        """
        spans: list[Span] = []
        for cause in self.of({*HOLDS, Effect.CLOCK}):
            spans += self.leadership.while_leading(cause.member, Span(cause.start, cause.end, str(cause)))
        for span in {Span(each.start, each.served, each.fault) for each in self.of(DEPOSES)}:
            spans += (Span(*gap, span.cause) for gap in self.leadership.without_progress(*span[:2]))
        return Windows(spans)


def _until_reconnected(cause: Cause) -> Span:
    if cause.effect is Effect.UNDECLARED:
        return Span(cause.start - SETTLED, cause.served + SETTLED, str(cause))
    # The client of a database waits for seconds before it dials again.
    if cause.effect in (Effect.RESTART, Effect.MEMBERSHIP) or cause.peer.startswith(BACKEND):
        return Span(cause.start, min(cause.served, cause.end + SETTLED) + RECONNECT, str(cause))
    return Span(cause.start, cause.end + RECONNECT, str(cause))


def environment(run: Run) -> Environment:
    """Returns the run's `Environment`: its settings, fault effects and leaders. The result is cached, and
    rebuilt if the data that it is built from changes.
    """
    setup = (run.facts, run.flags, run.election_ms, run.knows_members)
    source = (list(run.faults), run.leader_changes, run.leaders, run.stalls, setup)
    if run.derived.get(Settings) != source:
        run.derived[Settings], run.derived[Environment] = source, Environment(run)
    built: Environment = run.derived[Environment]
    return built
