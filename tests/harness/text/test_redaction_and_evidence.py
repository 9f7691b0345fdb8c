"""Redaction leaves what a check or a reader needs to judge a run."""

import pytest
from gauntlet.harness.analysis.member_logs import findings
from gauntlet.harness.text.member_log_parser import parse
from gauntlet.harness.text.redaction import redact, redact_arguments, redact_logs, remember_arguments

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
    assert ["DATA RACE" in finding.text for finding in findings("m1", parse(lines))] == [True]
    assert (lines[0], lines[-1]) == (ELECTION, f"DB_PASSWORD={'*' * len(password)}\n")


@pytest.mark.parametrize("password", ["swordfish", "271828"])
def test_other_passwords_leave_a_members_log(monkeypatch, tmp_path, password):
    monkeypatch.setenv("DB_PASSWORD", password)
    remember_arguments([])
    (log := tmp_path / "m1.log").write_text(f"it is {password}\n")
    redact_logs([log])
    assert password not in log.read_text()


@pytest.mark.parametrize(
    "text", ["stale fencing token: 4711 < 4712", "fencing_token=123456", '{"fencingToken": 123456}']
)
def test_a_fencing_token_is_no_secret(text):
    assert redact(text) == text


def test_the_password_of_a_new_user_of_etcd():
    assert redact("etcdctl user add bob:Zq7xK9 && echo a:b") == "etcdctl user add bob:REDACTED && echo a:b"
    assert redact_arguments(["etcdctl", "user", "add", "bob:a b"])[-1] == "bob:REDACTED"
    assert redact(kept := "etcdctl user add bob --no-password") == kept
