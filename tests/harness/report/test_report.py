"""report.html: one file that opens without a network, for runs of every verdict and size."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Callable
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.history import read
from gauntlet.checkers.service.stats import check_stats
from gauntlet.harness.records.rundir import RunDirectoryError
from gauntlet.harness.report import write_report
from gauntlet.harness.report.chart_data import load_run, points
from gauntlet.harness.report.tables import _latencies
from gauntlet.harness.report.violation_timeline import timeline

Record = dict[str, Any]
SECOND = 1_000_000_000
OPS = {"KV/Put": "put", "KV/Range": "range"}  # on the page


def operations(count: int, seconds: int = 20) -> list[Record]:
    """Gets and puts of five keys as the recording client writes them, each put of a value of its own."""
    rng = random.Random(f"report:{count}")
    step = seconds * SECOND // count
    records = []
    for number in range(count):
        call = number * step
        draw = rng.random()
        outcome = "failed" if draw < 0.02 else "unknown" if draw < 0.03 else "ok"
        put, key = rng.random() < 0.5, f"/k/{number % 5}"
        record = {
            "id": number,
            "client": number % 9,
            "member": f"m{number % 3 + 1}",
            "rpc": "KV/Put" if put else "KV/Range",
            "request": {"key": key, "value": f"v{number}"} if put else {"key": key},
            "call_ns": call,
            "return_ns": call + rng.randint(200_000, 20_000_000),
            "outcome": outcome,
        }
        if outcome == "ok":
            record["response"] = {"header": {"revision": number + 2}}
        else:
            record["error"] = {"code": "UNAVAILABLE", "message": "gone <b>"}
        records.append(record)
    return records


def turn(record: Record, outcome: str, **error: str) -> None:
    """Another end for an operation."""
    record.pop("response", None)
    record.pop("error", None)
    record["outcome"] = outcome
    record |= {"response": {"header": {"revision": 9}}} if outcome == "ok" else {"error": error}


def explanation(*numbers: int) -> Record:
    return {
        "label": "stale read",
        "headline": "m2 answered '</script><script>alert(1)</script>', 2.7 s after 'b' had replaced it",
        "text": "get saw an older value </script><script>alert(1)</script>.",
        "operations": list(numbers),
        "shrunk": list(numbers),
        "expectations": [
            {"operation": numbers[-1], "description": "get", "reason": "older", "expected": "b", "got": "a"}
        ],
        "part": "/k/0",
        "explained_operations": 40,
    }


FAULTS: list[Record] = [
    {
        "id": "f1",
        "name": "isolate",
        "kind": "network",
        "start_ns": 2 * SECOND,
        "end_ns": 4 * SECOND,
        "targets": ["m1>m2", "m1>m3", "m2>m1", "m3>m1"],
        "about": "Members are cut off from all others.",
        "words": "m1 isolated",
        "params": {"members": ["leader"]},
        "evidence": {"applied": True, "took_effect": True, "proof": "m1 to m2 refused"},
    },
    {
        "id": "f2",
        "name": "kill",
        "kind": "process",
        "start_ns": 3 * SECOND,
        "end_ns": None,
        "targets": ["m3"],
        "params": {},
        "about": "Members are killed.",
        "words": "m3 killed",
        "evidence": {"applied": True, "took_effect": True, "proof": "m3: process 11 became 12"},
    },
    {
        "id": "f3",
        "name": "clock",
        "kind": "clock",
        "start_ns": 3 * SECOND,
        "end_ns": 3 * SECOND,
        "targets": [],
        "params": {},
        "evidence": {"refused": "not on this machine"},
    },
]


def make_run(
    path: Path,
    records: list[Record],
    verdict: str | None = "valid",
    why: Record | None = None,
    faults: list[Record] | None = None,
) -> Path:
    def lines(values: list[Record]) -> str:
        return "".join(json.dumps(value) + "\n" for value in values)

    path.mkdir(parents=True, exist_ok=True)
    plan = {
        "target": "etcd:3.7.1",
        "clients": 9,
        "workload": "register",
        "seed": 5,
        "state": "complete",
        "command": "gauntlet run",
    }
    (path / "plan.json").write_text(json.dumps(plan))
    (path / "history.jsonl").write_text(lines(records))
    if faults is not None:
        (path / "faults.jsonl").write_text(lines(faults))
        leaders: list[Record] = [
            {"type": "leader", "at_ns": 0, "member": "m1", "term": 2},
            {"type": "leader", "at_ns": SECOND, "member": "m1", "term": 2},
            {"type": "leader", "at_ns": 2 * SECOND, "member": None, "term": 2},
            {"type": "leader", "at_ns": 3 * SECOND, "member": "m2", "term": 3},
        ]
        (path / "leaders.jsonl").write_text(lines(leaders))
    if verdict is not None:
        check = {"name": "linearizable", "verdict": verdict, "summary": "in short", "details": {"n": 1}}
        results = {
            "verdict": verdict,
            "checks": [{**check, "explanation": why}],
            "command": "gauntlet run --seed 5",
        }
        (path / "results.json").write_text(json.dumps(results))
    return path


class Page(HTMLParser):
    """What a browser would fetch, and what a reader would see."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.fetched: list[str] = []
        self.links: list[str] = []
        self.scripts = 0
        self.words: list[str] = []
        self.data = ""
        self.first_heading = ""
        self._inside = ""
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        named = dict(attrs)
        self.fetched += [str(value) for name, value in attrs if name in ("src", "action", "data")]
        if "href" in named:
            (self.links if tag == "a" else self.fetched).append(str(named["href"]))
        if tag == "script":
            self.scripts += 1
            self._inside = named.get("id") or "script"
        elif tag in ("style", "h1"):
            self._inside = tag

    def handle_endtag(self, tag: str) -> None:
        if tag in ("script", "style", "h1"):
            self._inside = ""

    def handle_data(self, data: str) -> None:
        if self._inside == "data":
            self.data += data
        elif self._inside in ("", "h1"):
            self.words.append(data)
            self.first_heading += data if self._inside else ""

    @property
    def text(self) -> str:
        return " ".join(" ".join(self.words).split())


def page_of(run: Path) -> Page:
    return Page(write_report(run).read_text(encoding="utf-8"))


def test_a_failing_run_names_its_contradiction(tmp_path: Path) -> None:
    records = operations(400)
    for number in (50, 70, 100):
        turn(records[number], "ok")
    run = make_run(tmp_path / "run", records, "invalid", explanation(50, 70, 100), FAULTS)
    page = page_of(run)
    assert page.first_heading == explanation(1)["headline"] + "."
    for words in ("invalid", "stale read", "The contradiction", "gauntlet run --seed 5", "m2"):
        assert words in page.text
    assert "get saw an older value </script>" in page.text, "the text is shown as text"
    assert "faults then m1 isolated" in page.text, "the cards name the faults that were active"
    assert "Members are cut off from all others (isolate)." in page.text
    assert "Evidence: m1 to m2 refused." in page.text
    assert "Evidence: m3: process 11 became 12." in page.text
    assert "not on this machine" in page.text
    data = json.loads(page.data)
    assert data["marked"] == [50, 70, 100]
    numbered = sorted((bar["number"], bar["id"]) for bar in data["timeline"]["bars"] if bar["number"])
    assert numbered == [(1, 50), (2, 70), (3, 100)]
    shown = data["timeline"]["bars"]
    assert all(bar["to"] >= data["timeline"]["drawn_from"] for bar in shown)
    assert [span["member"] for span in data["leaders"]] == ["m1", None, "m2"]
    assert data["leaders"][0]["to"] == 2_000_000


LOG = [
    ("2026-12-17T12:00:00.400Z", "info", "too early"),
    ("2026-12-17T12:00:01.100Z", "info", "aa11 became leader at term 3"),
    ("2026-12-17T12:00:01.150Z", "info", "one of many lines 17"),
    ("2026-12-17T12:00:01.160Z", "info", "one of many lines 18"),
    ("2026-12-17T12:00:03.000Z", "warn", "peer bb22 became inactive"),
    ("2026-12-17T12:00:30.000Z", "info", "too late"),
]


def add_logs(run: Path, second_0: str | None = "2026-12-17T12:00:00.000000+00:00") -> None:
    """m1 is aa11 to itself and others, m2 bb22. The members' clock reads 12:00 at second 0."""
    (run / "members").mkdir()
    for member, own, lines in (("m1", "aa11", LOG), ("m2", "bb22", LOG[:1])):
        text = "".join(
            json.dumps(
                {"level": level, "ts": at, "caller": "a.go:1", "msg": said, "local-member-id": own},
                separators=(",", ":"),
            )
            + "\n"
            for at, level, said in lines
        )
        (run / "members" / f"{member}.log").write_text(text + '{"level":"info","ts":"2026-12-17T12:0')
    machine = {"begin": {"at": second_0, "cores": 2, "load": [9.5, 3.0, 1.0]}} if second_0 else {}
    members = {"versions": {"m1": "3.7.4", "m2": "3.7.4"}, "machine": machine}
    (run / "members.json").write_text(json.dumps(members))


def test_what_the_members_logged_stands_where_it_happened(tmp_path: Path) -> None:
    """Around the contradiction (operations 20 to 60 of 400, 1 to 3 s) and around each fault."""
    run = make_run(tmp_path / "run", operations(400), "invalid", explanation(20, 60), FAULTS)
    add_logs(run)
    page = page_of(run)
    happened = page.text.partition("In the order it happened")[2].partition("The run")[0]
    assert "1.100 s m1 m1 became leader at term 3" in happened, "names stand for ids"
    assert "1.150 s m1 one of many lines 17 \u00d7 2" in happened, "alike lines are told once"
    assert "3.000 s m1 peer m2 became inactive" in happened
    assert "2.000 s fault m1 isolated: begins" in happened
    assert happened.index("became leader") < happened.index("m1 isolated")
    assert "too early" not in page.text
    assert "too late" not in page.text
    faults = page.text.partition("(isolate)")[2]
    assert "3.000 s m1 peer m2 became inactive" in faults
    axis = json.loads(page.data)["logs"]["members"]
    assert sum(lines for _, lines, _, _ in axis["m1"]) == 5
    assert [text for _, _, warnings, text in axis["m1"] if warnings] == ["peer m2 became inactive"]


def test_a_run_that_does_not_know_its_second_0_only_links_its_logs(tmp_path: Path) -> None:
    run = make_run(tmp_path / "run", operations(400), "invalid", explanation(20, 60), FAULTS)
    add_logs(run, second_0=None)
    page = page_of(run)
    assert "became leader" not in page.text
    assert {"members/m1.log", "members/m2.log"} <= set(page.links)


def test_links_lead_to_files_that_are_there(tmp_path: Path) -> None:
    run = make_run(tmp_path / "a run", operations(20), "valid", None, FAULTS)
    add_logs(run)
    links = [link for link in page_of(run).links if not link.startswith("#")]
    assert {"history.jsonl", "results.json", "faults.jsonl", "members/m1.log"} <= set(links)
    assert all((run / link).is_file() for link in links)


def test_runs_on_one_cluster_link_its_logs(tmp_path: Path) -> None:
    """testing.py: the members' logs lie beside the folder of the runs."""
    run = make_run(tmp_path / "cluster" / "runs" / "first", operations(20))
    (tmp_path / "cluster" / "members").mkdir()
    (tmp_path / "cluster" / "members" / "m1.log").write_text("a line\n")
    assert "../../members/m1.log" in page_of(run).links


def test_errors_stand_by_code_and_member(tmp_path: Path) -> None:
    records = operations(60)
    for number, record in enumerate(records[:30]):
        said = f"last error: UNAVAILABLE: ipv4:127.0.0.1:{4000 + number}: Connection reset by peer (104)"
        turn(record, "failed", code="UNAVAILABLE", message=said)
        record["member"] = f"m{number % 2 + 1}"
    for record in records[30:]:
        turn(record, "ok")
    text = page_of(make_run(tmp_path / "run", records)).text
    assert "Code m1 m2 all UNAVAILABLE 15 15 30" in text
    assert "the member: Connection reset by peer (104) 30" in text


def test_an_unknown_verdict_says_what_the_machine_had_to_do(tmp_path: Path) -> None:
    run = make_run(tmp_path / "run", operations(50), "unknown")
    add_logs(run)
    assert "The machine: 2 cores, load average 9.5 at the start." in page_of(run).text


@pytest.mark.integration
@pytest.mark.parametrize("width", [500, 1400])
def test_a_browser_draws_it_all_within_its_window(
    ask: Callable[[Path, int], tuple[int, int, int]], width: int, tmp_path: Path
) -> None:
    """The timeline, latencies, faults, leaders, logs and rates."""
    run = make_run(tmp_path / "run", operations(8_000), "invalid", explanation(500, 700), FAULTS)
    add_logs(run)
    assert ask(write_report(run), width) == (width, 0, 6)


def test_nothing_is_fetched_and_nothing_breaks_out(tmp_path: Path) -> None:
    text = write_report(
        make_run(tmp_path / "run", operations(300), "invalid", explanation(100, 120), FAULTS)
    ).read_text(encoding="utf-8")
    page = Page(text)
    assert page.fetched == []
    assert page.scripts == 3, "a recorded text opened or closed a script"
    assert not re.search(r"https?://|@import|url\(|fetch\(|XMLHttpRequest|import\(", text)
    assert "<b>" not in page.data


@pytest.mark.parametrize(
    ("verdict", "says"),
    [
        ("valid", "No guarantee was violated; linearizability was not tested"),
        ("unknown", "No pass. Linearizable: in short."),
        (None, "This run has not been checked yet."),
    ],
)
def test_other_verdicts(tmp_path: Path, verdict: str | None, says: str) -> None:
    page = page_of(make_run(tmp_path / "run", operations(50), verdict))
    assert says in page.text
    assert "The contradiction" not in page.text
    assert json.loads(page.data)["timeline"] is None


def test_an_empty_history_still_gives_a_report(tmp_path: Path) -> None:
    page = page_of(make_run(tmp_path / "run", [], "unknown"))
    assert "Operations Outcomes" in page.text


def test_an_operation_that_never_returned_lasts_to_the_end(tmp_path: Path) -> None:
    records = operations(100)
    turn(records[10], "unknown", code="CANCELLED", message="")
    records[10]["return_ns"] = None
    run = make_run(tmp_path / "run", records, "invalid", explanation(10, 60))
    around = timeline(load_run(run))
    assert around is not None
    (bar,) = (bar for bar in around["bars"] if bar["id"] == 10)
    assert bar["to"] >= records[60]["call_ns"] // 1000
    assert "never returned" in page_of(run).text


@pytest.mark.parametrize("count", [10_000, pytest.param(100_000, marks=pytest.mark.nightly)])
def test_many_operations_stay_small(tmp_path: Path, count: int) -> None:
    """Plain ok operations are counted in cells, each of them; all others are points."""
    records = operations(count, seconds=300)
    slowest, contradicting = count * 7 // 9, (count // 2 + 1, count // 2 + 20)
    others = [record["id"] for record in records if record["outcome"] != "ok"]
    slow = records[slowest]
    slow["return_ns"] = slow["call_ns"] + 3 * SECOND
    turn(slow, "ok")
    others = [number for number in others if number != slowest]
    run = make_run(tmp_path / "run", records, "invalid", explanation(*contradicting), FAULTS)
    report = write_report(run)
    assert report.stat().st_size < 2_000_000
    data = json.loads(Page(report.read_text(encoding="utf-8")).data)
    drawn, number = set(), 0
    for step in data["points"]["columns"]["id"]:
        number += step
        drawn.add(number)
    assert set(others) <= drawn
    assert {*contradicting, slowest} <= drawn
    assert len(drawn) < 5_000
    assert sum(held for _, _, held in data["points"]["cells"]["cells"]) == count - len(others)
    per_bin = data["rate"]["width_us"] / 1e6
    counted = sum(sum(data["rate"][outcome]) for outcome in ("ok", "failed", "unknown")) * per_bin
    assert counted == pytest.approx(count, rel=0.01)
    assert data["points"]["shown"]["all_ok"] + data["points"]["shown"]["all_other"] == count


@pytest.mark.parametrize("count", [12_000, pytest.param(40_000, marks=pytest.mark.nightly)])
def test_a_page_is_bounded_whatever_the_history_holds(tmp_path: Path, count: int) -> None:
    """Long keys, each used once; nothing answered; operations too many to draw one by one."""
    records = operations(count)
    for record in records:
        record["request"]["key"] = f"/{record['id']:06d}/" + "k" * 300
        record["client"] = f"client-{record['id'] % 500}-" + "c" * 100
        if record["id"] % 2:
            turn(record, "unknown", code=str(record["id"]), message="m" * 900)
    run = make_run(tmp_path / "run", records, "invalid", explanation(count // 2, count // 2 + 10))
    report = write_report(run)
    assert report.stat().st_size <= 5_000_000
    page = Page(report.read_text(encoding="utf-8"))
    data = json.loads(page.data)
    around = data["timeline"]
    assert around["from"] <= records[count // 2]["call_ns"] // 1000 <= around["to"], (
        "it opens on the contradiction"
    )
    assert around["drawn_from"] < around["from"] < around["to"] < around["drawn_to"]
    assert around["elsewhere"] > 0.75 * count
    assert sum(data["density"]["counts"]) == count, "what is not drawn is counted"
    assert f"{around['elsewhere']:,} operations further away are only counted" in page.text
    assert len(around["rows"]) <= 60


def observer_messages(first_id: int, count: int) -> list[Record]:
    """Returns what an election's observer receives. Each message has a time, but no duration."""
    stream = {"client": 1, "member": "m1", "rpc": "Election/Observe", "stream": first_id}
    messages: list[Record] = [{"request": {"name": "e"}}, *[{"response": {"kv": {"key": "e/1"}}}] * count]
    return [
        {**stream, "id": first_id + number, "at_ns": SECOND + number, **message}
        for number, message in enumerate(messages)
    ]


@pytest.mark.parametrize("share", [1, 1000], ids=["points", "cells"])
def test_records_without_a_duration_are_not_on_the_latency_chart(tmp_path: Path, share: int) -> None:
    records = operations(50)
    turn(records[10], "unknown", code="CANCELLED", message="")
    records[10]["return_ns"] = None
    records[11]["return_ns"] = records[11]["call_ns"] + 2
    expected = points(load_run(make_run(tmp_path / "timed", records[:10] + records[12:])), [], share)
    expected["shown"]["without_duration"] = 5
    run = load_run(make_run(tmp_path / "all", records + observer_messages(50, 3)))
    assert points(run, [10, 51], share) == expected


def test_records_without_a_duration_are_counted_but_have_no_latency() -> None:
    def stats(records: list[Record]) -> Record:
        return check_stats(read(map(json.dumps, records))).details

    calls, messages = operations(5), observer_messages(5, 600)
    timed, mixed = stats(calls), stats(calls + messages)
    assert mixed["counts"]["Election/Observe"]["ok"] == 600
    assert _latencies(mixed) == _latencies(timed) != ""
    assert set(mixed["latency_ms"].pop("Election/Observe").values()) == {0}  # programs index it by name
    assert mixed["latency_ms"] == timed["latency_ms"]
    assert mixed["service"]["p99_ms"] == timed["service"]["p99_ms"] > 0
    assert stats(messages)["service"]["p99_ms"] == 0


def test_excused_observations_are_reported_in_plain_words(tmp_path: Path) -> None:
    tally = Tally(["lives", "final", "ttl"])
    tally.saw("lives", 380)
    tally.saw("lives", 1, excuse="an election")
    tally.saw("final", 85)
    tally.saw("final", 3, excuse="kill on m2")
    run = make_run(tmp_path / "run", operations(5))
    results = {"verdict": "valid", "checks": [tally.result("lease", "9 leases", {}).to_json()]}
    (run / "results.json").write_text(json.dumps(results))
    text = page_of(run).text
    assert (
        "2 guarantees held (9 leases); 4 of 469 observations could not be judged"
        " (most common cause: kill on m2); 1 guarantee not exercised"
    ) in text
    assert "An observation is one chance to test a guarantee" in text


def test_points_can_be_read_back(tmp_path: Path) -> None:
    records = operations(200)
    run = load_run(make_run(tmp_path / "run", records))
    packed = points(run, [])
    time = 0
    for index, record in enumerate(records):
        time += packed["columns"]["t"][index]
        assert time == record["call_ns"] // 1000
        assert packed["names"]["members"][packed["columns"]["m"][index]] == record["member"]
        assert packed["names"]["ops"][packed["columns"]["p"][index]] == OPS[record["rpc"]]


@pytest.mark.parametrize("count", [6_000, pytest.param(20_000, marks=pytest.mark.nightly)])
def test_a_crowded_window_keeps_what_matters(tmp_path: Path, count: int) -> None:
    run = make_run(tmp_path / "run", operations(count), "invalid", explanation(5, count - 10))
    around = timeline(load_run(run))
    assert around is not None
    assert around["left_out"] > count / 2
    assert {5, count - 10} <= {bar["id"] for bar in around["bars"]}
    assert len(around["bars"]) <= 2_500


def test_broken_directories_are_refused_in_one_line(tmp_path: Path) -> None:
    run = make_run(tmp_path / "run", operations(3))
    with (run / "history.jsonl").open("a") as history:
        history.write('{"id": 3, "call_ns": "soon"}\n')
    with pytest.raises(RunDirectoryError, match="line 4: "):
        write_report(run)
    (run / "plan.json").unlink()
    with pytest.raises(RunDirectoryError, match=r"plan\.json"):
        write_report(run)
    assert not list(run.glob("report*")), "no half-written report is left"
