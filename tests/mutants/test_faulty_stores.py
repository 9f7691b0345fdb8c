"""A conformance case fails every store of faulty_stores.py."""

import asyncio
import runpy
import sys
from pathlib import Path

import pytest
from gauntlet.harness.conformance import cases  # noqa: F401 - importing them registers them
from gauntlet.harness.conformance.case import REGISTRY
from gauntlet.harness.conformance.runner import run_suite
from gauntlet.harness.settings.store_profile import read_profile

SCRIPT = Path(__file__).with_name("faulty_stores.py")
# The end of the name of a case that fails, and a part of what it says.
FAILS = {
    "a_get_lists": ("object_absent", "get(stale-delete/)"),
    "a_list_skips_its_start": ("object_live", "counted wrong"),
    "count_stops_at_the_limit": ("object_live", "counted wrong"),
    "lists_in_the_order_of_writes": ("object_absent", "order"),
    "later_pages_are_new": ("object_deleted", "limit 1"),
    "the_old_lease_deletes": ("another_lease", "delete"),
    "a_delete_has_the_old_revision": ("object_deleted", "next event"),
    "a_delete_has_no_previous_value": ("object_deleted", "previous value of the delete"),
    "a_delete_is_lost_at_the_compaction": ("deleted_at_the_compaction", "delete"),
    "progress_is_0_after_a_large_event": ("object_large", "revision of progress"),
    "progress_overtakes_events": ("progress_is_told_when_asked_for", "events before it"),
    "a_watch_is_cancelled_twice": ("object_absent", "canceled"),
    "a_watch_skips_what_is_compacted": ("compaction_ends_and_says_why", "expected"),
    "a_watch_starts_one_revision_late": ("object_live", "events before"),
    "a_key_is_watched_as_a_prefix": ("object_live", "event"),
    "no_start_after_a_compaction": ("compacted_and_restarted", "a restart"),
    "a_plain_delete_crashes": ("create_and_get", "died with exit code 2"),
    "streamed_lists_are_empty": ("own_objects_in_order", "number of objects in RangeStream"),
    "a_streamed_list_begins_with_an_empty_response": ("object_live", "objects in each response"),
    "streams_are_refused_with_another_status": ("own_objects_in_order", "the status UNIMPLEMENTED"),
    "a_slow_watcher_is_dropped": ("every_event_or_is_cancelled", "read late"),
    "concurrent_grants_all_succeed": ("grants_of_an_id_succeeds", "successes among"),
}


def test_every_store_is_tried():
    assert runpy.run_path(str(SCRIPT))["STORES"].keys() == FAILS.keys()


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.integration if name == "a_get_lists" else pytest.mark.nightly)
        for name in FAILS
    ],
)
def test_the_profile_fails_a_store(name):
    ending, said = FAILS[name]
    target, chosen = (
        f"command:{sys.executable} {SCRIPT} {name} {{flags}}",
        REGISTRY.select(["kubernetes", "lease"], [f"*{ending}"]),
    )
    (result,) = asyncio.run(run_suite(target, chosen, seed=1, profile=read_profile("kubernetes"))).results
    assert result.status.bad
    assert said in result.detail


@pytest.mark.integration
def test_progress_for_each_watch_suits_kubernetes_and_is_not_what_etcd_sends():
    target = f"command:{sys.executable} {SCRIPT} progress_for_each_watch {{flags}}"
    names = ["kubernetes.progress_*", "watch.progress_is_answered_for_the_whole_stream"]
    results = asyncio.run(run_suite(target, REGISTRY.select(["kubernetes", "watch"], names), seed=1)).results
    assert {result.case.area: result.status.bad for result in results} == {"kubernetes": False, "watch": True}
    assert [result.status.bad for result in results].count(True) == 1
