"""Infers the cluster's possible membership at each time, with each member's peer URLs and its role as learner
or voter.

A member was there at the beginning, or comes from a MemberAdd or from a restore. Its ID is never used again.
A disaster recovery removes all members but the one that it keeps.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import Final, NamedTuple, cast

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import PROCESS, REBUILD, Fields, Run, began_new, error_of, once
from gauntlet.checkers.timeline.presence import (
    AT_ANY_TIME,
    BEGINNING,
    NEVER,
    UNKNOWN,
    Fact,
    Moment,
    Setting,
    Truth,
    Window,
    moment,
)
from porcupine.history import Operation

ADD: Final = "Cluster/MemberAdd"
REMOVE: Final = "Cluster/MemberRemove"
UPDATE: Final = "Cluster/MemberUpdate"
PROMOTE: Final = "Cluster/MemberPromote"
LIST: Final = "Cluster/MemberList"
NOT_A_LEARNER: Final = "can only promote a learner member"
NOT_READY: Final = f"{NOT_A_LEARNER} which is in sync"


class Member(NamedTuple):
    """What is known over time about one member ID: its presence, peer URLs and role. `is_started` means that
    it has published its name.
    """

    is_present: Fact
    peer_urls: Fact
    is_learner: Fact
    is_started: Fact

    def is_voter(self, window: Window) -> Truth:
        return self.is_present.holds(window) & ~self.is_learner.holds(window)


class Listing(NamedTuple):
    """The member list in one Cluster RPC response, by member ID. The list in the response to a membership
    change is linearizable.
    """

    operation: Operation
    members: dict[int, Fields]
    is_linearizable: bool


def urls_of(member: Fields) -> frozenset[str]:
    """Returns the member's peer URLs, stripped of surrounding spaces and in lower case, because etcd may
    normalize them that way.
    """
    return frozenset(url.strip().lower() for url in member.get("peerURLs", ()))


class Members:
    """What a run's history shows about the cluster's membership over time.

    `by_id` has every member that a response names. `requests` has the Cluster requests by RPC name, including
    rejected ones.
    """

    def __init__(self, run: Run) -> None:
        self._run = run
        self.requests: dict[str, list[tuple[Operation, Fields]]] = defaultdict(list)
        self.listings: list[Listing] = []
        self._added: dict[int, tuple[Moment, Fields]] = {}
        self._entries: dict[int, list[tuple[Listing, Fields]]] = defaultdict(list)
        for operation in run.history:
            if isinstance(operation.call, c.Other) and operation.call.rpc.startswith("Cluster/"):
                self._note(operation, operation.call)
        seen = [(header.back, header.member_id) for header in run.headers if header.member_id]
        self._responded = {number for _, number in seen}
        for number, entries in self._entries.items():
            seen += ((_returned(listing), number) for listing, _ in entries)
        self.first_seen = {number: at for at, number in sorted(seen, reverse=True)}
        """Maps each member ID to the time at which it first appeared in a response header or a member
        list.
        """
        self.lost_additions = [
            (moment(call), request) for call, request in self.requests[ADD] if call.is_unknown
        ]
        self.rebuilds = [
            operation
            for operation in run.objects
            if (operation.tags.get("object"), operation.tags.get("key")) == (PROCESS, REBUILD)
        ]
        self._shown = [listing for listing in self.listings if listing.is_linearizable and run.direct]
        self.by_id = {number: self._member(number) for number in (*self.first_seen, *self._added)}
        self.unnamed = self._member(-1)
        """A placeholder `Member` that represents any member whose ID appears in no response."""
        self._others: dict[int, Member] = {}

    def __getitem__(self, number: int) -> Member:
        if number not in self.by_id and number not in self._others:
            self._others[number] = self._member(number)
        return self.by_id.get(number) or self._others[number]

    def names_of(self, number: int) -> set[str]:
        """Returns the names under which the member was listed."""
        return {entry["name"] for _, entry in self._entries.get(number, ()) if entry.get("name")}

    def is_as_it_began(self, number: int) -> bool:
        """Returns whether the member with this ID is one of the cluster's initial members and still has its
        original peer URLs.
        """
        is_updated = any(self._changes(UPDATE, number))
        return number not in self._added and not is_updated and self._is_a_founder(number)

    def names_before(self, time: int) -> set[str]:
        """Returns the names of the members that had sent a response before `time`."""
        return {name for name, first in self._first_responses.items() if first < time}

    @cached_property
    def _first_responses(self) -> dict[str, int]:
        return {header.member: header.back for header in reversed(self._run.headers)}

    @cached_property
    def respelled_urls(self) -> set[str]:
        """The normalized peer URLs (see `urls_of`) that some request or member list spelled differently, with
        capitals or spaces.
        """
        messages = [request for rpc in (ADD, UPDATE) for _, request in self.requests[rpc]]
        messages += (entry for entries in self._entries.values() for _, entry in entries)
        urls = {url for message in messages for url in message.get("peerURLs", ())}
        return {url.strip().lower() for url in urls if url != url.strip().lower()}

    def _note(self, operation: Operation, call: c.Other) -> None:
        self.requests[call.rpc].append((operation, call.request))
        if not operation.is_ok:
            return
        response = cast(Fields, operation.response)
        members = {member.get("ID", 0): member for member in response.get("members", ())}
        listing = Listing(operation, members, call.rpc != LIST or bool(call.request.get("linearizable")))
        self.listings.append(listing)
        for number, member in members.items():
            self._entries[number].append((listing, member))
        if call.rpc == ADD:
            member = response.get("member", {})
            self._added[member.get("ID", 0)] = moment(operation), {**call.request, **member}

    def _changes(self, rpc: str, number: int) -> Iterator[tuple[Operation, Fields]]:
        """Yields the requests of `rpc` for the member ID `number` that may have taken effect, each with its
        operation.
        """
        for operation, request in self.requests[rpc]:
            if request.get("ID", 0) == number and (operation.is_ok or operation.is_unknown):
                yield operation, request

    def _member(self, number: int) -> Member:
        shown = [(moment(listing.operation), listing.members.get(number)) for listing in self._shown]
        entries = [(at, entry) for at, entry in shown if entry is not None]
        urls: list[Setting] = [
            (moment(call), urls_of(request)) for call, request in self._changes(UPDATE, number)
        ]
        urls += ((moment(rebuild), UNKNOWN) for rebuild in self.rebuilds)
        if not self._run.direct:
            urls.append((AT_ANY_TIME, UNKNOWN))
        added = self._added.get(number)
        return Member(
            self._presence(number, [(at, entry is not None) for at, entry in shown]),
            Fact(
                urls_of(added[1]) if added else UNKNOWN, urls, [(at, urls_of(entry)) for at, entry in entries]
            ),
            self._role(number, [(at, bool(entry.get("isLearner"))) for at, entry in entries]),
            Fact(False, [(AT_ANY_TIME, True)], [(at, True) for at, entry in entries if entry.get("name")]),
        )

    def _presence(self, number: int, shown: Iterable[Setting]) -> Fact:
        changes: list[Setting] = [(moment(removal), False) for removal, _ in self._changes(REMOVE, number)]
        first_seen = self.first_seen.get(number, NEVER)
        initial: object = False
        restores = [
            rebuild for rebuild in self.rebuilds if not rebuild.response and _is_before(rebuild, first_seen)
        ]
        if number in self._added:
            changes.append((self._added[number][0], True))
        elif restores and self._is_a_founder(number):
            changes.append((moment(restores[-1]), True))
        elif self._is_a_founder(number):
            initial = True
        else:
            initial = UNKNOWN
            changes += ((moment(restore), UNKNOWN) for restore in restores)
        if initial is not True and number not in self._added:
            additions = (at for at, _ in self.lost_additions if at.call <= first_seen)
            changes += ((at._replace(back=first_seen), True) for at in additions)
        for rebuild in self.rebuilds:
            if number != rebuild.response and not _is_before(rebuild, first_seen):
                changes.append((moment(rebuild), False))
        return Fact(initial, changes, shown)

    def _is_a_founder(self, number: int) -> bool:
        """Returns whether the member is known to be one of the cluster's initial members.

        A member from an unacknowledged MemberAdd is recognized by having a peer URL of that request, until it
        is updated.
        """
        if not began_new(self._run) or number not in self._entries:
            return False
        seen = self.first_seen[number]
        if any(at.call <= seen for at, _ in self.lost_additions) and any(self._changes(UPDATE, number)):
            return False
        earlier = (
            request for call, request in self.requests[ADD] if not call.is_ok and call.call_time_ns <= seen
        )
        urls = {url for request in earlier for url in urls_of(request)}
        return all(urls.isdisjoint(urls_of(entry)) for _, entry in self._entries[number])

    def _role(self, number: int, shown: Iterable[Setting]) -> Fact:
        """Returns a `Fact` for whether the member was a learner over time.

        A voter never becomes a learner. If a learner is listed as a voter without a promotion, the `cluster`
        check reports it, and the member lists are trusted from then on.
        """
        added = self._added.get(number)
        changes: list[Setting] = [(moment(promotion), False) for promotion in self.promotions(number)]
        voter = [
            _returned(listing)
            for listing, entry in self._entries.get(number, ())
            if not entry.get("isLearner")
        ]
        if voter and not any(at.call <= min(voter) for at, _ in changes):
            changes.append((Moment(BEGINNING.call, min(voter)), False))
        changes += ((moment(rebuild), UNKNOWN) for rebuild in self.rebuilds)
        if not self._run.direct:
            changes.append((AT_ANY_TIME, False))
        return Fact(bool(added[1].get("isLearner")) if added else UNKNOWN, changes, shown)

    def promotions(self, number: int) -> Iterator[Operation]:
        """Yields the MemberPromote calls for this member that may have taken effect.

        A follower retries the request at the leader, so an earlier try may succeed although the last was
        rejected. That requires a learner that has started.
        """
        entries = self._entries.get(number, ())
        has_started = number in self._responded or any(entry.get("clientURLs") for _, entry in entries)
        for promotion, _ in self._changes(PROMOTE, number):
            error = str(error_of(promotion).get("message"))
            is_listed_later = any(
                listing.operation.call_time_ns > promotion.call_time_ns for listing, _ in entries
            )
            is_refused = NOT_READY in error or (
                is_listed_later and error.endswith((NOT_A_LEARNER, "not found"))
            )
            if has_started or not is_refused:
                yield promotion


def _returned(listing: Listing) -> int:
    return listing.operation.return_time_ns or NEVER


def _is_before(rebuild: Operation, time: int) -> bool:
    return rebuild.call_time_ns < time


@once
def members_of(run: Run) -> Members:
    return Members(run)
