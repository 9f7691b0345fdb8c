"""Decodes the history lines that belong to no stream: unary calls with their errors and headers, and
operations on objects.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field
from sys import intern
from typing import Any, Final

from gauntlet.checkers.decoding.line_types import check_types
from gauntlet.checkers.decoding.messages import DECODERS
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.watches import Watcher
from gauntlet.checkers.run import CARRIED, Failure, Fields, Header, Process, Undecoded
from porcupine.history import Operation, Outcome
from porcupine.jsonl import (
    operation_of,
    plain_call,
)


def failure_of(first: Fields, last: Fields, status: Fields, request: Fields) -> Failure:
    """Builds the `Failure` for a call or stream that ended with the error `status`. `first` and `last` are
    the history lines with which it began and ended.
    """
    rpc, called = first["rpc"], first.get("call_ns", first.get("at_ns"))
    known = DECODERS.get(rpc.removesuffix("Stream"))
    call = c.Other(rpc, request) if known is None else known[0](request)
    back = last.get("return_ns") or last.get("at_ns", called)
    said = status.get("code", ""), status.get("message", "")
    return Failure(
        last["id"], rpc, first.get("member", ""), called, back, *said, request, call, tags_of(first)
    )


def header_of(record: Fields, header: Fields, call: int, back: int) -> Header:
    get = header.get
    about = get("cluster_id", 0), get("member_id", 0), get("revision", 0), get("raft_term", 0)
    of_events = "events" in record["response"] or record["rpc"] == "Election/Observe"
    return Header(record["id"], record.get("member", ""), call, back, *about, of_events)


@dataclass(slots=True)
class Decoded:
    operations: list[Operation] = field(default_factory=list)
    watchers: list[Watcher] = field(default_factory=list)
    objects: list[Operation] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)
    processes: dict[Hashable, Process] = field(default_factory=dict)
    undecoded: list[Undecoded] = field(default_factory=list)

    def add_other(self, record: Fields) -> None:
        if "undecoded" in record:
            check_types(record)
            self.undecoded.append(
                Undecoded(record["member"], record["process"], record["at_ns"], record["undecoded"])
            )
        else:
            self.objects.append(_object(record))

    def add_process(self, record: Fields) -> None:
        process = self.processes[record["client"]] = Process(record["process"], record.get("life", 0))
        if "stream" in record:  # the client of its keep-alives
            self.processes[f"{record['client']}/{record['stream']}"] = process


def _object(record: Fields) -> Operation:
    operation = operation_of(record, plain_call)
    if not isinstance(operation.tags.get("object"), str):
        raise KeyError("object")
    return operation


_OUTCOMES: Final = {outcome.value: outcome for outcome in Outcome}


def call_of(record: Fields) -> Operation:
    rpc, outcome, called = record["rpc"], _OUTCOMES.get(record["outcome"]), record["call_ns"]
    if outcome is None:
        raise ValueError(f"outcome is {record['outcome']!r}, not one of {', '.join(_OUTCOMES)}")
    request = record["request"]
    known = DECODERS.get(rpc)
    call: Any = c.Other(intern(rpc), request) if known is None else known[0](request)
    response: Any = None
    if outcome is Outcome.OK:
        response = record["response"] if known is None else known[1](call, record["response"])
    elif outcome is Outcome.FAILED and known is not None:
        refused = c.Refused(str((record.get("error") or {}).get("message")))
        if refused in c.REFUSALS:
            outcome, response = Outcome.OK, refused
    return Operation(
        record["client"], call, called, record["return_ns"], outcome, response, record["id"], tags_of(record)
    )


_TAGS: Final = ("member", "user", "token", "error", "gateway", "websocket", "hurried", CARRIED)


def tags_of(record: Fields) -> dict[str, Any]:
    return {name: record[name] for name in _TAGS if record.get(name) is not None}
