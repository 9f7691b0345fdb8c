"""Commands that go to each endpoint separately: endpoint health, status and hashkv, and defrag."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.go_text import duration_text, size_text
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.client import Client
from gauntlet.ctl.deferred import asyncio
from gauntlet.ctl.failure import Exit, Failure, describe, failing, require
from gauntlet.ctl.grammar import Flag
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.printer import Table
from gauntlet.ctl.root import ROOT
from google.protobuf.message import Message

_CLUSTER = Flag("cluster", False, "Go to every member of the cluster, not just the endpoints given.")
ENDPOINT = ROOT.group("endpoint", "Ask each endpoint about itself.", _CLUSTER)

_STATUS_COLUMNS: dict[str, Callable[[pb.StatusResponse], object]] = {
    "id": lambda status: f"{status.header.member_id:x}",
    "version": lambda status: status.version,
    "storage version": lambda status: status.storageVersion,
    "db size": lambda status: size_text(status.dbSize),
    "in use": lambda status: size_text(status.dbSizeInUse),
    "percentage not in use": lambda status: f"{100 - status.dbSizeInUse * 100 // (status.dbSize or 1)}%",
    "quota": lambda status: size_text(status.dbSizeQuota % 2**64),
    "is leader": lambda status: str(status.leader == status.header.member_id).lower(),
    "is learner": lambda status: str(status.isLearner).lower(),
    "raft term": lambda status: status.raftTerm,
    "raft index": lambda status: status.raftIndex,
    "raft applied index": lambda status: status.raftAppliedIndex,
    "errors": lambda status: ", ".join(status.errors),
    "downgrade target version": lambda status: status.downgradeInfo.targetVersion,
    "downgrade enabled": lambda status: str(status.downgradeInfo.enabled).lower(),
}
_HASH_COLUMNS: dict[str, Callable[[pb.HashKVResponse], object]] = {
    "hash": lambda found: found.hash,
    "hash revision": lambda found: found.hash_revision,
}


async def _clients(ctl: Invocation) -> list[tuple[str, Client]]:
    endpoints = ctl.endpoints
    if ctl.line["cluster"]:
        with failing(Exit.ERROR, "failed to fetch endpoints from etcd cluster member list: {}"):
            listed = await ctl.client.call("MemberList", pb.MemberListRequest(linearizable=True))
        endpoints = [url for member in listed.members for url in member.clientURLs]
    return [(endpoint, ctl.connect([endpoint])) for endpoint in endpoints]


@ENDPOINT.command("health")
async def health(ctl: Invocation) -> None:
    """Check that each endpoint can read with a quorum and has no alarm."""
    results = await asyncio.gather(*(_health(*each) for each in await _clients(ctl)))
    rows = [
        (each["endpoint"], str(each["health"]).lower(), each["took"], each.get("error", ""))
        for each in results
    ]
    healthy = []
    for endpoint, _, took, error in rows:
        if not error:
            healthy.append(f"{endpoint} is healthy: successfully committed proposal: took = {took}")
        elif ctl.printer.form == "simple":
            ctl.console.complain(f"{endpoint} is unhealthy: failed to commit proposal: {error}")
    ctl.printer.show(results, healthy, Table(("endpoint", "health", "took", "error"), rows))
    require(len(healthy) == len(rows), "unhealthy cluster", Exit.ERROR)


async def _health(endpoint: str, client: Client) -> dict[str, Any]:
    begin, problem = time.monotonic(), ""
    try:
        await client.call("Range", pb.RangeRequest(key=b"health"))
    except (RpcError, Failure) as error:
        if describe(error) != errors.PERMISSION_DENIED.message:  # even that answer needs a quorum
            problem = describe(error)
    took = duration_text(time.monotonic() - begin)
    if not problem:
        try:
            if alarms := (await client.call("Alarm", pb.AlarmRequest())).alarms:
                problem = "Active Alarm(s): " + "".join(
                    f"{pb.AlarmType.Name(each.alarm)} " for each in alarms
                )
        except RpcError:
            problem = "Unable to fetch the alarm list"
    return {
        "endpoint": endpoint,
        "health": not problem,
        "took": took,
        **({"error": problem} if problem else {}),
    }


@ENDPOINT.command("status")
async def status(ctl: Invocation) -> None:
    """Print version, database size and Raft state.

    --write-out=table names the columns.
    """
    if await _survey(ctl, "Status", pb.StatusRequest(), "status", _STATUS_COLUMNS):
        raise Failure


@ENDPOINT.command("hashkv", Flag("rev", 0, "Up to this revision instead of the newest."))
async def hash_kv(ctl: Invocation) -> None:
    """Print a hash of the history, to compare members."""
    if problem := await _survey(
        ctl, "HashKV", pb.HashKVRequest(revision=ctl.line["rev"]), "hash", _HASH_COLUMNS
    ):
        raise Failure(problem)


async def _survey(
    ctl: Invocation, method: str, request: Message, subject: str, columns: dict[str, Callable[[Any], object]]
) -> str:
    """Sends `request` to each endpoint and prints the responses. Returns the last error message, or "" if
    none.

    `columns` maps each table heading to a function of the response. `subject` names what was asked for, in
    error messages.
    """
    results, rows, problem = [], [], ""
    for endpoint, client in await _clients(ctl):
        try:
            response = await client.call(method, request)
        except RpcError as error:
            problem = describe(error)
            ctl.console.complain(f"Failed to get the {subject} of endpoint {endpoint} ({problem})")
        else:
            results.append({"Endpoint": endpoint, method: response})
            rows.append([endpoint, *(str(cell(response)) for cell in columns.values())])
    table = Table(["endpoint", *columns], rows)
    ctl.printer.show(results, table.simple(), table)
    return problem


@ROOT.command("defrag", _CLUSTER)
async def defrag(ctl: Invocation) -> None:
    """Shrink the database file of each endpoint, one at a time."""
    failed = False
    for endpoint, client in await _clients(ctl):
        begin = time.monotonic()
        try:
            await client.call("Defragment", pb.DefragmentRequest())
        except RpcError as error:
            failed, took = True, duration_text(time.monotonic() - begin)
            ctl.console.complain(
                f"Failed to defragment etcd member[{endpoint}]. took {took}. ({describe(error)})"
            )
        else:
            took = duration_text(time.monotonic() - begin)
            ctl.console.print(f"Finished defragmenting etcd member[{endpoint}]. took {took}")
    if failed:
        raise Failure
