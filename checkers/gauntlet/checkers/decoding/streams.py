"""Decodes gRPC streams into operations: keep-alives, streamed ranges, election observations and snapshots."""

from __future__ import annotations

from collections import deque
from typing import Any

from gauntlet.checkers.decoding.lines import Decoded, failure_of, tags_of
from gauntlet.checkers.decoding.messages import range_of, range_response, revision_of
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import CARRIED, Fields
from porcupine.history import Operation, Outcome


class Stream:
    """The base class of the decoders of one gRPC stream. Used directly, for streams that no check examines,
    it ignores the messages.
    """

    def __init__(self, found: Decoded, first: Fields) -> None:
        self.found = found
        self.first = first

    def take(self, record: Fields, number: int) -> None: ...

    def owes(self) -> bool:
        """Returns whether the client is still waiting for a response on this stream."""
        return False

    def note_end(self, record: Fields) -> None:
        if record["ended"]["code"] != "OK" or self.owes():
            request = self.first.get("request", {})
            self.found.failures.append(failure_of(self.first, record, record["ended"], request))

    def end(self) -> None:
        """Finishes decoding the stream. It is called once the whole history has been read."""


class _Asking(Stream):
    """Decodes a stream whose requests are answered in order, into one operation per request."""

    def __init__(self, found: Decoded, first: Fields) -> None:
        super().__init__(found, first)
        self.asked: deque[Fields] = deque()
        self.over: Fields | None = None
        self.last = first

    def take(self, record: Fields, number: int) -> None:
        self.last = self.over or record
        if "request" in record:
            self.asked.append(record)
        elif "response" in record:
            self.answer(record)
        elif self.over is None:
            self.over = record

    def answer(self, record: Fields) -> None:
        raise NotImplementedError

    def add(
        self, asked: Fields, call: Any, outcome: Outcome, answer: Any, at: int | None, **more: Any
    ) -> None:
        over = {} if self.over is None or outcome is Outcome.OK else {"error": self.over.get("ended")}
        tags = {**tags_of(asked), **more, **{name: value for name, value in over.items() if value}}
        tags.pop(CARRIED, None)  # a call belongs to the epoch in which it ends
        if CARRIED in self.last:
            tags[CARRIED] = True
        client = f"{asked['client']}/{asked['stream']}"
        self.found.operations.append(
            Operation(client, call, asked["at_ns"], at, outcome, answer, asked["id"], tags)
        )


class KeepAlives(_Asking):
    def owes(self) -> bool:
        return bool(self.asked) and self.over is None

    def answer(self, record: Fields) -> None:
        if not self.asked:
            raise ValueError("a keep-alive response has no request")
        asked, response = self.asked.popleft(), record["response"]
        call = c.KeepAlive(asked["request"].get("ID", 0))
        answer = c.KeepAliveAnswer(revision_of(response), response.get("ID", 0), response.get("TTL", 0))
        self.add(asked, call, Outcome.OK, answer, record["at_ns"])

    def end(self) -> None:
        at = None if self.over is None else self.over["at_ns"]
        for asked in self.asked:
            self.add(asked, c.KeepAlive(asked["request"].get("ID", 0)), Outcome.UNKNOWN, None, at)


class RangeStream(_Asking):
    """Decodes a streamed range into one operation, whose response joins the pieces. All pieces come from one
    snapshot of the store.
    """

    def __init__(self, found: Decoded, first: Fields) -> None:
        super().__init__(found, first)
        self.pieces: list[Fields] = []

    def answer(self, record: Fields) -> None:
        self.pieces.append(record["response"].get("range_response", {}))

    def end(self) -> None:
        for asked in self.asked:
            call = range_of(asked["request"])
            ended = None if self.over is None else self.over.get("ended")
            at = None if self.over is None else self.over["at_ns"]
            if ended is None or ended["code"] != "OK":
                self.add(asked, call, Outcome.FAILED, None, at)
                continue
            headers = [piece["header"] for piece in self.pieces if "header" in piece]
            whole = {
                "header": headers[0] if headers else {},
                "kvs": [kv for piece in self.pieces for kv in piece.get("kvs", ())],
                "count": max((piece.get("count", 0) for piece in self.pieces), default=0),
                "more": any(piece.get("more", False) for piece in self.pieces),
            }
            sizes = tuple(len(piece.get("kvs", ())) for piece in self.pieces)
            self.add(asked, call, Outcome.OK, range_response(call, whole), at, pieces=sizes)


class Observed(Stream):
    """Decodes an election's Observe stream into one operation per response. The last operation has the time
    at which the stream ended as its tag `open_until`.
    """

    def __init__(self, found: Decoded, first: Fields) -> None:
        super().__init__(found, first)
        self.request: Fields = {}
        self._last: dict[str, Any] = {}  # the tags of its last message

    def owes(self) -> bool:
        return True

    def take(self, record: Fields, number: int) -> None:
        if "request" in record:
            self.request = {**record["request"], "observer": str(record["stream"])}
        elif "response" in record:
            at, client = record["at_ns"], f"{record['client']}/{record['stream']}"
            call, answer = c.Other(record["rpc"], self.request), record["response"]
            self._last = tags_of(record)
            self.found.operations.append(
                Operation(client, call, at, at, Outcome.OK, answer, record["id"], self._last)
            )
        else:
            self._last.setdefault("open_until", record["at_ns"])


class Snapshot(Stream):
    """Decodes a `Maintenance/Snapshot` stream that completed successfully into one operation, whose response
    lists all messages.
    """

    def __init__(self, found: Decoded, first: Fields) -> None:
        super().__init__(found, first)
        self.pieces: list[Fields] = []

    def take(self, record: Fields, number: int) -> None:
        if "response" in record:
            self.pieces.append(record["response"])
        elif "ended" in record and record["ended"]["code"] == "OK":
            first, client = self.first, f"{record['client']}/{record['stream']}"
            call = c.Other(first["rpc"], first["request"])
            answer: Any = {"messages": self.pieces}
            times = first["at_ns"], record["at_ns"]
            operation = Operation(client, call, *times, Outcome.OK, answer, first["id"], tags_of(record))
            self.found.operations.append(operation)
