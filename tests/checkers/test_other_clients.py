"""Only the rules that depend on being alone are relaxed where other clients write or compact."""

import pytest
from gauntlet.checkers.etcd.calls import COMPACTED
from gauntlet.checkers.store.check import check_etcd
from gauntlet.checkers.watch.check import check_watch
from support.history_lines import answer, call, kv, run_of, watcher

OWN = {"key": "/p/", "range_end": "/p0"}
FIRST, SECOND = kv("/p/a", "1", 12, 12, 1), kv("/p/a", "2", 20, 12, 2)
CREATED = (0.2, answer(10, created=True))
WRITES = (
    call("KV/Range", 0.0, OWN, answer(10)),
    call("KV/Put", 1.0, {"key": "/p/a", "value": "1"}, answer(12)),
    call("KV/Put", 2.0, {"key": "/p/a", "value": "2"}, answer(20)),
)
EVENTS = [
    (at, answer(each["mod_revision"], events=[{"kv": each}])) for at, each in ((1.1, FIRST), (4.0, SECOND))
]
CLAIMS = {
    "a read": (check_etcd, call("KV/Range", 4.0, {"key": "/p/a", "revision": 12}, error=COMPACTED.message)),
    "a watch": (
        check_watch,
        watcher(
            {"key": "/p/a", "start_revision": 11},
            CREATED,
            (4.0, answer(20, canceled=True, compact_revision=15)),
        ),
    ),
    "no previous value": (check_watch, watcher({"key": "/p/a", "prev_kv": True}, CREATED, *EVENTS)),
}


@pytest.mark.parametrize("claim", CLAIMS)
@pytest.mark.parametrize(
    ("others_compact", "read_at", "verdict"),
    [(False, 3.0, "invalid"), (True, 3.0, "valid"), (True, 5.0, "invalid")],
)
def test_a_compaction_is_believed_unless_a_later_read_refutes_it(claim, others_compact, read_at, verdict):
    check, line = CLAIMS[claim]
    old_read = call("KV/Range", read_at, {"key": "/p/b", "revision": 11}, answer(20))
    run = run_of(*WRITES, watcher({**OWN, "start_revision": 11}, CREATED, *EVENTS), line, old_read)
    run.others_compact = others_compact
    assert check(run).verdict == verdict


@pytest.mark.parametrize(
    ("own_prefix", "read", "verdict"),
    [(b"/p/", SECOND, "valid"), (b"/p/", FIRST, "invalid"), (None, SECOND, "invalid")],
)
def test_revisions_that_no_watch_has_passed_may_be_those_of_others(own_prefix, read, verdict):
    run = run_of(
        *WRITES,
        watcher({**OWN, "start_revision": 11}, CREATED, EVENTS[0]),
        call("KV/Put", 1.5, {"key": "/p/b", "value": "never applied"}),
        call("KV/Range", 3.0, OWN, answer(20, kvs=[read], count=1)),
    )
    run.own_prefix = own_prefix
    assert check_etcd(run).verdict == verdict
