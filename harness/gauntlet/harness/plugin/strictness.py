"""Decides whether a test fails or gets a warning when its own code has passed but something was wrong.

| what                                              | with `strict-tests` | without it             |
|---------------------------------------------------|---------------------|------------------------|
| an undeclared verdict that is not valid           | it fails            | `SilentPassWarning`    |
| the same, if it was never read, or a rerun hid it | it fails            | `UnseenVerdictWarning` |
| an undeclared crash of a member                   | it fails            | `SilentPassWarning`    |
| an unused value of its own mark                   | it fails            | `SilentPassWarning`    |
| a requested fault that was never injected         | it fails            | `SilentPassWarning`    |
| an undeclared watch gap of clients without names  | it fails            | `SilentPassWarning`    |
| another verdict than it has declared              | it fails            | it fails               |

The mark gauntlet_expect declares verdicts. A crash counts as invalid, and so does such a gap. Tests that were
written for earlier releases have to keep passing, so no filter turns a `SilentPassWarning` into an error.
"""

from __future__ import annotations

import warnings
from collections.abc import Sequence

import pytest
from gauntlet.harness.analysis.unread_verdicts import Entry, SilentPassWarning, UnseenVerdictWarning
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.settings.pytest_layers import fails_unseen, is_strict
from gauntlet.harness.settings.pytest_options import expected_verdicts


def after_call(
    item: pytest.Item, entries: Sequence[Entry], crash: str, unused: Sequence[str], gaps: Sequence[str]
) -> None:
    """Fails a pytest test, or warns, if something was wrong although the test's own code has passed.

    `entries` are the test's invalid or unknown verdicts. The others are messages: `crash` about a member that
    crashed, `unused` about what the test asked for to no effect, and `gaps` about each run with missing watch
    events that could not be judged.
    """
    expected, is_strict_project = expected_verdicts(item), is_strict(item.config)
    is_exact = is_strict_project or bool(expected)
    if is_exact and (undeclared := _undeclared(item, entries)):
        _fail_for(undeclared[0])
    if crash and "invalid" not in expected:
        if is_exact:
            raise RunFailed(crash)
        _warn(item, crash)
    has_declared_gap = bool(gaps) and "invalid" in expected
    if expected and "valid" not in expected and not (entries or crash or has_declared_gap):
        pytest.fail(f"the test expects {' or '.join(expected)}, and got no such verdict", pytrace=False)
    problems = [*unused] if has_declared_gap else [*unused, *gaps]
    if problems and is_strict_project:
        pytest.fail("\n".join(problems), pytrace=False)
    for sentence in problems:
        _warn(item, sentence)


def _fail_for(entry: Entry) -> None:
    try:
        entry.result.check()
    except RunFailed as error:
        headline, _, rest = error.why.partition("\n")
        if headline:
            error.why = f"{headline}\n({_how_to_declare(entry)})\n{rest}"
        raise
    raise RunFailed(f"{entry.summary}; {_how_to_declare(entry)}")


def after_teardown(
    item: pytest.Item, entries: Sequence[Entry], replaced: list[str], has_failed: bool, is_xfailed: bool
) -> None:
    """Keeps a pytest test from passing silently with an invalid or unknown verdict: after its teardown, fails
    it or warns for each such verdict in `entries` that it has not declared as expected.

    `replaced` has such verdicts from earlier attempts of a test that is rerun, and is extended with those of
    this attempt.
    """
    entries = _undeclared(item, entries)
    hidden = [f"{entry.summary}: the test never read this verdict" for entry in entries if not entry.seen]
    hidden += [f"{summary}: a rerun replaced this verdict, but it is not flakiness" for summary in replaced]
    replaced += [entry.summary for entry in entries if has_failed or not entry.seen]
    read = [entry for entry in entries if entry.seen and not is_xfailed]
    passed_with = [f"the test passed with {entry.summary}; {_how_to_declare(entry)}" for entry in read]
    if has_failed or not (hidden or passed_with):
        return
    if is_strict(item.config) or (hidden and fails_unseen(item.config)):
        pytest.fail("\n".join([*hidden, *passed_with]), pytrace=False)
    for sentence in passed_with:
        _warn(item, sentence)
    for sentence in hidden:
        item.warn(UnseenVerdictWarning(sentence))


def _undeclared(item: pytest.Item, entries: Sequence[Entry]) -> list[Entry]:
    """Returns the entries whose verdict no test has declared as expected with the mark `gauntlet_expect`.

    The verdict of a shared fixture stays declared once one of its tests has declared it.
    """
    for entry in entries:
        if entry.verdict in expected_verdicts(item):
            entry.declared = True
    return [entry for entry in entries if not entry.declared]


def _how_to_declare(entry: Entry) -> str:
    return f'if that is expected, add @pytest.mark.gauntlet_expect("{entry.verdict}")'


def _warn(item: pytest.Item, sentence: str) -> None:
    """Emits a `SilentPassWarning` for the test, and keeps it a warning even if a filter would make it an
    error.
    """
    warning = SilentPassWarning(sentence)
    try:
        item.warn(warning)
    except SilentPassWarning:
        file, line, _ = item.reportinfo()
        message = warnings.WarningMessage(warning, SilentPassWarning, str(file), (line or 0) + 1)
        arguments = {"warning_message": message, "when": "runtest", "nodeid": item.nodeid, "location": None}
        item.ihook.pytest_warning_recorded.call_historic(kwargs=arguments)
