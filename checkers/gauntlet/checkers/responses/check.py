"""The entry point of the `responses` check, which judges errors and response fields in every run."""

from __future__ import annotations

from gauntlet.checkers.check import checker
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.responses.conditions import Conditions
from gauntlet.checkers.responses.errors import judge_failures
from gauntlet.checkers.responses.fields import judge_fields
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult

NAME = "responses"


@checker(
    NAME,
    "Every error and cancellation has a possible cause, and every response fits its request.",
    errors="an error has a cause in the request, the history or the members' limits",
    streams="a watch is refused or cancelled, and a stream is ended, only for a cause",
    fields="headers, revisions inside a txn, lease IDs, lock keys, events, statuses and members agree with "
    "the request and with each other",
)
def check_responses(run: Run, tally: Tally) -> CheckResult:
    """Checks that every error and cancellation has a possible cause, and that the fields of responses are
    consistent. Only histories of format 2 record the data for this.
    """
    conditions = Conditions(run)
    judge_failures(conditions, tally)
    if run.headers:
        judge_fields(conditions, tally)
    subject = f"{len(run.headers)} responses, {len(run.failures)} errors and cancellations"
    return tally.result(NAME, subject, {}, run.faults)
