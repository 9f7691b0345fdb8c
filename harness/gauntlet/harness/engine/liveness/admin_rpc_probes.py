"""For the RPCs of administration, a request that changes nothing and yet shows that a member serves the RPC.

Most name something that does not exist, so the right response is one particular refusal. A member that gives
that refusal to everything is found by the checks, which know what exists. Where they do not, two requests
with different refusals are sent.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final, NamedTuple

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.known_bugs.requests_to_avoid import are_peer_urls
from gauntlet.workloads.client import Client
from google.protobuf.message import Message

NOBODY: Final = "gauntlet-audit"  # the name of no user, role or key
NO_MEMBER: Final = int.from_bytes(b"gauntlet")  # members' IDs are hashes
SCAN_SECONDS: Final = 30.0  # for a call that goes through the whole database
RECONNECT_SECONDS: Final = 5.0  # for which etcd changes no member after one has connected

OF_THE_CLUSTER: Final = (errors.UNHEALTHY, errors.MEMBER_NOT_ENOUGH_STARTED)
"""Refusals of a membership change that are correct if all members give them, as a member may be missing."""


class Harmless(NamedTuple):
    """A request that changes nothing, but shows that a member serves an RPC.

    `ask` takes the RPC's name and a client, and returns once the member has served the request. `takes` is
    the seconds that it needs even on a fast machine.
    """

    ask: Callable[[str, Client], Awaitable[None]]
    takes: float = 0.0


async def expect(etcd: Client, rpc: str, request: Message, *refusals: RpcError) -> None:
    """Sends the request and ignores the expected `refusals`. Raises any other RpcError."""
    try:
        await etcd.call(rpc, request)
    except RpcError as error:
        if error not in refusals:
            raise


async def _add_an_existing_member(rpc: str, etcd: Client) -> None:
    members = (await etcd.call("Cluster/MemberList", pb.MemberListRequest(linearizable=True))).members
    first = min(members, key=lambda member: (member.isLearner, not member.name))
    # etcd 3.5 lets MemberUpdate store invalid URLs, which MemberAdd refuses. One URL that is taken is enough.
    plain_urls = [url for url in first.peerURLs if are_peer_urls([url])]
    request = pb.MemberAddRequest(peerURLs=plain_urls or first.peerURLs, isLearner=True)
    await expect(etcd, rpc, request, errors.PEER_URL_EXIST, errors.TOO_MANY_LEARNERS)


async def _promote_no_learner(rpc: str, etcd: Client) -> None:
    # A follower passes the token on to the leader. A simple token that only the follower has seen in use may
    # have expired there, and then the request times out.
    await etcd.log_in_again()
    await expect(etcd, rpc, pb.MemberPromoteRequest(ID=NO_MEMBER), errors.MEMBER_NOT_FOUND)
    itself = (await etcd.call("Maintenance/Status", pb.StatusRequest())).header.member_id
    await expect(etcd, rpc, pb.MemberPromoteRequest(ID=itself), errors.MEMBER_NOT_LEARNER)


async def _validate_no_downgrade(rpc: str, etcd: Client) -> None:
    await expect(etcd, rpc, pb.DowngradeRequest(version="none"), errors.WRONG_DOWNGRADE_VERSION_FORMAT)
    await expect(etcd, rpc, pb.DowngradeRequest(version="1.0"), errors.INVALID_DOWNGRADE_TARGET_VERSION)


async def _keep_the_leader(rpc: str, etcd: Client) -> None:
    """Asks the member to transfer leadership to itself, which only the leader accepts."""
    status = await etcd.call("Maintenance/Status", pb.StatusRequest())
    request = pb.MoveLeaderRequest(targetID=status.header.member_id)
    if status.leader == status.header.member_id:
        await etcd.call(rpc, request)
    else:
        await expect(etcd, rpc, request, errors.NOT_LEADER)


async def _begin_a_backup(rpc: str, etcd: Client) -> None:
    """Requests a snapshot and reads only its first message, because the database may be large."""
    stream = await etcd.open(rpc, pb.SnapshotRequest())
    try:
        if await stream.receive() is None:
            raise RpcError(errors.Code.ABORTED, "the stream was ended")
    finally:
        await stream.close()


async def _stream_no_key(rpc: str, etcd: Client) -> None:
    await etcd.collect(rpc, pb.RangeRequest(key=NOBODY.encode()))


async def _keep_authentication_on(rpc: str, etcd: Client) -> None:
    if (await etcd.call("Auth/AuthStatus", pb.AuthStatusRequest())).enabled:
        await etcd.call(rpc, pb.AuthEnableRequest())


def _sending(request: Message, *refusals: RpcError, takes: float = 0.0) -> Harmless:
    return Harmless(lambda rpc, etcd: expect(etcd, rpc, request, *refusals), takes)


def _of_no_user(request: Message) -> Harmless:
    return _sending(request, errors.USER_NOT_FOUND)


def _of_no_role(request: Message) -> Harmless:
    return _sending(request, errors.ROLE_NOT_FOUND)


def _of_no_member(request: Message) -> Harmless:
    return _sending(request, errors.MEMBER_NOT_FOUND, takes=RECONNECT_SECONDS)


HARMLESS: Final[Mapping[str, Harmless]] = {
    "KV/RangeStream": Harmless(_stream_no_key),
    "KV/Compact": _sending(pb.CompactionRequest(revision=-1), errors.COMPACTED),
    "Lease/LeaseLeases": _sending(pb.LeaseLeasesRequest()),
    "Cluster/MemberAdd": Harmless(_add_an_existing_member, RECONNECT_SECONDS),
    "Cluster/MemberRemove": _of_no_member(pb.MemberRemoveRequest(ID=NO_MEMBER)),
    "Cluster/MemberUpdate": _of_no_member(pb.MemberUpdateRequest(ID=NO_MEMBER, peerURLs=["http://none:1"])),
    "Cluster/MemberPromote": Harmless(_promote_no_learner, RECONNECT_SECONDS),
    "Maintenance/Hash": _sending(pb.HashRequest(), takes=SCAN_SECONDS),
    "Maintenance/HashKV": _sending(pb.HashKVRequest(), takes=SCAN_SECONDS),
    "Maintenance/Defragment": _sending(pb.DefragmentRequest(), takes=SCAN_SECONDS),
    "Maintenance/Snapshot": Harmless(_begin_a_backup, SCAN_SECONDS),
    "Maintenance/MoveLeader": Harmless(_keep_the_leader),
    "Maintenance/Downgrade": Harmless(_validate_no_downgrade),
    "Auth/AuthEnable": Harmless(_keep_authentication_on),
    "Auth/UserAdd": _sending(
        pb.AuthUserAddRequest(options=authpb.UserAddOptions(no_password=True)), errors.USER_EMPTY
    ),
    "Auth/UserGet": _of_no_user(pb.AuthUserGetRequest(name=NOBODY)),
    "Auth/UserDelete": _of_no_user(pb.AuthUserDeleteRequest(name=NOBODY)),
    "Auth/UserChangePassword": _of_no_user(pb.AuthUserChangePasswordRequest(name=NOBODY, password=NOBODY)),
    "Auth/UserGrantRole": _of_no_user(pb.AuthUserGrantRoleRequest(user=NOBODY, role=NOBODY)),
    "Auth/UserRevokeRole": _of_no_user(pb.AuthUserRevokeRoleRequest(name=NOBODY, role=NOBODY)),
    "Auth/RoleAdd": _sending(pb.AuthRoleAddRequest(), errors.ROLE_EMPTY),
    "Auth/RoleGet": _of_no_role(pb.AuthRoleGetRequest(role=NOBODY)),
    "Auth/RoleDelete": _of_no_role(pb.AuthRoleDeleteRequest(role=NOBODY)),
    "Auth/RoleGrantPermission": _of_no_role(
        pb.AuthRoleGrantPermissionRequest(name=NOBODY, perm=authpb.Permission(key=NOBODY.encode()))
    ),
    "Auth/RoleRevokePermission": _of_no_role(
        pb.AuthRoleRevokePermissionRequest(role=NOBODY, key=NOBODY.encode())
    ),
}
