"""Redaction leaves what a check or a reader needs to judge a run."""

import pytest
from gauntlet.harness.analysis.member_logs import findings
from gauntlet.harness.redaction import redact_logs, remember_arguments

ELECTION = '{"level":"info","msg":"8e9e05c52164694d became leader at term 2"}\n'
RACE = "WARNING: DATA RACE\n"
HARMLESS = '{"level":"fatal","msg":"listener failed","error":"server is stopping"}\n'


@pytest.mark.parametrize("password", ["leader", "server", "WARNING"])
def test_an_unrelated_password_changes_no_finding_in_a_log(monkeypatch, tmp_path, password):
    monkeypatch.setenv("DB_PASSWORD", password)
    remember_arguments([])
    (log := tmp_path / "m1.log").write_text(f"{ELECTION}{HARMLESS}{RACE}DB_PASSWORD={password}\n")
    redact_logs([log])
    lines = log.read_text().splitlines(keepends=True)
    assert ["DATA RACE" in finding.text for finding in findings("m1", lines)] == [True]
    assert (lines[0], lines[-1]) == (ELECTION, f"DB_PASSWORD={'*' * len(password)}\n")


@pytest.mark.parametrize("password", ["swordfish", "271828"])
def test_other_passwords_leave_a_members_log(monkeypatch, tmp_path, password):
    monkeypatch.setenv("DB_PASSWORD", password)
    remember_arguments([])
    (log := tmp_path / "m1.log").write_text(f"it is {password}\n")
    redact_logs([log])
    assert password not in log.read_text()
