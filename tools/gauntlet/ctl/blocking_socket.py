"""Runs Gauntlet's gRPC `ClientConnection` on a blocking socket, which serves as both its Transport and Loop.

The socket is read, and timers run, only while a caller awaits one of the connection's futures.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Generator
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.api.wire.client_connection import ClientConnection
from gauntlet.api.wire.origin import Origin
from gauntlet.ctl.runtime import Dialing

_READ_BYTES = 256 << 10
# A socket's timeout can be neither 0, which would make it non-blocking, nor infinite.
_LEAST_SECONDS, _MOST_SECONDS = 0.001, 86400.0


class _Timer:
    def __init__(self, due: float, callback: Callable[[], None]) -> None:
        self.due = due
        self.callback = callback

    def cancel(self) -> None:
        self.callback = lambda: None


class _Future:
    def __init__(self, turn: Callable[[], None]) -> None:
        self._turn = turn
        self._done = False
        self._result: object = None
        self._error: BaseException | None = None

    def done(self) -> bool:
        return self._done

    def set_result(self, result: object) -> None:
        self._done, self._result = True, result

    def set_exception(self, error: BaseException) -> None:
        self._done, self._error = True, error

    def exception(self) -> BaseException | None:
        return self._error

    def __await__(self) -> Generator[Any, None, Any]:
        yield from ()  # `await` wants a generator; this one never suspends
        while not self._done:
            self._turn()
        if self._error:
            raise self._error
        return self._result


class BlockingSocket:
    """A blocking socket that acts as the transport and the event loop of one gRPC `ClientConnection`.

    Waiting raises TimeoutError once `seconds_left()` reaches 0. That function starts as the dial's time
    limit, and the socket's owner replaces it after the dial.
    """

    def __init__(self, origin: Origin, dialing: Dialing) -> None:
        """Connects to `origin`, and returns when the server has sent its HTTP/2 SETTINGS.

        Raises OSError or RpcError if that fails, or ValueError for an invalid host name.
        """
        deadline = self.time() + dialing.connect_seconds
        self.seconds_left: Callable[[], float] = lambda: deadline - self.time()
        self.connection = ClientConnection(self, *dialing.keepalive_seconds)
        self._silence_seconds = sum(dialing.keepalive_seconds)
        self._timers: list[_Timer] = []
        local = origin.scheme.startswith("unix")
        if local:
            self._socket = socket.socket(socket.AF_UNIX)
        else:
            self._socket = socket.create_connection((origin.host, origin.port), self._timeout())
        try:
            self._socket.settimeout(self._timeout())
            if local:
                self._socket.connect(origin.host)
            else:
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if dialing.tls:
                name = dialing.server_name or (origin.authority.partition(":")[0] if local else origin.host)
                self._socket = dialing.tls.wrap_socket(self._socket, server_hostname=name)
            self.connection.connection_made(self)
            while not self.connection.settled.done():
                self._turn()
            if failure := self.connection.settled.exception():
                raise failure
        except OSError, ValueError, RpcError:
            self._socket.close()
            raise

    def _timeout(self, *bounds: float) -> float:
        return max(_LEAST_SECONDS, min(_MOST_SECONDS, self.seconds_left(), *bounds))

    def _turn(self) -> None:
        """Runs one timer that is due, or else reads from the socket, waiting at most until the next timer."""
        if self.seconds_left() <= 0:
            raise TimeoutError
        if self._timers and self._timers[0].due <= self.time():
            self._timers.pop(0).callback()
            return
        try:
            self._socket.settimeout(self._timeout(*(timer.due - self.time() for timer in self._timers)))
            data = self._socket.recv(_READ_BYTES)
        except TimeoutError:
            return
        except OSError as error:
            self.abort(error)
            return
        if data:
            self.connection.data_received(data)
        else:
            self.close()

    # The Loop.

    def time(self) -> float:
        return time.monotonic()

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.call_later(0, callback)

    def call_later(self, seconds: float, callback: Callable[[], None]) -> _Timer:
        timer = _Timer(self.time() + seconds, callback)
        self._timers.append(timer)
        self._timers.sort(key=lambda each: each.due)
        return timer

    def create_future(self) -> _Future:
        return _Future(self._turn)

    # The Transport.

    def write(self, data: bytes) -> None:
        """Sends `data`, and aborts the connection on an error.

        A server that stops reading gets the same timeout as one that does not answer keep-alive pings.
        """
        try:
            self._socket.settimeout(self._timeout(self._silence_seconds))
            self._socket.sendall(data)
        except OSError as error:
            self.abort(error)

    def is_closing(self) -> bool:
        return self._socket.fileno() < 0

    def close(self) -> None:
        self.abort()

    def abort(self, error: OSError | None = None) -> None:
        self._socket.close()
        self.call_soon(lambda: self.connection.connection_lost(error))

    def get_extra_info(self, name: str) -> None:
        """Returns None for every name. Closing never waits on this transport, so callers need not know about
        TLS.
        """
