"""The parts of the suite that need no member."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from gauntlet.api.errors import COMPACTED, EMPTY_KEY, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.harness.conformance import cases
from gauntlet.harness.conformance.case import (
    AREAS,
    REGISTRY,
    Case,
    Registry,
    case,
)
from gauntlet.harness.conformance.case_client import Exchange, Place, Talk
from gauntlet.harness.conformance.expect import Mismatch, expect, expect_error
from gauntlet.harness.conformance.html_report import as_html
from gauntlet.harness.conformance.normalise import Normaliser
from gauntlet.harness.conformance.report import as_json, as_text
from gauntlet.harness.conformance.runner import Outcome, Result, Status, compare, difference, run_case
from gauntlet.harness.known_bugs.matching import failing
from gauntlet.harness.known_bugs.table import KNOWN_BUGS
from gauntlet.harness.settings.target_spec import Version
from gauntlet.harness.transport.http import HttpAnswer

assert cases.__name__


async def _nothing(_talk: Talk) -> None:
    """Promises <nothing>."""


def made(name: str = "a_case", *, since: str = "3.5", until: str | None = None) -> Case:
    registry = Registry()
    _nothing.__name__ = name
    case("kv", since=since, until=until, registry=registry)(_nothing)
    return registry.all()[0]


# ---- the table ----


def test_every_area_has_cases_and_names_are_unique() -> None:
    every = REGISTRY.all()
    assert {item.area for item in every} == set(AREAS)
    assert len({item.name for item in every}) == len(every) > 500
    assert all(item.text for item in every)


def test_a_name_cannot_be_entered_twice() -> None:
    registry = Registry()
    case("kv", registry=registry)(_nothing)
    with pytest.raises(ValueError, match="two cases"):
        case("kv", registry=registry)(_nothing)


def test_selection_by_area_and_name() -> None:
    assert {item.area for item in REGISTRY.select(["lock", "http"])} == {"lock", "http"}
    assert [item.name for item in REGISTRY.select(globs=["kv.put_then_get"])] == ["kv.put_then_get"]
    assert REGISTRY.select(["lock"], ["put_then_get"]) == []
    assert len(REGISTRY.select(globs=["txn.a_put_behind_a_delete_from_key_is_not_noticed"])) == 1  # 00ec67c's
    for glob in ("kubernetes.update_by_revision", "a_stale_*"):  # 820defb's
        assert [item.title for item in REGISTRY.select(globs=[glob])] == ["requests_for_an_object_live"]


@pytest.mark.parametrize(
    ("text", "version"), [("3.7.1", (3, 7, 1)), ("3.6", (3, 6, 0)), ("3.7.0-rc.1", (3, 7, 0))]
)
def test_versions(text: str, version: tuple[int, int, int]) -> None:
    assert Version.parse(text) == version


def test_nonsense_is_no_version() -> None:
    with pytest.raises(ValueError, match="not a version"):
        Version.parse("three")


def test_a_case_is_offered_from_one_version_until_another() -> None:
    item = made(since="3.5", until="3.7")
    assert [item.offered_by(Version.parse(v)) for v in ("3.4.23", "3.5.0", "3.6.14", "3.7.0")] == [
        *(False, True, True, False)
    ]


def test_known_bugs_belong_to_cases_and_name_an_issue() -> None:
    names = {item.name for item in REGISTRY.all()}
    for bug in KNOWN_BUGS:
        for name in bug.cases:
            assert name in names
            assert bug.url
            for first, fixed in (span.split("-", 1) for span in bug.versions.split()):
                earliest = f"{first}.0-alpha.0" if first.count(".") == 1 else first
                assert (failing(name, [earliest]), failing(name, [fixed])) == (bug, None)


# ---- expectations ----


def test_a_mismatch_says_both_sides() -> None:
    with pytest.raises(Mismatch, match="count: expected 2, got 1"):
        expect("count", 1, 2)


def test_an_error_is_compared_with_code_and_message() -> None:
    expect_error("x", EMPTY_KEY.fresh(), EMPTY_KEY)
    with pytest.raises(Mismatch, match=r"key is not provided.*required revision has been compacted"):
        expect_error("x", COMPACTED, EMPTY_KEY)


# ---- normalising ----


def header(**fields: int) -> pb.ResponseHeader:
    return pb.ResponseHeader(**fields)


def test_revisions_count_from_the_base_and_ids_are_hidden() -> None:
    one = pb.PutResponse(header=header(cluster_id=1, member_id=2, revision=12, raft_term=3))
    other = pb.PutResponse(header=header(cluster_id=7, member_id=8, revision=102, raft_term=9))
    assert Normaliser(10).message(one) == Normaliser(100).message(other)
    assert "base+2" in Normaliser(10).message(one)


def test_a_missing_id_is_a_difference() -> None:
    one = pb.PutResponse(header=header(cluster_id=1, revision=12))
    other = pb.PutResponse(header=header(revision=12))
    assert Normaliser(10).message(one) != Normaliser(10).message(other)


def test_leases_that_the_server_named_have_neutral_names_also_in_keys() -> None:
    texts = []
    for lease in (0xABC123, 0x7777777):
        names = Normaliser(0)
        names.lease_named(lease)
        kv = mvccpb.KeyValue(key=f"l/{lease:x}".encode(), lease=lease)
        texts.append(names.message(pb.RangeResponse(kvs=[kv], count=1)))
    assert texts[0] == texts[1]
    assert "lease: lease#1" in texts[0]


def test_values_are_never_hidden() -> None:
    one, other = (pb.RangeResponse(kvs=[mvccpb.KeyValue(key=b"a", value=v)]) for v in (b"1", b"2"))
    assert Normaliser(0).message(one) != Normaliser(0).message(other)


def test_time_left_counts_as_granted_for_a_while() -> None:
    fresh, later, gone = (pb.LeaseTimeToLiveResponse(ID=1, TTL=ttl, grantedTTL=60) for ttl in (60, 59, 20))
    names = Normaliser(0)
    assert names.message(fresh) == names.message(later) != names.message(gone)


def test_json_zeroes_and_number_strings_do_not_matter() -> None:
    kind = {"content-type": "application/json"}
    one = HttpAnswer(200, kind, b'{"header":{"cluster_id":"5","revision":"12"},"count":"0","more":false}')
    other = HttpAnswer(200, kind, b'{"header":{"cluster_id":"9","revision":12}}')
    assert Normaliser(10).http(one) == Normaliser(10).http(other)


# ---- comparing ----


def test_difference_in_words() -> None:
    left = Exchange("", "/p", "R{}", "A{x: 1}")
    assert difference(left, Exchange("", "/p", "R{}", "A{x: 1}"), ["l", "r"]) == ""
    assert "l returned A{x: 1}; r returned A{}" in difference(
        left, Exchange("", "/p", "R{}", "A{}"), ["l", "r"]
    )
    assert "r has no exchange" in difference(left, None, ["l", "r"])


def test_compare_takes_one_failure_for_a_difference() -> None:
    item = made()
    good, bad = Result(item, Status.PASS), Result(item, Status.FAIL, "why")
    assert compare(item, good, bad, ["l", "r"]).status is Status.DIFFERENT
    assert compare(item, bad, bad, ["l", "r"]).status is Status.FAIL
    assert compare(item, good, Result(item, Status.NOT_OFFERED), ["l", "r"]).status is Status.NOT_OFFERED


# ---- reports ----


def outcome() -> Outcome:
    results = [
        Result(made("good"), Status.PASS),
        Result(made("bad"), Status.FAIL, "count: expected 2, got <1>"),
        Result(made("late"), Status.NOT_OFFERED, "needs 3.7"),
    ]
    return Outcome("reference", "3.7.1", None, "", 7, results, 1.5)


def test_text_report() -> None:
    text = as_text(outcome())
    assert "kv.bad: count: expected 2, got <1>" in text
    assert "kv.late: needs 3.7" in text
    assert text.endswith("\nFAILED: 1 of 2 cases in 1.5 s, seed 7; 1 more did not run (1 not offered)")
    assert not outcome().ok


@pytest.mark.parametrize(
    ("statuses", "line"),
    [
        ([Status.PASS, Status.KNOWN, Status.ACCEPTED], "PASSED: 3 cases in 1.5 s, seed 7"),
        (
            [Status.NOT_POSSIBLE, Status.PASS, Status.NOT_OFFERED, Status.NOT_POSSIBLE],
            "PASSED: 1 case in 1.5 s, seed 7; 3 more did not run (1 not offered, 2 not possible)",
        ),
    ],
)
def test_the_last_line_counts_the_cases_that_ran(statuses: list[Status], line: str) -> None:
    results = [Result(made(), status) for status in statuses]
    assert as_text(Outcome("reference", "3.7.1", None, "", 7, results, 1.5)).splitlines()[-1] == line


def test_an_undecided_sequence_beside_other_cases_is_counted_and_fails_nothing():
    results = [Result(made(), Status.PASS), Result(made(), Status.NOT_POSSIBLE, is_undecided=True)]
    text = as_text(Outcome("reference", "3.7.1", None, "", 7, results, 1.5))
    assert text.endswith("PASSED: 1 case in 1.5 s, seed 7; 1 sequence undecided")


@pytest.mark.parametrize(
    "results",
    [
        [Result(made(), Status.NOT_POSSIBLE)],
        [Result(made(), Status.NOT_OFFERED)],
        [Result(made(), Status.PASS), Result(made(), Status.NOT_POSSIBLE, is_unrecovered=True)],
    ],
)
def test_without_a_case_or_without_a_recovery_nothing_has_passed(results):
    found = Outcome("reference", "3.7.1", None, "", 7, results, 1.5)
    assert as_text(found).splitlines()[-1].startswith("UNKNOWN: ")
    assert json.loads(as_json(found))["ok"] is False
    found.results = [*results, Result(made(), Status.FAIL)]
    assert as_text(found).splitlines()[-1].startswith("FAILED: ")


def test_json_report() -> None:
    data = json.loads(as_json(outcome()))
    assert data["counts"]["fail"] == 1
    assert data["ok"] is False
    assert data["ran"] == 2
    assert [row["status"] for row in data["cases"]] == ["pass", "fail", "not offered"]


def test_html_report_escapes() -> None:
    page = as_html(outcome())
    assert "expected 2, got &lt;1&gt;" in page
    assert "Promises &lt;nothing&gt;." in page
    assert "<1>" not in page
    assert "1 of 2 cases need a look" in page
    assert "2 cases in 1.5 s, seed 7; 1 more did not run (1 not offered)" in page


def test_html_report_puts_what_needs_a_look_first_and_links_known_bugs() -> None:
    results = [
        Result(made("good"), Status.PASS),
        Result(made("old"), Status.KNOWN, "https://example.org/a/1: it <forgets>"),
    ]
    page = as_html(Outcome("reference", "3.7.1", "etcd:3.6.14", "3.6.14", 7, results, 1.5))
    assert "Nothing failed or differed" in page
    assert page.index("kv.old") < page.index("<details>") < page.index("<code>good</code>")
    assert '<a href="https://example.org/a/1">https://example.org/a/1</a>: it &lt;forgets&gt;' in page


def test_the_document_has_the_number_of_cases() -> None:
    document = (Path(__file__).parents[3] / "docs" / "reference" / "conformance.md").read_text(
        encoding="utf-8"
    )
    assert f"{len(REGISTRY.all())} named cases" in document


@pytest.mark.parametrize(
    ("said", "status"), [("lease keep alive is not supported", Status.NOT_OFFERED), ("broken", Status.FAIL)]
)
def test_a_store_may_say_at_any_step_that_it_has_no_such_call(
    said: str, status: Status, monkeypatch: pytest.MonkeyPatch
) -> None:
    """kine ends a stream so, and sometimes before the first request is sent."""
    monkeypatch.setattr(Talk, "revision", AsyncMock(return_value=1))
    place = AsyncMock(return_value=Place({"m1": "127.0.0.1:1"}, (3, 7, 4)))
    arena = Mock(
        version=(3, 7, 4),
        etcd_versions=[],
        whole=False,
        root="",
        place=place,
        after=AsyncMock(),
        crash=lambda _needs: "",
    )
    ends = replace(made(), body=AsyncMock(side_effect=RpcError(Code.UNKNOWN, said)))
    assert asyncio.run(run_case(ends, arena, "1")).status is status
