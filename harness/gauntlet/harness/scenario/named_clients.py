"""The clients that a test has named. The checks treat each as one process of a service under test."""

from __future__ import annotations

import asyncio
import re
from typing import Final, cast

from gauntlet.harness.application.connection_faults import Gate
from gauntlet.harness.application.per_process_links import HOST
from gauntlet.harness.engine.load.application import Application
from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.faults.member_roles import ROLES
from gauntlet.harness.targets.base import Target
from gauntlet.harness.targets.network.socket_owner import Address
from gauntlet.harness.tools.ports import PortPool

_NAME: Final = re.compile(r"(?!(pid|port)\d+$)\w[\w.-]{0,39}")


class NamedClients:
    """The clients that a scenario has named, each with its own proxy address for every member.

    The addresses stay the same when a snapshot restore begins another run.
    """

    def __init__(self, target: Target) -> None:
        self.gates: dict[str, Gate] = {}
        self._target = target
        self._addresses: dict[str, dict[str, Address]] = {}  # by client and member
        self._ports: PortPool | None = None
        self._listening = asyncio.Lock()

    def add(self, name: str) -> None:
        """Registers a client's name. Raises ScenarioError if it is malformed, or ambiguous in the records."""
        if not (isinstance(cast(object, name), str) and _NAME.fullmatch(name)):
            raise ScenarioError(
                f"a client's name is one word of up to 40 characters, as 'worker-a', not {name!r}"
            )
        if name in (*self._target.members, *self._target.spares, *ROLES, "client"):
            raise ScenarioError(f"{name!r} has another meaning here: call the client 'worker-a', for example")
        self.gates.setdefault(name, Gate())

    async def endpoints(self, name: str, relay: Application) -> dict[str, str]:
        """Returns the `HOST:PORT` at which the client `name` reaches each member, spare members included.

        The addresses are this client's own. They belong to `relay`, the proxy that records its traffic.
        """
        self.add(name)
        async with self._listening:
            if name not in self._addresses:
                ports = self._ports = self._ports or PortPool(HOST)
                machines = (*self._target.members, *self._target.spares)
                self._addresses[name] = {member: (HOST, ports.take()) for member in machines}
                await relay.listen_for(name, self._addresses[name], self.gates[name])
        return {member: f"{host}:{port}" for member, (host, port) in self._addresses[name].items()}

    async def listen_again(self, relay: Application) -> None:
        for name, addresses in self._addresses.items():
            await relay.listen_for(name, addresses, self.gates[name])

    def close(self) -> None:
        if self._ports is not None:
            self._ports.close()
