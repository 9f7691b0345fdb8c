"""A retry that took effect twice is a note, and nothing else is."""

import pytest
from support.application_script import APP1, APP2, WORKLOAD, Script, outcome


@pytest.mark.parametrize("lost", [False, True])
def test_both_attempts_are_shown(lost):
    s = Script()
    s.put(APP1, value="x", lost=True)
    s.put(APP2)
    s.put(APP1, value="x", lost=lost)
    result = s.check()
    assert outcome(result) == "note"
    (note,) = result.details["remarks"]
    assert (note["code"], note["revision"], len(note["operations"])) == ("retry-applied-twice", 4, 2)


def test_a_retry_of_a_write_without_effect_is_applied_once():
    s = Script()
    s.call(APP1, "KV/Put", {"key": "/data/a", "value": "x"}, lost=True)
    s.put(APP1, value="x")
    s.put(APP1, value="x")
    s.put(APP1, value="x", lost=True)
    assert outcome(s.check()) == "valid"


def test_the_same_write_of_another_copy_is_no_retry():
    s = Script()
    s.put(APP1, value="x", lost=True)
    s.put(APP2, value="x")
    assert outcome(s.check()) == "valid"


def test_workloads_are_no_application():
    s = Script()
    s.put(WORKLOAD, value="x", lost=True)
    s.put(WORKLOAD, value="x")
    assert not s.check().exercised
