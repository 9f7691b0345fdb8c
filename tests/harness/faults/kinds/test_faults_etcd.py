"""Every fault on a cluster of real processes: it takes effect, it is healed, the cluster serves again."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random
from typing import Any

import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.harness.faults import FaultPlan, Phase, PlannedFault, known_faults
from gauntlet.harness.targets import TargetOptions, create_target
from support.needs import need

pytestmark = pytest.mark.nightly

Run = Callable[[Coroutine[Any, Any, None]], None]
MEMBERS = ["m1", "m2", "m3", "m4", "m5"]
# A short delay hides in what a busy machine adds, and a small loss can miss the few packets of a second.
STRONGEST = {
    "latency": {"latency_ms": 200, "jitter_ms": 0},
    "client-latency": {"latency_ms": 200, "jitter_ms": 0},
    "client-bandwidth": {"rate_kb_s": 1},
    "client-packet-loss": {"percent": 50},
}


@pytest.mark.parametrize(
    ("program", "kind", "toxiproxy"),
    [
        *(
            ("etcd", kind, "embedded")
            for kind in ("recovery", "network", "client", "process", "machine", "admin")
        ),
        *(("etcd", kind, "real") for kind in ("network", "client")),
        ("reference", "machine", "embedded"),
    ],
)
def test_every_fault_takes_effect(
    run: Run, lines: Any, carried_out: Any, tmp_path: Path, program: str, kind: str, toxiproxy: str
) -> None:
    if toxiproxy == "real":
        need("toxiproxy")
    options = TargetOptions(
        directory=tmp_path,
        nodes=len(MEMBERS),
        toxiproxy=toxiproxy,
        short_log=True,
        spares=2 * (kind == "admin"),
    )
    target = create_target(program if program == "reference" else f"etcd:{support.etcd()}", options)
    possible = [
        fault
        for fault in known_faults().values()
        if fault.kind == kind and fault.refusal(target.capabilities, MEMBERS) is None
    ]
    phases = []
    for number, fault in enumerate(possible, 1):
        params = fault.draw(Random(number), MEMBERS) | STRONGEST.get(fault.name(), {})
        phases.append(Phase(0.2, (PlannedFault(f"f{number}", fault, 0.0, 1.0, params),)))

    async def main() -> None:
        async with target:
            await carried_out(FaultPlan(tuple(phases)), target, lines)

    run(main())
    assert [record["name"] for record in lines.lines] == [fault.name() for fault in possible]
    for record in lines.lines:
        assert record["evidence"]["took_effect"], f"{record['name']}: {record['evidence']}"


@pytest.mark.needs("strace")
def test_a_leader_whose_database_stalls_goes_on_leading(run: Run, tmp_path: Path) -> None:
    """With all of its disk stalled, the others could only write in a new term."""
    target = create_target(f"etcd:{support.etcd()}", TargetOptions(directory=tmp_path, proxied=False))

    async def main() -> None:
        async with target, AsyncExitStack() as stack:
            clients = {
                name: await stack.enter_async_context(target.connect(address, 30.0))
                for name, address in target.direct_endpoints.items()
            }
            told = {name: await client.status() for name, client in clients.items()}
            leader, follower, _ = sorted(
                told, key=lambda name: told[name].leader != told[name].header.member_id
            )
            member = target.members[leader]
            assert await member.stall_database(600_000)
            await clients[follower].put(b"key", b"something to sync")
            await support.until(lambda: member.disk_counts().held, "a sync that waits")
            written = await clients[follower].put(b"key", b"meanwhile")
            assert written.header.raft_term == told[leader].raftTerm
            with pytest.raises(RpcError):
                await clients[leader].get(b"key", timeout=0.5)
            await member.mend_disk()
            assert (await clients[leader].get(b"key")).kvs[0].value == b"meanwhile"

    run(main())


@pytest.mark.parametrize(("old", "new"), [("3.6", "3.7"), ("3.6", "reference"), ("3.7", "reference")])
def test_a_cluster_goes_to_the_next_release_and_back(
    old: str, new: str, run: Run, lines: Any, carried_out: Any, tmp_path: Path
) -> None:
    """All of its members, so that it has to agree to go back."""
    versions = support.releases()
    old, new = versions[old], versions.get(new, new)
    options = TargetOptions(directory=tmp_path, toxiproxy="embedded")
    target = create_target(f"etcd:{old},{old},{old},{new}", options)
    params = {"members": target.member_names, "rolling": True}
    phases = [
        Phase(0.2, (PlannedFault(f"f{number}", known_faults()[name], 0.0, 0.5, params),))
        for number, name in enumerate(("upgrade", "downgrade", "upgrade"), 1)
    ]

    async def main() -> None:
        async with target:
            await carried_out(FaultPlan(tuple(phases)), target, lines)
            assert {member.program for member in target.members.values()} == {new}

    run(main())
    assert all(record["evidence"]["took_effect"] for record in lines.lines), lines.lines
