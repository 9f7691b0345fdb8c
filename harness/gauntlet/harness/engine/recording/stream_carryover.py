"""Keeps, for a stream that is open when an epoch ends, the few lines that the next epoch needs to check
it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

Line = Mapping[str, Any]
_ALL_WATCHERS: Final = -1  # as a watch ID
_OF_A_MESSAGE: Final = ("request", "response")


def open_stream(first: Line) -> OpenStream:
    return _KINDS.get(first["rpc"], OpenStream)(first)


def without_message(line: Line) -> dict[str, Any]:
    return {name: value for name, value in line.items() if name not in _OF_A_MESSAGE}


class OpenStream:
    """The history lines of an open stream that are carried over to the next epoch.

    This base class is for short-lived streams, and keeps all lines.
    """

    def __init__(self, first: Line) -> None:
        self.first = first
        self.kept: deque[Line] = deque()

    def take(self, line: Line) -> None:
        self.kept.append(line)

    def forget(self, before: int) -> None:
        """Drops the records of anything that ended before the time `before`."""

    def lines(self) -> Iterator[Line]:
        yield {**self.first, "opened": True}
        yield from self.kept


class Renewals(OpenStream):
    """The unanswered requests of an open lease keep-alive stream, kept for checking a long run's next part
    (epoch).

    Its owner, `Carry`, removes the requests that get a response.
    """

    def take(self, line: Line) -> None:
        if "request" in line:
            self.kept.append(line)


class _Observer(OpenStream):
    """The request and the last response of an open Election/Observe stream, kept for checking the next part
    (epoch) of a long run.
    """

    def take(self, line: Line) -> None:
        if len(self.kept) > 1:
            self.kept.pop()
        self.kept.append(line)


class _Snapshot(OpenStream):
    """An open snapshot download, of which nothing is carried into a long run's next part (epoch): it is too
    large.

    So it is checked only if it ends in the epoch in which it began.
    """

    def take(self, line: Line) -> None:
        pass

    def lines(self) -> Iterator[Line]:
        return iter(())


@dataclass(slots=True)
class _Watcher:
    """The history lines that describe one watcher's current position.

    `events` has the fragments of its last response with events, and `progress` the last notification since.
    """

    request: Line
    created: Line
    events: list[Line] = field(default_factory=list)
    progress: Line | None = None
    canceled: Line | None = None

    def take(self, line: Line) -> None:
        response = line["response"]
        if response.get("canceled"):
            self.canceled = self.canceled or line
        elif self.canceled:
            return
        elif not response.get("events"):
            self.progress = line
        elif self.events and self.events[-1]["response"].get("fragment"):
            self.events.append(line)
        else:
            self.events, self.progress = [line], None

    def lines(self) -> Iterator[Line]:
        """Yields the watcher's history lines, as if it had been created at the revision of its last
        events.
        """
        request = self.request
        if self.events:
            revision = self.events[0]["response"]["events"][0].get("kv", {}).get("mod_revision", 0)
            create = {**request["request"]["create_request"], "start_revision": revision}
            request = {**request, "request": {"create_request": create}}
        yield from filter(None, (request, self.created, *self.events, self.progress, self.canceled))


class _Watches(OpenStream):
    """The history lines of an open watch stream that are needed to check it in the next part (epoch) of a
    long run.

    It tracks the stream's watchers. `kept` holds the create requests that have no response yet.
    """

    def __init__(self, first: Line) -> None:
        super().__init__(first)
        self._watchers: dict[int, _Watcher] = {}  # by ID; the last that had it
        self._cancels: dict[int, Line] = {}
        self._other_request: Line | None = None

    def take(self, line: Line) -> None:
        if "request" not in line:
            self._respond(line, line["response"])
        elif "create_request" in line["request"]:
            self.kept.append(line)
        else:
            self._other_request = line
            if (cancel := line["request"].get("cancel_request")) is not None:
                self._cancels[cancel.get("watch_id", 0)] = line

    def _respond(self, line: Line, response: Line) -> None:
        number = response.get("watch_id", 0)
        if response.get("created"):
            if self.kept and (request := self.kept.popleft()) and not response.get("canceled"):
                self._watchers[number] = _Watcher(request, line)
                if self._cancels.get(number, line)["id"] < request["id"]:
                    del self._cancels[number]
        elif number in self._watchers:
            self._watchers[number].take(line)
        elif number == _ALL_WATCHERS and not (response.get("events") or response.get("canceled")):
            for own, watcher in self._watchers.items():
                watcher.take({**line, "response": {**response, "watch_id": own}})

    def forget(self, before: int) -> None:
        self._cancels = {number: line for number, line in self._cancels.items() if line["at_ns"] >= before}
        for number, watcher in list(self._watchers.items()):
            if watcher.canceled and watcher.canceled["at_ns"] < before:
                del self._watchers[number]

    def lines(self) -> Iterator[Line]:
        opened, *asked = super().lines()
        yield opened
        if (
            self._other_request
        ):  # after either kind, a watcher may get a notification that it is not meant for
            yield {**self._other_request, "request": {"progress_request": {}}}
        for watcher in self._watchers.values():
            yield from watcher.lines()
        yield from asked
        yield from self._cancels.values()


_KINDS: Final[Mapping[str, type[OpenStream]]] = {
    "Lease/LeaseKeepAlive": Renewals,
    "Election/Observe": _Observer,
    "Maintenance/Snapshot": _Snapshot,
    "Watch/Watch": _Watches,
}
