"""What a hunt makes of a user's check, and of a target with several parts."""

from collections import Counter
from unittest.mock import Mock

from gauntlet.harness.cli.commands.hunt import _show
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.draw import settable
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.report import markdown
from gauntlet.harness.hunt.symptoms import KNOWN, Symptom
from gauntlet.harness.plan import Plan


def report(target, check, guarantee):
    finding = Finding(Symptom(check, "wrong", guarantee), Outcome(Plan(target)))
    return list(markdown(finding, {"check": check, "guarantee": guarantee, "text": "Wrong."}, {}))


def test_the_guarantee_of_a_users_check_is_its_description(tmp_path, monkeypatch):
    source = "from gauntlet.checkers import Check\nclass NoPuts(Check):\n    'No put succeeds.'\n"
    (tmp_path / "no_puts.py").write_text(f"{source}    promises = ('logs',)\n    judge = print\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert "**Promised:** No put succeeds. (no_puts:NoPuts)" in report("reference", "no_puts:NoPuts", "logs")


def test_the_printed_command_does_not_suppress_its_known_bug(tmp_path, capsys):
    finding = Finding(Symptom(KNOWN, "etcd#22612"), Outcome(Plan("etcd:3.7.4")))
    findings = Mock(failed=Counter(), __iter__=lambda _: iter([finding]))
    search = Mock(findings=findings, strict=True, unexamined=[])
    _show(search, Mock(folder=lambda _: tmp_path), tmp_path)
    assert "--seed 1 --strict" in capsys.readouterr().out


def test_each_release_is_installed_by_itself():
    lines = report("proxy:etcd:3.6.17,v3.7.4,3.7,reference", "etcd", "reads")
    assert [line.split()[-1] for line in lines if "tools install" in line] == ["etcd@3.6.17", "etcd@3.7.4"]


def test_members_have_their_settings_behind_a_proxy_too():
    settings = settable("reference", print)
    assert len(settings) > 10
    assert settable("proxy:reference", print) == settable("etcd:reference,reference", print) == settings
