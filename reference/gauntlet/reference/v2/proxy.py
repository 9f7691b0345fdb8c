"""The v2 proxy (--proxy on|readonly): a process that is not a member and forwards HTTP requests to members.

Rules (etcd 3.4, httpproxy):
- It learns the client URLs from the peer URLs of --initial-cluster or --discovery, and again every refresh
  interval. It saves the peer URLs in DATA_DIR/proxy/cluster, which takes precedence over the flags.
- Endpoints are tried in an order that is shuffled at each refresh. One that fails is skipped for a while.
- `readonly` answers 501 to everything but GET.
- Unlike etcd it never sends a change to a second member when the first may have carried it out.
"""

from __future__ import annotations

import asyncio
import json
from collections import defaultdict
from contextlib import suppress
from pathlib import PurePath
from typing import NoReturn

from gauntlet.api.go_text import go_json
from gauntlet.api.wire.http1_client import HttpClientConnection, HttpClientError, NotSentError
from gauntlet.api.wire.http_types import HttpRequest, HttpResponder, send_error
from gauntlet.api.wire.origin import Origin
from gauntlet.api.wire.server import Server
from gauntlet.reference.formats.bolt.database import Write
from gauntlet.reference.server.access import Access
from gauntlet.reference.server.config import Config
from gauntlet.reference.server.database import write_all
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.host import Files, Host
from gauntlet.reference.server.join import JOIN_TIMEOUT, first_answer
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.tls import Contexts, client_context
from gauntlet.reference.v2.discovery import Directory
from gauntlet.reference.v2.exchange import JSON, MAX_BACKLOG

MAX_BODY = 10 << 20
MAX_IDLE_CONNECTIONS = 128  # to one member
# Headers that are about one connection, or that this end writes itself.
_NOT_PASSED = {
    *("connection", "keep-alive", "proxy-authenticate", "proxy-authorization", "te", "trailer", "upgrade"),
    *("transfer-encoding", "content-length", "host", "expect", "date"),
}


class Proxy:
    def __init__(self, config: Config, log: Logger, host: Host) -> None:
        """Sets up the proxy and loads its TLS files. Raises UsageError if they cannot be used."""
        self._config = config
        self._settings = config.v2
        self._log = log
        self._host = host
        self._tls = Contexts(config, log)
        tls = config.tls
        own = tls.client.cert_file or tls.client.trusted_ca_file
        self._dial = client_context(tls.client, tls) if own else self._tls.dial
        self._file = PurePath(config.data_dir, "proxy", "cluster")
        self._endpoints: dict[str, float] = {}  # client URL -> from when on it is used
        self._idle: defaultdict[str, list[HttpClientConnection]] = defaultdict(list)
        self._tasks: set[asyncio.Task[None]] = set()

    async def run(self) -> NoReturn:
        """Serves until the process ends. Raises UsageError, DiscoveryError or OSError if it cannot start."""
        config, web = self._config, self._config.web
        sockets = {url: self._host.open_socket(url) for url in config.listen_client_urls}
        peers = await self._refresh(await self._first_peers())
        server = Server({}, Access(self._handle, web.hosts, web.cors), wall=self._host.clock.wall)
        for url, socket in sockets.items():
            await server.listen(
                url, self._tls.clients if url.startswith(("https", "unixs")) else None, socket
            )
            self._log.info("v2 proxy started listening on client requests", host=url)
        while True:
            interval = self._settings.proxy_refresh
            await asyncio.sleep(interval if self._available() else min(interval, 1))
            peers = await self._refresh(peers)

    async def _first_peers(self) -> list[str]:
        try:
            return [str(url) for url in json.loads(self._host.files.read(self._file))["PeerURLs"]]
        except FileNotFoundError:
            cluster = self._config.initial_cluster
        except ValueError, KeyError, TypeError:
            raise UsageError(f"{self._file} is damaged; remove it to start from the flags") from None
        if self._settings.discovery:
            cluster = await Directory(self._config, self._log).cluster()
        return sorted(url for urls in cluster.values() for url in urls)

    async def _refresh(self, peers: list[str]) -> list[str]:
        """Updates the proxy's endpoints with the member list from `peers`, and returns the peer URLs to ask
        next.
        """
        cluster = await first_answer(peers, JOIN_TIMEOUT, self._tls.dial)
        if cluster is None:
            self._log.warn("failed to get cluster from remote peers", peer_urls=peers)
            return peers
        urls = [url for member in cluster.members for url in member.client_urls]
        self._host.random.shuffle(urls)
        self._endpoints = dict.fromkeys(urls, 0.0)
        peers = sorted(url for member in cluster.members for url in member.peer_urls)
        try:
            _replace(self._host.files, self._file, go_json({"PeerURLs": peers}))
        except OSError as error:
            self._log.warn("failed to write cluster file", error=str(error))
        return peers

    def _available(self) -> list[str]:
        return [url for url, since in self._endpoints.items() if since <= self._host.clock.monotonic()]

    def _handle(self, request: HttpRequest, responder: HttpResponder) -> None:
        def received(body: bytes) -> None:
            task = asyncio.create_task(self._forward(request, body, responder))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

            def closed() -> None:
                task.cancel()

            responder.on_close(closed)

        if self._settings.proxy == "readonly" and request.method != "GET":
            responder.send(501)
        elif request.path != "/v2/config/local/proxy":
            request.read_body(received, MAX_BODY)
        elif request.method == "GET":
            responder.send(200, go_json({"endpoints": self._available()}) + b"\n")
        else:
            send_error(responder, 405, "Method Not Allowed", [("Allow", "GET")])

    async def _forward(self, request: HttpRequest, body: bytes, responder: HttpResponder) -> None:
        tried = 0
        for url in self._available():
            tried += 1
            try:
                await self._relay(url, request, body, responder)
                return
            except (HttpClientError, ValueError) as error:
                if responder.started:
                    responder.abort()
                    return
                self._log.info("marked endpoint unavailable", endpoint=url, error=str(error))
                if url in self._endpoints:
                    self._endpoints[url] = self._host.clock.monotonic() + self._settings.proxy_failure_wait
                if request.method not in ("GET", "HEAD") and not isinstance(error, NotSentError):
                    break
        why = (
            f"unable to get response from {tried} endpoint(s)"
            if tried
            else "zero endpoints currently available"
        )
        responder.send(502 if tried else 503, go_json({"message": f"httpproxy: {why}"}), JSON)

    async def _relay(self, url: str, request: HttpRequest, body: bytes, responder: HttpResponder) -> None:
        headers = {
            name: value
            for name, value in request.headers.items()
            if name not in _NOT_PASSED and name[0] != ":"
        }
        hops = headers.get("x-forwarded-for"), request.peer.rpartition(":")[0].strip("[]")
        headers["x-forwarded-for"] = ", ".join(filter(None, hops))
        if any(c in text for text in (request.target, *headers.values()) for c in "\r\n"):
            send_error(responder, 400, "400 Bad Request")
            return
        connection = await self._connect(url)
        try:
            answer = _Answer(connection, responder)
            connection.begin(request.method, request.target, headers, body, answer)
            await connection.drain(self._settings.proxy_write_timeout or None)
            await answer.wait(self._settings.proxy_read_timeout or None)
        finally:
            if connection.reusable and len(self._idle[url]) < MAX_IDLE_CONNECTIONS:
                self._idle[url].append(connection)
            else:
                connection.abort()

    async def _connect(self, url: str) -> HttpClientConnection:
        while self._idle[url]:
            connection = self._idle[url].pop()
            if connection.reusable:
                return connection
            connection.close()
        timeout = self._settings.proxy_dial_timeout or float("inf")
        return await HttpClientConnection.open(Origin.parse(url), tls=self._dial, timeout=timeout)


class _Answer:
    """Streams a member's HTTP response to the proxy's client, no faster than the client reads it."""

    def __init__(self, connection: HttpClientConnection, responder: HttpResponder) -> None:
        self._connection = connection
        self._responder = responder
        self._heard = asyncio.Event()
        self._ended = False
        self._error: HttpClientError | None = None
        responder.on_drain(connection.resume_reading)

    async def wait(self, silence: float | None) -> None:
        """Waits until the member's response has ended.

        Raises HttpClientError if it breaks off, or if nothing arrives for `silence` seconds.
        """
        while not self._ended:
            if self._error:
                raise self._error
            self._heard.clear()
            try:
                async with asyncio.timeout(silence):
                    await self._heard.wait()
            except TimeoutError:
                raise HttpClientError(f"no response for {silence:g} s") from None

    def on_head(self, status: int, headers: dict[str, str]) -> None:
        passed = {
            name.title(): value
            for name, value in headers.items()
            if name not in _NOT_PASSED and not name.startswith("access-control-")
        }
        length = headers.get("content-length")
        self._responder.start(status, passed, None if length is None else int(length))
        self._heard.set()

    def on_data(self, data: bytes) -> None:
        self._responder.write(data)
        if self._responder.backlog > MAX_BACKLOG:
            self._connection.pause_reading()
        self._heard.set()

    def on_end(self) -> None:
        self._connection.resume_reading()
        self._responder.end()
        self._ended = True
        self._heard.set()

    def on_error(self, error: HttpClientError) -> None:
        self._error = error
        self._heard.set()


def _replace(files: Files, path: PurePath, content: bytes) -> None:
    with suppress(FileNotFoundError):
        if files.read(path) == content:
            return
    for directory in reversed(path.parents):
        with suppress(FileExistsError):
            files.mkdir(directory)
    new = path.with_suffix(".new")
    fd = files.open(new, create=True)
    try:
        write_all(files, fd, [Write(0, content)])
        files.fsync(fd)
    finally:
        files.close(fd)
    files.rename(new, path)
