"""The option `--ready`: the condition that each application process must meet before faults begin."""

from __future__ import annotations

import asyncio
import re
from typing import Final
from urllib.parse import urlsplit

from gauntlet.harness.application.output import Output
from gauntlet.harness.application.process import Copy
from gauntlet.harness.plan import PlanError
from gauntlet.harness.transport import http

_FORMS: Final = "connected, output:REGEX, tcp:HOST:PORT, http://HOST:PORT/PATH or exec:COMMAND"
_ASK_SECONDS: Final = 2.0


class Readiness:
    """A parsed `--ready` condition, which tests whether an application process is ready.

    Raises PlanError if the text is not a valid condition. `interval` is the time between two tests, in
    seconds.
    """

    def __init__(self, text: str) -> None:
        self._kind, _, self._argument = text.partition(":")
        self.pattern: re.Pattern[str] | None = None
        self.asks = self._kind in ("tcp", "http", "exec")  # the others hold for good once they have
        self.interval = 0.25 if self._kind == "exec" else 0.05
        try:
            if self._kind == "output" and self._argument:
                self.pattern = re.compile(self._argument, re.MULTILINE)
            elif self._kind in ("tcp", "http"):
                self._address(self._argument.replace("{copy}", "1"))
            elif text != "connected" and not (self._kind == "exec" and self._argument):
                raise ValueError(f"it takes {_FORMS}")
        except (re.error, ValueError) as error:
            raise PlanError(f"--ready {text}: {error}") from error

    def _address(self, text: str) -> tuple[str, int, str]:
        url = urlsplit(f"//{text.removeprefix('//')}")
        if not url.hostname or not (url.port or self._kind == "http"):
            raise ValueError("it needs HOST:PORT")
        return url.hostname, url.port or 80, (url.path or "/") + (url.query and f"?{url.query}")

    async def holds(self, copy: Copy) -> bool:
        match self._kind:
            case "connected":
                return copy.connected
            case "output":
                return copy.output.matched
            case "exec":
                return await self._succeeds(copy)
        try:
            return await asyncio.wait_for(self._answers(copy), _ASK_SECONDS)
        except OSError:
            return False

    async def _answers(self, copy: Copy) -> bool:
        host, port, path = self._address(copy.expand(self._argument))
        if self._kind == "http":
            address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
            return (await http.request(address, "GET", path, timeout=_ASK_SECONDS)).status // 100 == 2
        _, writer = await asyncio.open_connection(host, port)
        writer.close()
        return True

    async def _succeeds(self, copy: Copy) -> bool:
        output = Output(copy.output.path.with_stem(f"{copy.name}-ready"), copy.now)
        probe = Copy("--ready", ("sh", "-c", self._argument), copy.variables, output, copy.now)
        try:
            await probe.start()
            await probe.wait()
        finally:
            await probe.stop()
        return probe.exits[0].code == 0
