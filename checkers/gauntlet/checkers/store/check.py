"""The entry point of the `etcd` check, which judges the whole store: all keys and revisions together.

`timeline` reconstructs the changes of every revision, and `audit` checks each response against them
separately.
"""

from __future__ import annotations

from gauntlet.checkers.check import checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.calls import Other
from gauntlet.checkers.etcd.words import operation_words
from gauntlet.checkers.guarantees import Finding, Guarantee, Tally
from gauntlet.checkers.lease.rules import strangers
from gauntlet.checkers.run import Run
from gauntlet.checkers.store.audit import Audit
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.timeline.store import EVERYTHING
from gauntlet.checkers.verdict import CheckResult, UnknownCause
from porcupine.gc_paused import gc_paused
from porcupine.search import Verdict

NAME = "etcd"


@checker(
    NAME,
    "Every response matches the store at its revision, none is stale, and each write happened once.",
    reads=Guarantee(
        "a read returns exactly what the store held at the revision of its response",
        "KV Service operations are atomic and occur in a total order",
    ),
    writes=Guarantee(
        "an acknowledged write is applied atomically, at a revision of its own",
        "an operation either completes entirely or not at all",
    ),
    real_time=Guarantee(
        "no response is older than one that returned before the call, except for serializable reads",
        "a total order, consistent with real-time order of those operations",
    ),
    once=Guarantee(
        "each change comes from one request or one lease expiry; a definitely rejected request has no effect",
        "an operation either completes entirely or not at all",
    ),
    refusals="an error was justified at some moment of the call, and a request that must fail does fail",
)
def check_etcd(run: Run, tally: Tally) -> CheckResult:
    """Checks every KV and lease response of the run against the reconstructed store, and returns one verdict
    for all keys: valid, invalid or unknown.
    """
    operations = [each for each in run.history if not isinstance(each.call, Other)]
    if not any(operation.is_ok for operation in operations):
        why = "no operation got a response: there is nothing to check"
        return CheckResult(NAME, Verdict.UNKNOWN, why, exercised=False)
    known = known_store(run)
    inference, audit = known.inference, Audit(run, known, tally)
    with gc_paused():
        audit.judge()
    if run.alone:  # a grant takes no revision, so another store may hold leases at revision 1
        strangers([*run.history, *audit.applied], tally, "writes")
    if known.jump is not None:
        low, high = known.jump
        jumped = f"the revision jumps from {low} to {high}"
        tally.doubt("once", f"{jumped}, and what follows is not checked")
        if known.complete:
            text = f"{jumped}, further than all requests together can have taken it."
            tally.fail(Finding("once", Code.REVISION_WITHOUT_WRITE, text, revision=high))
    elif (observed := known.shown.first(known.ceiling + 1)) is not None:
        text = (
            f"Revision {observed[1]} was returned, and all requests together can make only {known.ceiling}."
        )
        named = [] if isinstance(observed[2], str) else [observed[2]]
        tally.fail(Finding.of("once", Code.REVISION_WITHOUT_WRITE, text, *named, revision=observed[1]))
    for gap in (each for each in inference.nobodys if each <= run.end_revision):
        nobody = f"no request can have created revision {gap}"
        if inference.certainly_nobodys(gap):
            audit.report(Finding("once", Code.REVISION_WITHOUT_WRITE, f"{nobody}.", revision=gap))
        for guarantee in ("reads", "writes", "once"):
            tally.doubt(guarantee, f"{nobody}, as far as was found out")
    for operation, certain in inference.undone():
        text = f"{operation_words(operation)} stands in the log of a server, and what it does was never seen"
        if certain:
            at_ns = operation.return_time_ns or 0
            audit.report(
                Finding("writes", Code.LOGGED_WRITE_HAS_NO_EFFECT, f"{text}.", (), [operation.id], at_ns)
            )
        else:
            tally.doubt("writes", text)
    details = {
        "operations": len(operations),
        "watched": known.watched,
        "first_revision": known.store.first,
        "last_revision": known.store.last,
        "inferred_revisions": len(inference.gaps),
        "disputed_revisions": known.disputed[:20],
        "not_judged": audit.unjudged,
        "certificate": {
            "kind": "rules",
            "text": "each response, checked against the changes of every revision",
        },
    }
    if audit.has_doubts and not tally.findings:
        details |= UnknownCause.INDETERMINATE_WRITES.details
    scope = "the whole store" if known.store.scope == EVERYTHING else "the run's keys"
    return tally.result(NAME, f"{len(operations)} operations on {scope}", details, run.faults)
