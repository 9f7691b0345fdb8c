"""The wait for a damaged member that neither serves nor ends is bounded."""

import asyncio
from unittest.mock import Mock

import pytest
from gauntlet.harness.faults import FaultContext
from gauntlet.harness.faults.kinds import machine
from gauntlet.harness.targets.base import Member


@pytest.mark.parametrize(("cancelled", "most"), [(True, 5), (False, 20)])
@pytest.mark.parametrize("writes", [False, True])
def test_a_member_that_hangs_on_a_damaged_file(cancelled, most, writes, monkeypatch):
    member, waits = Mock(Member, damaged_file="0.wal"), []
    fault = machine.BitFlip("f1", {"members": ["m1"]}, FaultContext(Mock(members={"m1": member})))

    async def in_vain(_member, seconds):
        waits.append(seconds)
        if writes:
            member.log_mark.return_value = len(waits)
        return False

    async def main():
        await fault.start()
        if not cancelled:
            await fault.took_effect()
        await fault.heal()

    monkeypatch.setattr(machine, "until_it_serves", in_vain)
    monkeypatch.setattr(machine, "deadlines_of", lambda _target: Mock(restart=15))
    asyncio.run(main())
    assert 0 < sum(waits) <= most
    assert fault.proof[-1] == "m1 did not serve"
    assert member.leave.called is not writes
