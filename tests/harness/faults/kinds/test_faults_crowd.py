"""Idle connections by the thousand, on a member that has to ask for the files that they take."""

from __future__ import annotations

import re
import resource
from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.faults import FaultContext, known_faults
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.tools.spawn import spawn
from support import until

pytestmark = pytest.mark.integration


@pytest.mark.skipif(resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 4096, reason="ulimit -Hn is below 4096")
def test_a_crowd_comes_and_goes(run: Any, tmp_path: Path) -> None:
    target = create_target("reference", TargetOptions(tmp_path, nodes=1, proxied=False, few_files=True))

    async def main() -> None:
        async with target:
            member = target.members["m1"]
            alone = member.open_files()
            crowd = known_faults()["crowd"]("f1", {"members": ["m1"], "clients": 1200}, FaultContext(target))
            await crowd.start()
            await until(lambda: member.open_files() >= 1200, "the crowd")
            assert await crowd.took_effect()
            assert await member.is_healthy(30.0)
            await crowd.heal()
            await until(lambda: member.open_files() <= 2 * alone, "the end of the crowd")
            assert not await crowd.took_effect()

    run(main())


def test_only_the_soft_limit_of_a_program_is_lowered(run: Any, tmp_path: Path) -> None:
    async def main() -> None:
        await spawn(["/bin/cat", "/proc/self/limits"], tmp_path / "log", files=77).wait(60.0)

    run(main())
    ours, its = (
        re.findall(r"Max open files +(\w+) +(\w+)", path.read_text())[0]
        for path in (Path("/proc/self/limits"), tmp_path / "log")
    )
    assert its == ("77", ours[1])
