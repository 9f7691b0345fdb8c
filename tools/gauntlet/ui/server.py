"""The page's HTTP server: the files of static/, and `POST /api/NAME` with JSON both ways.

The body of a call holds the named arguments of its function in CALLS, and `readable` (see auth.py). etcd's
token comes in the Authorization header. Ids and revisions are strings, because JavaScript rounds integers
above 2**53. A failure is `{"error": text}`, with `login` if logging in would help and `definite` if nothing
was changed. `/api/watch` answers with one line of JSON for each message.
"""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Awaitable, Callable, Collection
from importlib.resources import files
from pathlib import Path
from ssl import SSLContext
from typing import Protocol, Self

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.wire.http_types import HttpRequest, HttpResponder
from gauntlet.api.wire.server import Server
from gauntlet.ui import auth, changes, guard, kv, leases, members, tree
from gauntlet.ui.client import Client, Cluster, Json, unavailable
from gauntlet.ui.keys import ALL_KEYS, KeyRange, unescape

CALLS: dict[str, Callable[..., Awaitable[Json]]] = {
    "login": auth.login,
    "permissions": auth.permissions,
    "children": tree.children,
    "get": kv.get,
    "history": kv.history,
    "put": kv.put,
    "delete": kv.delete,
    "leases": leases.leases,
    "members": members.members,
}
BODY_BYTES = 16 << 20
BACKLOG_BYTES = 4 << 20  # a browser that is further behind on its watch is cut off, and resumes by itself
_TYPES = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}


class Run(Protocol):
    """A test run whose progress the web UI shows. It is accessed from the HTTP server's thread."""

    report: Path | None

    def progress(self, since: int) -> Json:
        """Returns the run's progress data for static/run.js to draw, omitting the first `since` samples."""


class PageServer:
    """The web UI's HTTP server, which serves at `url` in its own thread for the duration of a `with` block.

    Entering the block raises OSError if the server cannot listen. `cluster.connect` sets the endpoints to
    show, and may be called at any time.
    """

    def __init__(
        self,
        listen: str,
        *,
        tls: SSLContext | None = None,
        hosts: Collection[str] = (),
        read_only: bool = False,
        run: Run | None = None,
    ) -> None:
        """Prepares a server on `listen` (HOST:PORT).

        `hosts` are further host names that browsers may use for it. With `run`, the cluster is always
        read-only, since a write would falsify the run's history.
        """
        self.url = f"{'https' if tls else 'http'}://{listen}"
        self.cluster = Cluster(read_only=read_only or run is not None, discover=run is None)
        self._tls = tls
        self._hosts = {name.lower() for name in (listen.rpartition(":")[0], *hosts) if name}
        self._run = run
        self._files = {f"/{each.name}": each for each in (files(__package__) / "static").iterdir()}
        self._files["/"] = self._files["/index.html"]
        self._server = Server({}, self._handle)
        self._tasks: set[asyncio.Task[None]] = set()

    def __enter__(self) -> Self:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="page", daemon=True)
        self._thread.start()
        try:
            listening = self._server.listen(self.url, self._tls)
            self.url = asyncio.run_coroutine_threadsafe(listening, self._loop).result()
        except BaseException:  # Ctrl-C too: the thread has to end
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        asyncio.run_coroutine_threadsafe(self._close(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _close(self) -> None:
        await self._server.close()
        await self.cluster.close()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _handle(self, request: HttpRequest, responder: HttpResponder) -> None:
        def start(body: bytes) -> None:
            task = self._loop.create_task(self._answer(request, body, responder))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

            def cancel() -> None:
                task.cancel()

            responder.on_close(cancel)

        if not guard.known_host(request.headers.get("host", ""), self._hosts):
            _finish(responder, 403, {"error": "unknown host name; --allow-host adds one"})
        elif request.method in ("GET", "HEAD"):
            self._send_file(request.path, responder)
        elif request.method == "POST" and guard.from_our_page(request.headers):
            request.read_body(start, BODY_BYTES)
        else:
            _finish(responder, 403, {"error": "only the page itself may call this server"})

    def _send_file(self, path: str, responder: HttpResponder) -> None:
        if file := self._files.get(path):
            kind = _TYPES[file.name.rpartition(".")[2]]
            responder.send(200, file.read_bytes(), f"{kind}; charset=utf-8", guard.HEADERS)
        elif path == "/report" and self._run and self._run.report:
            responder.send(
                200, self._run.report.read_bytes(), "text/html; charset=utf-8", guard.REPORT_HEADERS
            )
        else:
            _finish(responder, 404, {"error": "not found"})

    async def _answer(self, request: HttpRequest, body: bytes, responder: HttpResponder) -> None:
        name = request.path.removeprefix("/api/")
        try:
            arguments = json.loads(body)
            pairs = arguments.pop("readable", None)
            readable = [ALL_KEYS] if pairs is None else [KeyRange(*map(unescape, pair)) for pair in pairs]
            client = Client(self.cluster, request.headers.get("authorization", ""), readable)
            if name in CALLS:
                _finish(responder, 200, await CALLS[name](client, **arguments))
            elif name == "watch":
                await changes.follow(client, lambda message: _send_line(responder, message), **arguments)
                _finish(responder, 403, {"error": "this user may not read any key"})
            elif name == "about":
                about = {"endpoints": self.cluster.endpoints, "readOnly": self.cluster.read_only}
                _finish(responder, 200, {**about, "run": self._run is not None})
            elif name == "run" and self._run:
                _finish(responder, 200, self._run.progress(**arguments))
            else:
                _finish(responder, 404, {"error": "not found"})
        except RpcError as error:
            login = auth.needs_login(client, error)
            denied = login or error.code is Code.PERMISSION_DENIED
            status = 403 if denied else 503 if unavailable(error) else 400
            _finish(responder, status, {"error": error.message, "login": login, "definite": error.definite})
        except (ValueError, TypeError, AttributeError, RecursionError) as error:  # the last: deep JSON
            _finish(responder, 400, {"error": f"bad request: {error}", "definite": True})
        except Exception:  # a bug of ours: asyncio logs it, and the browser must not wait forever
            responder.abort()
            raise


def _send_line(responder: HttpResponder, message: Json) -> None:
    if not responder.started:
        responder.start(200, {**guard.HEADERS, "Content-Type": "application/x-ndjson"})
    if responder.backlog > BACKLOG_BYTES:
        raise RpcError(Code.RESOURCE_EXHAUSTED, "changes come faster than the browser reads them")
    responder.write(json.dumps(message).encode() + b"\n")


def _finish(responder: HttpResponder, status: int, message: Json) -> None:
    """Sends `message` as the whole JSON response, or as the last line if a streamed response has begun."""
    line = json.dumps(message).encode() + b"\n"
    if responder.started:
        responder.write(line)
        responder.end()
    else:
        responder.send(status, line, "application/json", guard.HEADERS)
