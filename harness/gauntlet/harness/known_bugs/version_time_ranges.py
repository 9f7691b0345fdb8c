"""Lets an old etcd release's known bugs excuse a violation only for the time in which a member ran that
release.

Only a fault, such as an upgrade, changes a member's version. If the target has several versions, each fault's
record lists those that the members ran at its end. So a release is absent from the end of a fault whose
record lacks it, until a fault begins whose record has it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Protocol

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.effects import NEVER
from gauntlet.harness.known_bugs.entry import KnownBug, Occasion
from gauntlet.harness.known_bugs.logged_process_activity import Life
from gauntlet.harness.settings.target_spec import Version, release_order
from porcupine.history import Operation

Span = tuple[int, int]
"""A time interval as (start, end), in ns."""


class FaultRecord(Protocol):
    """The fields of a fault's record that this module needs: its times, and the members' versions at its
    end.
    """

    @property
    def start_ns(self) -> int: ...

    @property
    def end_ns(self) -> int | None: ...

    @property
    def versions(self) -> Sequence[str]: ...


def while_it_ran(bug: KnownBug, versions: Sequence[str], faults: Iterable[FaultRecord]) -> KnownBug:
    """Returns the bug with an added precondition: a member on an affected release could have caused the
    finding.

    `versions` are all versions in the run. A bug that the newest version has is returned unchanged.
    """
    precondition = bug.precondition
    if precondition is None or bug.affects(max(filter(Version.find, versions), key=release_order)):
        return bug
    absences = _absences(bug, faults)

    def was_present(first_ns: int, last_ns: int) -> bool:
        return not any(start < first_ns and last_ns < end for start, end in absences)

    def met_the_release(operation: Operation) -> bool:
        return was_present(operation.call_time_ns, operation.return_time_ns or NEVER)

    def could_have_caused(occasion: Occasion) -> bool:
        finding = occasion.finding
        if bug.spoils or bug.lasts:  # the damage can show at any member, and at any later time
            run = replace(occasion.run, history=list(filter(met_the_release, occasion.run.history)))
            operations = list(filter(met_the_release, occasion.operations))
            return precondition(occasion._replace(run=run, operations=operations))
        if finding.has(Code.CRASH_IN_LOG):
            return _crashed_with(bug, occasion.lives.of(finding.part or "")) and precondition(occasion)
        is_in_time = any(map(met_the_release, occasion.operations)) or was_present(
            finding.at_ns, finding.at_ns
        )
        return is_in_time and precondition(occasion)

    return replace(bug, precondition=could_have_caused)


def _crashed_with(bug: KnownBug, lives: Iterable[Life]) -> bool:
    """Returns whether a process that crashed may have had the bug, as far as the member's log tells."""
    crashed = [life.version for life in lives if life.has_crashed]
    return not crashed or any(not version or bug.affects(version) for version in crashed)


def _absences(bug: KnownBug, faults: Iterable[FaultRecord]) -> list[Span]:
    """Returns the times in which no member ran a release with the bug."""
    ends: list[int] = []
    returns: list[Span] = []
    for fault in faults:
        if fault.versions and fault.end_ns is not None:
            if any(map(bug.affects, fault.versions)):
                returns.append((fault.start_ns, fault.end_ns))
            else:
                ends.append(fault.end_ns)
    return [(gone, min((start for start, end in returns if end >= gone), default=NEVER)) for gone in ends]
