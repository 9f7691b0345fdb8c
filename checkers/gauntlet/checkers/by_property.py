"""Groups the checks' violations by the property that they break, such as linearizability or durability."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Mapping
from dataclasses import replace
from typing import Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.properties import APPLICATION, BY_VALUES, Property
from gauntlet.checkers.txn.anomalies import WRONG_REVISION
from gauntlet.checkers.verdict import CheckResult
from porcupine.search import Verdict

OF_THE_RUN: Final = ("stats", "faults", "guard")
"""The checks that say whether the run proves anything, and that judge no property of the store."""

_BY_CODE: Final[Mapping[str, str]] = {
    **{code.id: code.violates for code in Code},
    WRONG_REVISION: Property.REVISIONS,
}
_BY_CHECK: Final[Mapping[str, str]] = {
    **dict.fromkeys((BY_VALUES, "linearizable", "txn", "set", "counter", "queue"), Property.LINEARIZABILITY),
    **dict.fromkeys(("etcd", "revisions"), Property.REVISIONS),
    "hashes": Property.DURABILITY,
    "watch": Property.WATCHES,
    **dict.fromkeys(("lease", "lock", "election"), Property.LEASES),
    **dict.fromkeys(("auth", "cluster"), Property.ADMINISTRATION),
    **dict.fromkeys(("liveness", "members", "logs"), Property.AVAILABILITY),
    "responses": Property.EXACTNESS,
    APPLICATION: APPLICATION,
}


def property_of(check: str, code: str = "") -> str:
    """Returns the property that a finding of this check violates.

    A user's check is a property of its own, whatever its codes. A finding without a listed code, such as an
    anomaly of transactions, belongs to the main property of its check.
    """
    if check not in _BY_CHECK:
        return check
    return _BY_CODE.get(code, _BY_CHECK[check])


def is_users_own(check: str) -> bool:
    return check not in _BY_CHECK and check not in OF_THE_RUN


def violations(check: CheckResult) -> Counter[str]:
    """Counts a check's violations by code, leaving out those that known bugs or `--known` explain.

    A check that failed without a finding has the empty code.
    """
    if check.verdict is not Verdict.INVALID:
        return Counter()
    if is_users_own(check.name):
        return Counter([(check.explanation or {}).get("code", "")])
    counted = Counter[str](check.details.get("codes") or ())
    return counted or Counter(finding.get("code", "") for finding in check.findings) or Counter([""])


def restricted(check: CheckResult, properties: Container[str]) -> CheckResult:
    """Returns the result that the check has if only violations of these properties count."""
    if is_users_own(check.name) or not check.findings:
        if check.verdict is Verdict.INVALID and property_of(check.name) not in properties:
            return replace(check, verdict=Verdict.VALID, details={}, explanation=None)
        return check
    kept = [found for found in check.findings if property_of(check.name, found.get("code", "")) in properties]
    if len(kept) == len(check.findings):
        return check
    explanation = check.explanation
    if explanation is None or property_of(check.name, explanation.get("code", "")) not in properties:
        explanation = kept[0] if kept else None
    verdict = Verdict.VALID if check.verdict is Verdict.INVALID and not kept else check.verdict
    details = check.details | {"findings": kept, "codes": {}}
    return replace(check, verdict=verdict, details=details, explanation=explanation)
