"""Drafts a store's profile (how it differs from etcd) from its results in the conformance suite."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from gauntlet.checkers.traits import Trait
from gauntlet.harness.conformance.case import Case
from gauntlet.harness.conformance.runner import Outcome, Status, as_profiled
from gauntlet.harness.conformance.trait_probes import AREA, PROBED_CALLS, probes
from gauntlet.harness.settings.store_profile import APIS, Profile
from msgspec.structs import replace as replace_fields

LONGEST_REASON = 200  # characters


async def drafted(
    suite: Callable[..., Awaitable[Outcome]], cases: Sequence[Case], base: Profile
) -> tuple[Profile, Outcome]:
    """Runs probes and `cases` on a store. Returns a draft profile, and the cases' outcome under it.

    The profile accepts each failing case, with the failure message as the reason. `base` supplies the API and
    any reasons that are already written.
    """
    api = APIS[base.api]
    traits = [str(each) for each in Trait]
    found = (await suite(probes((*traits, *(() if api.workload else PROBED_CALLS))))).results
    differs = [each.case.title for each in found if each.status in (Status.FAIL, Status.NOT_OFFERED)]
    failed = {each.case.title for each in found if each.status is Status.FAIL}
    profile = replace_fields(
        base,
        traits=tuple(each for each in traits if each in failed),
        lacks=tuple(each for each in differs if each in PROBED_CALLS),
        accepted={},
    )
    outcome = await suite([each for each in cases if each.area != AREA], profile=profile)
    accepted = {
        each.case.name: base.accepted.get(each.case.name) or " ".join(each.detail.split())[:LONGEST_REASON]
        for each in outcome.results
        if each.status.bad
    }
    profile = replace_fields(profile, accepted=accepted)
    return profile, replace(outcome, results=[as_profiled(each, profile) for each in outcome.results])
