"""The context of a running v2 command: its command line, and HTTP requests to the cluster.

The endpoints are first replaced by the members' client URLs. A read tries one endpoint after another until it
gets a response. A write moves on to the next endpoint only if the previous one could not be dialed.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import shlex
import ssl
from contextlib import suppress
from functools import cached_property
from typing import Any

from gauntlet.api.go_text import quoted
from gauntlet.api.wire.http1_client import HttpClientConnection, HttpClientError, HttpResponse, NotSentError
from gauntlet.api.wire.origin import Origin
from gauntlet.ctl.console import Console
from gauntlet.ctl.failure import Failure, failing, require
from gauntlet.ctl.grammar import Line
from gauntlet.ctl.v2.root import BAD_ARGUMENTS, BAD_CONNECTION, DEFAULT_ENDPOINTS, SERVER_ERROR

NO_V2 = "client: response is invalid json. The endpoint is probably not valid etcd cluster endpoint"
Body = str | dict[str, Any] | None
"""The body of a v2 HTTP request: a URL-encoded form, a dict to send as JSON, or None."""


def error(text: str, code: int = SERVER_ERROR) -> Failure:
    return Failure(f"Error:  {text}", code)


def json_of(response: HttpResponse) -> dict[str, Any]:
    with suppress(ValueError):
        if isinstance(body := json.loads(response.body), dict):
            return body
    raise error(NO_V2)


class Session:
    """The command line, console and HTTP client of one v2 command. Errors are raised as Failure."""

    def __init__(self, line: Line, console: Console) -> None:
        self.line = line
        self.console = console
        self.syncs = not line["no-sync"]

    def arguments(self, count: int, complaint: str = "No arguments accepted") -> list[str]:
        require(len(self.line.words) == count, complaint, BAD_ARGUMENTS)
        return self.line.words

    def credentials(self, given: str, prompt: str) -> tuple[str, str]:
        """Splits NAME[:PASSWORD] into name and password, and prompts for the password if there is no
        colon.
        """
        name, colon, password = given.partition(":")
        return name, password if colon else self.console.ask_password(prompt)

    async def call(self, method: str, path: str, body: Body = None) -> dict[str, Any]:
        """Sends a request to a path below /v2/, other than a key, and returns the JSON body of the
        response.
        """
        response = await self.request(method, path, body)
        answer = json_of(response) if response.body else {}
        if response.status >= 300:
            raise Failure(answer.get("message") or f"unexpected status code {response.status}")
        return answer

    async def request(
        self, method: str, path: str, body: Body = None, *, waits: bool = False
    ) -> HttpResponse:
        """Sends a request for /v2/`path` to the cluster and returns the response.

        `waits` disables the timeouts.
        """
        if self.syncs:
            self.syncs = False
            await self._sync()
        self._authorization  # noqa: B018 - typing a password does not count against the limit
        try:
            async with asyncio.timeout(None if waits else self.line["total-timeout"] or None):
                return await self._ask_in_turn(method, f"/v2/{path}", body, waits)
        except TimeoutError:
            raise error("context deadline exceeded") from None

    async def _sync(self) -> None:
        try:
            response = await self.request("GET", "members")
        except Failure as failure:
            raise Failure(str(failure), BAD_CONNECTION) from None
        if response.status == 200:
            urls = [url for member in json_of(response)["members"] for url in member["clientURLs"]]
            if not urls:
                raise error("client: no endpoints available; try --no-sync")
            self._endpoints[:] = sorted(urls, key=lambda url: url != self._endpoints[0])

    async def _ask_in_turn(self, method: str, target: str, body: Body, waits: bool) -> HttpResponse:
        problems, endpoints = [], self._endpoints
        for url in list(endpoints):
            sent = True
            try:
                response = await self.fetch(url, method, target, body, waits=waits)
                if response.status < 500:
                    return response
                problems.append(
                    f"{url} returns {response.status}: {response.body.decode(errors='replace').strip()}"
                )
            except HttpClientError as problem:
                problems.append(str(problem))
                sent = not isinstance(problem, NotSentError)
            endpoints.append(endpoints.pop(0))
            if sent and method != "GET":
                break
        details = "".join(f"; error #{number}: {problem}" for number, problem in enumerate(problems))
        raise error(f"client: etcd cluster is unavailable or misconfigured{details}")

    async def fetch(
        self, url: str, method: str, target: str, body: Body = None, *, waits: bool = False
    ) -> HttpResponse:
        """Sends one request to the member at `url` and returns the response.

        Raises HttpClientError on failure.
        """
        headers, form = dict(self._authorization), isinstance(body, str)
        data = None if body is None else (body if isinstance(body, str) else json.dumps(body)).encode()
        if data is not None:
            headers["Content-Type"] = "application/x-www-form-urlencoded" if form else "application/json"
        if self.line["debug"]:
            words = ["curl", "-X", method, url + target, *(["-d", str(body)] if form else [])]
            self.console.complain(f"cURL Command: {shlex.join(words)}")
        origin, silence = Origin.parse(url), self.line["timeout"] or float("inf")
        # DNS can be forged, so the certificate has to name the domain that was asked for.
        name = "" if self._setting("insecure-discovery") else self._setting("discovery-srv")
        tls = self._tls if origin.scheme.endswith("s") else None
        connection = await HttpClientConnection.open(origin, tls=tls, timeout=silence, server_name=name)
        answer = asyncio.create_task(
            connection.fetch(method, origin.base + target, headers, data, max_body=2**40)
        )
        try:
            await asyncio.sleep(0)  # sends the request
            heard = None
            while not answer.done():
                if heard == connection.last_heard:
                    raise HttpClientError(f"client: endpoint {url} exceeded header timeout")
                heard = connection.last_heard
                await asyncio.wait([answer], timeout=None if waits else silence)
            return answer.result()
        finally:
            answer.cancel()
            connection.abort()

    def _setting(self, name: str) -> Any:
        return self.line[name] or self.console.environment.get(
            f"ETCDCTL_{name.upper().replace('-', '_')}", ""
        )

    @cached_property
    def _endpoints(self) -> list[str]:
        given = next(filter(None, map(self._setting, ("endpoints", "endpoint", "peers"))), DEFAULT_ENDPOINTS)
        urls = self._discover() or given.split(",")
        return [url if "://" in url else f"http://{url}" for url in urls]

    def _discover(self) -> list[str]:
        if not (domain := self._setting("discovery-srv")):
            return []
        from gauntlet.api.srv import client_endpoints

        name = self.console.environment.get("ETCDCTL_DISCOVERY_SRV_NAME", "")
        urls = [each.url for each in client_endpoints(domain, name)]
        ignored = [url for url in urls if url.startswith("http:") and not self._setting("insecure-discovery")]
        self.console.complain(*(f"ignoring discovered insecure endpoint {quoted(url)}" for url in ignored))
        return [url for url in urls if url not in ignored]

    @cached_property
    def _authorization(self) -> dict[str, str]:
        if not (user := self._setting("username")):
            return {}
        pair = os.fsencode(":".join(self.credentials(user, "Password: ")))
        return {"Authorization": f"Basic {base64.b64encode(pair).decode()}"}

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if authorities := self._setting("ca-file"):
            with failing(BAD_ARGUMENTS, "cannot use --ca-file: {}"):
                context.load_verify_locations(authorities)
        else:
            context.load_default_certs()
        if cert := self._setting("cert-file"):
            with failing(BAD_ARGUMENTS, "cannot use --cert-file with --key-file: {}"):
                context.load_cert_chain(cert, self._setting("key-file") or None)
        return context
