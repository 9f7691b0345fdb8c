"""Clients take steps by weight, from the seed, with what runs beside them."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.workloads.client import Client
from gauntlet.workloads.registry import MIXED, UnknownWorkload, checks, find, workloads
from gauntlet.workloads.workload import Place, Settings, Swarm, Workload, beside, step

Make = Callable[..., Any]


class Walk(Workload):
    """Left and right.

    And more that nobody is shown in a list.
    """

    async def begin(self) -> None:
        self.walked: list[str] = []

    @step(3)
    async def left(self) -> None:
        self.walked.append("left")

    @step(1)
    async def right(self) -> None:
        self.walked.append("right")

    @step(5)
    async def nowhere(self) -> None:
        self.pick()


def live(workload: Workload, steps: int) -> None:
    left = steps + 1  # one for the beginning

    async def turn() -> bool:
        nonlocal left
        left -= 1
        await asyncio.sleep(0)
        return left >= 0

    asyncio.run(workload.live(turn))


def walk(make_client: Make, seed: int) -> list[str]:
    etcd, _, _ = make_client()
    one = Walk(etcd, Settings(seed, 1), Place(0, ["m1"], lambda _member: etcd))
    live(one, 400)
    return one.walked


def test_steps_follow_the_seed_and_their_weight(make_client: Make) -> None:
    first = walk(make_client, 7)
    assert first == walk(make_client, 7)
    assert first != walk(make_client, 8)
    counted = Counter(first)
    assert counted.total() == 400, "a step that finds nothing to do is drawn again"
    assert 2 < counted["left"] / counted["right"] < 4.5


def test_what_is_beside_starts_again_when_it_breaks(make_client: Make) -> None:
    begun = []

    class Looked(Walk):
        @beside
        async def look(self, etcd: Client) -> None:
            begun.append(etcd)
            await asyncio.sleep(0)
            raise RpcError(Code.UNAVAILABLE, "gone")

    etcd, _, _ = make_client()

    async def turn() -> bool:
        await asyncio.sleep(0.01)
        return len(begun) < 3

    one = Looked(etcd, Settings(1, 1), Place(0, ["m1"], lambda _member: make_client()[0]))
    asyncio.run(asyncio.wait_for(one.live(turn), 30))
    assert len(set(map(id, begun))) == 1, "it keeps its client, which is not that of the steps"
    assert begun[0] is not etcd


def test_a_mistake_in_what_is_beside_is_told(make_client: Make) -> None:
    class Wrong(Walk):
        @beside
        async def look(self, etcd: Client) -> None:
            raise KeyError("mine")

    turns = iter([True, False])

    async def turn() -> bool:
        await asyncio.sleep(0)
        return next(turns)

    one = Wrong(make_client()[0], Settings(1, 1), Place(0, ["m1"], lambda _member: make_client()[0]))
    with pytest.raises(KeyError, match="mine"):
        asyncio.run(one.live(turn))


def test_a_run_does_things_never_rarely_or_mostly() -> None:
    shares = {Swarm(seed).share("delete") for seed in range(60)}
    assert shares == {0.0, 0.05, 0.3, 0.8}
    assert Swarm(4).share("delete") == Swarm(4).share("delete")


def test_every_workload_has_a_sentence_and_checks_that_exist() -> None:
    from gauntlet.checkers.registry import CHECKERS

    for name, kind in workloads().items():
        assert kind.about().endswith("."), name
        assert set(checks([kind])) <= CHECKERS.keys(), name
        assert kind.name() == name
    assert len(find(MIXED)) > 5


def test_anybody_s_workload_is_found_by_its_module() -> None:
    assert find("gauntlet.workloads.kv:KV") == [workloads()["kv"]]
    for name, words in {
        "registr": "did you mean register",
        "no.such.module:Thing": "no workload 'no.such.module:Thing'",
        "json:JSONDecoder": "is no Workload",
    }.items():
        with pytest.raises(UnknownWorkload, match=words):
            find(name)


@pytest.mark.parametrize(
    ("body", "said"),
    [
        ({"left": None, "right": None, "nowhere": None}, "no method that is marked with @step"),
        ({"left": step(1)(lambda _self: asyncio.sleep(0))}, "must be an `async def`"),
        ({"name": "walk"}, "name must be a class method"),
        ({"__init__": lambda _self: None}, "must take (self, etcd, settings, place)"),
        ({"checks": "etcd"}, 'write ("etcd",)'),
    ],
)
def test_a_beginners_mistake_is_told_before_anything_starts(body: dict[str, Any], said: str) -> None:
    mistaken: Any = type("Mistaken", (Walk,), body)
    assert said in mistaken.mistake()
    assert not [each for each in workloads().values() if each.mistake()]


@pytest.mark.integration
def test_packages_offer_workloads_and_faults_under_a_name(tmp_path: Path) -> None:
    (tmp_path / "theirs.py").write_text(
        "from gauntlet.harness.faults.kinds.process import Kill\nfrom gauntlet.workloads.kv import KV\n"
        "class Shop(KV):\n  'Buys.'\nclass Axe(Kill):\n  'Hits.'\n"
    )
    about = tmp_path / "theirs-1.dist-info"
    about.mkdir()
    (about / "METADATA").write_text("Name: theirs\nVersion: 1\n")
    (about / "entry_points.txt").write_text(
        "[gauntlet.workloads]\nshop = theirs:Shop\n[gauntlet.faults]\naxe = theirs:Axe\n"
    )
    command = [sys.executable, "-m", "gauntlet.harness", "run", "--target", "simulated", "--seed", "1"]
    command += ["-w", "shop", "--faults", "axe", "--duration", "4", "--rate", "20", "-v"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "axe 1" in done.stdout


@pytest.mark.parametrize("name", ["api", "membership"])
def test_no_seed_turns_authentication_on_where_nobody_asked_for_it(name: str, make_client: Any) -> None:
    """In somebody's cluster it would lock them out, and a store without users could not be run at all."""

    def ever(**cluster: Any) -> bool:
        (kind,), etcd = find(name), make_client()[0]
        places = (Place(0, ["m1"], lambda _member: etcd, **cluster) for _ in range(20))
        return any(kind(etcd, Settings(seed, 1), place).needs_auth for seed, place in enumerate(places))

    assert ever(ours=True)
    assert not ever(ours=False)
    assert not ever(ours=True, whole=False)
