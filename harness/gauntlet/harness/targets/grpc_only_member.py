"""Members known only to serve etcd's gRPC calls: those of external clusters, and arbitrary programs.

They need not have HTTP on the client port, nor all of etcd's API. So their health is checked with calls that
every client makes, and a call that they reject as unsupported is "not offered".
"""

from __future__ import annotations

import re
from typing import Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.settings.external_limits import PREFIX, probe_key
from gauntlet.harness.targets.health import NOT_PERMITTED, Health
from gauntlet.harness.targets.member import Member, note_health

_UNSUPPORTED: Final = re.compile(r"unsupported|not (?:yet )?(?:supported|implemented)", re.IGNORECASE)


def not_offered(error: object) -> bool:
    """Returns whether the error means that the store does not support the call, or not with these
    arguments.
    """
    return isinstance(error, RpcError) and (
        error.code is Code.UNIMPLEMENTED or bool(_UNSUPPORTED.search(error.message))
    )


class ApiOnlyMember(Member):
    """A member that is healthy if it can be read, whatever else it reports."""

    prefix = PREFIX  # below which it may be read

    async def is_healthy(self, timeout: float = 3.0, through_link: bool = False) -> bool:
        """Returns whether the member completes a linearizable read, or refuses it only for lack of
        permission.
        """
        async with self.connect(self.endpoint if through_link else self.direct, timeout) as client:
            try:
                await client.get(probe_key(self.prefix))
            except RpcError as error:
                if error.code not in NOT_PERMITTED:
                    return note_health(self, Health(f"a read failed: {error.message}"))
        return note_health(self, Health())


async def offers_all(member: Member) -> bool:
    """Returns whether the member supports HashKV, which only a store with all of etcd's API does."""
    async with member.connect(member.direct, 3.0) as client:
        try:
            await client.hash_kv(1 << 62)  # refused at once, where the present would cost a full scan
        except RpcError as error:
            return not not_offered(error)
    return True
