"""How much of bcrypt's threads v2's clients can take."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest
from gauntlet.reference.v2.errors import HttpError
from gauntlet.reference.v2.passwords import MAX_WAITING, PasswordQueue
from support import until


def test_one_check_at_a_time_few_waiting_and_none_for_those_who_left() -> None:
    async def run() -> None:
        jobs = {}
        queue = PasswordQueue(
            SimpleNamespace(compare=lambda password, _, tell: jobs.update({password: tell}))
        )
        passwords = [*map(str, range(MAX_WAITING - 1)), "right", "right"]
        *gone, right, again = [asyncio.create_task(queue.matches(each, b"hash")) for each in passwords]
        await until(lambda: jobs)
        with pytest.raises(HttpError, match="too many passwords") as refusal:
            await queue.hash("one more")
        assert refusal.value.status == 503
        for request in gone:
            request.cancel()
        await asyncio.wait(gone)
        assert list(jobs) == ["0"]
        jobs.pop("0")(False)
        await until(lambda: jobs)
        jobs.pop("right")(True)
        await until(again.done)
        assert (await right, await again, jobs) == (True, True, {})

    asyncio.run(run())
