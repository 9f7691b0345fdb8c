"""Checks with porcupine that a run's written and read values are linearizable (`gauntlet.checkers.values`).

The search does not know about bugs, and its contradictions are always reported. This module only decides what
each is attributed to. The check by revisions names the responses that a known bug or `--known` explains. If
the values fit an order without those responses, then they are the cause. So are failed transactions, if the
store's profile allows them to compare and read at different moments. Anything else is a violation of its own.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from gauntlet.checkers.check import STRICT, checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.calls import Txn, TxnAnswer, writes
from gauntlet.checkers.guarantees import Finding, Guarantee, Tally
from gauntlet.checkers.properties import BY_VALUES, Property
from gauntlet.checkers.run import Run
from gauntlet.checkers.store.check import check_etcd
from gauntlet.checkers.traits import Trait
from gauntlet.checkers.values.search import Contradiction, Searched, search
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation
from porcupine.search import Verdict

UNDECIDED: Final = "undecided"  # in the details: why the search gave up
_OF_THE_DATA: Final = [
    *(code for code in Code if code.violates in (Property.REVISIONS, Property.DURABILITY)),
    Code.RANGE_SORTED_AFTER_LIMIT,  # a stream with this bug skips keys, and so shows them as absent
]
_OF_THE_CONTENT: Final = (
    *(Code.ACKNOWLEDGED_WRITE_MISSING, Code.LOGGED_WRITE_HAS_NO_EFFECT, Code.REFUSED_WRITE_APPLIED),
    *(Code.REVISION_REUSED, Code.TWO_WRITES_WITH_ONE_REVISION, Code.REVISION_WITHOUT_WRITE),
    *(Code.WRITE_APPLIED_TWICE, Code.UNREQUESTED_WRITE),
)
"""The codes of violations that leave the store with other values than clients wrote.

After such a violation, even correct responses contradict the history.
"""

Suppressed = Mapping[str, Sequence[Finding]]  # by the known bug or the accepted code


@checker(
    BY_VALUES,
    "The values that clients wrote and read fit one order, whatever the revisions say.",
    STRICT,
    order=Guarantee(
        "every read returns the value of the last write before it, in an order that fits real time",
        "a total order, consistent with real-time order of those operations",
    ),
)
def check_by_values(run: Run, tally: Tally) -> CheckResult:
    """Checks that the values that clients wrote and read are linearizable, ignoring revisions.

    A search that gives up counts as not exercised, so that it changes no verdict.
    """
    searched = search(run)
    tally.saw("order", searched.reads)
    if searched.contradictions:
        _report(searched, run, tally)
    details = {
        "operations": searched.operations,
        "keys": searched.keys,
        "left_out": dict(searched.left_out),
        "keys_without_order": len(searched.failed_keys),
    }
    subject = f"{searched.operations} operations on {searched.keys} keys"
    nothing = None if searched.reads else "no value was read"
    if searched.undecided and not searched.contradictions:
        nothing = f"not decided: {searched.undecided}"
        details[UNDECIDED] = searched.undecided
    result = tally.result(BY_VALUES, subject, details, run.faults, nothing)
    if result.verdict is Verdict.VALID and not searched.contradictions:
        text = "an order of the values, which porcupine has found and verified"
        result.details["certificate"] = {"kind": "order", "text": text}
    return result


def _report(searched: Searched, run: Run, tally: Tally) -> None:
    suppressed, has_other_findings = _suppressed_by_revisions(run)
    if Trait.INEXACT_CONFLICTS in run.traits:
        run = replace(run, history=[operation for operation in run.history if not _is_a_conflict(operation)])
        whole, searched = searched, search(run)
        for contradiction in whole.contradictions:
            if searched.failed_keys.isdisjoint(contradiction.keys):
                tally.known_bugs.setdefault(Trait.INEXACT_CONFLICTS.value, []).append(_finding(contradiction))
    if not (suppressed and searched.contradictions):
        for contradiction in searched.contradictions:
            tally.fail(_finding(contradiction), *contradiction.operations)
        return
    accused = [
        number for found in suppressed.values() for finding in found for number in finding.operations[-1:]
    ]
    left = search(run, accused)
    for contradiction in searched.contradictions:
        if left.failed_keys.isdisjoint(contradiction.keys):
            tally.known_bugs.setdefault(_cause(contradiction, suppressed), []).append(_finding(contradiction))
    for contradiction in left.contradictions:
        if not has_other_findings and (cause := _damaging(suppressed)):
            tally.known_bugs.setdefault(cause, []).append(_finding(contradiction))
        else:
            tally.fail(_finding(contradiction), *contradiction.operations)


def _is_a_conflict(operation: Operation) -> bool:
    """Returns whether `operation` is a transaction whose comparison failed and whose failure branch only
    reads.
    """
    call, response = operation.call, operation.response
    if not (isinstance(call, Txn) and isinstance(response, TxnAnswer)):
        return False
    return response.succeeded is False and not any(map(writes, call.failure))


def _suppressed_by_revisions(run: Run) -> tuple[Suppressed, bool]:
    """Runs the `etcd` check and returns (its suppressed findings of wrong data, whether it has others).

    A finding is suppressed if a known bug or `--known` explains it, and these are grouped by that cause. The
    bool is true if a finding of wrong data is not suppressed. The check runs again because its result keeps
    only a few findings.
    """
    if run.known is None:
        return {}, False
    tally = Tally(tuple(check_etcd.guarantees), run.known, refine=run.refine)
    check_etcd.body(run, tally)
    suppressed = {
        cause: of_the_data
        for cause, found in tally.known_bugs.items()
        if (of_the_data := [finding for finding in found if finding.has(*_OF_THE_DATA)])
    }
    return suppressed, any(finding.has(*_OF_THE_DATA) for finding in tally.findings)


def _cause(contradiction: Contradiction, suppressed: Suppressed) -> str:
    """Returns the name of the known problem to blame for a set of non-linearizable operations
    (`contradiction`).

    `suppressed` maps each known bug, or kind of violation that the user accepts, to the violations that it
    explains. The one that explains a response in `contradiction` is chosen, or else the first.
    """
    named = {operation.id for operation in contradiction.operations}
    for cause, found in suppressed.items():
        if any(named.intersection(finding.operations[-1:]) for finding in found):
            return cause
    return next(iter(suppressed))


def _damaging(suppressed: Suppressed) -> str:
    """Returns the name of a known problem that has corrupted the store's content, or "" if none has.

    `suppressed` maps each known bug, or kind of violation that the user accepts, to the violations that it
    explains. Those may be dated long after the damage, so their times are ignored.
    """
    for cause, found in suppressed.items():
        if any(finding.has(*_OF_THE_CONTENT) for finding in found):
            return cause
    return ""


def _finding(contradiction: Contradiction) -> Finding:
    others = (operation for operation in contradiction.operations if operation is not contradiction.wrong)
    text = (
        f"No order of the operations explains these values ({contradiction.label}): {contradiction.sentence}."
    )
    return Finding.of(
        "order",
        Code.VALUES_NOT_LINEARIZABLE,
        text,
        *others,
        contradiction.wrong,
        brief=contradiction.sentence,
    )
