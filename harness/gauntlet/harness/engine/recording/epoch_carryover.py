"""Carries over to a new epoch what its checks need from the earlier history, besides the store's keys.

- Calls that may still take effect, and revocations, which a late response can overtake. A revocation is left
  out if its ID was granted again, since the checks would take the new lease for the revoked one.
- Of each lease, the renewal that keeps it longest, and the last call that may have renewed it.
- The open streams, with each watcher's position, and an application's streams that have just ended.

All of this is carried as lines of the history. Leaving a lease out is always safe: the checks then treat it
as older than the history.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from gauntlet.checkers.lease.check import CHANGES
from gauntlet.checkers.run import PROCESS
from gauntlet.harness.engine.recording.stream_carryover import (
    Line,
    OpenStream,
    Renewals,
    open_stream,
    without_message,
)

SECOND: Final = 1_000_000_000
LINGER: Final = 60 * SECOND  # for which a call that was given up may take effect, once no fault holds it
OVERDUE: Final = 120 * SECOND  # for which a lease is followed after its deadline
LONGEST_TTL: Final = 3600  # seconds; the elections since a renewal have to be carried too
_GRANT, _REVOKE, _KEEP_ALIVE = "Lease/LeaseGrant", "Lease/LeaseRevoke", "Lease/LeaseKeepAlive"
_CALLER: Final = ("client", "member", "user", "process", "life")


class _Renewal(NamedTuple):
    called: int
    deadline: int
    lines: tuple[Line, ...]


class _Attempt(NamedTuple):
    called: int
    back: int
    line: Line


class Carry:
    """Collects the history lines that the next epoch's checks need: open calls, lease renewals and streams.

    `new_id` returns an unused line ID.
    """

    def __init__(self, new_id: Callable[[], int]) -> None:
        self._new_id = new_id
        self._calls: list[Line] = []
        self._renewals: dict[int, _Renewal] = {}  # by lease
        self._attempts: dict[int, _Attempt] = {}
        self._granted: dict[int, int] = {}  # by lease: when its last grant returned
        self._streams: dict[int, OpenStream] = {}
        self._broken: list[tuple[OpenStream, Line]] = []  # an application's watches, which it may resume
        self._members_changed = -LINGER  # when; that may renew all leases, or bring back old ones

    def note(self, line: Line) -> None:
        """Keeps what the next epoch may need from this line of the history. It is called for every line."""
        if "stream" in line:
            self._message(line)
        elif "rpc" in line:
            self._call(line, line["rpc"])
        elif line.get("object") == PROCESS:
            self._members_changed = line["return_ns"]

    def _call(self, line: Line, rpc: str) -> None:
        outcome = line["outcome"]
        if outcome == "unknown" or (outcome == "ok" and rpc == _REVOKE):
            self._calls.append(line)
        if rpc == _GRANT and outcome == "ok":
            self._renew(line["response"], line["call_ns"], line["return_ns"], line)
            self._granted[line["response"].get("ID", 0)] = line["return_ns"]
        elif rpc in CHANGES:
            self._members_changed = _back(line)
        elif rpc.startswith(("Lock/", "Election/")):
            request = line["request"]
            if lease := request.get("leader", request).get("lease"):
                self._attempts[lease] = _Attempt(line["call_ns"], _back(line), line)

    def _message(self, line: Line) -> None:
        number = line["stream"]
        if "ended" in line or "closed" in line:
            stream = self._streams.pop(number, None)
            if stream is not None and "process" in line and line["rpc"] == "Watch/Watch":
                self._broken.append((stream, line))
            for asked in stream.kept if isinstance(stream, Renewals) else ():
                self._attempts[asked["request"].get("ID", 0)] = _Attempt(asked["at_ns"], line["at_ns"], asked)
            return
        if (stream := self._streams.get(number)) is None:
            stream = self._streams[number] = open_stream(line)
        stream.take(line)
        if isinstance(stream, Renewals) and "response" in line and stream.kept:
            asked = stream.kept.popleft()
            self._renew(line["response"], asked["at_ns"], line["at_ns"], asked, line)

    def _renew(self, response: Line, called: int, back: int, *lines: Line) -> None:
        lease, ttl = response.get("ID", 0), response.get("TTL", 0)
        if ttl > LONGEST_TTL:
            self._renewals.pop(lease, None)
        elif ttl > 0:
            renewal = _Renewal(called, back + ttl * SECOND, lines)
            if renewal.deadline >= self._renewals.get(lease, renewal).deadline:
                self._renewals[lease] = renewal

    def forget(self, now: int, calm: int, leases: bool) -> int:
        """Drops the old calls, lease renewals and stream records that the next part (epoch) of a long run
        will not need for its checks. Returns the earliest time that is still relevant.

        `calm` is the start of the earliest recent fault, or else the present. `leases` says whether to keep
        lease renewals, which requires that all elections are known, because they extend leases.
        """
        for line in self._calls:
            if line["rpc"] in (_GRANT, _REVOKE):
                self._renewals.pop(line["request"].get("ID", 0), None)
        horizon = calm - LINGER
        self._calls = [line for line in self._calls if _back(line) >= horizon]
        oldest = min([horizon, *(line["call_ns"] for line in self._calls)])
        self._granted = {lease: back for lease, back in self._granted.items() if back >= oldest}
        self._renewals = {
            lease: each
            for lease, each in self._renewals.items()
            if leases and each.deadline + OVERDUE > now and each.called > self._members_changed + LINGER // 6
        }
        self._attempts = {
            lease: each
            for lease, each in self._attempts.items()
            if each.back + LINGER > (self._renewals[lease].called if lease in self._renewals else now)
        }
        self._broken = [(stream, end) for stream, end in self._broken if end["at_ns"] >= horizon]
        for stream in self._streams.values():
            stream.forget(horizon)
        return min([horizon, *(each.called - LINGER for each in self._renewals.values())])

    def _revokes_an_earlier_lease(self, line: Line) -> bool:
        """Returns whether this history line is a successful lease revocation after which the same lease ID
        may have been granted again. If so, it must not be taken for a revocation of the new lease.
        """
        if line["rpc"] != _REVOKE or line["outcome"] != "ok":
            return False
        granted = self._granted.get(line["request"].get("ID", 0))
        return granted is not None and granted > line["call_ns"]

    def lines(self) -> Iterator[Line]:
        yield from (line for line in self._calls if not self._revokes_an_earlier_lease(line))
        for renewal in self._renewals.values():  # a keep-alive gets a stream of its own
            own = {"stream": self._new_id()} if len(renewal.lines) > 1 else {}
            yield from ({**line, **own} for line in renewal.lines)
        for lease, (called, back, line) in self._attempts.items():
            about = {name: line[name] for name in _CALLER if name in line}
            about |= {"rpc": _KEEP_ALIVE, "stream": self._new_id()}
            yield {"id": self._new_id(), **about, "at_ns": called, "request": {"ID": lease}}
            yield {"id": self._new_id(), **about, "at_ns": back, "closed": True}
        for stream, end in self._broken:
            yield from (*stream.lines(), end)
        for stream in self._streams.values():
            yield from stream.lines()

    def closings(self, now: int) -> Iterator[Line]:
        """Yields a history line for each open gRPC stream, which records it as closed by its client at
        `now`.
        """
        for stream in self._streams.values():
            yield {**without_message(stream.first), "id": self._new_id(), "at_ns": now, "closed": True}


def _back(line: Line) -> int:
    return int(line["return_ns"] or line["call_ns"])
