"""Derives the result for each property, such as linearizability, from the results of a run's checks.

Rules:
1. A finding counts against the property to which its code belongs. It is a violation, unless a known bug
   explains it or the user has accepted its code.
2. A property without a finding has held only if the run has tested it. Otherwise its result says what was
   lacking.
3. Two independent checks decide linearizability. The search by values determines the result. If only the
   check by revisions fails, the result is qualified, because some stores number their revisions differently
   and are linearizable all the same. A known bug leaves no such doubt.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from gauntlet.checkers.by_property import OF_THE_RUN, is_users_own, property_of, violations
from gauntlet.checkers.by_values import UNDECIDED
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import listed
from gauntlet.checkers.properties import APPLICATION, BY_VALUES, Property
from gauntlet.checkers.service.stats import LACKS_ONLY_CALLS
from gauntlet.checkers.traits import Trait
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.errors import counted
from gauntlet.harness.known_bugs.table import BY_REFERENCE, SPOILS_THE_RUN
from gauntlet.harness.records.property_results import MetBug, PropertyResult, State
from gauntlet.harness.records.schema import Results, WentThrough
from porcupine.search import Verdict

Properties = dict[str, PropertyResult]

BY_REVISIONS: Final = "etcd"  # the check
_OF_THE_DATA: Final = (Property.REVISIONS, Property.DURABILITY)
_LABELS: Final = {code.id: str(code) for code in Code}
NOT_CHECKED: Final = "only the checks of a whole run cover that"


@dataclass(slots=True)
class _Found:
    """The findings against one property. `responses` has the IDs of some offending operations that no known
    bug explains.
    """

    violations: Counter[str] = field(default_factory=Counter)
    accepted: Counter[str] = field(default_factory=Counter)
    bugs: dict[str, MetBug] = field(default_factory=dict)
    responses: list[int] = field(default_factory=list)
    summary: str = ""  # of a check that failed without a finding


class _Evidence(NamedTuple):
    """Whether a run has tested a property that has no finding, with a summary of how or why not."""

    is_tested: bool
    summary: str
    is_qualified: bool = False


def derive(
    checks: Sequence[CheckResult],
    went_through: WentThrough | None = None,
    required: Collection[str] = (),
    worthless: str = "",
) -> Properties:
    """Returns the result for each property of the store, followed by those for the application and for
    user-defined checks.

    `required` names the properties that decide the verdict; if it is empty, all do. `worthless` is a reason,
    unknown to the checks, why the run cannot show that any property held.
    """
    by_name = {check.name: check for check in checks}
    found = _findings(checks)
    doubt = worthless or _doubt(by_name)
    own = [check.name for check in checks if is_users_own(check.name)]
    application = by_name.get(APPLICATION)
    if application and (application.exercised or APPLICATION in found or APPLICATION in required):
        own.insert(0, APPLICATION)
    results: Properties = {}
    for name in dict.fromkeys((*map(str, Property), *own)):
        if name == Property.LINEARIZABILITY:
            results[name] = _linearizability(by_name, found[name], doubt)
        else:
            evidence = _Evidence(False, doubt) if doubt else _evidence(name, by_name, went_through, results)
            results[name] = _result(found[name], evidence)
        results[name].decides = not required or name in required
    return results


def properties_of(results: Results) -> Properties:
    """Returns the property results that a run has saved, or derives them if an earlier release saved none."""
    return results.properties or derive(results.checks, results.went_through)


def _findings(checks: Iterable[CheckResult]) -> Mapping[str, _Found]:
    """Returns the checks' findings by property, divided into violations, known bugs and accepted codes."""
    found: dict[str, _Found] = defaultdict(_Found)
    for check in checks:
        if check.name in OF_THE_RUN:
            continue
        for code, times in violations(check).items():
            against = found[property_of(check.name, code)]
            if code:
                against.violations[code] += times
            else:
                against.summary = check.summary
        if check.verdict is Verdict.INVALID and not is_users_own(check.name):
            for finding in check.findings:
                against = found[property_of(check.name, finding.get("code", ""))]
                against.responses += (finding.get("operations") or [])[-1:]
        for reference, met in check.details.get("known_bugs", {}).items():
            codes = met.get("codes") or {met["first"].get("code", ""): met["times"]}
            for code, times in codes.items():
                against, responses = found[property_of(check.name, code)], met.get("responses", [])
                if bug := BY_REFERENCE.get(reference):
                    first = MetBug(reference, bug.title, bug.url, example=met["first"].get("text", ""))
                    total = against.bugs.setdefault(reference, first)
                    total.times += times
                    total.responses = list(dict.fromkeys([*total.responses, *responses]))
                else:
                    against.accepted[code] += times
                    against.responses += responses
    return found


def _doubt(checks: Mapping[str, CheckResult]) -> str:
    """Returns why this run cannot show that any property held, or "" if there is no such reason."""
    for check in checks.values():
        for bug in SPOILS_THE_RUN.intersection(check.details.get("known_bugs", ())):
            return f'the known bug "{bug}" had damaged the cluster'
    stats = checks.get("stats")
    if stats and stats.verdict is Verdict.UNKNOWN and not stats.details.get(LACKS_ONLY_CALLS):
        return stats.summary
    return ""


def _result(found: _Found, evidence: _Evidence) -> PropertyResult:
    if found.violations or found.summary:
        state, summary = State.VIOLATED, _kinds(found.violations) or found.summary
    elif found.accepted:
        state, summary = State.ACCEPTED, _kinds(found.accepted)
    elif found.bugs:
        state, summary = State.KNOWN_BUG, "; ".join(bug.title for bug in found.bugs.values())
    else:
        state, summary = State.HELD if evidence.is_tested else State.NOT_TESTED, evidence.summary
    return PropertyResult(
        state,
        summary,
        qualified=state is State.HELD and evidence.is_qualified,
        violations=dict(found.violations),
        accepted=dict(found.accepted),
        known_bugs=list(found.bugs.values()),
    )


def _kinds(codes: Counter[str]) -> str:
    return listed(f"{_LABELS.get(code, code)} ({times:,})" for code, times in codes.most_common())


# ---- linearizability ----


def _linearizability(checks: Mapping[str, CheckResult], found: _Found, doubt: str) -> PropertyResult:
    """Decides whether the run was linearizable, from two checks: one compares values, the other revisions.

    If only the check of revisions fails, and no known bug is the cause, the property holds with a
    qualification. `found` has the findings against linearizability. `doubt` is a reason why the run cannot
    show that it held, or "".
    """
    by_values, by_revisions = checks.get(BY_VALUES), checks.get(BY_REVISIONS)
    of_revisions = _findings([by_revisions] if by_revisions else [])
    values_fit = _do_values_fit(checks)
    for name in _OF_THE_DATA:
        found.bugs |= of_revisions[name].bugs
    objection = _objection(of_revisions)
    if doubt:
        evidence = _Evidence(False, f"linearizability was not tested: {doubt}")
    elif values_fit and objection:
        evidence = _Evidence(True, f"the values are linearizable, but {objection}", True)
    elif objection:
        evidence = _Evidence(False, f"the values alone do not decide linearizability, and {objection}")
    elif _has_passed(by_revisions):
        evidence = _Evidence(True, "the history is linearizable")
    elif values_fit:
        evidence = _Evidence(True, "the values are linearizable, and the revisions are not proven", True)
    else:
        deciding = by_revisions or by_values
        why = _why_undecided(deciding, "no key was read or written") if deciding else NOT_CHECKED
        evidence = _Evidence(False, f"linearizability was not tested: {why}")
    result = _result(found, evidence)
    if result.state is State.VIOLATED:
        result.summary = f"the values are not linearizable: {_contradiction(by_values) or result.summary}"
    elif result.state is State.ACCEPTED:
        contradiction = _contradiction(by_values) or result.summary
        by = "--known"
        if by_values and by_values.known_bugs.keys() == {Trait.INEXACT_CONFLICTS}:
            by = f"the profile's trait {Trait.INEXACT_CONFLICTS}"
        result.summary = f"the values are not linearizable, and {by} accepts that: {contradiction}"
    elif result.state is State.KNOWN_BUG:
        bugs = "; ".join(bug.title for bug in result.known_bugs)
        by = "a known bug" if len(result.known_bugs) == 1 else "known bugs"
        result.summary = f"the history is not linearizable, because of {by} of etcd ({bugs})"
    return result


def _do_values_fit(checks: Mapping[str, CheckResult]) -> bool:
    """Returns whether the history was proven linearizable by the check that compares values and ignores
    revisions. In a long run, that must hold for every separately checked part (epoch).
    """
    check = checks.get(BY_VALUES)
    return check is not None and _has_passed(check) and not (check.known_bugs or UNDECIDED in check.details)


def _objection(of_revisions: Mapping[str, _Found]) -> str:
    """Returns a clause for the linearizability summary on what was wrong with revisions, fields or errors.

    `of_revisions` has the findings, by property, of the check that orders responses by their revisions. Known
    bugs are left out. Returns "" if nothing remains.
    """
    objecting = {
        name: found
        for name, found in of_revisions.items()
        if found.violations or found.accepted or found.summary
    }
    of_the_data = [found for name, found in objecting.items() if name in _OF_THE_DATA]
    numbers = [number for found in of_the_data or objecting.values() for number in found.responses]
    responses = f" ({in_the_history(numbers)})" if numbers else ""
    if of_the_data:
        return f"by their revisions some responses are not{responses}"
    return f"some responses have wrong fields or errors{responses}" if objecting else ""


def _contradiction(by_values: CheckResult | None) -> str:
    if by_values is None:
        return ""
    first = by_values.explanation or next(reversed(by_values.known_bugs.values()), None)
    return first.get("brief", "") if first else ""


def in_the_history(responses: Iterable[int]) -> str:
    """Formats the first three of these operation IDs, as in "#4, #7, #9 and more in the history"."""
    numbers = [f"#{number}" for number in sorted(set(responses))]
    more = " and more" if len(numbers) > 3 else ""
    return f"{', '.join(numbers[:3])}{more} in the history"


# ---- what was tested ----


def _has_passed(check: CheckResult | None) -> bool:
    return check is not None and check.exercised and check.verdict is Verdict.VALID


def _why_undecided(check: CheckResult | None, if_idle: str) -> str:
    """Returns why the check does not show that its guarantees held, or "" if it does show that.

    Returns `if_idle` if the check is missing or had nothing to judge. Its findings against other properties
    are ignored.
    """
    if check is None or not check.exercised:
        return if_idle
    if check.verdict is Verdict.UNKNOWN:
        return check.summary
    guarantees = check.details.get("guarantees", {}) if not is_users_own(check.name) else {}
    return next(filter(None, (about.get("why_not_proven") for about in guarantees.values())), "")


def _evidence(
    name: str, checks: Mapping[str, CheckResult], went_through: WentThrough | None, earlier: Properties
) -> _Evidence:
    """Returns whether the run has tested the property `name`, and if not, what was lacking.

    `earlier` has the results for linearizability and revisions.
    """
    if went_through is None and name not in map(property_of, checks):  # as in `gauntlet check`
        return _Evidence(False, NOT_CHECKED)
    match name:
        case Property.REVISIONS if BY_REVISIONS not in checks:
            return _Evidence(False, f"the run did not ask for the check {BY_REVISIONS}")
        case Property.REVISIONS:
            return _by_one(checks.get(BY_REVISIONS), "no key was read or written", "every response fits")
        case Property.DURABILITY:
            return _durability(checks, went_through, earlier)
        case Property.WATCHES:
            return _by_one(
                checks.get("watch"), "nothing was watched", "every event arrived once and in order"
            )
        case Property.LEASES:
            return _leases(checks)
        case Property.ADMINISTRATION:
            return _administration(checks)
        case Property.AVAILABILITY:
            return _availability(checks, went_through)
        case Property.EXACTNESS:
            return _by_one(checks.get("responses"), "no response was checked", "no field or error was wrong")
    return _by_one(checks[name], checks[name].summary, checks[name].summary)


def _by_one(check: CheckResult | None, if_idle: str, if_held: str) -> _Evidence:
    why = _why_undecided(check, if_idle)
    return _Evidence(not why, why or if_held)


def _in_parts(lacking: Mapping[str, str]) -> _Evidence:
    """Returns the evidence for a property with several parts, which is qualified if only some were tested.

    `lacking` maps each part to the reason why it was not tested, or to "" if it was.
    """
    tested = [part for part, why in lacking.items() if not why]
    reasons = ", and ".join(filter(None, lacking.values()))
    if not tested:
        return _Evidence(False, reasons)
    return _Evidence(True, reasons or f"for {_joined(tested)}", bool(reasons))


def _joined(words: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(words[:-1]), words[-1]]))


def _leases(checks: Mapping[str, CheckResult]) -> _Evidence:
    for name in ("lease", "lock", "election"):
        if why := _why_undecided(checks.get(name), ""):
            return _Evidence(False, why)
    parts = ("lease", "lock", "election")
    lacking = {f"{name}s": _why_undecided(checks.get(name), f"no {name} was checked") for name in parts}
    if all(lacking.values()):
        return _Evidence(False, "no lease, lock or election was checked")
    return _in_parts(lacking)


def _administration(checks: Mapping[str, CheckResult]) -> _Evidence:
    auth, cluster = checks.get("auth"), checks.get("cluster")
    if why := _why_undecided(auth, "") or _why_undecided(cluster, ""):
        return _Evidence(False, why)
    of_auth = auth.details if auth else {}
    denials = of_auth.get("guarantees", {}).get("denied", {})
    # A store that enforces no permission at all would serve the same, unless some request lacked one.
    has_denials = of_auth.get("refused") and denials.get("judged")
    has_changes = cluster is not None and cluster.details.get("member_changes")
    if not (has_denials or has_changes):
        return _Evidence(False, "no permission checks, no change of members")
    return _in_parts(
        {
            "permissions": "" if has_denials else "no permission was enforced",
            "membership": "" if has_changes else "no member was added or removed",
        }
    )


def _durability(
    checks: Mapping[str, CheckResult], went_through: WentThrough | None, earlier: Properties
) -> _Evidence:
    """Returns whether the run has tested durability, which takes a crash after an acknowledged write.

    A lost write shows up as a wrong read, so the reads after the crashes must also have been correct.
    """
    if went_through is None:
        return _Evidence(False, NOT_CHECKED)
    if not went_through.crashes:
        return _Evidence(False, "no member was killed" if went_through.crashes == 0 else "no crash was seen")
    if went_through.writes_before_a_crash == 0:
        return _Evidence(False, "no write had been acknowledged when a member crashed")
    if earlier[Property.LINEARIZABILITY].state is not State.HELD and not _do_values_fit(checks):
        return _Evidence(False, "a lost write cannot be ruled out, since linearizability did not hold")
    if why := _why_undecided(checks.get("hashes"), ""):
        return _Evidence(False, f"the members' data was not compared after the crashes ({why})")
    crashes = (
        "1 crash of a member" if went_through.crashes == 1 else f"{went_through.crashes:,} crashes of members"
    )
    if earlier[Property.REVISIONS].state in (State.VIOLATED, State.ACCEPTED):
        return _Evidence(True, f"through {crashes}, as far as the values alone show", True)
    return _Evidence(True, f"through {crashes}")


def _availability(checks: Mapping[str, CheckResult], went_through: WentThrough | None) -> _Evidence:
    if went_through is None:
        return _Evidence(False, NOT_CHECKED)
    if why := _why_undecided(checks.get("members"), "") or _why_undecided(checks.get("liveness"), ""):
        return _Evidence(False, why)
    of_liveness = checks["liveness"].details.get("guarantees", {}) if "liveness" in checks else {}
    if went_through.leaders_replaced is None and of_liveness.get("failover", {}).get("judged"):
        return _Evidence(True, "the others took writes without one member, and no leader was seen", True)
    if not went_through.failovers:
        return _Evidence(False, "no failover happened")
    return _Evidence(True, f"through {counted(went_through.failovers, 'failover')}")
