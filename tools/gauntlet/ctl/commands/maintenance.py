"""The alarm, snapshot and downgrade commands."""

from __future__ import annotations

from gauntlet.api.errors import RpcError
from gauntlet.api.go_text import message_text
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.deferred import asyncio
from gauntlet.ctl.failure import Exit, Failure, describe, require, with_code
from gauntlet.ctl.inputs import cancelled_by_signals
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.root import ROOT

ALARM = ROOT.group("alarm", "List and clear alarms, such as that of a full database.")
SNAPSHOT = ROOT.group("snapshot", "Back up a member. `gauntlet utl` inspects and restores backups.")
DOWNGRADE = ROOT.group("downgrade", "Prepare the cluster for the previous minor version.")


@ALARM.command("list")
async def list_alarms(ctl: Invocation) -> None:
    """Print the active alarms."""
    ctl.arguments(0, "alarm list command accepts no arguments")
    response = await ctl.client.call("Alarm", pb.AlarmRequest())
    ctl.printer.show(response, map(message_text, response.alarms))


@ALARM.command("disarm")
async def disarm(ctl: Invocation) -> None:
    """Clear the active alarms and print them."""
    ctl.arguments(0, "alarm disarm command accepts no arguments")
    cleared = pb.AlarmResponse()
    for each in (await ctl.client.call("Alarm", pb.AlarmRequest())).alarms:
        request = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=each.memberID, alarm=each.alarm)
        cleared.alarms.extend((await ctl.client.call("Alarm", request)).alarms)
    ctl.printer.show(cleared, map(message_text, cleared.alarms))


@SNAPSHOT.command("save FILE")
async def save(ctl: Invocation) -> None:
    """Write the state of one member to a file.

    FILE appears once it is complete and its checksum is right. There is no time limit unless you give one.
    """
    from gauntlet.api.snapshot_file import save_responses

    (path,) = ctl.arguments(1, "snapshot save expects one argument <filename>")
    complaint = f"snapshot must be requested to one selected node, not multiple [{' '.join(ctl.endpoints)}]"
    require(len(ctl.endpoints) == 1, complaint, Exit.INTERRUPTED)
    client, seconds = ctl.client, ctl.line.given.get("command-timeout")
    try:
        with cancelled_by_signals():
            async with asyncio.timeout(seconds), client.stream("Snapshot", pb.SnapshotRequest()) as responses:
                report = await save_responses(responses, path)
    except RpcError as error:
        raise Failure(with_code(error), Exit.INTERRUPTED) from None
    except (OSError, ValueError, Failure) as error:
        raise Failure(describe(error), Exit.INTERRUPTED) from None
    ctl.console.print(report)


@DOWNGRADE.command("validate VERSION")
async def validate(ctl: Invocation) -> None:
    """Check whether the cluster could go to VERSION, such as 3.6."""
    await _downgrade(ctl, pb.DowngradeRequest.VALIDATE, _target_version(ctl))


@DOWNGRADE.command("enable VERSION")
async def enable(ctl: Invocation) -> None:
    """Allow members to be replaced by ones of VERSION."""
    await _downgrade(ctl, pb.DowngradeRequest.ENABLE, _target_version(ctl))


@DOWNGRADE.command("cancel")
async def cancel(ctl: Invocation) -> None:
    """Call off a downgrade."""
    await _downgrade(ctl, pb.DowngradeRequest.CANCEL, "")


def _target_version(ctl: Invocation) -> str:
    require(ctl.line.words, "TARGET_VERSION not provided")
    (version,) = ctl.arguments(1, "too many arguments")
    require(version, "target version not provided")
    return version


async def _downgrade(ctl: Invocation, action: int, version: str) -> None:
    response = await ctl.client.call("Downgrade", pb.DowngradeRequest(action=action, version=version))
    name = pb.DowngradeRequest.DowngradeAction.Name(action).lower()
    ctl.printer.show(response, f"Downgrade {name} success, cluster version {response.version}")
