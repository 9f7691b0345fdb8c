"""The whole output of a benchmark, from a saved comparison of Gauntlet's node with real etcd 3.7.4.

The comparison was recorded on a busy machine, so its speeds are no measurements. To record it again, run the
`command` in the file with `--save`.
"""

import json
import re
import sys
from pathlib import Path

import pytest
from gauntlet.harness import cli
from gauntlet.harness.cli.terminal import status_line
from gauntlet.harness.cli.terminal.status_line import ERASE, StatusLine

RECORDED = Path(__file__).with_name("node_and_etcd.json")
OUTPUTS = Path(__file__).parents[1] / "cli" / "outputs"


@pytest.mark.parametrize(("busy", "expected"), [(None, "bench.txt"), (0.02, "bench-quiet.txt")])
def test_the_whole_output_at_80_columns(busy, expected, tmp_path, monkeypatch, capsys):
    saved = json.loads(RECORDED.read_text(encoding="utf-8"))
    if busy is not None:
        saved["about"]["machine"]["busy"] = busy
    (tmp_path / "saved.json").write_text(json.dumps(saved), encoding="utf-8")
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert cli.call(["bench", "--show", str(tmp_path / "saved.json")]) == 0
    printed = capsys.readouterr()
    assert (printed.out, printed.err) == ((OUTPUTS / expected).read_text(encoding="utf-8"), "")
    assert max(map(len, printed.out.splitlines())) <= 80


@pytest.mark.parametrize("option", ["--html", "--markdown"])
def test_a_page_has_the_sentence_of_the_terminal(option, tmp_path, capsys):
    assert cli.call(["bench", "--show", str(RECORDED), option, str(tmp_path / "page")]) == 0
    page = (tmp_path / "page").read_text(encoding="utf-8").replace("&#x27;", "'")
    assert capsys.readouterr().out.splitlines()[-1] in page
    assert not re.search(r"(?<!--target )\breference\b", page)


def test_progress_on_a_terminal_is_one_line_that_gives_way_to_messages(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "20")
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    status = StatusLine()
    status.show("round 1 of 5: put, 100 in flight")
    status.say("a message")
    status.show("round 2")
    status.clear()
    drawn = re.sub(r"\d:\d\d", "m:ss", capsys.readouterr().err).split(ERASE)
    assert drawn == ["", "m:ss  round 1 of 5:", "a message\n", "m:ss  round 2", ""]


def test_a_pipe_gets_each_message_once_and_progress_only_after_a_silence(monkeypatch, capsys):
    status = StatusLine()
    for number in (1, 2):
        status.show(f"round {number}")
        status.say("a message")
    monkeypatch.setattr(status_line, "QUIET_SECONDS", 0.0)
    status.show("round 3")
    assert re.fullmatch(r"a message\n\d:\d\d  round 3\n", capsys.readouterr().err)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("target", "said"),
    [
        ("etcd:./missing", "missing does not exist"),
        ("etcd:./bin", "write etcd:./bin/etcd"),
        ("etcd:./bin/etcd", "is not an executable file"),
        ("./bin/etcd", "did you mean etcd:./bin/etcd?"),
        ("etcd:3.6.17,etcd:3.7.4", "one --target for each"),
    ],
)
def test_a_wrong_target_is_refused_before_another_is_measured(target, said, tmp_path, monkeypatch, capsys):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "etcd").touch()
    monkeypatch.chdir(tmp_path)
    assert cli.call(["bench", "--target", "reference", "--target", target]) == 3
    printed = capsys.readouterr()
    [error] = printed.err.splitlines()
    assert said in error
    assert not printed.out
