"""What follows from the rounds: ratios, regressions, and what people are shown."""

from __future__ import annotations

import json
import os
import re
import signal
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from subprocess import PIPE, Popen

import pytest
from gauntlet.harness import cli
from gauntlet.harness.bench.as_json import as_json
from gauntlet.harness.bench.background_loads_option import Span
from gauntlet.harness.bench.baseline import WORSE, changes
from gauntlet.harness.bench.compute_sample_statistics import timeline_of
from gauntlet.harness.bench.generator_job import Job, encoded, histogram
from gauntlet.harness.bench.load_generator_pool import shares
from gauntlet.harness.bench.loads import Sizes
from gauntlet.harness.bench.page import as_html
from gauntlet.harness.bench.plan import BenchPlan, split_target
from gauntlet.harness.bench.results import NEVER_MS, PERCENTILES, Results, Sample
from gauntlet.harness.bench.setting_combinations import Cell, climb, in_order
from gauntlet.harness.bench.tables import as_markdown
from gauntlet.harness.bench.terminal import as_text

SIZES = (("keys", 1000), ("value_size", 256))
MACHINE = {"at": "2026-01-01T00:00:00", "cores": 2, "load": [0.1, 0.1, 0.1]}
ABOUT = {
    "command": "gauntlet bench",
    "versions": {
        "gauntlet": "1",
        "python": "3",
        "platform": "p",
        "commit": "abc",
        "targets": {"etcd:/bin/etcd": "3.4.23"},
    },
    "machine": {"begin": MACHINE, "end": MACHINE, "fdatasync_ms": 0.1},
    "rounds": 3,
    "seconds": 1.0,
    "failures": [],
}
CLOSED = Cell("put", 1, SIZES, callers=100)
ONCE = Cell("restart", 1, SIZES)
MANY_LATENCIES = encoded([0.001] * 10_000)


def opened(rate: float) -> Cell:
    return Cell("put", 1, SIZES, rate=rate)


def results(figures: dict[str, dict[Cell, dict[str, Sequence[float]]]]) -> Results:
    """By target and cell: each figure with its value in every round."""
    samples = []
    for target, cells in figures.items():
        for cell, named in cells.items():
            for number, values in enumerate(zip(*named.values(), strict=True), 1):
                latencies = MANY_LATENCIES if not cell.once else b""
                samples.append(Sample(cell, target, number, dict(zip(named, values, strict=True)), latencies))
    return Results(ABOUT, list(figures), samples)


def rates(*values: float) -> dict[Cell, dict[str, Sequence[float]]]:
    return {CLOSED: {"rate": values}}


def answer(found):
    return as_text(found, None).splitlines()[-1]


def on_a_busy_machine(found):
    return replace(found, about=found.about | {"machine": found.about["machine"] | {"busy": 0.6}})


def regressions(before, now, threshold):
    return [change for change in changes(before, now, threshold) if change.verdict == WORSE]


def gate(folder, before, now, *options):
    before.save(folder / "old")
    now.save(folder / "new")
    return cli.call(["bench", "--show", str(folder / "new"), "--baseline", str(folder / "old"), *options])


def test_ratios_are_taken_within_a_round() -> None:
    """The machine was twice as slow in the second round, for both."""
    found = results({"a": rates(1000, 500, 1000), "b": rates(1100, 550, 1200)})
    assert found.ratios(CLOSED, "b", "rate") == pytest.approx((1.1, 1.1, 1.2))


@pytest.mark.parametrize(
    ("now", "worse"),
    [
        ((1000, 1010, 990), False),
        ((800, 810, 790), True),
        ((950, 955, 945), False),  # within the threshold
        ((800, 995, 700), False),  # one round was as good as before
        ((2000, 2000, 2000), False),
        ((0, 0, 0), True),
    ],
)
def test_one_target_is_held_against_its_own_figures(now: tuple[float, ...], worse: bool) -> None:
    before = results({"a": rates(1000, 1005, 990)})
    assert bool(regressions(before, results({"a": rates(*now)}), 0.1)) is worse


def test_a_gate_names_what_is_undecided_and_fails_on_request(tmp_path, capsys):
    before, now = results({"a": rates(800, 1000, 1250)}), results({"a": rates(520, 650, 810)})
    assert gate(tmp_path, before, now) == 0
    said = capsys.readouterr().out
    assert "undecided: a, put, 100 in flight: per second 650, was 1,000: 0.65 (0." in said
    assert "nothing is worse" not in said
    assert gate(tmp_path, before, now, "--fail-undecided", "--json") == 2
    printed = json.loads(capsys.readouterr().out)
    assert (printed["exit_code"], printed["baseline"]["changes"][0]["verdict"]) == (2, "undecided")
    steady = results({"a": rates(1000, 1001, 999)})
    assert gate(tmp_path, steady, steady, "--fail-undecided") == 0


@pytest.mark.parametrize(
    ("about", "said"),
    [
        ({"loads": {"put": "2"}}, "the load put has changed since the baseline"),
        ({"command": "gauntlet bench --connections 3"}, "--connections was 10, and is 3"),
        ({"command": "gauntlet bench --tls"}, "--tls was off, and is on"),
    ],
)
def test_a_gate_says_that_a_load_has_changed(about, said, tmp_path, capsys):
    before = results({"a": rates(1000, 1001, 999)})
    assert gate(tmp_path, before, now := replace(before, about=ABOUT | about)) == 0
    assert said in capsys.readouterr().out
    assert gate(tmp_path, before, now, "--fail-undecided") == 2


@pytest.mark.parametrize(("count", "shown"), [(19, 0), (999, 1), (1000, 2), (10_000, 3)])
def test_a_percentile_needs_ten_latencies_beyond_it(count, shown):
    sample = Sample(CLOSED, "a", 1, dict.fromkeys(PERCENTILES, 1.0), encoded([0.001] * count))
    heads = re.findall(r"(\S+), ms", as_markdown(Results(ABOUT, ["a"], [sample])))
    assert heads == [*list(PERCENTILES)[:shown], "max"]


def test_rates_that_come_in_steps_are_not_the_same_for_agreeing():
    """Two batches of 400 ms end in each second, and a fifth more or less would not show."""
    steps = {CLOSED: {"rate": (200,) * 5, "p50": (400,) * 5}}
    assert answer(results({"a": steps, "b": steps})).startswith("Too noisy to tell")


def test_a_target_with_a_long_name_has_a_number_in_the_table():
    found = whole()
    names = {"a": "etcd:3.7.4", "b <i>": "etcd:/home/somebody/src/etcd/bin/etcd --snapshot-count=1000 --x=y"}
    samples = [replace(sample, target=names[sample.target]) for sample in found.samples]
    text = as_text(Results(ABOUT, list(names.values()), samples), 80)
    assert max(map(len, text.splitlines())) <= 80
    assert text.startswith(f"etcd 3.7.4 and [2], 1 member: medians of 3 rounds\n[2] {names['b <i>']}\n")
    assert re.search(r"etcd 3.7.4 +\[2\] +ratio", text)


def test_json_has_intervals_and_conclusions(tmp_path, capsys):
    whole().save(tmp_path / "saved")
    assert cli.call(["bench", "--show", str(tmp_path / "saved"), "--json"]) == 0
    printed = json.loads(capsys.readouterr().out)
    assert [each["conclusion"] for each in printed["comparisons"]] == ["faster", "slower", "slower"]
    assert printed["comparisons"][0]["speed"] == pytest.approx({"estimate": 2, "low": 2, "high": 2}, rel=0.01)
    assert printed["measurements"][0]["figures"]["rate"] == 1100


def test_a_strict_gate_does_not_pass_what_it_could_not_compare(tmp_path, capsys):
    steady = rates(1000, 1001, 999)
    before = results({"a": steady, "b": steady})
    assert gate(tmp_path, before, results({"a": rates(0, 0, 0), "b": steady}), "--fail-undecided") == 2
    assert "not compared, for lack of figures: b, put, 100 in flight" in capsys.readouterr().out
    fixed = results({"a": steady | {opened(50): {"p99": (1, 1, 1)}}})
    fixed = replace(fixed, about=ABOUT | {"given_rates": True})
    assert gate(tmp_path, fixed, results({"a": steady}), "--fail-undecided") == 2
    assert "not measured now: a, put at 50 a second" in capsys.readouterr().out


def test_a_target_that_answers_nothing_is_slower():
    assert "b was slower" in answer(results({"a": rates(9, 9, 9), "b": rates(0, 0, 0)}))


def test_few_latencies_are_compared_by_their_median():
    few = encoded([0.001] * 100)
    samples = [Sample(opened(50), name, 1, {"p50": p50, "p99": 9}, few) for name, p50 in (("a", 1), ("b", 4))]
    assert Results(ABOUT, "ab", samples).speed(opened(50), "b").middle == pytest.approx(0.25)


@pytest.mark.parametrize("field", ["machine", "failures", "versions"])
def test_a_file_that_lacks_what_is_shown_is_refused(field, tmp_path, capsys):
    replace(whole(), about=ABOUT | {field: None}).save(tmp_path / "saved")
    assert cli.call(["bench", "--show", str(tmp_path / "saved")]) == 3
    assert f"$.{field}" in capsys.readouterr().err


@pytest.mark.integration
def test_an_interrupted_comparison_keeps_what_it_has_measured(tmp_path):
    load = "--load put --in-flight 2 --rates none --keys 10 --seconds 0.1 --rounds 1 --time-budget 10m"
    command = f"-m gauntlet.harness bench --target reference --target reference {load} --save saved --json"
    screen, terminal = os.openpty()
    with Popen(
        [sys.executable, *command.split()],
        cwd=tmp_path,
        stdout=PIPE,
        stderr=terminal,
        env=os.environ | {"TERM": "xterm"},
    ) as bench:
        os.close(terminal)
        shown = b""
        while b"extra round 2" not in shown:
            shown += os.read(screen, 1024)
        bench.send_signal(signal.SIGINT)
        printed = json.loads(bench.communicate()[0])
    os.close(screen)
    progress = shown[shown.index(b"round 1 of 1") :]
    assert b"put, 2 in flight" in progress
    assert b"\n" not in progress
    assert (bench.returncode, printed["about"]["failures"]) == (3, ["it was interrupted"])
    assert {sample.target for sample in Results.load(tmp_path / "saved").samples} == {
        "reference",
        "reference #2",
    }


def test_a_target_may_be_given_twice():
    assert list(BenchPlan(targets=("reference",) * 3).names) == ["reference", "reference #2", "reference #3"]


def test_who_chooses_the_rounds_gets_no_more_unasked():
    plans = (BenchPlan(), BenchPlan(rounds=3), BenchPlan(rounds=3, time_budget=50), BenchPlan(time_budget=0))
    assert [plan.budget(10) for plan in plans] == [20, 0, 50, 0]
    assert not BenchPlan(targets=("endpoints:127.0.0.1:1",), time_budget=50).budget(10)


def test_a_page_says_which_versions_were_measured() -> None:
    found = results({"etcd:/bin/etcd": rates(1)})
    assert "etcd:/bin/etcd reports 3.4.23" in as_markdown(found)
    assert as_text(found, 80).startswith("etcd:/bin/etcd (3.4.23), 1 member: 1 round\n")


def test_several_targets_are_compared_by_their_ratios() -> None:
    """This machine is half as fast as that of the baseline, and b has lost a third on top."""
    before = results({"a": rates(1000, 1000, 1000), "b": rates(900, 900, 900)})
    same = results({"a": rates(500, 500, 500), "b": rates(450, 450, 450)})
    slower = results({"a": rates(500, 500, 500), "b": rates(300, 300, 300)})
    assert not regressions(before, same, 0.1)
    (found,) = regressions(before, slower, 0.1)
    assert (found.target, found.figure) == ("b", "rate")
    assert found.ratio.middle == pytest.approx(2 / 3)


def test_of_time_and_processors_less_is_better() -> None:
    before = results({"a": {ONCE: {"seconds": (1, 1, 1)}, CLOSED: {"cpu": (50, 50, 50)}}})
    now = results({"a": {ONCE: {"seconds": (0.5, 0.5, 0.5)}, CLOSED: {"cpu": (100, 100, 100)}}})
    assert [each.figure for each in regressions(before, now, 0.1)] == ["cpu"]
    assert [each.figure for each in regressions(now, before, 0.1)] == ["seconds"]


def whole() -> Results:
    latencies = dict.fromkeys(PERCENTILES, (0.1, 0.1, 0.1))
    cells: dict[Cell, dict[str, Sequence[float]]] = {
        CLOSED: {"rate": (1000, 1200, 1100), "cpu": (50, 60, 55), "errors": (0, 0, 0), **latencies},
        **{opened(rate): {"rate": (rate, rate, rate), **latencies} for rate in (100, 500, 1000, 1500)},
        ONCE: {"seconds": (2.0, 4.0, 3.0)},
    }
    double = {
        cell: {name: [value * 2 for value in values] for name, values in named.items()}
        for cell, named in cells.items()
    }
    return results({"a": cells, "b <i>": double})


def test_a_file_holds_everything(tmp_path: Path) -> None:
    found = whole()
    found.save(tmp_path / "saved.json")
    again = Results.load(tmp_path / "saved.json")
    assert again == found
    assert histogram(again.of(CLOSED, "a")[0].latencies).get_value_at_percentile(99) == 1000


def test_each_ratio_in_the_table_is_that_of_its_row() -> None:
    text = re.sub(" +", " ", as_text(whole(), 80))
    assert "per second 1,100 2,200 2.00x (2.00-2.00) faster" in text
    assert "restart\n time, s 3 6 2.00x (2.00-2.00) slower" in text
    assert "put at 500 a second" in text  # the open loop that keeps all half busy
    assert "1,500 a second" not in text


def test_what_was_saved_is_shown_again(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    whole().save(tmp_path / "saved.json")
    files = ["--show", str(tmp_path / "saved.json"), "--html", str(tmp_path / "page.html")]
    assert cli.call(["bench", *files, "--baseline", str(tmp_path / "saved.json")]) == 0
    assert "put at 500 a second" in capsys.readouterr().out
    assert "<polyline" in (tmp_path / "page.html").read_text(encoding="utf-8")


def test_pages_have_curves_and_refer_to_nothing_outside() -> None:
    page = as_html(whole())
    assert page.count("<polyline") == 4  # two targets, p50 and p99
    assert "b &lt;i&gt;" in page
    assert "<i>" not in page
    assert "src=" not in page
    assert "href=" not in page
    assert "| put, 100 in flight | a | 1,100 |" in as_markdown(whole())


def test_rates_climb_around_what_a_closed_loop_came_to() -> None:
    assert list(climb(8000)) == [2000, 3000, 5000, 7000, 10_000, 15_000]


def test_a_plan_repeats_itself() -> None:
    plan = BenchPlan(targets=("reference", "etcd:3.7.4 --snapshot-count=9"), nodes=(1, 3), seconds=1.0)
    assert plan.command() == (
        "gauntlet bench --target reference --target 'etcd:3.7.4 --snapshot-count=9' --seconds 1 --nodes 1,3"
    )
    assert split_target(plan.targets[1]) == ("etcd:3.7.4", ("--snapshot-count=9",))
    assert split_target("command:kine --x {port}") == ("command:kine --x {port}", ())


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ("--load puts", "put"),
        ("--in-flight 0", "--in-flight must be at least 1"),
        ("--in-flight many", "'many' is no number"),
        ("--rates fast", "--rates takes auto, none or numbers"),
        ("--target simulated", "its time is virtual"),
        ("--beside compation", "compaction"),
        ("--beside kill+pause", "one fault at a time"),
        ("--beside pause --load restart", "restart happens once"),
        ("--beside compaction --target endpoints:127.0.0.1:1", "needs --disposable"),
        ("--turns short --target docker:etcd", "cannot meter all processes"),
        ("--load put+range", "--load put --beside range"),
        ("--beside nowhere:Mine", "no load or fault"),
        ("--beside gauntlet.workloads.api:Api --target endpoints:127.0.0.1:1", "needs --disposable"),
        ("--load commit --beside put --target endpoints:127.0.0.1:1", "needs --disposable"),
        ("--in-flight none", "needs rates for put"),
        ("--in-flight none --rates 5 --rates-for put", "needs rates for range"),
        ("--key-size 3", "--key-size must be at least 15"),
        ("--fail-undecided", "needs --baseline"),
        ("--time-budget soon", "soon"),
        ("--threshold 10", "give it as 10%"),
        ("--baseline nowhere.json", "cannot be read"),
        ("--save nowhere/results.json", "cannot write nowhere/results.json"),
    ],
)
def test_what_cannot_be_is_said_before_anything_starts(
    arguments: str, said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.call(["bench", *arguments.split()]) == 3
    assert said in capsys.readouterr().err


@pytest.mark.integration
def test_a_comparison_from_the_command_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two targets beside each other, and a past in which the second needed a hundredth of the first's CPU."""
    saved, page, past = (tmp_path / name for name in ("now.json", "page.html", "past.json"))
    first, second = "reference", "reference --snapshot-count=50"
    cell = Cell("put", 1, (("keys", 100), ("value_size", 256)), callers=10)
    results({first: {cell: {"cpu": [100.0]}}, second: {cell: {"cpu": [1.0]}}}).save(past)
    load = ["--load", "put,snapshot,restore", "--keys", "100", "--in-flight", "10", "--rates", "100"]
    files = ["--save", str(saved), "--html", str(page), "--baseline", str(past)]
    monkeypatch.chdir(tmp_path)
    short = ["--rounds", "1", "--seconds", "0.3", "--tls"]
    assert cli.call(["bench", "--target", first, "--target", second, *load, *files, *short]) == 1

    printed = capsys.readouterr()
    name = "Gauntlet's Python node --snapshot-count=50"
    assert f"worse than the baseline: {name}, put, 10 in flight: CPU" in printed.out
    assert "\r" not in printed.err
    assert printed.err.count("round 1") <= 1  # after a minute
    found = Results.load(saved)
    assert {(sample.target, sample.cell.load) for sample in found.samples} == {
        (target, name) for target in (first, second) for name in ("put", "snapshot", "restore")
    }
    for sample in found.samples:
        assert not sample.errors
        assert sample.figures["cpu"] > 0
    assert page.exists()
    assert not [path for path in tmp_path.iterdir() if path.is_dir()]


def test_the_first_target_is_held_against_the_fastest_other_of_each_cell() -> None:
    figures = {"a": (1000, 1.0), "b": (2000, 8.0), "c": (500, 4.0)}
    found = results(
        {name: rates(rate) | {ONCE: {"seconds": [took]}} for name, (rate, took) in figures.items()}
    )
    assert "| put, 100 in flight | 1 | b | 0.50 |\n| restart | 1 | c | 4.00 " in as_markdown(found)


def test_no_load_meets_the_keys_of_a_larger_one() -> None:
    order = [(load, sizes.keys) for load, sizes in in_order(BenchPlan(keys=(1000, 10)))]
    assert order == [("put", 10), ("range", 10), ("put", 1000), ("range", 1000)]


def test_rates_can_be_for_some_loads_only() -> None:
    assert [BenchPlan(rates_for="put").has_rates(load) for load in ("put", "range")] == [True, False]
    with pytest.raises(ValueError, match="--rates-for names 'watch'"):
        BenchPlan(rates_for="put,watch")


def test_errors_where_there_were_none_are_worse() -> None:
    before, now = (
        results({"a": {opened(100): {"p99": [p99], "errors": [errors]}}}) for p99, errors in ((5, 0), (0, 9))
    )
    assert [each.figure for each in regressions(before, now, 0.1)] == ["errors"]


def test_a_load_of_other_sizes_is_not_called_missing(tmp_path, capsys):
    for name, keys in (("old", 10), ("new", 20)):
        resized = {Cell("range", 1, (("keys", keys),), callers=1): {"rate": (5, 5, 5)}}
        results({"a": rates(1, 1, 1) | resized}).save(tmp_path / name)
    assert cli.call(["bench", "--show", str(tmp_path / "new"), "--baseline", str(tmp_path / "old")]) == 0
    assert "its sizes changed: a, range, 10 keys, 1 in flight; now range, 20 keys" in capsys.readouterr().out


def test_a_target_that_the_baseline_lacks_does_not_pass(tmp_path: Path) -> None:
    for name in "ab":
        results({name: rates(100)}).save(tmp_path / name)
    assert cli.call(["bench", "--show", str(tmp_path / "a"), "--baseline", str(tmp_path / "b")]) == 3


def test_the_table_has_saturation_and_the_latency_at_half_of_it() -> None:
    found = results(
        {"a": {opened(rate): {"rate": [min(rate, 1100)]} for rate in (300, 500, 700, 1000, 1500)}}
    )
    assert "| put at 500 a second | a | 500 | 1,000 |" in as_markdown(found)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("words", "said"),
    [(["--load", "failover"], "needs --nodes 3"), (["--target", "reference --nonsense"], "gauntlet-etcd: ")],
)
def test_it_says_why_nothing_was_measured(
    words: list[str], said: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.call(["bench", *words, "--rounds", "1", "--directory", str(tmp_path)]) == 3
    err = capsys.readouterr().err
    assert said in err
    assert "nothing was measured" in err


@pytest.mark.parametrize("processes", [1, 4, 5])
def test_members_get_even_shares_of_connections(processes: int) -> None:
    [parts] = shares([Job("put", Sizes(), ("a", "b", "c"), None, 10, 10)], processes)
    asked = [part.endpoints[each % len(part.endpoints)] for part in parts for each in range(part.connections)]
    assert "".join(sorted(asked)) == "aaaabbbccc"


@pytest.mark.nightly
@pytest.mark.parametrize(
    "options",
    [
        "--load restart,hash,commit,join",
        "--load restart,snapshot,join --beside lists+watchers --auth",
        "--load failover,put --nodes 3 --to spread --processes 2 --delay 20",
    ],
)
def test_what_else_can_be_measured(options: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    short = "--keys 100 --in-flight 10 --rates none --rounds 1 --seconds 0.5 --save now.json"
    assert cli.call(f"bench --target reference {options} {short}".split()) == 0
    figures = {each.cell.load: each.figures for each in Results.load(tmp_path / "now.json").samples}
    assert set(figures) == set(options.split()[1].split(","))
    if put := figures.pop("put", None):
        assert put["p50"] > 20
        assert put["written"] > 256
        assert put["syncs"] > 0
    assert all(each["seconds"] > 0 for each in figures.values())


@pytest.mark.parametrize(
    ("theirs", "said"),
    [
        ((1200, 1210, 1190), "Compared with a, b was faster for put (1.20x the throughput)"),
        ((600, 610, 590), "Compared with a, b was slower for put (0.60x the throughput)"),
        ((410, 420, 1100), "Too noisy to tell b from a for put (0.57x the throughput)"),
        ((1010, 1015, 1020), "Compared with a, b was as fast within 5% for put (1.01x the throughput)"),
        ((1030, 1040, 1050), "Too noisy to tell b from a for put (1.04x the throughput)"),
        ((2000,), "Too few rounds to compare b with a: at least 3 are needed"),
    ],
)
def test_the_terminal_ends_with_the_conclusion_and_the_pages_open_with_it(theirs, said):
    found = results({"a": rates(*[1000] * len(theirs)), "b": rates(*theirs)})
    assert answer(found) == f"{said}."
    assert as_text(found, None).count(said) == 1
    assert f"<h1>{said}.</h1>" in as_html(found)
    assert as_markdown(found).splitlines()[2] == f"{said}."


def test_many_measurements_are_summed_up_by_their_range():
    theirs = {
        1: (2000,) * 3,
        2: (3000,) * 3,
        3: (2500,) * 3,
        4: (2500,) * 3,
        5: (500,) * 3,
        6: (500, 900, 2000),
    }
    cells = {replace(CLOSED, callers=callers): {"rate": rate} for callers, rate in theirs.items()}
    found = results({"a": {cell: {"rate": (1000,) * 3} for cell in cells}, "b": cells})
    assert answer(found) == (
        "Compared with a, b was faster in 4 of 6 measurements (2.00x to 3.00x the throughput), and was slower"
        " for put with 5 in flight (0.50x the throughput); it is too noisy to tell for put with 6 in flight"
        " (0.97x the throughput)."
    )


@pytest.mark.parametrize(
    ("rate", "memory", "ending"),
    [(2000, 50, ")."), (2000, 200, "); its memory use was higher for put (2.00x)."), (500, 200, ").")],
)
def test_the_sentence_names_a_cost_only_if_it_points_the_other_way(rate, memory, ending):
    sides = {"a": (1000, 100), "b": (rate, memory)}
    found = results({name: {CLOSED: {"rate": [r] * 3, "memory": [m] * 3}} for name, (r, m) in sides.items()})
    assert answer(found).endswith(f"the throughput{ending}")


def test_several_targets_stand_below_each_other_and_each_has_a_sentence():
    sides = {"etcd:3.6.17": 1000, "etcd:3.7.4": 500, "reference": 2000}
    assert as_text(results({name: rates(*[rate] * 3) for name, rate in sides.items()}), 100).splitlines() == [
        "etcd 3.6.17, etcd 3.7.4 and Gauntlet's Python node, 1 member: medians of 3 rounds",
        "Ratios compare the targets round by round.",
        "",
        "                                  ratio (95% interval)",
        "put, 100 in flight",
        "  per second  etcd 3.6.17  1,000",
        "              etcd 3.7.4     500  0.50x (0.50-0.50)  slower",
        "              Python node  2,000  2.00x (2.00-2.00)  faster",
        "",
        "Compared with etcd 3.6.17, etcd 3.7.4 was slower for put (0.50x the throughput).",
        "Compared with etcd 3.6.17, Gauntlet's Python node was faster for put (2.00x the throughput).",
    ]


def test_one_target_ends_with_its_highest_throughput():
    slow = {replace(CLOSED, callers=1): {"rate": [100], "cpu": [90]}}
    found = results({"a": slow | {CLOSED: {"rate": [1000], "cpu": [50]}}})
    assert answer(found) == "a served 1,000 a second for put with 100 in flight."
    assert answer(on_a_busy_machine(found)) == "a used 50 us of CPU a request for put with 100 in flight."
    assert answer(results({"a": {ONCE: {"seconds": [1.5]}}})) == "a took 1.5 s for restart."


@pytest.mark.parametrize(
    ("served", "ending"),
    [
        ({100: 100}, ["a, put at 100 a second: sustained; 100 a second were served."]),
        ({100: 100, 200: 200}, ["Every given rate was sustained."]),
        (
            {100: 100, 200: 200, 900: 300},
            [
                "a, put at 900 a second: not sustained; 300 a second were served.",
                "Every other given rate was sustained.",
            ],
        ),
    ],
)
def test_given_rates_end_with_their_verdicts(served, ending):
    found = results({"a": {opened(rate): {"rate": [value]} for rate, value in served.items()}})
    text = as_text(replace(found, about=ABOUT | {"given_rates": True}), None)
    assert text.split("\n\n")[-1].splitlines() == ending


@pytest.mark.parametrize("show", [as_html, as_markdown, lambda found: as_text(found, None)])
def test_no_speed_is_claimed_on_a_busy_machine(show):
    text = show(on_a_busy_machine(whole()))
    assert text.index("WARNING: other work kept the machine 60% busy") < text.index("used more CPU for put")
    assert not re.search("faster|slower", text)
    assert re.search("faster|slower", show(whole()))


def test_a_busy_machine_without_cpu_figures_gives_no_answer():
    found = on_a_busy_machine(results({"a": rates(1, 1, 1), "b": rates(2, 2, 2)}))
    assert answer(found) == "b cannot be compared with a: the machine was busy, and CPU was not measured."


def test_the_terminal_says_where_the_client_was_the_limit_and_why_requests_failed():
    sample = Sample(CLOSED, "a", 1, {"rate": 9, "busy": 99, "errors": 3}, errors={"no leader": 2, "late": 1})
    text = as_text(Results(ABOUT, ["a"], [sample]), None)
    assert "give more --processes for: put, 100 in flight." in text
    assert "the most frequent error was: no leader." in text


@pytest.mark.parametrize(
    ("figure", "noun"), [("p99", "p99 latency"), ("cpu", "CPU use"), ("memory", "memory use")]
)
def test_each_figure_has_a_conclusion(figure, noun):
    same = dict.fromkeys(("rate", "p99", "cpu", "memory"), (70, 71, 72))
    found = results({"a": {CLOSED: same}, "b": {CLOSED: same | {figure: (140, 142, 144)}}})
    for shown in (as_text(found, None), as_html(found)):
        assert f"the throughput); its {noun} was higher for put (2.00x)." in shown
        assert re.search(r"\(2.00-2.00\) +higher", shown)
    assert as_json(found)["comparisons"][0]["figures"][figure]["conclusion"] == "higher"


@pytest.mark.parametrize("first_p99", [180, NEVER_MS])
def test_a_target_that_refuses_more_is_slower(first_p99):
    first = {"rate": [950] * 3, "p99": [first_p99] * 3}
    second = {"rate": [800] * 3, "p99": [NEVER_MS] * 3, "errors": [200] * 3}
    text = as_text(results({"a": {opened(1000): first}, "b": {opened(1000): second}}), None)
    assert "b did not serve every request in put at 1,000 a second.\nCompared with a, b was slower" in text
    assert "never" in text


def test_a_saved_timeline_keeps_its_peak_and_is_drawn_with_its_activity(tmp_path):
    timeline = timeline_of(dict.fromkeys(range(-50, 5000), 0.001) | {777: 0.5, 2000: NEVER_MS / 1000})
    assert len(timeline) < 160
    assert sorted(ms for _, ms in timeline)[-3:] == [1, 500, NEVER_MS]
    sample = Sample(
        replace(CLOSED, beside="backup"), "a", 1, {"rate": 5}, b"", {}, timeline, (Span("<b>", 40),)
    )
    Results(ABOUT, ["a"], [sample]).save(tmp_path / "saved")
    found = Results.load(tmp_path / "saved")
    assert found.samples == [sample]
    for text in ("a, round 1: &lt;b&gt;, 40.00 s", ">refused<", ">1,000 ms<"):
        assert text in as_html(found)


@pytest.mark.parametrize(("idle", "estimate"), [("a", 10), ("b", 0.1)])
def test_a_round_in_which_a_target_served_nothing_counts_against_it(idle, estimate):
    found = results({name: rates(100, 0 if name == idle else 100, 100) for name in "ab"})
    assert found.speed(CLOSED, "b").middle == pytest.approx(estimate)
    assert f"WARNING: {idle} served nothing in 1 of 3 rounds" in as_text(found, None)


def test_a_first_target_that_serves_nothing_is_slower():
    assert "b was faster" in answer(results({"a": rates(0, 0, 0), "b": rates(9, 9, 9)}))


@pytest.mark.parametrize(
    ("keys", "callers", "maps"), [((1,), (1,), 0), ((1, 2), (1,), 3), ((1,), (1, 9), 3), ((1, 2), (1, 9), 6)]
)
def test_a_sweep_over_two_sizes_is_a_heat_map(keys, callers, maps):
    cells = [
        Cell("put", 1, (("keys", count), ("value_size", size)), callers=number)
        for count in keys
        for size in (10, 20)
        for number in callers
    ]
    sides = {"a": (1000, 1000, 1000), "b": (500, 501, 499)}
    page = as_html(results({name: {cell: {"rate": rate} for cell in cells} for name, rate in sides.items()}))
    assert page.count("<caption>") == maps
    assert page.count('var(--card))">0.50</td>') == maps // 3 * 4
