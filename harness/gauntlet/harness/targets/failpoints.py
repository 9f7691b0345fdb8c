"""Controls a member's failpoints through gofail's HTTP interface, which Gauntlet's own node offers too."""

from __future__ import annotations

from typing import Final

from gauntlet.harness.transport import http

VARIABLE: Final = "GOFAIL_HTTP"  # tells a member where to offer them
AT_START: Final = "GOFAIL_FAILPOINTS"  # arms them as a member starts: NAME=TERMS;NAME=TERMS
PANIC: Final = "failpoint panic: "  # in the log of a member that has ended at one, before the point's name
_SECONDS: Final = 3.0


class Failpoints:
    """A client of one member's gofail HTTP interface. Methods raise OSError if the member does not
    respond.
    """

    def __init__(self, host: str, port: int) -> None:
        self.host, self.port = host, port

    async def names(self) -> list[str]:
        return sorted(await self.terms())

    async def terms(self) -> dict[str, str]:
        """Returns the gofail terms of each failpoint by its name. They are empty for one that is not
        armed.
        """
        answer = await self._ask("GET", "")
        listed = answer.body.decode(errors="replace") if answer.status == 200 else ""
        return dict(line.split("=", 1) for line in listed.splitlines() if "=" in line)

    async def arm(self, name: str, terms: str) -> None:
        """Arms a failpoint with gofail terms, such as `sleep(20)` or `3*off->panic`.

        Raises ValueError if the member refuses the terms.
        """
        answer = await self._ask("PUT", name, terms)
        if answer.status >= 300:
            raise ValueError(f"{name}={terms} was refused: {answer.body.decode(errors='replace').strip()}")

    async def count(self, name: str) -> int:
        """Returns how often the failpoint has triggered since it was armed, or 0 if it is not armed."""
        answer = await self._ask("GET", f"{name}/count")
        return int(answer.body) if answer.status == 200 else 0

    async def disarm(self, name: str) -> None:
        """Disarms the failpoint. It is no error if it is not armed."""
        await self._ask("DELETE", name)

    async def _ask(self, method: str, path: str, body: str = "") -> http.HttpAnswer:
        address = f"{self.host}:{self.port}"
        return await http.request(address, method, f"/{path}", body.encode() or None, timeout=_SECONDS)
