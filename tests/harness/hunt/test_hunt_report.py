"""What a hunt makes of a user's check, and of a target with several parts."""

from unittest.mock import Mock

import pytest
from gauntlet.harness.cli.terminal.hunt_result import HuntResult
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bug_report import markdown
from gauntlet.harness.hunt.draw import SETUPS, settable
from gauntlet.harness.hunt.findings import Finding, Findings
from gauntlet.harness.hunt.symptoms import KNOWN, Symptom
from gauntlet.harness.plan import Plan


def report(target, check, guarantee):
    finding = Finding(Symptom(check, "wrong", guarantee), Outcome(Plan(target)))
    return list(markdown(finding, {"check": check, "guarantee": guarantee, "text": "Wrong."}, {}))


def test_the_guarantee_of_a_users_check_is_its_description(tmp_path, monkeypatch):
    source = "from gauntlet.checkers import Check\nclass NoPuts(Check):\n    'No put succeeds.'\n"
    (tmp_path / "no_puts.py").write_text(f"{source}    promises = ('logs',)\n    judge = print\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert "**Guarantee:** No put succeeds. (no_puts:NoPuts)" in report("reference", "no_puts:NoPuts", "logs")


def test_the_printed_command_does_not_suppress_its_known_bug(tmp_path):
    finding = Finding(Symptom(KNOWN, "etcd#22612"), Outcome(Plan("etcd:3.7.4")))
    search = Mock(findings=Findings(runs=1, found={finding.symptom: finding}), strict=True, unexamined=[])
    directory = Mock(
        tested="",
        folder=lambda _: tmp_path,
        coverage=Mock(reached=0),
        seconds=1,
        asked={"given": {}},
        outcomes=[],
    )
    *lines, verdict = HuntResult(search, directory, tmp_path, (), False).lines()
    assert "--seed 1 --strict" in "\n".join(lines)
    assert verdict.startswith("INVALID: ")


@pytest.mark.parametrize("given", [{}, {"duration": 20}])
def test_the_verdict_counts_the_runs_that_a_default_limit_cut_short(tmp_path, given):
    outcomes = [Outcome(Plan(), stopped_command=stopped) for stopped in (True, False, True)]
    search = Mock(findings=Findings(runs=3), unexamined=[])
    directory = Mock(
        tested="", coverage=Mock(reached=0), seconds=1, asked={"given": given}, outcomes=outcomes
    )
    *_, verdict = HuntResult(search, directory, tmp_path, (), False).lines()
    assert ("at a default limit in 2 runs, and a longer --duration" in verdict) == (not given)


def test_each_release_is_installed_by_itself():
    lines = report("proxy:etcd:3.6.17,v3.7.5,3.7,reference", "etcd", "reads")
    assert [line.split()[-1] for line in lines if "tools install" in line] == ["etcd@3.6.17", "etcd@3.7.5"]


@pytest.mark.integration
def test_members_have_their_settings_behind_a_proxy_too():
    settings = settable("reference", print)
    assert len(settings) > 10
    assert settable("etcd:reference,reference", print) == settings
    assert settable("proxy:reference", print) == [ways for ways in settings if ways[0] not in SETUPS]
