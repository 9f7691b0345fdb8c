"""Lines of a run's history, as the recording client writes them, for tests that need a few by hand.

run_of(
    call("KV/Put", 0.0, {"key": "a", "value": "1"}, answer(2)),
    watcher({"key": "a"}, (0.1, {"created": True}), (0.5, {"events": [...]})),
)
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from itertools import count
from typing import Any

from gauntlet.checkers.history import Run, read

SECOND = 1_000_000_000
Line = dict[str, Any]

_streams = count(1)


def message(**fields: Any) -> Line:
    """Fields of a message: as on the wire, those with a zero value are left out."""
    return {name: value for name, value in fields.items() if value or isinstance(value, dict)}


def answer(revision: int, **fields: Any) -> Line:
    return {"header": {"revision": revision}, **message(**fields)}


def call(
    rpc: str,
    at: float,
    request: Line,
    response: Line | None = None,
    *,
    took: float = 0.1,
    client: Any = None,
    error: str | None = None,
    outcome: str | None = None,
) -> Line:
    """A unary call from `at` (s) on. One without an answer is refused with `error`, or of unknown outcome."""
    called = round(at * SECOND)
    line = {
        "client": f"{rpc} {at}" if client is None else client,
        "member": "m1",
        "rpc": rpc,
        "request": request,
        "call_ns": called,
        "return_ns": called + round(took * SECOND),
        "outcome": outcome or ("ok" if response is not None else "failed" if error else "unknown"),
    }
    if response is not None:
        line["response"] = response
    else:
        line["error"] = {"code": "UNKNOWN", "message": error or "no answer"}
    return line


def stream(rpc: str, *messages: tuple[float, str, Any], client: Any = None) -> list[Line]:
    """Messages are (s, "request", "response", "ended" or "closed", its content)."""
    number = next(_streams)
    who = {"stream": number, "client": f"s{number}" if client is None else client, "member": "m1", "rpc": rpc}
    return [{**who, "at_ns": round(at * SECOND), kind: content} for at, kind, content in messages]


def watcher(request: Line, *answers: tuple[float, Line], client: Any = None) -> list[Line]:
    """A watch that is asked for at 0 s, and what it was told."""
    told = [(at, "response", each) for at, each in answers]
    return stream("Watch/Watch", (0.0, "request", {"create_request": request}), *told, client=client)


def kv(key: str, value: str, mod: int, create: int, version: int, lease: int = 0) -> Line:
    return message(
        key=key, value=value, mod_revision=mod, create_revision=create, version=version, lease=lease
    )


def fault(effect: str, target: str, start: float, end: float) -> Line:
    """The record of a fault with one declared effect on a member or a link."""
    times = {"start_ns": round(start * SECOND), "end_ns": round(end * SECOND)}
    return {"name": effect, "effects": [effect], "targets": [target], **times}


def in_order(lines: Iterable[Line | list[Line]]) -> list[str]:
    """The lines as they stand in a file: numbered, in the order in which things ended."""
    flat = [line for each in lines for line in (each if isinstance(each, list) else [each])]
    flat.sort(key=lambda line: line["return_ns"] if "return_ns" in line else line["at_ns"])
    return [json.dumps({"id": number, **line}) for number, line in enumerate(flat)]


def run_of(*lines: Line | list[Line]) -> Run:
    return read(in_order(lines))
