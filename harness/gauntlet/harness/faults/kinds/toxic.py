"""Faults that put a single Toxiproxy toxic on a single link. Only scenarios use them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from gauntlet.checkers.environment.effects import Effect as Harm
from gauntlet.harness.faults.fault import Refused
from gauntlet.harness.faults.kinds.network import Effect, LinkFault
from gauntlet.harness.targets.base import NETWORK
from gauntlet.harness.targets.links import Link, Toxic
from gauntlet.harness.toxiproxy.client import ToxiproxyRefused

_BAD_REQUEST: Final = 400
_NOTICEABLE_MS: Final = 20  # a shorter latency is lost in the noise of one request


class PeerToxic(LinkFault):
    """A toxic of Toxiproxy acts on the connections that one member opens to another.

    `params` has the `members` at its ends, and the toxic's `type`, `attributes`, `stream` and `toxicity`.
    """

    @classmethod
    def name(cls) -> str:
        return "toxic"

    def effects(self) -> Iterable[Effect]:
        return [(self._link(), [self._toxic()])]

    async def apply(self) -> None:
        try:
            await super().apply()
        except ToxiproxyRefused as error:
            if error.status != _BAD_REQUEST:
                raise
            raise Refused(str(error)) from error

    async def _look(self) -> bool:
        """Returns whether there is evidence that this network fault (a Toxiproxy toxic) is in effect, and
        describes the evidence in `self.proof`.

        Where the only test is one small request, which the toxic might not affect, it is enough that
        Toxiproxy lists the toxic.
        """
        if self._gauntlet_use.is_counted or self._must_be_felt():
            return await super()._look()
        listed = (await self.target.links.state(self._link())).toxics
        is_listed = any(toxic.name.startswith(f"{self.id}-") for toxic in listed)
        self.proof = [f"Toxiproxy {'lists' if is_listed else 'does not list'} it; one request cannot show it"]
        return is_listed

    def _must_be_felt(self) -> bool:
        toxic = self._toxic()
        if toxic.toxicity < 1:
            return False
        if toxic.type == "latency":
            return toxic.attributes["latency"] - toxic.attributes["jitter"] >= _NOTICEABLE_MS
        return toxic.type == "timeout"

    def _link(self) -> Link:
        return self.target.links.peer(*self.members)

    def _toxic(self) -> Toxic:
        params = self.params
        return Toxic(params["type"], params["stream"], params["attributes"], params["toxicity"])

    def words(self) -> str:
        return f"toxic {self.params['type']} on the link {' to '.join(self._ends())}"

    def _ends(self) -> list[str]:
        return self.members


class ClientToxic(PeerToxic):
    """A toxic of Toxiproxy acts on the connections of clients to one member."""

    causes = (Harm.CLIENTS,)
    kind = "client"
    needs = NETWORK
    least_members = 1

    def _link(self) -> Link:
        return self.target.links.client(self.members[0])

    def _ends(self) -> list[str]:
        return ["of clients", *self.members]
