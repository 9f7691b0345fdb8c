"""Failpoints of our node, and of etcd where the cache has a build with gofail: one interface, one effect."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Coroutine
from pathlib import Path
from random import Random
from typing import Any

import pytest
from gauntlet import checkers
from gauntlet.api.errors import RpcError
from gauntlet.harness.analysis.member_logs import check_logs
from gauntlet.harness.faults import FaultPlan, Phase, PlannedFault, known_faults, make_plan, parse_faults
from gauntlet.harness.hunt.draw import drawn
from gauntlet.harness.plan import Plan, PlanError
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.base import MemberDied
from gauntlet.harness.tools import cache
from gauntlet.harness.tools.build_upstream_programs import WITH_FAILPOINTS
from gauntlet.harness.transport import http
from porcupine.search import Verdict
from support.needs import need

Run = Callable[[Coroutine[Any, Any, None]], None]
POINT = "raftBeforeSave"


@pytest.fixture(params=["reference", pytest.param("etcd", marks=pytest.mark.nightly)])
def spec(request: pytest.FixtureRequest) -> str:
    if request.param == "reference":
        return "reference"
    need("etcd with failpoints")
    return f"etcd:{cache.versions(WITH_FAILPOINTS)[-1]}"


@pytest.mark.integration
def test_the_interface_is_that_of_gofail(spec: str, run: Run, tmp_path: Path) -> None:
    env = {"GOFAIL_FAILPOINTS": 'beforeCommit=sleep("1ms")'}
    target = create_target(spec, TargetOptions(tmp_path, nodes=1, proxied=False, failpoints=True, env=env))

    async def main() -> None:
        async with target, target.connect(target.members["m1"].direct, 30.0) as client:
            member = target.members["m1"]
            points = member.failpoints

            async def ask(method: str, path: str, body: str = "") -> tuple[int, bytes]:
                said = await http.request(
                    f"{points.host}:{points.port}", method, path, body.encode(), timeout=30.0
                )
                return said.status, said.body if said.status == 200 else b""

            assert b'\nbeforeCommit=sleep("1ms")\n' in (await ask("GET", "/"))[1]
            for method, path, body, expected in (
                ("PUT", "/nowhere", "panic", (400, b"")),
                ("PUT", f"/{POINT}", "explode", (400, b"")),
                ("GET", f"/{POINT}", "", (404, b"")),
                ("GET", f"/{POINT}/count", "", (500, b"")),
                ("DELETE", f"/{POINT}", "", (400, b"")),
                ("PUT", "/failpoints", f"{POINT}=2*sleep(1)->0.0%panic;afterCommit=off", (204, b"")),
                ("GET", "/afterCommit", "", (200, b"off\n")),
                ("DELETE", "/afterCommit", "", (204, b"")),
            ):
                assert await ask(method, path, body) == expected, (method, path, body)
            for _ in range(4):
                await client.put(b"key", b"value")
            assert await points.count(POINT) == 2

            await member.crash_at(POINT, 0)
            with pytest.raises(RpcError):
                await client.put(b"key", b"never")
            while member.pid is not None:  # noqa: ASYNC110 - within the deadline of `run`
                await asyncio.sleep(0.01)
            assert member.crashed_at() == POINT
            target.check()

    run(main())
    assert check_logs(checkers.Run(), tmp_path).verdict is Verdict.VALID


@pytest.mark.integration
def test_an_armed_member_that_ends_elsewhere_has_died(run: Run, tmp_path: Path) -> None:
    target = create_target("reference", TargetOptions(tmp_path, nodes=1, proxied=False, failpoints=True))

    async def main() -> None:
        async with target:
            member = target.members["m1"]
            with pytest.raises(ValueError, match="was refused"):
                await member.crash_at(POINT, -1)
            await member.crash_at("defragBeforeCopy", 0)
            assert member.pid is not None
            os.kill(member.pid, signal.SIGKILL)
            with pytest.raises(MemberDied):  # noqa: PT012 - as soon as it is noticed
                while True:
                    target.check()
                    await asyncio.sleep(0.01)

    run(main())


def test_every_plan_has_a_crash_at_a_failpoint() -> None:
    for seed in range(50):
        plan = make_plan(parse_faults("all"), ["m1", "m2", "m3"], str(seed), Plan().duration)
        assert {"crash-at", "crash-in-recovery"} & {each.fault.name() for each in plan.faults}, seed


@pytest.mark.integration
def test_each_fault_takes_effect_and_is_healed(
    spec: str, run: Run, lines: Any, carried_out: Any, tmp_path: Path
) -> None:
    target = create_target(
        spec, TargetOptions(tmp_path, toxiproxy="embedded", short_log=True, failpoints=True)
    )
    asked = (
        ("crash-at", "compactBeforeCommitScheduledCompact"),
        # etcd's lies in a handler of HTTP, where Go survives a panic.
        (
            "crash-in-recovery",
            "applyBeforeOpenSnapshot" if spec == "reference" else "snapDBRenameBeforeDirSync",
        ),
        ("crash-at", "raftBeforeSaev"),
        ("sleep-at", POINT),
    )
    phases = []
    for name, point in asked:
        fault = known_faults()[name]
        params = fault.draw(Random(1), ["m3"]) | {"point": point, "passes": 0, "percent": 100}
        params["more_entries"] = 1000  # a busy leader shortens its log long after it could
        phases.append(
            Phase(0.0, (PlannedFault(f"f{len(phases)}", fault, 0.0, 4.0 * (name == "sleep-at"), params),))
        )

    async def main() -> None:
        async with target:
            await carried_out(FaultPlan(tuple(phases)), target, lines)
            assert await target.members["m3"].failpoints.count(POINT) == 0

    run(main())
    crashed, recovered, misspelled, slept = (record["evidence"] for record in lines.lines)
    assert f"it ended at {asked[0][1]}" in crashed["proof"]
    assert f"it ended at {asked[1][1]}" in recovered["proof"]
    assert f"did you mean {POINT}?" in misspelled["refused"]
    assert slept["took_effect"]
    assert check_logs(checkers.Run(), tmp_path).verdict is Verdict.VALID


@pytest.mark.parametrize(
    "changes", [{"target": "simulated"}, {"target": "docker:x"}, {"mutant": "lost-apply"}]
)
def test_who_cannot_have_failpoints_is_told_so(changes: dict[str, str]) -> None:
    with pytest.raises(PlanError, match="--failpoints is for"):
        Plan(failpoints=True).changed(changes)
    with pytest.raises(PlanError, match="--failpoints is for"):
        drawn(1, "endpoints:127.0.0.1:1", {"failpoints": True}, [])
