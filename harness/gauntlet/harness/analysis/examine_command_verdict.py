"""The verdict of `gauntlet examine`, and the serious known bugs of the etcd releases that the cluster
runs.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from gauntlet.harness.known_bugs.table import GRAVE
from gauntlet.harness.records.external_cluster_status import (
    Comparison,
    Examination,
    Severity,
    State,
    in_a_line,
)
from gauntlet.harness.targets.base import Target, TargetError
from gauntlet.harness.targets.external.endpoints_target import describe_members
from gauntlet.harness.targets.external.examination.examine_cluster import (
    IS_A_LEARNER,
    NO_SPACE_REMEDY,
    surveyed,
)
from gauntlet.harness.targets.external.examination.voter_states import missing_voters
from gauntlet.harness.targets.external.is_etcd import identified_versions
from gauntlet.harness.targets.learned_target_facts import state_of
from porcupine.search import Verdict


class GraveBug(NamedTuple):
    """A serious known bug of an etcd version. `fixed_in` is empty if no release has a fix."""

    version: str
    reference: str
    title: str
    fixed_in: str
    url: str


async def examine_alone(target: Target) -> tuple[Examination, list[str]]:
    """Examines an external cluster without sending load. Returns the result and the members' versions, which
    are empty unless the store is identified as etcd.
    """
    async with surveyed(target) as survey:
        found = state_of(target).examination = survey.found
        if survey.has_wrong_password:
            raise TargetError("the members refuse the login: check ETCDCTL_USER and its password")
        if not found.is_split:
            await survey.compare()
    await describe_members(target)
    if not await identified_versions(target):
        return found, []
    told = {responder.version for endpoint in found.endpoints for responder in endpoint.responders}
    return found, sorted(filter(None, told.union(target.etcd_versions)))


def grave_bugs(versions: Sequence[str]) -> list[GraveBug]:
    return [
        GraveBug(version, bug.reference, bug.title, fixed, bug.url)
        for version in versions
        for bug in GRAVE
        if (fixed := bug.fixed_in(version)) is not None
    ]


def verdict_of(found: Examination) -> tuple[Verdict, str]:
    """Returns the verdict on an examined cluster and a sentence that explains it.

    Raises TargetError if no member gave a usable response.
    """
    comparison = found.comparison or Comparison()
    problems = [
        problem
        for problem in found.problems
        if problem.severity is not Severity.WARNING and IS_A_LEARNER not in problem.cause
    ]
    if comparison.differences:
        return Verdict.INVALID, f"the members disagree: {comparison.causes}; {comparison.remedy}"
    if found.is_split or any("CORRUPT" in alarms for alarms in found.alarms.values()):
        return Verdict.INVALID, in_a_line(problems[:1])
    if not any(found.reached) and (problems or comparison.has_auth):
        raise TargetError(
            in_a_line(problems)
            or "the members refuse every call: set ETCDCTL_USER to a user who may read below --prefix"
        )
    obstacles = [*missing_voters(found).values(), *problems, *_refusals_of_writes(found)]
    if obstacles or not comparison.members:
        agree = (
            [f"the {len(comparison.members)} members that serve agree"] if len(comparison.members) > 1 else []
        )
        return Verdict.UNKNOWN, in_a_line([*(obstacles or found.problems), *agree, *comparison.gaps])
    others = sorted(
        found.name_of(member.id) for member in found.members if member.id not in comparison.members
    )
    caveats = [f"not examined: {', '.join(others)}"] if others else []
    caveats += (*comparison.gaps, *(problem.cause for problem in found.problems_of(Severity.WARNING)))
    if len(comparison.members) == 1 and len(found.voters) != 1:
        return Verdict.UNKNOWN, in_a_line(["only one member was reached, so none were compared", *caveats])
    if comparison.has_failed or State.REVISION in comparison.unread:
        return Verdict.UNKNOWN, in_a_line(["the comparison is incomplete", *caveats])
    if len(comparison.members) == 1:
        return Verdict.VALID, in_a_line(["the only voter serves", *caveats])
    agree = [
        f"{len(comparison.members)} members agree"
        + (" as far as they were compared" if comparison.unread else "")
    ]
    return Verdict.VALID, in_a_line([*agree, *caveats])


def _refusals_of_writes(found: Examination) -> list[str]:
    """Returns the cause and the remedy if alarms or quotas show that the cluster would refuse a write, and
    otherwise an empty list.
    """
    if any("NOSPACE" in alarms for alarms in found.alarms.values()):
        return ["the cluster refuses writes, because the alarm NOSPACE is raised", NO_SPACE_REMEDY]
    responders = (responder for endpoint in found.endpoints for responder in endpoint.responders)
    full = {found.name_of(member.id) for member in responders if 0 < member.quota_bytes <= member.size_bytes}
    if full:
        names = ", ".join(sorted(full))
        cause = f"the quota is used up at {names}, so the next write there raises the alarm NOSPACE"
        return [cause, "compact, and defragment every member"]
    return []
