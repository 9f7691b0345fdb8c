"""Decides which serious known etcd bug caused a run's violations, when several of them seem to match.

A match (a hint) only says that the run had a bug's symptom and precondition somewhere, and a run with many
faults has those of several bugs. So lasting damage to a member's data is attributed to a bug only by the kind
of damage and by what happened to that member. That bug then explains all that follows. Any other violation,
such as one from before the damage, is attributed to a bug if no second bug explains it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final, NamedTuple

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.effects import NEVER
from gauntlet.checkers.explain.damage import Harm
from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.checkers.explain.last_fault import restarts_of
from gauntlet.checkers.run import Run
from gauntlet.harness.known_bugs import triggers_in_history
from gauntlet.harness.known_bugs.logged_process_activity import Life
from gauntlet.harness.known_bugs.preconditions import UNSAVED


class _Damaged(NamedTuple):
    """The member that a diagnosis blames for damaged data. `lives` has what each of its processes logged."""

    diagnosis: Diagnosis
    run: Run
    lives: list[Life]

    def restarts(self) -> list[int]:
        """Returns the start times, in ns, of the faults that restarted the member before the damage
        showed.
        """
        starts = (fault["start_ns"] for fault in restarts_of(self.run.faults, self.diagnosis.member))
        return [start for start in starts if start <= (self.diagnosis.at_ns or NEVER)]


def _lowered_its_revision(member: _Damaged) -> bool:
    is_behind = member.diagnosis.harm in (Harm.LOST, Harm.CHANGED)
    return is_behind and any(life.started_below_its_compaction for life in member.lives)


def _lost_a_write(member: _Damaged) -> bool:
    is_behind = member.diagnosis.harm in (Harm.LOST, Harm.CHANGED)
    return is_behind and bool(member.restarts()) and not _lowered_its_revision(member)


def _replayed_after_a_defragmentation(member: _Damaged) -> bool:
    if member.diagnosis.harm is Harm.LOST:
        return False
    return any(
        request.call_time_ns <= restart <= (request.return_time_ns or request.call_time_ns) + UNSAVED
        for request in triggers_in_history.matching(member.run, triggers_in_history.defragmentation)
        if request.tags.get("member") == member.diagnosis.member
        for restart in member.restarts()
    )


def _kept_old_permissions(member: _Damaged) -> bool:
    return member.diagnosis.harm is not Harm.REPEATED and any(
        life.snapshots_installed for life in member.lives
    )


LEAVES_DAMAGE: Final[Mapping[str, Callable[[_Damaged], bool]]] = {
    "etcd#13766": _lost_a_write,
    "etcd#14370": _lost_a_write,
    "etcd#14571": _kept_old_permissions,
    "etcd#14685": _replayed_after_a_defragmentation,
    "etcd#17780": _lowered_its_revision,
}


def kind_of(code: str, label: str) -> str:
    """Returns the key by which findings are matched to bugs: the finding's code, or for a crash its
    message.
    """
    return label if code == Code.CRASH_IN_LOG.id else code


def fitting_bugs(
    hinted: Mapping[str, Collection[str]], diagnosis: Diagnosis, run: Run, lives: list[Life]
) -> dict[str, str]:
    """Maps the code of each finding that exactly one known bug explains to the reference of that bug.

    `hinted` has the codes that each bug can cause in this run, by the bug's reference. `lives` has what the
    diagnosed member logged. A crash has its message in place of a code (`kind_of`). If the diagnosis found
    damaged data, its code stands for the damage and for all that follows from it.
    """
    causes: dict[str, list[str]] = {}
    for reference, codes in hinted.items():
        for code in codes:
            causes.setdefault(code, []).append(reference)
    if diagnosis.harm is not None:
        member = _Damaged(diagnosis, run, lives)
        causes[diagnosis.finding.get("code", "")] = [
            reference for reference, leaves in LEAVES_DAMAGE.items() if reference in hinted and leaves(member)
        ]
    return {code: references[0] for code, references in causes.items() if len(references) == 1}
