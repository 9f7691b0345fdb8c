"""An error quotes the line of a log that gives its cause."""

import pytest
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.text.member_log_parser import crash_excerpt

WARNING = "warning: GOCOVERDIR not set, no coverage data emitted"
LOGGED = '{"msg":"ready"}'


@pytest.mark.parametrize(
    ("before", "cause", "after"),
    [
        ([WARNING, LOGGED], "panic: nil map", ["", "goroutine 7 [running]:", "main.apply()"]),
        ([LOGGED], "fatal error: concurrent map writes", ["main.apply()"] * 100),
        ([WARNING, LOGGED], '{"msg":"no such file"}', [WARNING]),
        (["panic: of an earlier process", '{"msg":"starting an etcd server"}'], "panic: nil map", ["main()"]),
        ([WARNING], "flag provided but not defined: -x", ["Usage:"]),
        (["Traceback (most recent call last):"], "KeyError: 1", []),
    ],
)
def test_the_cause_is_quoted(before, cause, after):
    log = [*before, cause, *after]
    assert HarnessError("m1 died", crash_excerpt(lambda count: log[-count:])).telling == cause
