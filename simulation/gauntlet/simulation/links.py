"""The `Links` interface (targets/links.py), through which faults disturb the network, for a simulated
cluster.

The rules about which fault holds which link are the same, but no Toxiproxy is needed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import cast

from gauntlet.harness.targets.links import CLIENT, PEER, Link, Links
from gauntlet.harness.targets.network.peer_switchboard_client import LinkCount
from gauntlet.harness.toxiproxy.client import ProxyState, ToxicState, Toxiproxy, ToxiproxyRefused
from gauntlet.harness.toxiproxy.toxic_schema import DOWNSTREAM, UPSTREAM, check_attributes
from gauntlet.simulation.net import LinkState, Network
from gauntlet.simulation.world import SECOND

KNOWN = ("latency", "bandwidth", "timeout", "slicer")


class NetworkControl:
    """A substitute for the Toxiproxy client that `Links` uses, which changes the simulated network
    immediately.
    """

    def __init__(self, network: Network) -> None:
        self._network = network
        self._links = network.links

    def enable(self, name: str) -> None:
        self._links[name].enabled = True
        self._network.tell(name, "is open again")

    def disable(self, name: str) -> None:
        self._links[name].enabled = False
        self._links[name].reset()
        self._network.tell(name, "is cut")

    def add_toxic(
        self,
        proxy: str,
        type: str,
        *,
        name: str,
        stream: str,
        toxicity: float = 1.0,
        attributes: Mapping[str, int] | None = None,
    ) -> None:
        values = check_attributes(type, attributes or {})
        if type not in KNOWN or toxicity != 1.0 or values.get("timeout"):
            raise ToxiproxyRefused(400, f"the simulated network has no such toxic: {type} {values}")
        self._links[proxy].add(ToxicState(name, type, stream, toxicity, values))
        self._network.tell(proxy, f"gets {name} {values}")

    def remove_toxic(self, proxy: str, name: str) -> None:
        if name not in self._links[proxy].toxics:
            raise ToxiproxyRefused(404, "toxic not found")
        self._links[proxy].remove(name)
        self._network.tell(proxy, f"loses {name}")

    def proxy(self, name: str) -> ProxyState:
        return _state(self._links[name])

    def proxies(self) -> dict[str, ProxyState]:
        return {name: _state(link) for name, link in self._links.items()}

    def close(self) -> None:
        """Does nothing, because there is no connection to close."""


def _state(link: LinkState) -> ProxyState:
    listen, upstream = (f"{host}:{port}" for host, port in (link.listen, link.upstream))
    return ProxyState(link.name, listen, upstream, link.enabled, tuple(link.toxics.values()))


class SimulatedLinks(Links):
    def __init__(self, network: Network) -> None:
        super().__init__(cast(Toxiproxy, NetworkControl(network)), None)
        self._network = network
        for link in network.links.values():
            kind = CLIENT if link.dialer == "client" else PEER
            target = link.name.rpartition("-")[2]
            self._links[link.name] = Link(link.name, kind, link.dialer, target, link.listen)
            self._held[link.name] = {}

    async def counts(self) -> dict[tuple[str, str], LinkCount]:
        return {
            (link.dialer, link.name.rpartition("-")[2]): LinkCount(
                link.opened,
                link.active,
                link.refused,
                link.bytes[UPSTREAM],
                link.bytes[DOWNSTREAM],
                (self._network.world.now - link.used_at) / SECOND,
            )
            for link in self._network.links.values()
            if link.dialer != "client" and self._is_in_use(link.dialer, self._links[link.name].target)
        }

    async def _carry_out[R](self, job: Callable[[], R]) -> R:
        return job()
