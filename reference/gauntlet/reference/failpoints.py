"""Runs the node with failpoints: named places in its code at which it can be made to crash or sleep.

    GOFAIL_HTTP=127.0.0.1:1234 python -m gauntlet.reference.failpoints FLAGS...

It is to `gauntlet-etcd` what a build with gofail is to etcd. The failpoints have the names of etcd's, and
they are armed in the same way, by GOFAIL_FAILPOINTS (`NAME=TERMS;NAME=TERMS`) or by HTTP:

    GET /               a line `NAME=TERMS` for each      PUT /NAME           arms it with the body
    GET /NAME           its terms                         PUT /failpoints     arms several
    GET /NAME/count     how often it has acted            DELETE /NAME        disarms it

Terms are tried in order, and the first whose conditions hold acts: `3*off->50.0%sleep(20)->panic` does
nothing three times; then it sleeps 20 ms or, with the same chance, crashes. Nothing in the node imports this
module.
"""

from __future__ import annotations

import os
import random
import re
import socket
import sys
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import wraps
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

from gauntlet.api.go_text import parse_duration
from gauntlet.reference.apply import StateMachine
from gauntlet.reference.driver import Driver
from gauntlet.reference.mvcc.compaction import CompactionJob
from gauntlet.reference.node import Node
from gauntlet.reference.server.database import MemberDatabase
from gauntlet.reference.server.disk import FileDisk
from gauntlet.reference.server.main import main
from gauntlet.reference.server.member import Member
from gauntlet.reference.services.lease import LeaseService
from gauntlet.reference.services.range_stream import RangeStream
from gauntlet.reference.services.watch import WatchStream

# A method, and the points before and behind it.
PLACES: Final = (
    (Driver, "_send", "raftBeforeLeaderSend", ""),
    (FileDisk, "save", "raftBeforeSave", "raftAfterSave"),
    (Driver, "_finish", "raftBeforeFollowerSend", ""),
    (Node, "persisted", "raftBeforeAdvance", ""),
    (FileDisk, "save_snapshot", "raftBeforeSaveSnap", "raftAfterSaveSnap"),
    (FileDisk, "release", "", "raftAfterWALRelease"),
    (MemberDatabase, "replace", "applyBeforeOpenSnapshot", "applyAfterOpenSnapshot"),
    (Node, "_install", "raftBeforeApplySnap", "raftAfterApplySnap"),
    (StateMachine, "apply", "beforeApplyOneEntryNormal", ""),
    (StateMachine, "apply_conf_change", "beforeApplyOneConfChange", ""),
    (MemberDatabase, "commit", "beforeCommit", "afterCommit"),
    (
        StateMachine,
        "_compaction",
        "compactBeforeCommitScheduledCompact",
        "compactAfterCommitScheduledCompact",
    ),
    (CompactionJob, "_advance", "compactBeforeCommitBatch", "compactAfterCommitBatch"),
    (MemberDatabase, "defragment", "defragBeforeCopy", ""),
    (Member, "_publish", "beforePublishing", ""),
    (WatchStream, "_deliver", "beforeSendWatchResponse", ""),
    (RangeStream, "_send_next", "beforeRangeStreamChunk", ""),
    (LeaseService, "local_renew", "beforeServeHTTPLeaseRenew", ""),
    (LeaseService, "local_time_to_live", "beforeLookupWhenLeaseTimeToLive", ""),
)
EXIT_PANIC: Final = 2  # as Go's

_TERM: Final = re.compile(
    r"(?P<conditions>(?:\d+\*|\d+\.\d*%)*)(?P<action>off|return|print|panic|sleep)"
    r'(?:\((?:"(?P<text>[^"]*)"|(?P<word>\w*))\))?'
)


@dataclass(slots=True)
class Term:
    conditions: list[int | float]  # times that are left, or a chance in percent
    action: str
    text: str
    seconds: float

    @classmethod
    def parse(cls, written: str) -> Term:
        found = _TERM.fullmatch(written)
        if found is None:
            raise ValueError(f"{written!r} is no term")
        conditions = re.findall(r"([\d.]+)([*%])", found["conditions"])
        text = found["text"] or found["word"] or ""
        return cls(
            [int(number) if sign == "*" else float(number) for number, sign in conditions],
            found["action"],
            text,
            parse_duration(f"{text}ms" if found["word"] else text) if found["action"] == "sleep" else 0.0,
        )

    def is_due(self) -> bool:
        for place, condition in enumerate(self.conditions):
            if isinstance(condition, float):
                if random.random() * 100 >= condition:
                    return False
            elif condition:
                self.conditions[place] -= 1
            else:
                return False
        return True


@dataclass(slots=True)
class Armed:
    written: str
    terms: list[Term]
    count: int = 0


@dataclass(slots=True)
class Failpoints:
    """The failpoints of this process, and the terms of the armed ones. Any thread may reach a failpoint."""

    names: list[str] = field(default_factory=list)
    armed: dict[str, Armed] = field(default_factory=dict)
    lock: threading.Lock = field(default_factory=threading.Lock)
    """The lock that is held while a failpoint fires, and while an HTTP request is answered.

    So a client that arms a panic gets its response before the process crashes.
    """

    def arm(self, wanted: Mapping[str, str]) -> None:
        """Arms each named failpoint with its gofail terms. Raises ValueError, and arms none, if any is
        invalid.
        """
        if unknown := wanted.keys() - set(self.names):
            raise ValueError(f"there is no failpoint {min(unknown)}")
        self.armed |= {
            name: Armed(terms, list(map(Term.parse, terms.split("->")))) for name, terms in wanted.items()
        }

    def around(self, method: Callable[..., Any], before: str, behind: str) -> Callable[..., Any]:
        self.names += filter(None, (before, behind))

        @wraps(method)
        def passing(*arguments: Any, **options: Any) -> Any:
            self._pass(before)
            result = method(*arguments, **options)
            self._pass(behind)
            return result

        return passing

    def _pass(self, name: str) -> None:
        if (armed := self.armed.get(name)) is None:
            return
        with self.lock:
            term = next((each for each in armed.terms if each.is_due()), None)
            if term is None:
                return
            armed.count += 1
            if term.action == "panic":
                os.write(2, f"panic: failpoint panic: {term.text or name}\n".encode())
                os._exit(EXIT_PANIC)
        if term.action == "print":
            print(f"failpoint print: {name}", flush=True)
        time.sleep(term.seconds)  # the point of `sleep`: whoever passes here is held up

    def answer(self, method: str, name: str, body: str) -> tuple[HTTPStatus, str]:
        """Handles a request for `/name` in gofail's HTTP API, and returns the status and the response
        body.
        """
        if method == "PUT":
            try:
                self.arm(several(body) if name == "failpoints" else {name: body})
            except ValueError as error:
                return HTTPStatus.BAD_REQUEST, f"{error}\n"
            return HTTPStatus.NO_CONTENT, ""
        if method == "GET" and not name:
            terms = {each: armed.written for each, armed in self.armed.items()}
            return HTTPStatus.OK, "".join(f"{each}={terms.get(each, '')}\n" for each in sorted(self.names))
        point = name.removesuffix("/count") if method == "GET" else name
        if point not in self.armed:
            there = point != name and point in self.names
            missing = HTTPStatus.INTERNAL_SERVER_ERROR if there else HTTPStatus.NOT_FOUND  # as gofail
            return missing if method == "GET" else HTTPStatus.BAD_REQUEST, f"{point} is not armed\n"
        if method == "DELETE":
            del self.armed[point]
            return HTTPStatus.NO_CONTENT, ""
        armed = self.armed[point]
        return HTTPStatus.OK, f"{armed.written}\n" if point == name else str(armed.count)


def several(written: str) -> dict[str, str]:
    """Parses `NAME=TERMS;NAME=TERMS` into a mapping from failpoint name to terms."""
    return {name: terms for name, _, terms in (each.partition("=") for each in written.split(";") if each)}


def serve(points: Failpoints, address: str) -> None:
    """Serves gofail's HTTP API in background threads, so it responds while the member sleeps at a
    failpoint.
    """

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode(errors="replace")
            with points.lock:
                status, text = points.answer(self.command, self.path[1:], body)
                self.send_response(status)
                self.end_headers()
                self.wfile.write(text.encode())
                self.request.shutdown(socket.SHUT_WR)

        do_GET = do_PUT = do_DELETE = answer

        def log_message(self, format: str, *args: Any) -> None:
            """Discards the HTTP access log, which does not belong in the member's log."""

    class Server(ThreadingHTTPServer):
        def handle_error(self, request: Any, client_address: Any) -> None:
            """Ignores errors in handling a request: a client that disconnected is not a bug of the member."""

    host, _, port = address.rpartition(":")
    threading.Thread(target=Server((host, int(port)), Handler).serve_forever, daemon=True).start()


def install(environment: Mapping[str, str]) -> None:
    points = Failpoints()
    for owner, method, before, behind in PLACES:
        setattr(owner, method, points.around(vars(owner)[method], before, behind))
    points.arm(several(environment.get("GOFAIL_FAILPOINTS", "")))
    if address := environment.get("GOFAIL_HTTP"):
        serve(points, address)


if __name__ == "__main__":
    try:
        install(os.environ)
    except (ValueError, OSError) as refusal:
        sys.exit(f"failpoints: {refusal}")
    sys.exit(main())
