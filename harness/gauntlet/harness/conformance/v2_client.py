"""The HTTP client with which conformance cases test etcd's v2 API.

A key without a leading slash lies in the case's own directory. In responses that directory reads `~`, indexes
count from the start of the case, and times are left out. So a case can spell out a whole response, and two
targets can be compared.
"""

from __future__ import annotations

import asyncio
import base64
import json
import re
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import wraps
from typing import Any
from urllib.parse import quote, urlencode

from gauntlet.harness.conformance.case import Body, case
from gauntlet.harness.conformance.case_client import Exchange, Talk
from gauntlet.harness.conformance.expect import expect
from gauntlet.harness.transport import http as http1
from gauntlet.harness.transport.http import HttpAnswer, HttpCall

FLAGS = ("--enable-v2=true",)


class V2Talk:
    def __init__(self, talk: Talk, streams: AsyncExitStack) -> None:
        self.talk = talk
        self.directory = "/" + talk.prefix.decode().replace("/", "-")
        self.base = 0
        self.user = ""
        """The credentials, as NAME:PASSWORD, that are sent with every request. Empty for none."""
        self.last = HttpAnswer(0, {})
        """The latest HTTP response, before any normalisation."""
        self._streams = streams

    async def begin(self) -> None:
        # Setting the cluster's version takes an index in etcd.
        while "not_decided" in (await self._request("GET", "/version")).text:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
        self.base = int((await self._request("GET", "/v2/keys/?quorum=true")).headers["x-etcd-index"])

    async def keys(self, method: str, key: str, via: str = "", **fields: object) -> Any:
        """Sends a request to /v2/keys, and returns the normalised JSON body of the response, which may be an
        error.
        """
        path, form = self._path(key), self._form(fields)
        if method in ("PUT", "POST"):
            await self._request(method, path, form.encode(), "application/x-www-form-urlencoded", via)
        else:
            await self._request(method, f"{path}?{form}", via=via)
        return self._note(f"{method} {key}", fields, self.last)

    async def put(self, key: str, value: str = "", **fields: Any) -> Any:
        return await self.keys("PUT", key, value=value, **fields)

    async def get(self, key: str, **fields: Any) -> Any:
        return await self.keys("GET", key, sorted=True, **fields)

    async def refused(self, status: int, code: int, method: str, key: str, **fields: Any) -> str:
        """Sends a request that must fail with this HTTP status and v2 error code. Returns the error's
        `cause`.
        """
        body = await self.keys(method, key, **fields)
        expect(f"{method} {key} {fields}", (self.last.status, body.get("errorCode")), (status, code))
        return str(body.get("cause", ""))

    async def watch(self, key: str, via: str = "", **fields: object) -> Callable[[], Awaitable[Any]]:
        """Starts a watch on the key. Returns an async function that gives the next event, or None at the
        end.
        """
        target = f"{self._path(key)}?wait=true&{self._form(fields)}"
        address, tls = self.talk.page_address(via), self.talk.page_tls(via)
        call = await HttpCall.send(address, "GET", target, tls=tls, verify=True)
        await self._streams.enter_async_context(call)
        head = self.last = await call.head()
        expect("status of the watch", head.status, 200)

        async def event() -> Any:
            return self._note(f"wait {key}", fields, HttpAnswer(200, head.headers, await call.line()))

        return event

    async def page(self, status: int, method: str, path: str, body: object = None, via: str = "") -> Any:
        """Sends a JSON request to a path below /v2/, checks the HTTP status, and returns the normalised
        body.
        """
        data = None if body is None else json.dumps(body).encode()
        if method != "GET" and path.startswith("members"):
            await self.talk.before_a_change_of_members(via)
        await self._request(method, f"/v2/{path}", data, "application/json", via)
        expect(f"status of {method} {path} ({self.last.text.strip()})", self.last.status, status)
        return self._note(f"{method} {path}", body, self.last)

    def _path(self, key: str) -> str:
        return "/v2/keys" + quote(key if key.startswith("/") else f"{self.directory}/{key}")

    def _form(self, fields: dict[str, object]) -> str:
        indexes = {n: self.base + v for n, v in fields.items() if n.endswith("Index") and isinstance(v, int)}
        return urlencode(fields | indexes)

    async def _request(
        self, method: str, target: str, body: bytes | None = None, kind: str = "", via: str = ""
    ) -> HttpAnswer:
        headers = {} if body is None else {"Content-Type": kind}
        if self.user:
            headers["Authorization"] = "Basic " + base64.b64encode(self.user.encode()).decode()
        body = self.talk.admitted(method, target, body)
        address, tls = self.talk.page_address(via), self.talk.page_tls(via)
        self.last = await http1.request(address, method, target, body, headers, tls=tls, verify=True)
        return self.last

    def _note(self, what: str, asked: object, answer: HttpAnswer) -> Any:
        text = answer.text.replace(self.directory, "~")
        body = json.loads(text, object_hook=self._neutral) if text.startswith("{") else text or None
        self.talk.record.append(Exchange("", what, str(asked), f"{answer.status} {body}"))
        return body

    def _neutral(self, fields: dict[str, Any]) -> dict[str, Any]:
        fields.pop("index", None)  # users and roles take indexes in etcd
        fields.pop("ttl", None)
        for name, value in fields.items():
            if name.endswith("Index"):
                fields[name] = value - self.base
            elif name in ("key", "cause"):
                fields[name] = re.sub(r"\b\d+\b", lambda number: str(int(number[0]) - self.base), value)
            elif name == "expiration":
                fields[name] = True
        return fields


def v2_case(**needs: Any) -> Callable[[Callable[[V2Talk], Awaitable[None]]], Body]:
    """Returns a decorator that registers a conformance case of the v2 API. `needs` are as for `case`."""

    def enter(body: Callable[[V2Talk], Awaitable[None]]) -> Body:
        @wraps(body)
        async def run(talk: Talk) -> None:
            async with AsyncExitStack() as streams:
                v2 = V2Talk(talk, streams)
                await v2.begin()
                await body(v2)

        return case("v2", flags=FLAGS, **needs)(run)

    return enter
