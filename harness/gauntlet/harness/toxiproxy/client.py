"""The harness's client for a Toxiproxy server: the toxiproxy-python library, with checks of our own.

What the library lacks and this adds:
- a server per instance: the library keeps host and port on one class, so each adapter loads the library's
  modules once more under a private name, and the copies share nothing with each other or with the user's own;
- timeouts, which report since when the server has hung, and 5xx responses raised as errors;
- attributes, streams, toxicity and names checked before anything is sent (toxic_schema.py);
- updates of proxies and toxics;
- every change read back from the server, with StateMismatch if it differs from the request.

All calls block; asyncio callers go through targets.links, which runs them on one thread.
"""

from __future__ import annotations

import importlib
import importlib.util
import itertools
import json
import math
import re
import sys
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from types import ModuleType
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urljoin

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.tools.find import OLDEST_TOXIPROXY
from gauntlet.harness.toxiproxy.toxic_schema import check_attributes, check_stream, check_toxicity, check_type

if TYPE_CHECKING:
    import requests

PROMPT_SECONDS = 1.0  # for the response to a request that waits for nothing


class ToxiproxyError(HarnessError):
    """The base class of errors in talking to a Toxiproxy server. The message is one line."""


class ToxiproxyUnreachable(ToxiproxyError):
    """The Toxiproxy server could not be reached, or did not respond in time."""


class ToxiproxyHung(ToxiproxyUnreachable):
    """The server took a request and did not finish it in time. It may still do so.

    since: from when its connections may have been stalled, on the clock of `time.monotonic`.
    """

    def __init__(self, message: str, since: float = 0.0) -> None:
        super().__init__(message)
        self.since = since


class ToxiproxyTooOld(ToxiproxyError):
    """The server is older than OLDEST_TOXIPROXY."""


class ToxiproxyRefused(ToxiproxyError):
    """The Toxiproxy server rejected a request with an HTTP error status."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"toxiproxy returned {status}: {message}")
        self.status = status
        self.message = message


class StateMismatch(ToxiproxyError):
    """The Toxiproxy server accepted a change, but the state read back differs from what was requested."""


@dataclass(frozen=True, slots=True)
class ToxicState:
    name: str
    type: str
    stream: str
    toxicity: float
    attributes: Mapping[str, int]

    def as_json(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "type": self.type,
            "stream": self.stream,
            "toxicity": self.toxicity,
            "attributes": dict(self.attributes),
        }


@dataclass(frozen=True, slots=True)
class ProxyState:
    name: str
    listen: str
    upstream: str
    enabled: bool
    toxics: tuple[ToxicState, ...] = field(default=())

    def toxic(self, name: str) -> ToxicState | None:
        return next((toxic for toxic in self.toxics if toxic.name == name), None)


class _TimedRequests:
    """Replaces the module `requests` in one private copy of toxiproxy-python, to add timeouts and errors.

    The real module is imported only on construction, so that listing faults or targets does not wait for it.
    """

    def __init__(self, timeout: float) -> None:
        import requests

        self._failed = requests.RequestException
        self._timed_out = requests.Timeout
        self._timeout = timeout
        self._last_response = time.monotonic()
        self._session = requests.Session()
        # A proxy in the environment is for the outside world, never for a server on this machine.
        self._session.trust_env = False

    def get(self, url: str, **options: Any) -> requests.Response:
        return self._call("GET", url, **options)

    def post(self, url: str, **options: Any) -> requests.Response:
        return self._call("POST", url, **options)

    def delete(self, url: str, **options: Any) -> requests.Response:
        return self._call("DELETE", url, **options)

    def close(self) -> None:
        self._session.close()

    def _call(self, method: str, url: str, **options: Any) -> requests.Response:
        sent, unanswered = time.monotonic(), f"no response from toxiproxy to {method} {url}"
        try:
            response = self._session.request(method, url, timeout=self._timeout, **options)
        except self._timed_out as error:
            message = f"{unanswered}: nothing came within {self._timeout:g} s"
            raise ToxiproxyHung(message, self._hung_since(url, sent)) from error
        except self._failed as error:
            why = _said_by_the_system(error) or "the response broke off"
            raise ToxiproxyUnreachable(f"{unanswered}: {why}") from error
        # The real server says this of a request that has taken 25 s, and leaves it running.
        if response.status_code == 503 and "<title>Timeout</title>" in response.text:
            raise ToxiproxyHung(f"{unanswered}: the server timed it out", self._hung_since(url, sent))
        self._last_response = time.monotonic()
        if response.status_code >= 300:
            raise ToxiproxyRefused(response.status_code, _message(response))
        return response

    def _hung_since(self, url: str, sent: float) -> float:
        """Returns the time from which the server may have hung, after a request has timed out.

        A server that still responds to /version is stuck only in that request, so since `sent`. Otherwise it
        is frozen or starved as a whole, and may have been since its last response.
        """
        try:
            self._session.get(urljoin(url, "/version"), timeout=min(self._timeout, PROMPT_SECONDS))
        except self._failed:
            return self._last_response
        return sent


def _said_by_the_system(error: BaseException | None) -> str:
    """Returns the OS error message among the exception's causes, such as `Connection refused`, or ""."""
    while error is not None:
        if isinstance(error, OSError) and error.strerror:
            return error.strerror
        error = error.__cause__ or error.__context__
    return ""


def _message(response: requests.Response) -> str:
    try:
        body = response.json()
    except ValueError:
        body = None
    if isinstance(body, dict) and isinstance(body.get("error"), str):
        return str(body["error"])
    return response.text.strip() or response.reason


_copies = itertools.count(1)


def _private_library() -> ModuleType:
    """Imports a fresh copy of the toxiproxy-python package under a unique name, and returns it."""
    public = importlib.util.find_spec("toxiproxy")
    if public is None or public.origin is None:
        raise ToxiproxyError("the package toxiproxy-python is not installed")
    alias = f"_gauntlet_toxiproxy_{next(_copies)}"
    spec = importlib.util.spec_from_file_location(
        alias, public.origin, submodule_search_locations=list(public.submodule_search_locations or ())
    )
    if spec is None or spec.loader is None:
        raise ToxiproxyError(f"cannot load toxiproxy-python from {public.origin}")
    module = importlib.util.module_from_spec(spec)
    sys.modules[alias] = module
    spec.loader.exec_module(module)
    return module


class Toxiproxy:
    """A blocking client for one Toxiproxy server.

    Methods raise ToxiproxyError, or InvalidToxic before anything is sent.
    """

    def __init__(self, host: str, port: int, timeout: float = 10.0) -> None:
        if not 0 < port < 65536:
            raise ToxiproxyError(f"{port} is not a port")
        self.host, self.port = host, port
        self._library = _private_library()
        api = sys.modules[f"{self._library.__name__}.api"]
        self._requests = _TimedRequests(timeout)
        vars(api)["requests"] = self._requests
        self._exceptions: Any = sys.modules[f"{self._library.__name__}.exceptions"]
        self._consumer: Any = api.APIConsumer
        self._server: Any = self._library.Toxiproxy()
        self._server.update_api_consumer(f"[{host}]" if ":" in host else host, port)

    def close(self) -> None:
        """Drops the connection and the private copy of the library."""
        self._requests.close()
        name = self._library.__name__
        for module in list(sys.modules):  # a copy: other threads import
            if module == name or module.startswith(f"{name}."):
                del sys.modules[module]

    def version(self) -> str:
        response = self._consumer.get("/version")
        # Plain text up to 2.5; in 2.6, JSON followed by a backslash and an n.
        if old := re.fullmatch(r'(git\S*|v?\d+\.\d+\S*)|\{"version": "(\S*)"\}\\n', response.text.strip()):
            raise ToxiproxyTooOld(
                f"the Toxiproxy at {self.host}:{self.port} is too old (version {old[1] or old[2]}):"
                f" use {OLDEST_TOXIPROXY} or later, or --toxiproxy embedded"
            )
        return str(_object(response).get("version", ""))

    def proxies(self) -> dict[str, ProxyState]:
        return {name: _proxy_state(value) for name, value in _object(self._consumer.get("/proxies")).items()}

    def proxy(self, name: str) -> ProxyState:
        return _proxy_state(_object(self._consumer.get(f"/proxies/{_quoted(name)}")))

    def create(self, name: str, upstream: str, listen: str, enabled: bool = True) -> ProxyState:
        _quoted(name)
        _check_address("upstream", upstream)
        _check_address("listen", listen)
        try:
            self._server.create(upstream=upstream, name=name, listen=listen, enabled=enabled)
        except self._exceptions.ProxyExists as error:
            raise ToxiproxyRefused(409, f"proxy {name} already exists") from error
        state = self.proxy(name)
        _demand(state, upstream=upstream, enabled=enabled)
        return state

    def update(
        self,
        name: str,
        *,
        upstream: str | None = None,
        listen: str | None = None,
        enabled: bool | None = None,
    ) -> ProxyState:
        """Changes the given fields of a proxy. The server drops its connections when an address changes."""
        change: dict[str, Any] = {}
        if upstream is not None:
            change["upstream"] = _check_address("upstream", upstream)
        if listen is not None:
            change["listen"] = _check_address("listen", listen)
        if enabled is not None:
            change["enabled"] = enabled
        if not change:
            raise ToxiproxyError(f"proxy {name}: nothing to change was given")
        self._consumer.post(f"/proxies/{_quoted(name)}", json=change)
        state = self.proxy(name)
        _demand(state, upstream=upstream, enabled=enabled)
        return state

    def disable(self, name: str) -> ProxyState:
        """Kills the proxy's connections and refuses new ones."""
        self._handle(name).disable()
        state = self.proxy(name)
        _demand(state, enabled=False)
        return state

    def enable(self, name: str) -> ProxyState:
        self._handle(name).enable()
        state = self.proxy(name)
        _demand(state, enabled=True)
        return state

    def delete(self, name: str) -> None:
        self._handle(name).destroy()
        try:
            self.proxy(name)  # the list of all proxies would wait for any that hangs
        except ToxiproxyRefused as error:
            if error.status == 404:
                return
            raise
        raise StateMismatch(f"proxy {name} is still there after it was deleted")

    def toxics(self, name: str) -> tuple[ToxicState, ...]:
        return self.proxy(name).toxics

    def add_toxic(
        self,
        proxy: str,
        type: str,  # the word of Toxiproxy's API
        *,
        name: str | None = None,
        stream: str = "downstream",
        toxicity: float = 1.0,
        attributes: Mapping[str, object] | None = None,
    ) -> ToxicState:
        check_type(type)
        check_stream(stream)
        wanted = ToxicState(
            name=f"{type}_{stream}" if name is None else name,
            type=type,
            stream=stream,
            toxicity=check_toxicity(toxicity),
            attributes=check_attributes(type, attributes or {}),
        )
        _quoted(wanted.name)
        self._handle(proxy).add_toxic(**wanted.as_json())
        return self._demand_toxic(proxy, wanted)

    def update_toxic(
        self,
        proxy: str,
        name: str,
        *,
        toxicity: float | None = None,
        attributes: Mapping[str, object] | None = None,
    ) -> ToxicState:
        """Changes a toxic and returns its new state. Attributes that are not given keep their values."""
        before = self.proxy(proxy).toxic(name)
        if before is None:
            raise ToxiproxyRefused(404, "toxic not found")
        wanted = ToxicState(
            name=name,
            type=before.type,
            stream=before.stream,
            toxicity=before.toxicity if toxicity is None else check_toxicity(toxicity),
            attributes=check_attributes(before.type, {**before.attributes, **(attributes or {})}),
        )
        change = {"toxicity": wanted.toxicity, "attributes": dict(wanted.attributes)}
        self._consumer.post(f"/proxies/{_quoted(proxy)}/toxics/{_quoted(name)}", json=change)
        return self._demand_toxic(proxy, wanted)

    def remove_toxic(self, proxy: str, name: str) -> None:
        """Removes a toxic. Those that follow it on its stream are removed first, and added again.

        Otherwise the real server responds to nothing about this proxy until they have passed what the toxic
        still held, which takes minutes behind a limit of 1 KB/s. And on a connection whose sender has gone
        it loses count of them, and panics.

        This order does not prevent its deadlock. Removing, adding or updating any toxic hangs the proxy for
        good if a receiver closes its connection while data for it is waiting. That raises
        ToxiproxyUnreachable, and only a restart of the server helps.
        """
        toxics = self.proxy(proxy).toxics
        later = list(itertools.dropwhile(lambda each: each.name != name, toxics))
        later = [each for each in later if each.stream == later[0].stream]
        if not later:
            raise ToxiproxyRefused(404, "toxic not found")
        for each in reversed(later):
            # Where the receiver has gone, what a delay holds costs 5 s a piece; without a delay the server
            # tries to deliver, and forgets such a connection.
            if each.type == "latency":
                self.update_toxic(proxy, each.name, attributes={"latency": 0, "jitter": 0})
            self._handle(proxy).destroy_toxic(_quoted(each.name))
        for each in later[1:]:
            self.add_toxic(
                proxy,
                each.type,
                name=each.name,
                stream=each.stream,
                toxicity=each.toxicity,
                attributes=each.attributes,
            )
        if self.proxy(proxy).toxic(name) is not None:
            raise StateMismatch(f"toxic {name} of {proxy} is still there after it was removed")

    def populate(self, proxies: Iterable[Mapping[str, object]]) -> tuple[ProxyState, ...]:
        """Makes or replaces proxies in one request; each has name, upstream and perhaps listen, enabled."""
        wanted = [dict(proxy) for proxy in proxies]
        for proxy in wanted:
            _quoted(str(proxy.get("name", "")))
            _check_address("upstream", str(proxy.get("upstream", "")))
        self._consumer.post("/populate", json=wanted)
        present = self.proxies()
        for proxy in wanted:
            name = str(proxy["name"])
            if name not in present:
                raise StateMismatch(f"proxy {name} is not there after populate")
            _demand(present[name], upstream=str(proxy["upstream"]))
        return tuple(present[str(proxy["name"])] for proxy in wanted)

    def reset(self) -> None:
        """Enables every proxy and removes every toxic, of everybody who uses this server."""
        self._server.reset()
        for state in self.proxies().values():
            if not state.enabled or state.toxics:
                raise StateMismatch(f"proxy {state.name} is not clean after a reset")

    def _handle(self, name: str) -> Any:
        """Returns the library's object for this proxy. The name is URL-quoted, which the library does not
        do.
        """
        proxy = self._library.Proxy
        return proxy(name=_quoted(name), upstream="", enabled=True, listen="")

    def _demand_toxic(self, proxy: str, wanted: ToxicState) -> ToxicState:
        found = self.proxy(proxy).toxic(wanted.name)
        if found is None:
            raise StateMismatch(f"toxic {wanted.name} of {proxy} is not there after it was set")
        same = (found.type, found.stream, dict(found.attributes)) == (
            wanted.type,
            wanted.stream,
            dict(wanted.attributes),
        )
        # The server keeps toxicity in 32 bits.
        if not same or not math.isclose(found.toxicity, wanted.toxicity, rel_tol=1e-6, abs_tol=1e-9):
            raise StateMismatch(
                f"toxic {wanted.name} of {proxy}: asked for {json.dumps(wanted.as_json())}, "
                f"got {json.dumps(found.as_json())}"
            )
        return found


def _quoted(name: str) -> str:
    if not name:
        raise ToxiproxyError("a proxy or toxic needs a name")
    # The server's router splits at every slash, escaped or not, and cleans dots away.
    if "/" in name or name in (".", ".."):
        raise ToxiproxyError(f"the name {name!r} cannot be part of a path")
    return quote(name, safe="")


def _check_address(what: str, address: str) -> str:
    host, colon, port = address.rpartition(":")
    if not colon or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise ToxiproxyError(f"{what} {address!r} is not HOST:PORT")
    if what == "upstream" and (not host or int(port) == 0):
        raise ToxiproxyError(f"{what} {address!r} is not HOST:PORT")
    return address


def _object(response: requests.Response) -> dict[str, Any]:
    try:
        body = response.json()
    except ValueError as error:
        raise ToxiproxyError(f"{response.url} did not return JSON; is it a toxiproxy?") from error
    if not isinstance(body, dict):
        raise ToxiproxyError(f"{response.url} did not return an object; is it a toxiproxy?")
    return body


def _proxy_state(body: Mapping[str, Any]) -> ProxyState:
    try:
        toxics = tuple(
            ToxicState(
                name=str(toxic["name"]),
                type=str(toxic["type"]),
                stream=str(toxic["stream"]),
                toxicity=float(toxic["toxicity"]),
                attributes={name: int(value) for name, value in toxic["attributes"].items()},
            )
            for toxic in body["toxics"]
        )
        return ProxyState(
            name=str(body["name"]),
            listen=str(body["listen"]),
            upstream=str(body["upstream"]),
            enabled=bool(body["enabled"]),
            toxics=toxics,
        )
    except (KeyError, TypeError, AttributeError) as error:
        raise ToxiproxyError(f"toxiproxy described a proxy in a way we do not know: {body!r}") from error


def _demand(state: ProxyState, *, upstream: str | None = None, enabled: bool | None = None) -> None:
    if upstream is not None and state.upstream != upstream:
        raise StateMismatch(f"proxy {state.name}: upstream is {state.upstream}, not {upstream}")
    if enabled is not None and state.enabled != enabled:
        raise StateMismatch(f"proxy {state.name}: enabled is {state.enabled}, not {enabled}")
