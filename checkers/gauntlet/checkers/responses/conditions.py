"""Decides which conditions (a restart, an alarm, a missing lease) may have held when a member responded.

A condition counts as possible unless the run's records rule it out.
"""

from __future__ import annotations

import json
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property
from itertools import chain
from typing import Any, Final

from gauntlet.checkers.auth.check import is_judged_here
from gauntlet.checkers.auth.refusals import caller_refusals, store_refusals
from gauntlet.checkers.auth.rights import rights_of
from gauntlet.checkers.cluster.refusals import may_be_a_learner, member_refusals
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.facts import with_changed_settings
from gauntlet.checkers.model.requests import txn_size
from gauntlet.checkers.run import Failure, Fields, Run, began_new
from gauntlet.checkers.timeline.alarms import alarms_of
from gauntlet.checkers.timeline.attempts import Attempt, may_get
from gauntlet.checkers.timeline.errors import Errors, too_deep
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.timeline.members import members_of
from gauntlet.checkers.timeline.restarts import Restarts
from porcupine.history import Operation

SETTLE: Final = 10_000_000_000  # ns for which an undeclared fault may still cause errors
ENVELOPE: Final = 256  # bytes that a member adds to a request, at most, besides the user's name
KEYS_OF_A_RECIPE: Final = 7  # how often the txn of `Mutex.tryAcquire` has the lock's name
LONGEST_NAME: Final = 32768  # bytes: a user or role is a key of the database

_OF_REVISIONS: Final = (c.COMPACTED, c.FUTURE_REVISION)

Wrong = Iterator[tuple[Code, Operation, str]]
"""The violations that a rule yields, each as (code, operation, text that says what is wrong in the
response).
"""


class Conditions:
    def __init__(self, run: Run) -> None:
        self.run = run
        self.restarts = Restarts(run)
        self.environment = environment(run)
        self._settings = self.environment.settings
        self._requests: dict[str, list[tuple[int, Fields]]] = defaultdict(list)
        for each in run.history:
            if isinstance(each.call, c.Other) and (each.is_ok or each.is_unknown):
                self._requests[each.call.rpc].append((each.call_time_ns, each.call.request))

    def requested(self, rpc: str, before: int, **fields: object) -> bool:
        """Returns whether a request to `rpc` with these field values may have taken effect by the time
        `before`.

        Later requests that undid it are ignored, because a lagging member may not have applied them.
        """
        return not began_new(self.run) or any(
            at <= before and all(request.get(name) == value for name, value in fields.items())
            for at, request in self._requests[rpc]
        )

    def stopped(self, member: str, call: int, back: int) -> str:
        """Returns why the member may have been stopping or starting between the times `call` and `back`, or
        "" if there is no reason.
        """
        windows = self.environment.windows
        cause = windows({Effect.RESTART}, member).cause(call, back)
        cause = cause or windows({Effect.UNDECLARED}).cause(call - SETTLE, back)
        if not cause and self._removed(member, back):
            if not began_new(self.run):
                return "what may have been done to that member outside the run"
            return "the removal of that member"
        return cause

    def _removed(self, member: str, before: int) -> bool:
        """Returns whether the member may have been removed from the cluster by the time `before`.

        The removal must name the ID that the member last reported. If it has reported none, any removal
        counts.
        """
        if not self.requested("Cluster/MemberRemove", before):
            return False
        shown = self._ids[member]
        place = bisect_left(shown, (before, 0))
        return not place or self.requested("Cluster/MemberRemove", before, ID=shown[place - 1][1])

    @cached_property
    def _ids(self) -> dict[str, list[tuple[int, int]]]:
        """The (time, member ID) pairs that each member reported in its response headers, by member name."""
        ids = defaultdict(list)
        for each in self.run.headers:
            if each.member_id:
                ids[each.member].append((each.back, each.member_id))
        return ids

    def interrupted(self, member: str, call: int, back: int) -> str:
        """Returns why the member may have been stopping or starting, or may have lost its leader or a
        connection, between the times `call` and `back`. Returns "" if there is no reason.
        """
        return self.stopped(member, call, back) or self.environment.interrupted(member, call, back)

    # ---- members ----

    @cached_property
    def listed(self) -> list[tuple[Operation, Fields]]:
        """Every entry of every member list in the history, paired with the operation that returned the
        list.
        """
        listings = members_of(self.run).listings
        return [(listing.operation, member) for listing in listings for member in listing.members.values()]

    @cached_property
    def first_seen(self) -> dict[int, int]:
        """The time at which each member ID first appeared in a response header or a member list."""
        return members_of(self.run).first_seen

    def learner(self, member: int, back: int) -> bool:
        """Returns whether the member with this ID may have joined as a learner. A voter never becomes a
        learner.

        A learner must have been requested before the ID was first seen, or by the time `back` if it never
        was.
        """
        return self.requested("Cluster/MemberAdd", self.first_seen.get(member, back), isLearner=True)

    def restarted(self, member: int, since: int, until: int) -> bool:
        return not self.run.private or bool(self.restarts.between(member, since, until))

    # ---- the errors of the model ----

    @cached_property
    def _errors(self) -> Errors:
        return Errors(self.run, known_store(self.run))

    def applies(self, error: c.Refused, failure: Failure) -> bool:
        call = failure.call
        if failure.rpc in ("KV/RangeStream", "Maintenance/HashKV") and error in _OF_REVISIONS:
            revision: int = failure.request.get("revision", 0)
            if error == c.COMPACTED and failure.rpc == "Maintenance/HashKV":
                # etcd's `hashByRev` serves the compacted revision itself, and the current one always.
                return 0 < revision < known_store(self.run).compactions.at_most(failure.back)
            if error == c.COMPACTED and (revision <= 0 or isinstance(call, c.Other)):
                # It fixes the current revision first, and a compaction can overtake it.
                return known_store(self.run).compactions.at_most(failure.back) >= revision
            call = c.Range(b"\0", revision=revision, serializable=True) if isinstance(call, c.Other) else call
        if error == c.LEASE_NOT_FOUND and failure.rpc in ("Lease/LeaseKeepAlive", "Lease/LeaseTimeToLive"):
            return True  # from one member's memory; the check `lease` has the rules
        if error == c.TOO_MANY_OPS and txn_size(call) <= self._accepted[failure.member][0]:
            return too_deep(call)
        return not isinstance(call, c.Other) and self._errors.possible(
            error, call, failure.called, failure.back
        )

    def lacks_its_lease(self, failure: Failure) -> bool:
        """Returns whether a failed lock or election request may have used a lease that did not exist.

        Always True for a request without a lease: the service then grants its own, which is not in the
        history.
        """
        owner = failure.request.get("leader", failure.request)
        lease = owner.get("lease", 0)
        key = c.data(owner.get("key", "")) or b"%s/%x" % (c.data(owner.get("name", "")), lease)
        put = c.Put(key, b"", lease)
        return not lease or self._errors.possible(c.LEASE_NOT_FOUND, put, failure.called, failure.back)

    def after_a_compaction(self, failure: Failure) -> bool:
        return known_store(self.run).compactions.at_most(failure.back) > 0

    # ---- limits and alarms ----

    @cached_property
    def _accepted(self) -> dict[Any, tuple[int, int]]:
        """For each member, the largest txn operation count and the most written bytes of any request that it
        served.
        """
        most: dict[Any, tuple[int, int]] = defaultdict(lambda: (0, 0))
        for each in self.run.history if self.run.knows_members else ():
            if isinstance(each.response, (c.PutAnswer, c.TxnAnswer)):
                operations, size = most[member := each.tags.get("member")]
                written = sum(len(put.key) + len(put.value) for put in puts(each.call))
                most[member] = max(operations, txn_size(each.call)), max(size, written)
        for member in with_changed_settings(self.run.facts):  # whose limits may have been lowered since
            most.pop(member, None)
        return most

    def too_large(self, failure: Failure) -> bool:
        at_most = len(json.dumps([failure.request, failure.tags.get("user")])) + ENVELOPE
        at_most += self.run.omitted.get(failure.id, 0)
        if failure.rpc.startswith(("Lock/", "Election/")):
            at_most *= KEYS_OF_A_RECIPE
        if failure.rpc.startswith("Auth/") and at_most > LONGEST_NAME:
            return True
        return at_most > max(self._settings.request_bytes, self._accepted[failure.member][1])

    def full(self, failure: Failure) -> bool:
        return self._raised("NOSPACE", failure)

    def corrupt(self, failure: Failure) -> bool:
        """Returns whether a CORRUPT alarm may have been active during the failed request.

        The `cluster` check judges whether members that compare their hashes were right to raise the alarm.
        """
        return self._raised("CORRUPT", failure)

    def _raised(self, alarm: str, failure: Failure) -> bool:
        window = Attempt.of_failure(failure).local_window(self.run)
        return alarms_of(self.run).any_raised(alarm, window).is_possible

    # ---- users and members ----

    def may_use_auth(self, failure: Failure) -> bool:
        """Returns whether authentication may have been on, as far as the member knew."""
        window = Attempt.of_failure(failure).local_window(self.run)
        return not self.run.private or rights_of(self.run).is_enabled(window).is_possible

    def by_rights(self, error: str, failure: Failure) -> bool:
        """Returns whether the users, roles and tokens at the time of the failed request can explain
        `error`.
        """
        run, attempt = self.run, Attempt.of_failure(failure)
        if not run.private:
            return True
        # A lock or an election waits on a watch stream that may have been opened with another caller's token.
        is_of_a_watch = failure.rpc.startswith(("Lock/", "Election/")) and failure.message.startswith(
            "rpc error: "
        )
        if is_of_a_watch or is_judged_here(attempt, error):
            return self.may_use_auth(failure)
        return may_get(error, chain(caller_refusals(run, attempt), store_refusals(run, attempt)))

    def by_members(self, error: str, failure: Failure) -> bool:
        """Returns whether the cluster's membership at the time of the failed request can explain `error`."""
        return not self.run.private or may_get(error, member_refusals(self.run, Attempt.of_failure(failure)))

    def as_a_learner(self, failure: Failure) -> bool:
        return not self.run.private or may_be_a_learner(self.run, Attempt.of_failure(failure))
