"""The web UI's calls to log in and to find out which keys a user may read.

The browser stores both results, and the server keeps no session state.
"""

from __future__ import annotations

from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ui.client import Client, Json
from gauntlet.ui.keys import ALL_KEYS, KeyRange, escape, union


def needs_login(client: Client, error: RpcError) -> bool:
    if error.message == errors.PERMISSION_DENIED.message:
        return not client.token  # etcd took the name in the client certificate for the user
    refusals = (errors.USER_EMPTY, errors.INVALID_AUTH_TOKEN, errors.AUTH_OLD_REVISION)
    return any(error.message == each.message for each in refusals)


async def login(client: Client, user: str, password: str) -> Json:
    request = pb.AuthenticateRequest(name=user, password=password)
    return {"token": (await Client(client.cluster).call("Auth/Authenticate", request)).token}


async def permissions(client: Client, user: str) -> Json:
    """Returns the key ranges that `user` may read, as `readable`: [start, end] pairs, or None for all
    keys.
    """
    probe = pb.RangeRequest(key=ALL_KEYS.start, range_end=ALL_KEYS.end, count_only=True, serializable=True)
    try:
        await client.call("KV/Range", probe, needs_leader=False)
        return {"readable": None}
    except RpcError as error:
        if error.code is not Code.PERMISSION_DENIED or not client.token:
            raise
    # etcd refuses a range unless all of it is allowed, but lets users read their own roles.
    granted = []
    for role in (await client.call("Auth/UserGet", pb.AuthUserGetRequest(name=user))).roles:
        granted += (await client.call("Auth/RoleGet", pb.AuthRoleGetRequest(role=role))).perm
    ranges = union(
        KeyRange(each.key or ALL_KEYS.start, each.range_end or each.key + b"\0")
        for each in granted
        if each.permType != authpb.Permission.WRITE
    )
    return {"readable": [[escape(each.start), escape(each.end)] for each in ranges]}
