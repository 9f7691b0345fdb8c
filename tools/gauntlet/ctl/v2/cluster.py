"""The v2 commands that list and change members, check their health, and back up a data directory."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any
from urllib.parse import quote

from gauntlet.api.go_text import quoted
from gauntlet.api.wire.http1_client import HttpClientError
from gauntlet.ctl.failure import Failure, require
from gauntlet.ctl.grammar import Flag
from gauntlet.ctl.inputs import cancelled_by_signals
from gauntlet.ctl.v2.root import BAD_ARGUMENTS, ROOT, SERVER_ERROR, UNHEALTHY
from gauntlet.ctl.v2.session import Session

MEMBER = ROOT.group("member", "List and change the members.")
_HEALTH_SECONDS = 10


async def _members(ctl: Session) -> list[dict[str, Any]]:
    return list((await ctl.call("GET", "members"))["members"])


@MEMBER.command("list")
async def member_list(ctl: Session) -> None:
    """Print the members, and which of them leads."""
    ctl.arguments(0)
    members, leader = await _members(ctl), await ctl.call("GET", "members/leader")
    for member in members:
        peers, clients = (f"{kind}={','.join(member[kind])}" for kind in ("peerURLs", "clientURLs"))
        leads = json.dumps(member["id"] == leader["id"])
        started = f": name={member['name']} {peers} {clients} isLeader={leads}"
        ctl.console.print(member["id"] + (started if member["name"] else f"[unstarted]: {peers}"))


@MEMBER.command("add NAME PEER_URL")
async def member_add(ctl: Session) -> None:
    """Add a member, and print the settings to start it with."""
    name, url = ctl.arguments(2, "Provide a name and a single member peerURL")
    added = (await ctl.call("POST", "members", {"peerURLs": [url]}))["id"]
    ctl.console.print(f"Added member named {name} with ID {added} to cluster")
    cluster = ",".join(
        f"{name if member['id'] == added else member['name']}={url}"
        for member in await _members(ctl)
        for url in member["peerURLs"]
    )
    settings = {"NAME": name, "INITIAL_CLUSTER": cluster, "INITIAL_CLUSTER_STATE": "existing"}
    ctl.console.print("", *(f"ETCD_{setting}={quoted(value)}" for setting, value in settings.items()))


@MEMBER.command("remove ID")
async def member_remove(ctl: Session) -> None:
    """Remove a member."""
    (given,) = ctl.arguments(1, "Provide a single member ID")
    members = await _members(ctl)
    if not any(member["id"] == given for member in members):
        hints = "".join(f"\nThe ID of {given} is {each['id']}." for each in members if each["name"] == given)
        raise Failure(f"Couldn't find a member in the cluster with an ID of {given}.{hints}")
    await ctl.call("DELETE", f"members/{given}")
    ctl.console.print(f"Removed member {given} from cluster")


@MEMBER.command("update ID PEER_URLS")
async def member_update(ctl: Session) -> None:
    """Give a member other peer URLs."""
    given, urls = ctl.arguments(2, "Provide an ID and a list of comma separated peerURL")
    await ctl.call("PUT", f"members/{quote(given, safe='')}", {"peerURLs": urls.split(",")})
    ctl.console.print(f"Updated member with ID {given} in cluster")


@ROOT.command("cluster-health", Flag("forever", False, "Ask every 10 seconds, until Ctrl-C.", short="f"))
async def cluster_health(ctl: Session) -> None:
    """Ask each member whether it is healthy. Exit with 5 unless all are."""
    ctl.syncs = False
    try:
        members = await _members(ctl)
    except Failure as failure:
        ctl.console.print("cluster may be unhealthy: failed to list members")
        raise Failure(str(failure), SERVER_ERROR) from None

    async def check() -> bool:
        healthy = [await _is_healthy(ctl, member) for member in members]
        state = "healthy" if all(healthy) else "degraded" if any(healthy) else "unavailable"
        ctl.console.print(f"cluster is {state}")
        return all(healthy)

    if not ctl.line["forever"]:
        require(await check(), "", UNHEALTHY)
        return
    with cancelled_by_signals(), suppress(asyncio.CancelledError):
        while True:
            await check()
            ctl.console.print("", f"next check after {_HEALTH_SECONDS} second...", "")
            await asyncio.sleep(_HEALTH_SECONDS)


async def _is_healthy(ctl: Session, member: dict[str, Any]) -> bool:
    who, urls = f"member {member['id']}", member["clientURLs"]
    for url in urls:
        try:
            healthy = json.loads((await ctl.fetch(url, "GET", "/health")).body)["health"] in ("true", True)
        except (HttpClientError, ValueError) as problem:
            ctl.console.print(f"failed to check the health of {who} on {url}: {problem}")
            continue
        state = "healthy" if healthy else "unhealthy"
        ctl.console.print(f"{who} is {state}: got {state} result from {url}")
        return healthy
    why = f"[{' '.join(urls)}] are all unreachable" if urls else "no available published client urls"
    ctl.console.print(f"{who} is unreachable: {why}")
    return False


@ROOT.command(
    "backup",
    Flag("data-dir", "", "Of a member that does not run.", "DIR"),
    Flag("wal-dir", "", "Its log, if that is elsewhere.", "DIR"),
    Flag("backup-dir", "", "Where the copy goes.", "DIR"),
    Flag("backup-wal-dir", "", "Where its log goes, if elsewhere.", "DIR"),
    Flag("with-v3", False, "Changes nothing: v3's data is always included."),
)
async def backup(ctl: Session) -> None:
    """Copy a data directory, with a new cluster ID.

    Start a member on the copy with --force-new-cluster.
    """
    folders = [ctl.line[name] for name in ("data-dir", "wal-dir", "backup-dir", "backup-wal-dir")]
    require(folders[0] and folders[2], "backup needs --data-dir and --backup-dir", BAD_ARGUMENTS)
    # By name, as `gauntlet utl` finds them: only the node's offline tools know etcd's files.
    copy = partial(import_module("gauntlet.reference.utl.backup").backup, *folders)
    if code := import_module("gauntlet.reference.utl.commands").run(copy):
        raise Failure(code=code)
