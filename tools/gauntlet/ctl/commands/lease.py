"""The lease commands."""

from __future__ import annotations

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.console import text
from gauntlet.ctl.failure import Exit, failing, require
from gauntlet.ctl.grammar import Flag, integer
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.root import ROOT

LEASE = ROOT.group("lease", "Manage leases, which delete their keys when they expire.")


def _lease_id(ctl: Invocation, complaint: str) -> int:
    with failing(Exit.BAD_ARGUMENTS, "bad lease ID arg ({}), expecting ID in Hex"):
        return integer(ctl.arguments(1, complaint)[0], 16)


@LEASE.command("grant SECONDS")
async def grant(ctl: Invocation) -> None:
    """Create a lease and print its ID."""
    with failing(Exit.BAD_ARGUMENTS, "bad TTL ({})"):
        ttl = integer(ctl.arguments(1, "lease grant command needs TTL argument")[0])
    with failing(Exit.ERROR, "failed to grant lease ({})"):
        response = await ctl.client.call("LeaseGrant", pb.LeaseGrantRequest(TTL=ttl))
    ctl.printer.show(response, f"lease {response.ID:016x} granted with TTL({response.TTL}s)")


@LEASE.command("revoke ID")
async def revoke(ctl: Invocation) -> None:
    """End a lease and delete its keys."""
    lease = _lease_id(ctl, "lease revoke command needs 1 argument")
    with failing(Exit.ERROR, "failed to revoke lease ({})"):
        response = await ctl.client.call("LeaseRevoke", pb.LeaseRevokeRequest(ID=lease))
    ctl.printer.show(response, f"lease {lease:016x} revoked")


@LEASE.command("timetolive ID", Flag("keys", False, "Also list its keys."))
async def time_to_live(ctl: Invocation) -> None:
    """Print how long a lease has left."""
    lease = _lease_id(ctl, "lease timetolive command needs lease ID as argument")
    request = pb.LeaseTimeToLiveRequest(ID=lease, keys=ctl.line["keys"])
    with failing(Exit.BAD_CONNECTION):
        response = await ctl.client.call("LeaseTimeToLive", request)
    state = f"granted with TTL({response.grantedTTL}s), remaining({response.TTL}s)"
    if (response.grantedTTL, response.TTL) == (0, -1):
        state = "already expired"
    elif request.keys:
        state += f", attached keys([{text(b' '.join(response.keys))}])"
    ctl.printer.show(response, f"lease {response.ID:016x} {state}")


@LEASE.command("list")
async def list_leases(ctl: Invocation) -> None:
    """Print the IDs of all leases."""
    with failing(Exit.BAD_CONNECTION):
        response = await ctl.client.call("LeaseLeases", pb.LeaseLeasesRequest())
    ids = [f"{lease.ID:016x}" for lease in response.leases]
    ctl.printer.show(response, [f"found {len(ids)} leases", *ids])


@LEASE.command("keep-alive ID", Flag("once", False, "Renew it one time and exit."))
async def renew(ctl: Invocation) -> None:
    """Renew a lease until interrupted."""
    from gauntlet.ctl.streams import keep_alive  # with asyncio, which the other commands here do without

    lease = _lease_id(ctl, "lease keep-alive command needs lease ID as argument")
    renewed = False

    def show(response: pb.LeaseKeepAliveResponse) -> bool:
        nonlocal renewed
        renewed = True
        ctl.printer.show(response, f"lease {lease:016x} keepalived with TTL({response.TTL})")
        return not ctl.line["once"]

    with failing(Exit.BAD_CONNECTION):
        try:
            await keep_alive(ctl.client, lease, ctl.line["command-timeout"], show)
        except TimeoutError:
            if not renewed:
                raise
    if ctl.line["once"]:
        require(renewed, errors.LEASE_NOT_FOUND.message, Exit.BAD_CONNECTION)
    elif ctl.printer.form == "simple":
        ctl.console.print(f"lease {lease:016x} expired or revoked.")
