"""Authorization of v2 requests. A request must pass both v3's and v2's auth, each only while it is enabled.

Rules:
- A caller is identified by HTTP basic authentication or, without that header and with --client-cert-auth, by
  the common name of its certificate. With X-Forwarded-For, the certificate is a proxy's and is ignored.
- v3: v2's data is stored as v3 data. The caller must be a v3 user who may read all of layout.PREFIX, and for
  a change also write it. (etcd 3.4 let anybody in over v2, even to remove members.)
- v2 (etcd 3.4, v2auth): a role lists keys, and prefixes that end in `*`; only prefixes allow a recursive
  request. A caller without a name has the role `guest`. The role `root` may do everything.
- v3 clients can write v2's password hashes, and a hash sets its own bcrypt cost. Checking one could take days
  of a thread that v3's logins need too. So a hash whose cost exceeds both --bcrypt-cost and _AFFORDABLE_COST
  matches no password.
"""

from __future__ import annotations

import base64
import re

from gauntlet.api.errors import RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.wire.http_types import HttpRequest
from gauntlet.reference.apply import StateMachine
from gauntlet.reference.auth.tokens import AuthInfo
from gauntlet.reference.server.pacing import in_turns
from gauntlet.reference.steps import Steps
from gauntlet.reference.v2.errors import UnauthorizedError
from gauntlet.reference.v2.exchange import Exchange
from gauntlet.reference.v2.layout import AUTH, PREFIX, ROLES, USERS, Draft
from gauntlet.reference.v2.passwords import PasswordQueue

ROOT, GUEST = "root", "guest"
_AFFORDABLE_COST = 12


def basic_credentials(request: HttpRequest) -> tuple[str, str] | None:
    """Returns the name and password from HTTP basic authentication, or None without an Authorization header.

    Raises UnauthorizedError if the header is malformed.
    """
    header = request.headers.get("authorization")
    if not header:
        return None
    scheme, _, encoded = header.partition(" ")
    try:
        name, password = base64.b64decode(encoded, validate=True).decode().split(":", 1)
    except ValueError:
        raise UnauthorizedError from None
    if scheme.lower() != "basic":
        raise UnauthorizedError
    return name, password


class Access:
    """Authenticates and authorizes v2 requests.

    A denial raises UnauthorizedError. The exception is a full PasswordQueue, which raises its own error.
    """

    def __init__(
        self, machine: StateMachine, passwords: PasswordQueue, certificates: bool, cost: int
    ) -> None:
        """Sets up access control for etcd's v2 API.

        `certificates` is --client-cert-auth, and `cost` is the bcrypt cost with which this member hashes
        passwords.
        """
        self._max_cost = max(cost, _AFFORDABLE_COST)
        self._machine = machine
        self._passwords = passwords
        self._certificates = certificates

    async def v3_user(self, exchange: Exchange) -> str:
        """Authenticates the caller as a v3 user with access to v2's data, and returns the user's name.

        Returns "" while v3's authentication is off. Raises UnauthorizedError if access is denied.
        """
        auth = self._machine.auth
        if not auth.enabled:
            return ""
        if credentials := basic_credentials(exchange.request):
            name, password = credentials
            try:
                await self._check_password(password, auth.password_hash(name))
            except RpcError:
                raise UnauthorizedError from None
        else:
            name = self._common_name(exchange.request)
        if not self.v3_allows(name, exchange.writes):
            raise UnauthorizedError
        return name

    def v3_allows(self, name: str, write: bool = False) -> bool:
        auth = self._machine.auth
        caller = AuthInfo(name, auth.revision)
        try:
            auth.check_read(caller, PREFIX, prefix_end(PREFIX))
            if write:
                auth.check_write(caller, PREFIX, prefix_end(PREFIX))
        except RpcError:
            return False
        return True

    async def require_root(self, exchange: Exchange) -> None:
        if ROOT not in await self._roles(exchange.request):
            raise UnauthorizedError

    async def require_key(self, exchange: Exchange, key: str, recursive: bool) -> None:
        roles = await self._roles(exchange.request)
        kind = "write" if exchange.writes else "read"
        if ROOT not in roles and not await in_turns(exchange.turns, self._match(roles, kind, key, recursive)):
            raise UnauthorizedError

    def _match(self, roles: list[str], kind: str, key: str, recursive: bool) -> Steps[bool]:
        for name in roles:
            role = Draft(self._machine.store).get(ROLES + name.encode())
            for pattern in (role and role["permissions"]["kv"][kind]) or ():
                if (
                    key.startswith(pattern[:-1])
                    if pattern.endswith("*")
                    else key == pattern and not recursive
                ):
                    return True
                yield
            yield
        return False

    async def _roles(self, request: HttpRequest) -> list[str]:
        if not Draft(self._machine.store).get(AUTH):
            return [ROOT]
        credentials = basic_credentials(request)
        name = credentials[0] if credentials else self._common_name(request)
        user = Draft(self._machine.store).get(USERS + name.encode())
        if credentials:
            cost = user and re.match(r"\$2[aby]\$([0-9]{2})\$", user["password"])
            if not cost or int(cost[1]) > self._max_cost:
                raise UnauthorizedError
            await self._check_password(credentials[1], user["password"].encode())
        return (user["roles"] or []) if user else [GUEST]

    async def _check_password(self, password: str, hashed: bytes) -> None:
        if not await self._passwords.matches(password, hashed):
            raise UnauthorizedError

    def _common_name(self, request: HttpRequest) -> str:
        if "x-forwarded-for" in request.headers:
            return ""
        certificate = self._certificates and request.transport_info("peercert")
        subject = (
            dict(pair for part in certificate.get("subject", ()) for pair in part) if certificate else {}
        )
        return str(subject.get("commonName", ""))
