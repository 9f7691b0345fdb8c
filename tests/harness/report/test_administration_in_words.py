"""A finding about a member list, an alarm or a permission shows the response and what it contradicts."""

import tarfile
from html import escape
from pathlib import Path

import pytest
from gauntlet.checkers.explain.story import in_words, tell
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.run import conclude
from support.history_lines import answer, call, run_of

SAVED = Path(__file__).parents[2] / "mutants" / "saved"


@pytest.mark.parametrize(
    ("mutant", "response", "change"),
    [
        (
            "newcomers_left_out.cluster",
            "-> members [{ID 2c8e1be7a6188954, name 'm1'",
            "member {ID c104398b283b2857",
        ),
        ("deletes_unchecked.auth", "-> deleted 0", "Auth/RoleRevokePermission(role 'reader'"),
        ("password_kept.auth", "invalid user ID or password", "Auth/UserChangePassword(name 'dora'"),
    ],
)
def test_the_text_and_the_page_have_both(mutant, response, change, tmp_path):
    with tarfile.open(SAVED / f"{mutant}.tar.xz") as archive:
        archive.extractall(tmp_path)
    result = conclude(RunDirectory.open(tmp_path))
    text, page = "\n".join(in_words(result.diagnosis.finding)), result.report.read_text()
    for words in (response, change):
        assert words in text
        assert escape(words) in page


def test_an_alarm_that_is_not_listed_comes_with_the_request_that_raised_it():
    def raising(at, kind):
        alarm = {"memberID": 255, "alarm": kind}
        return call("Maintenance/Alarm", at, {"action": "ACTIVATE", **alarm}, answer(1, alarms=[alarm]))

    run = run_of(
        raising(1, "NOSPACE"),
        raising(2, "CORRUPT"),
        call("Maintenance/Alarm", 3, {}, answer(1)),
        raising(4, "NOSPACE"),
    )
    finding = {"guarantee": "alarms", "text": "m1 did not list the alarm NOSPACE of ff.", "operations": [2]}
    tell(finding, run)
    assert finding["story"][0]["text"] == "Maintenance/Alarm() -> no alarms"
    [change] = finding["changes"]
    assert change["text"].startswith("Maintenance/Alarm(action 'ACTIVATE', memberID ff, alarm 'NOSPACE')")
