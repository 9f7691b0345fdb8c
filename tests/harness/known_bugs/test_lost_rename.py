"""The lost rename of a snapshot explains findings only where a member's log shows it."""

import pytest
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding
from gauntlet.harness.analysis.member_logs import skipped_a_lost_snapshot
from gauntlet.harness.known_bugs.matching import affecting, recognise

LINES = {
    "L": "gauntlet: the power failed: 1 name lost (000000000000002a.snap.db to db)",
    "P": "gauntlet: the power failed: 1 name lost (db.tmp.1 to db)",
    "S": '{"msg":"starting an etcd server"}',
    "O": '{"msg":"opened backend db"}',
    "R": '{"msg":"recovered v3 backend"}',
}


@pytest.mark.parametrize(
    ("log", "skipped"),
    [
        ("LSOR", True),
        ("LSOPSOR", True),
        ("LSOOR", False),
        ("LSOORSOR", False),
        ("PSOR", False),
        ("SORL", False),
    ],
)
def test_the_log_tells(log, skipped, tmp_path):
    (file := tmp_path / "m1.log").write_text("".join(f"{LINES[letter]}\n" for letter in log))
    assert skipped_a_lost_snapshot(file) is skipped


@pytest.mark.parametrize(
    ("code", "at_ns", "renames", "known"),
    [
        (Code.STALE_RESPONSE, 6, [("m1", 5)], True),
        (Code.STALE_RESPONSE, 4, [("m1", 5)], False),
        (Code.PHANTOM_EVENT, 4, [("m1", 5)], True),
        (Code.PHANTOM_EVENT, 6, [], False),
        (Code.BROKEN_FRAGMENTS, 6, [("m1", 5)], False),
    ],
)
def test_it_explains_what_follows_and_revisions_that_are_used_again(code, at_ns, renames, known):
    name = recognise(affecting(["3.7.4"]), renames=renames)(Finding("", code, "", at_ns=at_ns), ())
    assert name == ("lost rename of a snapshot" if known else None)
