"""The HTTP handler of all paths below /v2/ (--enable-v2), and its background tasks.

Each request is a task that ends with its connection. Any exception that it raises, for example because a v3
client has overwritten v2's data, fails that request alone.
"""

from __future__ import annotations

import asyncio
import re
import traceback
from collections.abc import Awaitable, Callable, Coroutine
from urllib.parse import quote

from gauntlet.api.errors import RpcError
from gauntlet.api.wire.http_types import HttpRequest, HttpResponder, send_error, split_target
from gauntlet.reference.server.config import Config
from gauntlet.reference.server.http import clean_path
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.methods import Api
from gauntlet.reference.server.passwords import effective_cost
from gauntlet.reference.services.auth import Passwords
from gauntlet.reference.services.base import Quota
from gauntlet.reference.v2.access import Access
from gauntlet.reference.v2.auth import Auth
from gauntlet.reference.v2.errors import HttpError, KeysError, MethodError
from gauntlet.reference.v2.exchange import Exchange
from gauntlet.reference.v2.form import MAX_KEY_BYTES
from gauntlet.reference.v2.keys import Keys
from gauntlet.reference.v2.members import Members
from gauntlet.reference.v2.passwords import PasswordQueue
from gauntlet.reference.v2.stats import Peers, Stats
from gauntlet.reference.v2.watch import Watches
from gauntlet.reference.v2.writer import Writer

Page = Callable[[Exchange, str], Awaitable[None]]
"""The handler of a v2 route. It gets the request, and the part of the path that the route's regex
captured.
"""
MAX_JSON_BYTES = 64 << 10
_RETRY_SECONDS = 1.0


class V2Api:
    """The HTTP handler of the v2 API, which routes requests and runs the API's background tasks.

    Create it on the member's event loop. `wall` returns the seconds since 1970.
    """

    def __init__(
        self,
        config: Config,
        log: Logger,
        api: Api,
        passwords: Passwords,
        peers: Peers,
        wall: Callable[[], float],
    ) -> None:
        node, turns = api.node, api.guard.turns
        queue = PasswordQueue(passwords)
        access = Access(node.machine, queue, config.client_cert_auth, effective_cost(config.bcrypt_cost))
        writer = Writer(node, Quota(node, config.quota_bytes), turns)
        watches = Watches(node.machine, turns)
        keys = Keys(node, writer, watches, access, wall)
        members = Members(api, access)
        auth = Auth(node.machine, writer, access, queue)
        stats = Stats(config.name, node, peers, keys, watches, access, wall)
        self._routes: dict[str, Page] = {
            "/v2/keys(|/.*)": keys.serve,
            "/v2/members(|/.*)": members.serve,
            "/v2/machines()": members.machines,
            "/v2/stats/(store|self|leader)": stats.serve,
            "/v2/auth/enable()": auth.switch,
            "/v2/auth/users(|/.*)": auth.users,
            "/v2/auth/roles(|/.*)": auth.roles,
        }
        self._jobs = (writer.write_next, watches.follow, keys.expire_due, stats.sample)
        self._config = node.config
        self._log = log
        self._turns = turns
        self._tasks: dict[asyncio.Task[None], None] = {}

    def start(self) -> None:
        for job in self._jobs:
            self._spawn(self._repeat(job))

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def __call__(self, request: HttpRequest, responder: HttpResponder) -> None:
        def received(body: bytes) -> None:
            task = self._spawn(self._serve(Exchange(request, responder, body, self._turns)))

            def closed() -> None:
                task.cancel()

            responder.on_close(closed)

        keys = request.path.startswith("/v2/keys")
        request.read_body(received, self._config.max_request_bytes if keys else MAX_JSON_BYTES)

    async def _serve(self, exchange: Exchange) -> None:
        try:
            await self._route(exchange)
        except Exception as error:  # a record that a v3 client wrote can raise anything
            if not exchange.responder.started:
                self._refuse(exchange, error)
            traceback.clear_frames(error.__traceback__)  # they may hold a revision of the store
        finally:
            if not exchange.responder.closed:
                exchange.responder.abort()

    async def _route(self, exchange: Exchange) -> None:
        raw = exchange.request.target.partition("?")[0]
        if len(raw) > 4 * MAX_KEY_BYTES:
            raise HttpError(414, "URI Too Long")
        path, _ = split_target(raw.encode("latin-1").decode(errors="replace"))  # some clients escape nothing
        if (clean := clean_path(path)) != path:
            _, mark, query = exchange.request.target.partition("?")
            exchange.responder.send(301, headers={"Location": quote(clean) + mark + query})
            return
        for route, page in self._routes.items():
            if found := re.fullmatch(route, path, re.DOTALL):
                exchange.headers["X-Etcd-Cluster-Id"] = f"{self._config.cluster_id:x}"
                await page(exchange, found[1])
                return
        send_error(exchange.responder, 404, "404 page not found")

    def _refuse(self, exchange: Exchange, error: Exception) -> None:
        if isinstance(error, KeysError):
            number, status, message = error.code.value
            cause = {"cause": error.cause} if error.cause else {}
            exchange.headers["X-Etcd-Index"] = str(error.index)
            exchange.answer({"errorCode": number, "message": message, **cause, "index": error.index}, status)
        elif isinstance(error, MethodError):
            send_error(exchange.responder, 405, "Method Not Allowed", [("Allow", ",".join(error.args))])
        elif isinstance(error, HttpError):
            exchange.answer({"message": str(error)}, error.status, end=b"")
        elif isinstance(error, RpcError):
            exchange.answer({"message": error.message}, 500, end=b"")
        else:
            self._log.warn("a v2 request failed", path=exchange.request.path, error=repr(error))
            exchange.answer({"message": "Internal Server Error"}, 500, end=b"")

    async def _repeat(self, job: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await job()
            except Exception as error:  # the job must go on once a damaged record is repaired
                self._log.warn("cannot use v2's data in the store", error=repr(error))
                traceback.clear_frames(error.__traceback__)
                await asyncio.sleep(_RETRY_SECONDS)

    def _spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task
