"""Tracks the members that the owner of an external cluster removes or replaces during a run.

An endpoint counts as departed while the member that last responded there is not a voter. The run does not
wait for it, and sends it no load. It is back once a voter responds at its address.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.engine.load.run_clients import Load
from gauntlet.harness.faults.observers.status_poller import MemberObserver, MemberView
from gauntlet.harness.targets.base import Target, examination_of
from gauntlet.harness.targets.external.examination.query_member import ASK_SECONDS
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.tools.cancel_safe_asyncio import shielded

_PAUSE: Final = 0.5


async def follow_departures(target: Target, observer: MemberObserver, load: Load) -> None:
    """Polls the voter list until cancelled, and moves the load off endpoints whose member was removed."""
    found, view = examination_of(target), observer.view
    ids = {endpoint.name: endpoint.member_id for endpoint in found.endpoints if endpoint.member_id}
    while ids and found.members:
        await asyncio.sleep(_PAUSE)
        if not (voters := await _voters(view)):
            continue
        for name in [name for name in ids if ids[name] not in voters]:
            with suppress(RpcError):
                request = pb.RangeRequest(key=view.key, serializable=True)
                ids[name] = (await view.calls[name]("KV/Range", request, ASK_SECONDS)).header.member_id
        departed = frozenset(name for name in ids if ids[name] not in voters)
        if departed != state_of(target).departed and len(departed) < len(target.members):
            state_of(target).departed = departed
            await shielded(load.follow_members())


async def _voters(view: MemberView) -> set[int]:
    """Returns the voters' IDs, as listed by the first member that has a quorum. Empty if none has."""
    for name in sorted(view.calls, key=lambda name: name in state_of(view.target).departed):
        with suppress(RpcError):
            listed = await view.calls[name](
                "Cluster/MemberList", pb.MemberListRequest(linearizable=True), ASK_SECONDS
            )
            return {member.ID for member in listed.members if member.ID and not member.isLearner}
    return set()
