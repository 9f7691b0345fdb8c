"""Routes HTTP requests on the client port: to pages such as /health, or to the JSON gateway below /v3/.

Unknown paths get the same responses as from Go's mux.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Iterable, Mapping
from html import escape
from urllib.parse import quote

from gauntlet.api.wire.http_types import HttpHandler, HttpRequest, HttpResponder, send_error
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import Method
from gauntlet.reference.server.access import Access
from gauntlet.reference.server.gateway.handler import Gateway

# What Go leaves as it is in a path.
_PLAIN = "/$&+,:;=@!*'()~"


def client_web(
    pages: HttpHandler,
    methods: Mapping[str, Method],
    *,
    max_message: int,
    turns: Turns,
    hosts: Iterable[str],
    origins: Iterable[str],
    gateway: bool,
    refuses_names: Callable[[], bool],
    v2: HttpHandler | None = None,
) -> HttpHandler:
    """Returns the HTTP handler of the client port.

    It serves `pages`, `v2` below /v2/, and with `gateway` the RPCs as JSON below /v3/. `max_message` is in
    bytes; `hosts` and `origins` are the values of `--host-whitelist` and `--cors`.
    """
    calls = Gateway(methods, max_message, turns)

    def handle(request: HttpRequest, responder: HttpResponder) -> None:
        path = request.path
        if v2 is not None and path.startswith("/v2/"):
            v2(request, responder)
        elif not (gateway and path.startswith(("/v3/", "/v3beta/"))):
            if gateway and path == "/v3":
                redirect(request, responder, "/v3/")
            else:
                pages(request, responder)
        elif clean_path(path) == path:
            calls(request, responder)
        else:
            send_elsewhere(request, responder)

    return Access(handle, hosts, origins, refuses_names)


def pages_handler(routes: Mapping[str, HttpHandler]) -> HttpHandler:
    """Returns an HTTP handler that dispatches to `routes` by path.

    As in Go, an unknown path gets a 404, a path with empty or dot segments is redirected to its clean form,
    and /metrics and /debug/vars accept any method.
    """

    def handle(request: HttpRequest, responder: HttpResponder) -> None:
        path = request.path
        page = routes.get(path)
        if page is None:
            send_elsewhere(request, responder)
        elif request.method != "GET" and path not in ("/metrics", "/debug/vars"):
            send_error(responder, 405, "Method Not Allowed", [("Allow", "GET")])
        else:
            page(request, responder)

    return handle


def send_elsewhere(request: HttpRequest, responder: HttpResponder) -> None:
    """Responds to an unknown path as Go's mux does: with a redirect to the cleaned path, or an error."""
    if request.target == "*":
        responder.start(400, content_length=0)
        responder.end()
        return
    if clean_path(request.path) == request.path or request.method == "CONNECT":
        send_error(responder, 404, "404 page not found")
        return
    raw = request.target.partition("?")[0]
    escaped = raw if quote(raw, safe=_PLAIN + "%[]") == raw else quote(request.path, safe=_PLAIN)
    # Go cleans the path in its escaped form, and then escapes the escapes.
    path = clean_path(escaped)
    if path.startswith("/v3beta/"):  # what Access calls it
        path = path.replace("/v3beta/", "/v3/", 1)
    redirect(request, responder, quote(path, safe=_PLAIN))


def redirect(request: HttpRequest, responder: HttpResponder, path: str) -> None:
    """Sends the client to `path`, with the query it came with."""
    _, mark, query = request.target.partition("?")
    location = path + mark + query
    if request.method in ("GET", "HEAD"):
        body = f'<a href="{escape(location)}">Temporary Redirect</a>.\n\n'.encode()
        responder.send(307, body, "text/html; charset=utf-8", [("Location", location)])
    else:
        responder.start(307, [("Location", location)], content_length=0)
        responder.end()


def clean_path(path: str) -> str:
    """The path with its `.`, `..` and empty parts resolved; a slash at the end stays."""
    clean = posixpath.normpath("/" + path.lstrip("/"))
    return clean + "/" if path.endswith("/") and clean != "/" else clean
