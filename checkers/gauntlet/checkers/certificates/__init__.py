"""Writes and verifies certificates: the evidence for a run's verdicts, as one file of JSON lines.

Each check begins with ``{"check": NAME, "verdict": ...}``, and a line with ``certificate`` follows:

- for `linearizable`, the lines of `porcupine.certificate`; a valid history has one for each of its two
  models;
- for `etcd` and `txn`, an order or a contradiction, as in the modules of these names, or else the next form;
- ``{"certificate": "rules", "label": ..., "operations": [ids]}`` for checks that test a history against rules
  in one pass. The verifier repeats that pass, since there is no shorter way. ``known_bugs`` has the wrong
  responses that the verdict does not count, by the bug or the accepted code;
- ``{"certificate": "none"}`` for an unknown verdict, which has no evidence.

The verifier trusts nothing in the file that it cannot confirm in the history. It rejects a file that leaves
out a check, or that proves a different verdict than it states.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from gauntlet.checkers.certificates import txn
from gauntlet.checkers.compat.format1 import linearizable
from gauntlet.checkers.compat.format1.names import as_registers
from gauntlet.checkers.properties import BY_VALUES
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult, Explanation
from porcupine.certificate import FORMAT
from porcupine.jsonl import VERSION_FIELD, check_version
from porcupine.labels import GARBAGE_READ
from porcupine.search import Verdict
from porcupine.verify import CertificateError

Line = dict[str, Any]
RULES, NONE = "rules", "none"
_LABELS = {"phantom write": GARBAGE_READ}


class Rechecked(NamedTuple):
    check: str
    verdict: Verdict
    how: str


def lines(results: Iterable[CheckResult], run: Run | None = None) -> Iterator[Line]:
    """Yields the JSON lines of the certificate file for the check `results`.

    If `run` is given, a valid `txn` check gets its order of transactions, which is computed again.
    """
    for result in results:
        yield {"check": result.name, "verdict": result.verdict.value, VERSION_FIELD: FORMAT}
        if result.verdict is Verdict.UNKNOWN:
            yield {"certificate": NONE}
        elif isinstance(result, linearizable.Searched):
            yield from result.certificate()
        elif (
            run
            and (result.name, result.verdict) == ("txn", Verdict.VALID)
            and (order := txn.order_lines(run))
        ):
            yield from order
        else:
            yield {"certificate": RULES, **_told(result.explanation), **_suppressed(result)}


def _suppressed(result: CheckResult) -> Line:
    """Returns a certificate's `known_bugs` field, with the violations that the verdict does not count.

    The result is empty if there are none.
    """
    met = {
        bug: {
            "codes": about.get("codes", {}),
            "responses": about.get("responses", []),
            "first": first["text"],
        }
        for bug, about in result.details.get("known_bugs", {}).items()
        if (first := about["first"])
    }
    return {"known_bugs": met} if met else {}


def _told(explanation: Explanation | None) -> Line:
    told = explanation or {}
    return {
        "label": told.get("label"),
        "code": told.get("code"),
        "operations": list(told.get("operations") or ()),
    }


def recheck(
    given: Iterable[Mapping[str, Any]],
    run: Run,
    names: Iterable[str],
    results: list[CheckResult] | None = None,
) -> list[Rechecked]:
    """Verifies the certificate lines `given` against `run`, and returns what they prove for each named check.

    Raises CertificateError if they do not prove the stated verdicts. The results of checks that had to run
    again are appended to `results`.
    """
    proven = []
    wanted = list(dict.fromkeys(names))
    for name, verdict, section in _sections(given):
        if name not in wanted:
            raise CertificateError(f"it names a check {name!r} that is not one of: {', '.join(wanted)}")
        wanted.remove(name)
        try:
            proven.append(Rechecked(name, verdict, _judge(name, verdict, section, run, results)))
        except CertificateError as error:
            raise CertificateError(f"{name}: {error}") from error
        except (KeyError, TypeError) as error:
            raise CertificateError(f"{name}: the certificate is malformed: {error!r}") from error
    if wanted:
        raise CertificateError(f"it lacks the check {wanted[0]}")
    return proven


def _sections(given: Iterable[Mapping[str, Any]]) -> Iterator[tuple[str, Verdict, list[Line]]]:
    """Splits a certificate file's lines by check, and yields (check name, verdict, that check's lines)."""
    name, verdict, section = "", Verdict.UNKNOWN, list[Line]()
    for line in given:
        check_version(line, "certificate", FORMAT)
        if "check" in line:
            if name:
                yield name, verdict, section
            name, section = str(line["check"]), []
            try:
                verdict = Verdict(str(line.get("verdict")))
            except ValueError as error:
                raise CertificateError(f"{name}: {line.get('verdict')!r} is no verdict") from error
        elif not name:
            raise CertificateError("the file is not a certificate of checks: its first line does not say so")
        else:
            section.append(dict(line))
    if name:
        yield name, verdict, section


_PROVES = {
    Verdict.VALID: ("order", RULES),
    Verdict.INVALID: ("contradiction", "anomaly", RULES),
    Verdict.UNKNOWN: (NONE,),
}


def _judge(
    name: str, verdict: Verdict, section: Sequence[Line], run: Run, results: list[CheckResult] | None
) -> str:
    head: Line = section[0] if section else {}
    kind = head.get("certificate")
    if kind not in _PROVES[verdict]:
        raise CertificateError(f"a certificate {kind!r} does not prove the verdict {verdict.value}")
    if kind == NONE:
        return "nothing is proven"
    if kind == RULES:
        result = by_name(name)(run)
        if results is not None:
            results.append(result)
        return _again(name, verdict, head, result, run)
    if name == "txn":
        return txn.recheck(head, section[1:], run)
    if name == "etcd":
        from gauntlet.checkers.compat import certificates  # no run needs it

        return certificates.recheck(head, section[1:], run)
    if name == linearizable.NAME and (registers := as_registers(run)):
        return linearizable.recheck(section, verdict, registers)
    raise CertificateError(f"this check has no certificate {kind!r} for this history")


def _again(name: str, verdict: Verdict, head: Line, result: CheckResult, run: Run) -> str:
    if result.verdict is not verdict:
        raise CertificateError(f"checked again, it is {result.verdict.value}, not {verdict.value}")
    if verdict is Verdict.VALID and result.known_bugs:
        return f"checked again, rules were broken only by what is suppressed: {', '.join(result.known_bugs)}"
    if verdict is Verdict.VALID and name == BY_VALUES:
        return "porcupine has found an order of the values again, and verified it"
    if verdict is Verdict.VALID:
        return "every rule held when they were checked again"
    label = _LABELS.get(str(head.get("label")), head.get("label"))
    # A later release may find more, and report another finding first.
    for found in map(_told, (result.explanation, *result.findings)):
        same = (
            head["code"] == found["code"] if head.get("code") else label == found["label"]
        )  # old ones have none
        if same and head.get("operations") == found["operations"]:
            return f"{found['label']} of {len(found['operations'])} operations was found again"
    if name == "txn" and txn.still_shows(head, run):
        return f"{label} of {len(head['operations'])} operations was found again"
    told = _told(result.explanation)
    raise CertificateError(f"checked again, the broken rule is {told['label']} of {told['operations']}")
