"""Members of which we know only that they answer etcd's calls: somebody's, and programs of any kind.

They need not have HTTP on the client port, nor all of etcd's API. So they are asked by the calls that every
client makes, and what they refuse as a whole is "not offered".
"""

from __future__ import annotations

import re
from typing import Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.settings.terms import PREFIX, probe_key
from gauntlet.harness.targets.base import Member

# What a member says that has been reached, and was refused by its users or its quota, not by its health.
_SERVING: Final = frozenset((Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED, Code.UNAUTHENTICATED))
_UNSUPPORTED: Final = re.compile(r"unsupported|not (?:yet )?(?:supported|implemented)", re.IGNORECASE)


def not_offered(error: object) -> bool:
    """Is this how a store says that it has no such call, or not with these arguments?"""
    return isinstance(error, RpcError) and (
        error.code is Code.UNIMPLEMENTED or bool(_UNSUPPORTED.search(error.message))
    )


class Foreign(Member):
    prefix = PREFIX  # below which it may be read

    async def is_healthy(self, timeout: float = 3.0, through_link: bool = False) -> bool:
        """Completes a linearizable read, or refuses it to one who is not logged in."""
        async with self.connect(self.endpoint if through_link else self.direct, timeout) as client:
            try:
                await client.get(probe_key(self.prefix))
            except RpcError as error:
                return error.code in _SERVING
        return True

    async def ask_version(self) -> str:
        async with self.connect(self.direct, 3.0) as client:
            try:
                return (await client.status()).version or await super().ask_version()
            except RpcError:
                return await super().ask_version()

    async def offers_all(self) -> bool:
        """Has it what only a whole etcd has, a hash of all revisions?"""
        async with self.connect(self.direct, 3.0) as client:
            try:
                await client.hash_kv(1 << 62)  # refused at once, where the present would cost a full scan
            except RpcError as error:
                return not not_offered(error)
        return True
