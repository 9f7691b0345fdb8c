"""The replacement of a hung Toxiproxy is on record, excuses what it did, and is no fault that took effect."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest
from gauntlet.checkers.environment.effects import Effect, causes_of
from gauntlet.checkers.run import Run
from gauntlet.harness.analysis.cluster_checks import check_faults
from gauntlet.harness.analysis.cluster_facts_for_checks import Cluster
from gauntlet.harness.faults import FaultContext, FaultPlan, Schedule
from gauntlet.harness.faults.injection.record_toxiproxy_restarts import Replacements
from gauntlet.harness.faults.kinds.packet_loss import PacketLoss
from gauntlet.harness.records.schema import FaultRecord, Members
from gauntlet.harness.targets import TargetError
from gauntlet.harness.targets.links import CLIENT, PEER, Link, Replacement
from msgspec import convert

SECOND = 10**9
OF_CLIENTS = Link("client-m1", CLIENT, "client", "m1", ("127.0.0.1", 1))
OF_MEMBERS = Link("peer-m1-m2", PEER, "m1", "m2", ("127.0.0.1", 2))
OF_A_COPY = Link("app1-m2", CLIENT, "app1", "m2", ("127.0.0.1", 3))


def replacement(*links: Link) -> Replacement:
    """One that began twelve seconds ago and took eleven."""
    return Replacement(time.monotonic() - 12, time.monotonic() - 1, links, "no response")


def new_context() -> Any:
    target: Any = SimpleNamespace(has_links=True, links=SimpleNamespace(replacements=[]))
    copy_links: Any = SimpleNamespace(replacements=[])
    return FaultContext(target, copy_links=copy_links)


def record_of(*links: Link) -> dict[str, Any]:
    context = new_context()
    replacements = Replacements(context)
    context.target.links.replacements.append(replacement(*links))
    (record,) = replacements.new_records(20 * SECOND)
    return record


@pytest.mark.parametrize(
    ("link", "excused"),
    [
        (OF_CLIENTS, {(Effect.CLIENTS, "m1")}),
        (OF_A_COPY, {(Effect.CLIENTS, "m2")}),
        (OF_MEMBERS, {(Effect.PARTITION, "m1"), (Effect.PARTITION, "m2")}),
    ],
)
def test_it_excuses_what_its_links_suffered(link: Link, excused: set[tuple[Effect, str]]) -> None:
    causes = list(causes_of(record_of(link)))
    assert {(cause.effect, cause.member) for cause in causes} == excused
    for cause in causes:
        assert cause.end - cause.start == pytest.approx(11 * SECOND, abs=SECOND)
        assert cause.end <= 19 * SECOND


def test_each_of_this_run_is_recorded_once_and_is_in_checkpoints(lines: Any) -> None:
    context = new_context()
    context.target.links.replacements.append(replacement(OF_MEMBERS))  # of an earlier run on this cluster
    schedule = Schedule(FaultPlan(()), context, lines)
    context.target.links.replacements.append(replacement(OF_CLIENTS))
    context.copy_links.replacements.append(replacement(OF_A_COPY))
    for _ in range(2):
        records = schedule.unwritten(20 * SECOND)
        assert [record["targets"] for record in records] == [["client>m1"], ["app1>m2"]]
        assert len({record["id"] for record in records}) == 2


def test_it_does_not_stand_in_for_a_fault_without_effect() -> None:
    faults = [{"id": "f1", "name": "slice", "evidence": {"took_effect": False}}, record_of(OF_MEMBERS)]
    run = Run()
    run.faults = faults
    result = check_faults(run, Cluster(Members(), convert(faults, list[FaultRecord]), {}, False, {}))
    assert result.verdict == "unknown"
    assert result.summary == "0 of 1 faults took effect; unplanned: toxiproxy-hang"


def test_packet_loss_goes_on_with_the_new_server() -> None:
    context = new_context()
    context.target.links.processes = [1]
    fault = PacketLoss("f1", {}, context)

    def replaced_meanwhile(processes: Sequence[int]) -> Sequence[int]:
        context.target.links.processes = [2]
        if processes == [1]:
            raise FileNotFoundError
        return processes

    def forbidden(_processes: Sequence[int]) -> None:
        raise PermissionError

    assert asyncio.run(fault._to_sockets(replaced_meanwhile)) == [2]
    with pytest.raises(TargetError, match="cannot access"):
        asyncio.run(fault._to_sockets(forbidden))
