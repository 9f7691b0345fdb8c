"""Recognizes the circumstances of etcd's known bugs in the violations that checks report.

No rule knows about a particular bug. Known bugs are matched afterwards:

1. The rule reports the plain violation, with a code and typed `evidence`.
2. If the evidence looks like a known bug, `refine` gives the violation a more specific code. Hunts tell
   findings apart by their codes.
3. The harness's known_bugs/table.py says whether the cluster's release has that bug.
4. The harness's known_bugs/preconditions.py says whether the run did what triggers it. Only then is the
   violation suppressed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from gauntlet.checkers.auth.check import Listed, Unpermitted, UnpermittedWatch
from gauntlet.checkers.cluster.evidence import (
    CalledCorrupt,
    OlderCompaction,
    OtherHash,
    TookSpace,
    WrongMembers,
)
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.known_bugs import auth, cluster, leases, ranges, watches
from gauntlet.checkers.lease.rules import EndedEarly, Outlived, TooShort
from gauntlet.checkers.model.compare import WrongRange
from gauntlet.checkers.watch.evidence import CutOff, Lost, NoPrevKV, Overtaken

_CIRCUMSTANCES: Final[Mapping[type, Callable[[Any, Finding], Code | None]]] = {
    WrongRange: ranges.wrong_range,
    Overtaken: watches.overtaken,
    CutOff: watches.cut_off,
    NoPrevKV: watches.no_prev_kv,
    Lost: watches.lost,
    EndedEarly: leases.ended_early,
    Outlived: leases.outlived,
    TooShort: leases.too_short,
    Unpermitted: auth.unpermitted,
    UnpermittedWatch: auth.unpermitted_watch,
    Listed: auth.listed,
    OtherHash: cluster.other_hash,
    OlderCompaction: cluster.older_compaction,
    CalledCorrupt: cluster.called_corrupt,
    TookSpace: cluster.took_space,
    WrongMembers: cluster.wrong_members,
}
# Stored certificates and hunts have these with the label of the plain violation.
_PLAIN_LABEL: Final = (
    *(Code.RANGE_KEYS_ONLY_WRONG_LEASE, Code.RANGE_SORTED_AFTER_LIMIT),
    *(Code.TXN_PREV_KV_WITHOUT_PERMISSION, Code.INNER_TXN_WITHOUT_PERMISSION),
)


def refine(finding: Finding) -> None:
    """Gives the finding a more specific code if its evidence shows the circumstances of a known etcd bug, and
    clears the evidence. It is the callback for `Run.refine`.
    """
    evidence, finding.evidence = finding.evidence, None
    if type(evidence) in _CIRCUMSTANCES and (code := _CIRCUMSTANCES[type(evidence)](evidence, finding)):
        finding.code, finding.label = code.id, finding.label if code in _PLAIN_LABEL else str(code)
