"""An ID is used again: what belongs to the cancelled watch is named as that, and excuses nothing else."""

from __future__ import annotations

import pytest
from gauntlet.checkers.codes import Code
from gauntlet.checkers.registry import by_name
from support.history_lines import Line, answer, call, kv, run_of

KEYS = dict(enumerate("aabcbab", start=2))  # what each revision puts
CANCELLED_AT = 5


def events(*revisions: int) -> Line:
    def event(revision: int) -> Line:
        puts = [each for each, key in KEYS.items() if key == KEYS[revision] and each <= revision]
        return {"kv": kv(KEYS[revision], str(revision), revision, puts[0], len(puts))}

    return answer(max(revisions), events=[event(each) for each in revisions])


def labels(second: Line, told: list[Line], identity: int = 7) -> set[str]:
    """The watch 7 of `a` is sent revision 2, and cancelled before it is sent 3. Then comes the second."""
    lines = [
        {"request": {"create_request": {"key": "a", "start_revision": 2, "watch_id": 7}}},
        {"response": answer(CANCELLED_AT, watch_id=7, created=True)},
        {"response": {**events(2), "watch_id": 7}},
        {"request": {"cancel_request": {"watch_id": 7}}},
        {"response": answer(CANCELLED_AT, watch_id=7, canceled=True)},
        {"request": {"create_request": {**second, "watch_id": identity}}},
        *({"response": {**each, "watch_id": identity}} for each in (answer(5, created=True), *told)),
    ]
    about = {"stream": 70, "client": 70, "member": "m1", "rpc": "Watch/Watch"}
    run = run_of(
        *(call("KV/Put", at / 10, {"key": key, "value": str(at)}, answer(at)) for at, key in KEYS.items()),
        call("KV/Compact", 0.9, {"revision": 4}, answer(8)),
        *({"id": 700 + at, **about, "at_ns": 10**9 + at, **line} for at, line in enumerate(lines)),
    )
    return set(by_name("watch")(run).details.get("labels", ()))


@pytest.mark.parametrize(
    ("second", "told", "found"),
    [
        ({"key": "b"}, [events(3), events(6)], {Code.LEFTOVER_OF_CANCELLED_WATCH}),
        ({"key": "a"}, [events(3), events(7)], {Code.LEFTOVER_OF_CANCELLED_WATCH}),
        ({"key": "a", "start_revision": 2}, [events(3), events(2, 3)], {Code.LEFTOVER_OF_CANCELLED_WATCH}),
        (
            {"key": "b"},
            [answer(0, canceled=True, compact_revision=4), events(6)],
            {Code.LEFTOVER_OF_CANCELLED_WATCH},
        ),
        (
            {"key": "b"},
            [answer(0, canceled=True, compact_revision=5)],
            {Code.LEFTOVER_OF_CANCELLED_WATCH, "compaction that nobody made"},
        ),
        ({"key": "b"}, [events(3, 3)], {Code.LEFTOVER_OF_CANCELLED_WATCH, "key changed twice in a revision"}),
        ({"key": "b"}, [events(3), events(8)], {Code.LEFTOVER_OF_CANCELLED_WATCH, "lost watch event"}),
        ({"key": "a", "start_revision": 3}, [events(3), events(7)], set()),
    ],
    ids=[
        "other key",
        "too old",
        "before its own",
        "compaction",
        "invented",
        "garbled",
        "and a loss",
        "resumed",
    ],
)
def test_leftovers_are_one_finding(second: Line, told: list[Line], found: set[str]) -> None:
    assert labels(second, told) == found


@pytest.mark.parametrize(
    ("told", "identity"),
    [([events(3)], 8), ([events(2)], 7), ([events(5)], 7), ([events(7)], 7), ([events(6), events(3)], 7)],
    ids=["other ID", "already sent", "wanted by neither", "after the end", "behind its own"],
)
def test_other_strays_are_no_leftovers(told: list[Line], identity: int) -> None:
    found = labels({"key": "b"}, told, identity)
    assert "unwanted event" in found
    assert Code.LEFTOVER_OF_CANCELLED_WATCH not in found
