"""`--in-flight none` sends only the given rates, and each rate gets a verdict."""

import asyncio
import json
import sys

import pytest
import support
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench.generator_job import encoded
from gauntlet.harness.bench.loads import Sizes
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.bench.requested_rate_check import NOT_SUSTAINED, SUSTAINED, UNDECIDED, given_rates
from gauntlet.harness.bench.results import CUT_SHORT, Kind, Results, Sample
from gauntlet.harness.bench.setting_combinations import cell_of, parts_of
from gauntlet.harness.bench.unmeasured_requests import current_revision
from gauntlet.harness.cli.commands.bench import _with_rates
from support.one_member import alone, run_member


def measured(rate, *rounds, fastest=0.001, load="put"):
    cell = cell_of(load, 1, Sizes(), rate=rate)
    samples = [Sample(cell, "a", number, one, encoded([fastest])) for number, one in enumerate(rounds)]
    return Results({"given_rates": True, "seconds": 1.0}, ["a"], samples)


@pytest.mark.parametrize(
    ("results", "verdict", "said"),
    [
        (measured(1000, {"rate": 999}), SUSTAINED, "999 a second were served"),
        (measured(10, {"rate": 9}), SUSTAINED, ""),
        (measured(1, {"rate": 1}), UNDECIDED, "--seconds"),
        (measured(1000, {"rate": 800}, fastest=0.2), SUSTAINED, ""),
        (measured(10, {"rate": 1000}, load="watch"), SUSTAINED, "10 a second"),
        (measured(10, {"rate": 500}, load="watch"), NOT_SUSTAINED, "5 a second"),
        (measured(1000, {"rate": 900}), NOT_SUSTAINED, "900 a second"),
        (measured(1000, {"rate": 999, "errors": 1}), NOT_SUSTAINED, "1 request failed"),
        (measured(1000, {"rate": 999}, {"rate": 0}, {"rate": 999}), NOT_SUSTAINED, "in 1 of 3 rounds"),
        (measured(8000, {"rate": 606, CUT_SHORT: 0.4}), NOT_SUSTAINED, "606"),
        (measured(8000, {"rate": 8000, CUT_SHORT: 0.4}), UNDECIDED, "write budget"),
        (measured(90_000, {"rate": 50_000, "busy": 99}), UNDECIDED, "--processes"),
        (measured(1, {"rate": 0}, fastest=2.0), UNDECIDED, "--seconds"),
    ],
)
def test_the_verdict_on_a_rate(results, verdict, said):
    (rate,) = given_rates(results)
    assert rate.verdict == verdict
    assert said in rate.sentence
    assert _with_rates(0, results) == [SUSTAINED, NOT_SUSTAINED, UNDECIDED].index(verdict)
    assert _with_rates(1, results) == 1


@pytest.mark.parametrize(
    ("beside", "figures", "verdict"),
    [
        ("range", {"rate": 100}, SUSTAINED),
        ("range", {"rate": 50}, NOT_SUSTAINED),
        ("lists", {"rate": 5}, SUSTAINED),
        ("lists", {"rate": 5, "errors": 2}, NOT_SUSTAINED),
    ],
)
def test_a_load_beside_has_to_keep_up_too(beside, figures, verdict):
    cell = cell_of("put", 1, Sizes(), rate=100, beside=beside)
    sample = Sample(cell, "a", 1, {"rate": 100}, kinds={beside: Kind(figures, b"")})
    assert given_rates(Results({"given_rates": True, "seconds": 1.0}, ["a"], [sample]))[0].verdict == verdict


def test_a_plan_without_callers_has_only_its_rates():
    plan = BenchPlan(in_flight=(), rates="40,150")
    assert [(part.count_cells(plan), part.is_filled(plan)) for part in parts_of(plan)] == [
        (2, False),
        (2, True),
    ]
    assert "--in-flight none" in plan.command()


@pytest.mark.integration
def test_an_external_cluster_gets_nothing_but_the_rate(tmp_path):
    client, peer = support.free_ports(2)
    options = f"--target endpoints:127.0.0.1:{client} --load put --in-flight none --rates 40 --seconds 1"

    async def work(_member):
        command = [
            sys.executable,
            "-m",
            "gauntlet.harness",
            "bench",
            *options.split(),
            "--rounds",
            "1",
            "--json",
        ]
        process = await asyncio.create_subprocess_exec(*command, cwd=tmp_path, stdout=asyncio.subprocess.PIPE)
        printed = json.loads((await process.communicate())[0])
        channel = Http2Channel(f"http://127.0.0.1:{client}")
        await channel.ready()
        assert 40 < await current_revision(channel, Sizes()) < 50
        await channel.close()
        assert [rate["cell"]["rate"] for rate in printed["given_rates"]] == [40]

    run_member(alone(tmp_path / "member", client, peer), work)
