"""What the parser of members' logs knows at each line."""

from gauntlet.harness.text import member_log_parser
from gauntlet.harness.text.member_log_parser import LogLine, parse, read_log

START = '{"level":"info","ts":"T1","msg":"starting an etcd server","etcd-version":"%s"}\n'
FATAL = '{"level":"fatal","ts":"T2","msg":"cannot open","error":"no such file"}\n'


def test_a_line_knows_its_process_and_the_last_time():
    old, new = START % "3.6.0", START % "3.7.0"
    lines = list(parse(["before\n", old, FATAL, "a stack\n", new]))
    assert [line.start for line in lines] == ["", old, old, old, new]
    assert [line.is_start for line in lines] == [False, True, False, False, True]
    assert [(line.time, line.has_time) for line in lines[:4]] == [
        ("", False),
        ("T1", True),
        ("T2", True),
        ("T2", False),
    ]


def test_a_mark_counts_behind_half_a_line():
    marks = [FATAL[:20] + member_log_parser.DAMAGED, member_log_parser.NEW_SETTINGS, member_log_parser.MENDED]
    marks += [member_log_parser.RESTORED, member_log_parser.START_OVER]
    assert [(line.is_damaged, line.may_give_up, line.restores) for line in parse(marks)] == [
        (True, False, 0),
        (True, True, 0),
        (False, True, 0),
        (False, True, 1),
        (False, False, 1),
    ]


def test_the_message_of_json_and_of_other_text():
    assert (LogLine(FATAL).level, LogLine(FATAL).message) == ("fatal", "cannot open: no such file")
    for text in ("panic: x", "[1]", FATAL[:30]):
        assert LogLine(f"{text}\n").message == text


def test_a_missing_log_is_empty_and_broken_bytes_are_read(tmp_path):
    assert not list(read_log(tmp_path / "m1.log"))
    (tmp_path / "m1.log").write_bytes(b"\xff\n" + FATAL.encode())
    assert [line.level for line in read_log(tmp_path / "m1.log")] == ["", "fatal"]
