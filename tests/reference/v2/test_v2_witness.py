"""The node beside etcd 3.4. The conformance area runs on the node in tests/harness/conformance."""

from __future__ import annotations

import asyncio
import os
import random
import re
from collections.abc import Callable
from urllib.parse import urlencode

import pytest
from gauntlet.harness.conformance import cases  # noqa: F401 - importing them fills REGISTRY
from gauntlet.harness.conformance.case import REGISTRY
from gauntlet.harness.conformance.runner import Status, run_suite
from support.v2_servers import Server, level, witness

pytestmark = pytest.mark.integration


def test_the_area_passes_on_etcd_3_4() -> None:
    suite = run_suite(f"etcd:{witness()[0]}", REGISTRY.select(["v2"]), jobs=1)
    results = asyncio.run(suite).results
    assert results
    assert [(each.case.name, each.detail) for each in results if each.status is not Status.PASS] == []


def draw(chance: random.Random, index: int) -> tuple[str, str]:
    path = "/".join(chance.choices(["a", "a", "ab", "_h", "%C3%A4%20"], k=chance.choice([0, 1, 1, 2, 2, 3])))
    switch = ["true", "true", "1", "T", "false", "false", "x"]
    choices = {
        "value": (0.5, ["", "x", "x", "<ü\n&>\u2028"]),
        "prevValue": (0.15, ["", "x", "x", "x", "y"]),
        "prevIndex": (0.1, [0, index, index, index - 1, -1]),
        "ttl": (0.3, ["", 5000, 5000, 5000, 5000, "1.5"]),
        **dict.fromkeys(("dir", "recursive", "prevExist"), (0.25, switch)),
        **dict.fromkeys(("refresh", "quorum", "noValueOnSuccess"), (0.08, switch)),
    }
    fields = {name: chance.choice(of) for name, (share, of) in choices.items() if chance.random() < share}
    method = chance.choices(["PUT", "GET", "DELETE", "POST"], [8, 3, 5, 1])[0]
    return method, f"/v2/keys/{path}?sorted=true&{urlencode(fields)}"


def test_random_requests_get_the_same_bytes(server: Callable[..., Server]) -> None:
    both = server(witness()).alone(), server().alone()
    level(*both)
    chance, index, outcomes = random.Random(1), 0, set()
    for _ in range(int(os.environ.get("GAUNTLET_V2_REQUESTS", "500"))):
        request = draw(chance, index)
        answers = [each.ask(*request) for each in both]
        theirs, ours = (
            (each.status, each.headers["x-etcd-index"], re.sub(r'[\d:.T-]+Z","ttl":\d+', "", each.text))
            for each in answers
        )
        assert ours == theirs, request
        index = int(ours[1]) or index
        outcomes.add(answers[0].json().get("action") or answers[0].json()["errorCode"])
    assert len(outcomes) > 15, outcomes
