"""/v2/members and /v2/machines. Changes are calls of the v3 Cluster service, with all of its checks."""

from __future__ import annotations

import asyncio
import re
from functools import partial
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import Context, UnaryHandler
from gauntlet.reference.membership import ClusterConfigError, Member, check_urls
from gauntlet.reference.server.methods import Api
from gauntlet.reference.server.upkeep import answer_of
from gauntlet.reference.v2.access import Access, basic_credentials
from gauntlet.reference.v2.errors import HttpError, MethodError, UnauthorizedError
from gauntlet.reference.v2.exchange import JSON, Exchange, field_of


class Members:
    """The handlers of /v2/members and /v2/machines.

    They raise HttpError for a rejected request, and RpcError for a change that fails in the Raft log.
    """

    def __init__(self, api: Api, access: Access) -> None:
        self._api = api
        self._node = api.node
        self._cluster = api.node.machine.cluster
        self._access = access

    async def machines(self, exchange: Exchange, _rest: str) -> None:
        exchange.allow("GET", "HEAD")
        await self._access.v3_user(exchange)
        urls = sorted(url for member in self._cluster.members() for url in member.client_urls)
        exchange.responder.send(200, ", ".join(urls).encode())

    async def serve(self, exchange: Exchange, rest: str) -> None:
        exchange.allow("GET", "POST", "DELETE", "PUT")
        await self._access.v3_user(exchange)
        name = rest.removeprefix("/")
        if not exchange.writes:
            exchange.answer(self._get(name))
            return
        await self._access.require_root(exchange)
        if exchange.request.method == "POST":
            urls = _peer_urls(exchange)
            added = await self._change(
                exchange, self._api.cluster.member_add, pb.MemberAddRequest(peerURLs=urls)
            )
            exchange.answer(_shown(Member(added.member.ID, urls)), 201)
        else:
            await self._update_or_remove(exchange, name)

    def _get(self, name: str) -> object:
        if not name:
            return {"members": [_shown(member) for member in self._cluster.members()]}
        if name != "leader":
            raise HttpError(404, "Not found")
        leader = self._cluster.member(self._node.leader)
        if leader is None:
            raise HttpError(503, "During election")
        return _shown(leader)

    async def _update_or_remove(self, exchange: Exchange, name: str) -> None:
        if not name:
            raise MethodError("GET", "POST")
        if not re.fullmatch(r"[0-9a-fA-F]{1,16}", name):
            raise HttpError(404, f"No such member: {name}")
        number, service = int(name, 16), self._api.cluster
        try:
            if exchange.request.method == "DELETE":
                await self._change(exchange, service.member_remove, pb.MemberRemoveRequest(ID=number))
            else:
                update = pb.MemberUpdateRequest(ID=number, peerURLs=_peer_urls(exchange))
                await self._change(exchange, service.member_update, update)
        except RpcError as error:
            if error != errors.MEMBER_NOT_FOUND:
                raise
            if self._cluster.is_removed(number):
                raise HttpError(410, f"Member permanently removed: {number:x}") from None
            raise HttpError(404, f"No such member: {number:x}") from None
        exchange.responder.start(204, exchange.headers, content_length=0)
        exchange.responder.end()

    async def _change(self, exchange: Exchange, handler: UnaryHandler, request: Any) -> Any:
        context = Context(transport_info=exchange.request.transport_info)
        try:
            async with asyncio.timeout(self._node.config.request_timeout):
                if self._node.machine.auth.enabled and (credentials := basic_credentials(exchange.request)):
                    login = pb.AuthenticateRequest(name=credentials[0], password=credentials[1])
                    context.metadata = {
                        "token": (await _call(self._api.auth.authenticate, context, login)).token
                    }
                return await _call(handler, context, request)
        except TimeoutError:
            raise errors.TIMEOUT.fresh() from None
        finally:
            context.cancel()


async def _call(handler: UnaryHandler, context: Context, request: Any) -> Any:
    answer: Any = await answer_of(partial(handler, context, request))
    if not isinstance(answer, RpcError):
        return answer
    if answer in (errors.PERMISSION_DENIED, errors.USER_EMPTY, errors.AUTH_FAILED):
        raise UnauthorizedError
    if answer == errors.PEER_URL_EXIST:
        raise HttpError(409, "membership: peerURL exists")
    if answer == errors.MEMBER_EXIST:
        raise HttpError(409, "membership: ID exists")
    raise answer.fresh()


def _peer_urls(exchange: Exchange) -> list[str]:
    if exchange.content_type != JSON:
        raise HttpError(415, f"Bad Content-Type {exchange.content_type}, accept {JSON}")
    try:
        return check_urls(field_of(exchange.json(), "peerURLs", list) or [])
    except ClusterConfigError as error:
        raise HttpError(400, str(error)) from None


def _shown(member: Member) -> dict[str, object]:
    return {
        "id": f"{member.id:x}",
        "name": member.name,
        "peerURLs": member.peer_urls,
        "clientURLs": member.client_urls,
    }
