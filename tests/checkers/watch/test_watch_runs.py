"""The checks of a run by name: against the history as it is read, and with nothing to check."""

from __future__ import annotations

import pytest
from gauntlet.checkers.history import Run
from gauntlet.checkers.registry import by_name, judge
from porcupine.search import Verdict
from support.history_lines import Line, answer, call, kv, message, run_of, stream, watcher


def put(key: str, value: str, lease: int = 0) -> Line:
    return {"request_put": message(key=key, value=value, lease=lease)}


DONE = {"response_put": {}}
HISTORY = [
    call("Lease/LeaseGrant", 0.1, {"ID": 7, "TTL": 60}, answer(1, ID=7, TTL=60)),
    call("KV/Put", 0.2, {"key": "a", "value": "1", "lease": 7}, answer(2)),
    call("KV/Put", 0.3, {"key": "b", "value": "1"}, answer(3)),
    call(
        "KV/Txn",
        0.4,
        {"success": [put("a", "2", 7), put("b", "2", 7)]},
        answer(4, succeeded=True, responses=[DONE, DONE]),
    ),
    call("Lease/LeaseRevoke", 0.5, {"ID": 7}, answer(5)),
    call("KV/Range", 0.6, {"key": "a"}, answer(5)),
]
EVENTS = [
    [{"kv": kv("a", "1", 2, 2, 1, 7)}],
    [{"kv": kv("b", "1", 3, 3, 1)}],
    [{"kv": kv("a", "2", 4, 2, 2, 7)}, {"kv": kv("b", "2", 4, 3, 2, 7)}],
    [{"type": "DELETE", "kv": {"key": key, "mod_revision": 5}} for key in "ab"],
]


def run_with(events: list[list[Line]], *more: Line) -> Run:
    """Watched from /a on: not the whole store, whose watchers would be believed."""
    told = [(0.7 + number / 100, answer(5, events=each)) for number, each in enumerate(events)]
    watch = watcher({"key": "a", "range_end": "c"}, (0.01, answer(1, created=True)), *told)
    return run_of(*HISTORY, *more, watch)


def test_a_run_is_judged_against_its_history() -> None:
    result = by_name("watch")(run_with(EVENTS))
    assert result.verdict is Verdict.VALID, result.summary
    assert result.details["history_revisions"] == 4
    assert by_name("lease")(run_with(EVENTS)).verdict is Verdict.VALID


@pytest.mark.parametrize("lost", range(3))
def test_a_lost_event_of_a_run_is_seen(lost: int) -> None:
    events = [each for number, each in enumerate(EVENTS) if number != lost]
    result = by_name("watch")(run_with(events))
    assert result.verdict is Verdict.INVALID
    assert result.explanation is not None
    assert "was never sent" in result.explanation["text"]


def test_half_an_expiry_is_seen() -> None:
    result = by_name("watch")(run_with([*EVENTS[:3], EVENTS[3][:1]]))
    assert result.details["guarantees"]["atomic"]["state"] == "invalid"


def test_a_history_without_an_order_proves_nothing_of_its_watches() -> None:
    result = by_name("watch")(run_with(EVENTS, call("KV/Put", 0.8, {"key": "c", "value": "3"}, answer(5))))
    assert result.verdict is Verdict.UNKNOWN
    assert "not known from the responses" in result.summary


def test_nothing_recorded_is_said_and_is_no_pass() -> None:
    verdict, results = judge(run_of(HISTORY[2]), ["watch", "lease", "lock", "election"])
    assert verdict is Verdict.UNKNOWN
    for result in results[:4]:
        assert result.verdict is Verdict.UNKNOWN
        assert "nothing to check" in result.summary


def test_a_refused_watch_takes_nothing_from_the_one_whose_id_the_refusal_names() -> None:
    """A client can choose the id -1, which also stands for none."""
    first, second = {"key": "a", "watch_id": -1}, {"key": "a", "watch_id": 3, "prev_kv": True}
    lines = [
        {"request": {"create_request": first}},
        {"request": {"create_request": second}},
        {"response": answer(1, watch_id=-1, created=True)},
        {"response": answer(1, watch_id=-1, created=True, canceled=True, cancel_reason="duplicate")},
        {"response": answer(3, watch_id=-1, events=[{"kv": kv("a", "2", 3, 2, 2)}])},
    ]
    about = {"stream": 70, "client": 70, "member": "m1", "rpc": "Watch/Watch"}
    run = run_of(*({"id": 700 + at, **about, "at_ns": at, **line} for at, line in enumerate(lines)))
    told = [[each.kind for each in watcher.deliveries] for watcher in run.watches]
    assert told == [["created", "events"], ["created", "canceled"]]


@pytest.mark.parametrize(
    ("before", "label"),
    [([], "progress overtook first events"), ([{"kv": kv("a", "1", 2, 2, 1)}], "progress overtook an event")],
)
def test_progress_that_comes_too_early_is_told_apart(before: list[Line], label: str) -> None:
    """etcd's race needs a progress request before the watch, and overtakes only its first events."""
    told = [(0.2, answer(2, events=before))] if before else []
    told += [(0.3, answer(9)), (0.4, answer(9, events=[{"kv": kv("a", "2", 5, 2, 2)}]))]
    run = run_of(watcher({"key": "a", "start_revision": 1}, (0.1, answer(1, created=True)), *told))
    assert by_name("watch")(run).details["labels"] == {"progress overtook an event": 1}
    create = {"create_request": {"key": "a", "start_revision": 1}}
    asked = (0.0, "request", {"progress_request": {}}), (0.0, "request", create)
    sent = ((at, "response", each) for at, each in [(0.1, answer(1, created=True)), *told])
    assert by_name("watch")(run_of(stream("Watch/Watch", *asked, *sent))).details["labels"] == {label: 1}


@pytest.mark.parametrize(
    ("start", "label"), [(2, "lost watch event"), (3, "lost the delete at the compaction")]
)
def test_what_is_lost_is_not_taken_for_late(start: int, label: str) -> None:
    """A later event came, so that no progress told too early explains it."""
    run = run_of(
        call("KV/Put", 0.1, {"key": "a", "value": "1"}, answer(2)),
        call("KV/DeleteRange", 0.2, {"key": "a"}, answer(3, deleted=1)),
        call("KV/Compact", 0.3, {"revision": start}, answer(3)) if start == 3 else HISTORY[0],
        call("KV/Put", 0.6, {"key": "a", "value": "2"}, answer(4)),
        watcher(
            {"key": "a", "start_revision": start},
            (0.4, answer(3, created=True)),
            *([(0.45, answer(3, events=[{"kv": kv("a", "1", 2, 2, 1)}]))] if start == 2 else []),
            (0.5, answer(3)),
            (0.7, answer(4, events=[{"kv": kv("a", "2", 4, 4, 1)}])),
        ),
    )
    assert by_name("watch")(run).details["labels"] == {label: 1}


@pytest.mark.parametrize(
    ("compacted", "label"), [(2, "revision split"), (3, "lost the delete at the compaction")]
)
def test_a_compaction_may_take_the_delete_of_a_txn_and_leave_its_put(compacted: int, label: str) -> None:
    changes = [{"request_delete_range": message(key="a")}, put("b", "1")]
    done = [{"response_delete_range": {"deleted": 1}}, DONE]
    run = run_of(
        call("KV/Put", 0.1, {"key": "a", "value": "1"}, answer(2)),
        call("KV/Txn", 0.2, {"success": changes}, answer(3, succeeded=True, responses=done)),
        call("KV/Compact", 0.3, {"revision": compacted}, answer(3)),
        watcher(
            {"key": "a", "range_end": "c", "start_revision": 3},
            (0.4, answer(3, created=True)),
            (0.5, answer(3, events=[{"kv": kv("b", "1", 3, 3, 1)}])),
        ),
    )
    assert by_name("watch")(run).details["labels"] == {label: 1}


@pytest.mark.parametrize(
    ("member", "at", "beside"), [("m1", 0.3, True), ("m2", 0.3, False), ("m1", 0.9, False)]
)
def test_what_is_lost_beside_a_negative_start_is_told_apart(member: str, at: float, beside: bool) -> None:
    other = watcher({"key": "b", "start_revision": -1}, (0.01, answer(2, created=True)))
    run = run_of(
        call("KV/Put", 0.1, {"key": "a", "value": "1"}, answer(2)),
        call("KV/Put", 0.6, {"key": "a", "value": "2"}, answer(3)),
        [{**line, "member": member, "at_ns": line["at_ns"] + int(at * 1e9)} for line in other],
        watcher(
            {"key": "a", "start_revision": 1},
            (0.4, answer(2, created=True)),
            (0.7, answer(3, events=[{"kv": kv("a", "2", 3, 2, 2)}])),
        ),
    )
    (label,) = by_name("watch")(run).details["labels"]
    assert label.startswith("lost watch event")
    assert label.endswith("negative revision") == beside


@pytest.mark.parametrize(
    ("cancelled", "label"),
    [(0.25, "missing previous value while it was cancelled"), (0.9, "missing previous value")],
)
def test_a_previous_value_that_is_missing_at_the_end_is_told_apart(cancelled: float, label: str) -> None:
    about = {"stream": 71, "client": 71, "member": "m1", "rpc": "Watch/Watch"}
    lines = [
        (0.1, {"request": {"create_request": {"key": "a", "prev_kv": True}}}),
        (0.2, {"response": answer(1, created=True)}),
        (cancelled, {"request": {"cancel_request": {}}}),
        (0.3, {"response": answer(3, events=[{"kv": kv("a", "2", 3, 2, 2)}])}),
        (1.0, {"response": answer(3, canceled=True)}),
    ]
    lines.sort(key=lambda line: line[0])
    put = call("KV/Put", 0.0, {"key": "a", "value": "1"}, answer(2), took=0.01)
    run = run_of(
        put, *({"id": 710 + n, **about, "at_ns": int(at * 1e9), **line} for n, (at, line) in enumerate(lines))
    )
    assert label in by_name("watch")(run).details["labels"]


def test_who_was_told_of_a_key_names_the_write_behind_it() -> None:
    """Two puts without an answer can have taken revision 3, and nobody watched the whole store then."""
    everything = {"key": "\0", "range_end": "\0", "start_revision": 2}
    first, second = kv("a", "x", 2, 2, 1), kv("a", "late", 3, 2, 2)
    run = run_of(
        watcher(everything, (0.0, {"created": True}), (0.2, answer(2, events=[{"kv": first}]))),
        call("KV/Put", 0.1, {"key": "a", "value": "x"}, answer(2)),
        call("KV/Put", 0.3, {"key": "a", "value": "early"}),
        call("KV/Put", 0.4, {"key": "a", "value": "late"}),
        watcher({"key": "a"}, (0.5, {"created": True}), (0.6, answer(3, events=[{"kv": second}]))),
        call("KV/Put", 0.7, {"key": "b", "value": "y"}, answer(4)),
    )
    result = by_name("watch")(run)
    assert result.verdict is Verdict.VALID, result.explanation


@pytest.mark.parametrize("elsewhere", ["a", "x"])
def test_what_nobody_was_there_to_see_is_held_against_nobody(elsewhere: str) -> None:
    """Two watches of a range, one after the other, say nothing of what happened between them, nor of other
    keys."""
    some = {"key": "a", "range_end": "c", "start_revision": 2}
    first, last = kv("a", "1", 2, 2, 1), kv("b", "1", 6, 6, 1)
    run = run_of(
        call("KV/Put", 0, {"key": "a", "value": "1"}),
        watcher(some, (0.1, {"created": True}), (0.2, answer(2, events=[{"kv": first}]))),
        watcher(
            {"key": elsewhere, "start_revision": 3},
            (0.3, {"created": True}),
            (0.4, answer(5, events=[{"kv": kv(elsewhere, "2", 5, 5, 1)}])),
        ),
        watcher(
            {**some, "start_revision": 6}, (0.5, {"created": True}), (0.6, answer(6, events=[{"kv": last}]))
        ),
    )
    result = by_name("watch")(run)
    assert result.verdict is not Verdict.INVALID, result.explanation


def test_what_came_after_a_guess_is_held_against_nobody() -> None:
    """The watch of everything ends before the others. Who took revision 3 is not known, and so neither is how
    often the key of revision 4 had been written."""
    run = run_of(
        call("KV/Put", 0, {"key": "a", "value": "1"}, answer(2)),
        *(call("KV/Put", 0.3, {"key": key, "value": "2"}) for key in "ab"),
        call("KV/Put", 0.5, {"key": "a", "value": "3"}, answer(4)),
        watcher(
            {"key": "\0", "range_end": "\0", "start_revision": 2},
            (0.1, {"created": True}),
            (0.2, answer(2, events=[{"kv": kv("a", "1", 2, 2, 1)}])),
        ),
        watcher(
            {"key": "a", "start_revision": 4},
            (0.4, {"created": True}),
            (0.7, answer(4, events=[{"kv": kv("a", "3", 4, 2, 2)}])),
        ),
    )
    result = by_name("watch")(run)
    assert result.verdict is not Verdict.INVALID, result.explanation
