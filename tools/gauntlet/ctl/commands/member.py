"""The member commands, and move-leader."""

from __future__ import annotations

from typing import Any
from urllib.parse import urlsplit

from gauntlet.api.go_text import quoted
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.commands import kv
from gauntlet.ctl.failure import Exit, Failure, failing, require
from gauntlet.ctl.grammar import Flag, integer
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.printer import Table
from gauntlet.ctl.root import ROOT

MEMBER = ROOT.group("member", "List and change the members of the cluster.")
_PEER_URLS = Flag("peer-urls", "", "Where other members reach it, separated by commas.", "URLS")


def _member_id(ctl: Invocation) -> int:
    with failing(Exit.BAD_ARGUMENTS, "bad member ID arg ({}), expecting ID in Hex"):
        return integer(ctl.arguments(1, "member ID is not provided")[0], 16, signed=False)


def _peer_urls(ctl: Invocation) -> list[str]:
    require(ctl.line["peer-urls"], "member peer urls not provided")
    urls: list[str] = ctl.line["peer-urls"].split(",")
    for url in map(str.strip, urls):
        parts = urlsplit(url)
        if parts.scheme in ("unix", "unixs"):
            continue
        if parts.scheme not in ("http", "https"):
            raise Failure(f"URL scheme must be http, https, unix, or unixs: {url}")
        if parts.port is None:
            raise Failure(f'URL address does not have the form "host:port": {url}')
        if parts.path:
            raise Failure(f"URL must not contain a path: {url}")
    return urls


def _show_change(ctl: Invocation, response: Any, member: int, change: str, *more: str) -> None:
    ctl.printer.show(
        response, [f"Member {member:16x} {change} cluster {response.header.cluster_id:16x}", *more]
    )


@MEMBER.command("add NAME", _PEER_URLS, Flag("learner", False, "It has no vote until it is promoted."))
async def add(ctl: Invocation) -> None:
    """Add a member, and print the settings to start it with."""
    words = ctl.line.words
    require(words, "member name not provided")
    hints = [f", did you mean --peer-urls={word}" for word in words if word.lower().startswith("http")]
    (name,) = ctl.arguments(1, f"too many arguments{''.join(hints)}")
    request = pb.MemberAddRequest(peerURLs=_peer_urls(ctl), isLearner=ctl.line["learner"])
    response = await ctl.client.call("MemberAdd", request)
    new = response.member
    cluster = [
        f"{name if each.ID == new.ID else each.name}={url}"
        for each in response.members
        for url in each.peerURLs
    ]
    settings = (
        f"ETCD_NAME={quoted(name)}",
        f"ETCD_INITIAL_CLUSTER={quoted(','.join(cluster))}",
        f"ETCD_INITIAL_ADVERTISE_PEER_URLS={quoted(ctl.line['peer-urls'])}",
        'ETCD_INITIAL_CLUSTER_STATE="existing"',
    )
    _show_change(ctl, response, new.ID, "added as learner to" if new.isLearner else "added to", "", *settings)


@MEMBER.command("remove ID")
async def remove(ctl: Invocation) -> None:
    """Take a member out of the cluster for good."""
    request = pb.MemberRemoveRequest(ID=_member_id(ctl))
    _show_change(ctl, await ctl.client.call("MemberRemove", request), request.ID, "removed from")


@MEMBER.command("update ID", _PEER_URLS)
async def update(ctl: Invocation) -> None:
    """Change a member's peer URLs."""
    request = pb.MemberUpdateRequest(ID=_member_id(ctl), peerURLs=_peer_urls(ctl))
    _show_change(ctl, await ctl.client.call("MemberUpdate", request), request.ID, "updated in")


@MEMBER.command("promote ID")
async def promote(ctl: Invocation) -> None:
    """Give a vote to a learner that has caught up."""
    request = pb.MemberPromoteRequest(ID=_member_id(ctl))
    _show_change(ctl, await ctl.client.call("MemberPromote", request), request.ID, "promoted in")


@MEMBER.command("list", kv.CONSISTENCY)
async def list_members(ctl: Invocation) -> None:
    """Print each member's ID, name and URLs."""
    request = pb.MemberListRequest(linearizable=not kv.serializable(ctl.line))
    response = await ctl.client.call("MemberList", request)
    rows = [
        (
            f"{member.ID:x}",
            "started" if member.name else "unstarted",
            member.name,
            ",".join(member.peerURLs),
            ",".join(member.clientURLs),
            str(member.isLearner).lower(),
        )
        for member in response.members
    ]
    table = Table(("id", "status", "name", "peer addrs", "client addrs", "is learner"), rows)
    ctl.printer.show(response, table.simple(), table)


@ROOT.command("move-leader ID")
async def move_leader(ctl: Invocation) -> None:
    """Make another member the leader.

    The present leader must be among the endpoints.
    """
    with failing(Exit.BAD_ARGUMENTS):
        target = integer(ctl.arguments(1, "move-leader command needs 1 argument")[0], 16, signed=False)
    for endpoint in ctl.endpoints:
        client = ctl.connect([endpoint])
        status = await client.call("Status", pb.StatusRequest())
        if status.leader == status.header.member_id:
            response = await client.call("MoveLeader", pb.MoveLeaderRequest(targetID=target))
            ctl.printer.show(response, f"Leadership transferred from {status.leader:x} to {target:x}")
            return
    raise Failure(f"no leader endpoint given at [{' '.join(ctl.endpoints)}]", Exit.BAD_ARGUMENTS)
