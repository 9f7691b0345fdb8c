"""Waits until an external cluster can be used, and promptly reports what prevents that."""

from __future__ import annotations

import asyncio
from typing import Final

from gauntlet.harness.records.external_cluster_status import Examination, Severity, in_a_line
from gauntlet.harness.targets.base import NotServing, Target, TargetError
from gauntlet.harness.targets.external.examination import table
from gauntlet.harness.targets.external.examination.examine_cluster import surveyed
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.tools.undo_commands import needing_repair

QUIET_SECONDS: Final = 2.0  # of waiting, before the user is told why
_PAUSE: Final = 0.2


async def examine_until_serving(target: Target) -> Examination:
    """Examines the cluster until every endpoint serves, and returns the result with the members compared.

    The table of endpoints is printed through the target's `say`. Raises TargetError at once for a problem
    that waiting cannot solve. A member that is down may be starting, so NotServing comes only after the
    target's `start_timeout`.
    """
    now, say = asyncio.get_running_loop().time, target.options.say
    began, timeout, shown = now(), target.options.start_timeout, False
    while True:
        async with surveyed(target) as survey:
            found = survey.found
            fatal, temporary = found.problems_of(Severity.FATAL), found.problems_of(Severity.TEMPORARY)
            if not (fatal or temporary or survey.has_wrong_password):
                await survey.compare()
        is_late = now() - began >= timeout
        if fatal or not temporary or (not shown and (is_late or now() - began >= QUIET_SECONDS)):
            for line in table.lines(found):
                say(line)
            if found.comparison and found.differences:
                say(f"warning: the members disagree: {found.comparison.causes}")
            if temporary and not (fatal or is_late):
                say(f"waiting up to {timeout:.0f} s: {await _causes(target, found)}")
            shown = True
        if fatal:
            raise TargetError(in_a_line(fatal))
        if not temporary:
            return found
        if is_late:
            name = next(endpoint.name for endpoint in found.endpoints if not endpoint.serves)
            causes = await _causes(target, found)
            raise NotServing(f"{name} does not serve after {timeout:.0f} s: {causes}", member=name)
        await asyncio.sleep(_PAUSE)


async def examine_again(target: Target) -> Examination:
    """Returns an examination of the external cluster for a new run.

    The first run reuses the examination from the target's start, and each later run gets a fresh one.
    """
    state = state_of(target)
    if state.examination is None or state.examination_is_used:
        state.examination = await examine_until_serving(target)
    state.examination_is_used = True
    return state.examination


async def _causes(target: Target, found: Examination) -> str:
    """Returns one line that says why the cluster does not serve.

    A fault command that was never undone is reported in place of the symptoms, because it explains more.
    """
    notes = await asyncio.to_thread(needing_repair, list(target.direct_endpoints.values()))
    return in_a_line(notes or found.problems_of(Severity.TEMPORARY))
