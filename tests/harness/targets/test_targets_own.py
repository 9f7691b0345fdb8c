"""Users' own targets, the parts of members, and the reasons for what a target lacks."""

from __future__ import annotations

import asyncio
import re
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import support
from gauntlet.harness import targets
from gauntlet.harness.engine.planning.fault_choice import choose
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets import (
    Clock,
    Disk,
    Member,
    MemberDied,
    Process,
    Target,
    TargetError,
    TargetOptions,
    create_target,
)


class Stubborn(Process):
    """A process that ignores the request to end."""

    pid, paused = 1, False

    async def kill(self):
        self.pid = None

    async def terminate(self, grace):
        await asyncio.Event().wait()

    async def restart(self):
        self.pid = 2

    async def pause(self):
        self.paused = True

    async def resume(self):
        self.paused = False


class Bare(Target):
    address = "127.0.0.1:1"

    async def start(self):
        self.members["m1"] = Member("m1", self.address)
        self.versions["m1"] = "3.7.4"  # so nothing is dialed

    async def stop(self):
        pass


@pytest.fixture
def own(tmp_path, monkeypatch):
    def own(base=Bare, name="own_module:Mine", **attributes):
        monkeypatch.setitem(
            sys.modules, "own_module", SimpleNamespace(Mine=type("Mine", (base,), attributes))
        )
        return create_target(name, TargetOptions(tmp_path, nodes=1, spares=2))

    return own


def test_the_guides_target_is_short_and_uses_public_names(guides_target):
    source = guides_target.read_text()
    assert len(source.splitlines()) < 60
    ((module, names),) = re.findall(r"from (gauntlet\S*) import (.*)", source)
    assert module == targets.__name__
    assert set(names.split(", ")) <= set(targets.__all__)
    assert "._" not in source


@pytest.mark.integration
def test_the_guides_target_passes_a_run_with_kills(guides_target, tmp_path):
    plan = Plan(
        f"my_target:MyCluster:{support.etcd()}",
        workload="register",
        faults="kill",
        duration=5.0,
        rate=50.0,
        seed=1,
        flags=("--heartbeat-interval=50", "--election-timeout=500"),
    )
    result = support.conclusive_run(plan, tmp_path / "runs")
    result.check()
    faults = next(check for check in result.results["checks"] if check["name"] == "faults")
    assert re.match(r"[1-9].*took effect", faults["summary"])


def test_an_entry_point_names_a_target(own, tmp_path, monkeypatch):
    (package := tmp_path / "mine-1.dist-info").mkdir()
    (package / "METADATA").write_text("Name: mine\nVersion: 1\n")
    (package / "entry_points.txt").write_text("[gauntlet.targets]\nregistered = own_module:Mine\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert own(name="registered:a:b").spec.argument == "a:b"


def test_capabilities_follow_from_the_parts(own):
    assert own().capabilities == set()
    assert own(parts=(Stubborn,)).capabilities == {"process"}
    assert own(parts=(Stubborn, Disk, Clock)).capabilities == {"process", "disk", "clock"}


def test_only_a_target_that_can_start_spares_names_any(own):
    assert own(parts=(Stubborn,)).spare_names == []
    for spec, names in {
        "endpoints:a:1": [],
        "command:x {port}": [],
        "reference": ["m4"],
        "simulated": ["m4"],
    }.items():
        assert create_target(spec, TargetOptions(Path(), spares=1)).spare_names == names


@pytest.mark.parametrize(
    ("attributes", "message"),
    [
        ({"base": object}, "own_module:Mine is no Target"),
        ({"base": Target}, "Mine must define start, stop"),
        ({"start": lambda self: None}, "Mine.start must be defined with `async def`"),
        ({"__init__": lambda self: None}, "Mine.__init__ raised TypeError"),
        ({"__init__": lambda self, name, options: None}, "must call super"),
        ({"parts": Stubborn}, "Mine.parts must be a tuple"),
        ({"parts": ("process",)}, "Mine.parts must be a tuple"),
        ({"parts": (type("Half", (Clock,), {}),)}, "Half must define set_clock"),
        ({"parts": (type("Odd", (Stubborn,), {"pid": lambda self: 1}),)}, "Odd.pid must be a property"),
        ({"parts": (Disk,)}, "needs a Process beside its Disk"),
        ({"parts": (Stubborn,)}, "must set `process` of m1"),
        ({"accepts": "flags"}, "Mine.accepts must be a tuple"),
        ({"address": "http://127.0.0.1:1"}, "not HOST:PORT"),
        ({"member_names": ["m1", "m2"]}, "must fill self.members"),
        ({"address": property(lambda self: 1 / 0)}, "Mine.start raised ZeroDivisionError"),
    ],
)
def test_a_broken_class_is_told_its_mistake(own, attributes, message):
    with pytest.raises(TargetError, match=message):
        asyncio.run(own(**attributes).start())


def test_only_an_end_without_a_fault_is_a_crash(own, monkeypatch):
    monkeypatch.setattr("gauntlet.harness.targets.member._OVERDUE_SECONDS", 0.0)

    async def main():
        async with own() as target:
            member = target.members["m1"]
            member.process = Stubborn()
            assert await member.terminate(0.0) == -9
            target.check()
            await member.restart()
            member.process.pid = None
            with pytest.raises(MemberDied, match="m1 died"):
                target.check()

    asyncio.run(main())


def test_released_subclasses_keep_the_names_that_they_had():
    class OldMember(Member):
        clock = property(lambda self: 1 / 0)
        kill = AsyncMock()

        def __init__(self):
            self.process, self.disk, self.host_pid = Mock(), "/dev/sda", 7
            super().__init__("m1", "a:1", "a:1", None)

    class OldTarget(Bare):
        capabilities = frozenset({"process"})
        parts = accepts = missing_for = 3

    member, target = OldMember(), OldTarget("old", TargetOptions(Path(), spares=1))
    target.members["m1"] = member
    assert (member.disk, member.host_pid, member.pid, member.running) == ("/dev/sda", 7, None, True)
    asyncio.run(member.kill())
    with pytest.raises(TargetError, match="not a process of ours"):
        asyncio.run(member.terminate())
    assert not member.process.mock_calls
    target.check()
    assert target.spare_names == ["m4"]
    assert choose(Plan(faults="all"), target)[1].phases


def test_every_refusal_has_the_targets_reason(own, tmp_path):
    (tmp_path / "plan.toml").write_text("[[phase]]\n[[phase.fault]]\nname = 'stalled-disk'")
    target = create_target("simulated", TargetOptions(tmp_path))
    reason = "stalled-disk needs real etcd on every simulated member"
    for given in (
        {"faults": "stalled-disk"},
        {"faults": "stalled-disk,kill", "application": ("true",)},
        {"phases": str(tmp_path / "plan.toml")},
        {"episodes": ("stalled-disk",)},
    ):
        with pytest.raises(HarnessError, match=reason):
            choose(Plan("simulated", **given), target)
    assert reason in choose(Plan("simulated", faults="machine"), target)[1].refused["stalled-disk"]
    for name in ("own_module:Mine", "proxy:own_module:Mine"):
        target = own(name=name, missing_for=lambda self, capability: "sudo")
        with pytest.raises(HarnessError, match="kill needs sudo"):
            choose(Plan(name, faults="kill"), target)
