"""Records an application's calls as history lines, by the rules of `gauntlet.workloads.client`.

A client in the history has one call in flight at a time. So a process gets as many client numbers at a member
as it has concurrent calls there, however many connections it uses.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import MethodInfo
from gauntlet.api.messages.plain import plain
from gauntlet.harness.application.connection_faults import Gate, Withheld
from gauntlet.workloads.client import HURRY, History, pending_of, reads_only

_CANCELLED: Final = RpcError(Code.CANCELLED, "the application cancelled the call")
_TIMED_OUT: Final = RpcError(Code.DEADLINE_EXCEEDED, "the application's deadline passed")


class Undecodable(Exception):
    """Raised if the relay cannot decode traffic. The message goes into the history, so it never quotes the
    traffic.
    """


@dataclass(slots=True)
class Caller:
    """The recording state for the calls of one application process to one member, until the process restarts.

    - `about`: the fields that identify the process and the member in each history line.
    - `logins`: the history fields for each auth token, shared by all callers.
    - `compactions`: the revisions of the compaction requests that have not been forwarded yet.
    """

    history: History
    about: dict[str, Any]
    new_client: Callable[[], int]
    logins: dict[str, dict[str, Any]]
    idle: list[int] = field(default_factory=list)
    compactions: list[int] = field(default_factory=list)
    gate: Gate = field(default_factory=Gate)

    def client(self) -> int:
        return self.idle.pop() if self.idle else self.new_client()

    def undecoded(self, reason: str) -> None:
        history = self.history
        history.write({"id": history.number(), **self.about, "at_ns": history.now(), "undecoded": reason})


class Call:
    """Records one RPC of an application in the history.

    It ends once, by `end` or `cancel`. Nothing is recorded if it ends before its first request.
    """

    def __init__(
        self, caller: Caller, method: MethodInfo, token: str, timeout: float | None, tags: dict[str, bool]
    ) -> None:
        """Prepares to record one RPC. `timeout` is the application's timeout for the call, in seconds."""
        self.method = method
        self._caller, self._history = caller, caller.history
        self._rpc = f"{method.service.rpartition('.')[2]}/{method.name}"
        self._line: dict[str, Any] = {**caller.about, "rpc": self._rpc, **tags}
        if token:
            if token not in caller.logins:
                caller.logins[token] = {"token": self._history.number()}
            self._line |= caller.logins[token]
        if timeout is not None and timeout < HURRY:
            self._line["hurried"] = True
        # The application's timer started before the request came here.
        self._deadline = None if timeout is None else self._history.now() + 0.9e9 * timeout
        self._request: Any = None
        self._response: Any = None

    def request(self, message: Any) -> None:
        """Records a request message. Must be called before the message is forwarded to the member."""
        fields, first = plain(message), self._request is None
        if not (first or self.method.client_streaming):
            raise Undecodable("a second request")
        self._request = message
        if notices := self._caller.gate.notices:
            notices(self._rpc, message)
        if self.method.unary:
            self._line = {"id": self._history.number(), "client": self._caller.client(), **self._line}
            self._line |= {"request": fields, "call_ns": self._history.now()}
            outcome = "failed" if reads_only(self._rpc, message) else "unknown"
            pending_of(self._history)[self._line["id"]] = {**self._line, "outcome": outcome}
            if self._rpc == "KV/Compact":
                self._caller.compactions.append(message.revision)
            return
        if first:
            self._line |= {"stream": self._history.number(), "client": self._caller.client()}
            self._caller.idle.append(self._line["client"])
        self._write("request", fields)

    def half_close(self) -> None:
        if self.method.client_streaming:
            self._line["half_closed"] = True

    def response(self, message: Any) -> None:
        if self._request is None or self._response is not None:
            raise Undecodable("a response without a request")
        if (withholds := self._caller.gate.withholds) and withholds(self._rpc, self._request, message):
            raise Withheld
        if not self.method.unary:
            self._write("response", plain(message))
            return
        self._response = message
        if self._rpc == "Auth/Authenticate":
            self._caller.logins[message.token] = {"user": self._request.name, "token": self._history.number()}

    def end(self, error: RpcError | None) -> None:
        """Records that the member ended the call, or that the connection to it was lost. `error` is None on
        success.
        """
        if self._request is None:
            return
        if not self.method.unary:
            self._write("ended", _status(error))
            return
        line = self._line
        line["return_ns"] = self._history.now()
        if error is None and self._response is not None:
            line |= {"outcome": "ok", "response": plain(self._response)}
        else:
            error = error or RpcError(Code.INTERNAL, "the call ended without a response")
            failed = error.definite or reads_only(self._rpc, self._request)
            line |= {"outcome": "failed" if failed else "unknown", "error": _status(error)}
        pending_of(self._history).pop(line["id"], None)
        self._history.write(line)
        self._caller.idle.append(line["client"])

    def cancel(self) -> None:
        """Records that the application cancelled the call, or that its deadline passed."""
        if self.method.unary:
            late = self._deadline is not None and self._history.now() >= self._deadline
            self.end(_TIMED_OUT if late else _CANCELLED)
        elif self._request is not None:
            self._write("closed", True)

    def _write(self, kind: str, value: object) -> None:
        history = self._history
        history.write({"id": history.number(), **self._line, "at_ns": history.now(), kind: value})


def _status(error: RpcError | None) -> dict[str, str]:
    return {"code": error.code.name, "message": error.message} if error else {"code": "OK", "message": ""}
