"""Infers a TTL for leases whose grant got no response, so that their expiry can be checked too.

If the history has every grant request, such a lease comes from one of those that may have succeeded. It had
been granted by the time it was first seen, for no longer than the longest TTL among those requests.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter, itemgetter
from typing import Final

from gauntlet.checkers.environment.windows import Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.lease.evidence import Bounds, Evidence, Renewal
from gauntlet.checkers.lease.rules import grants_a_lease
from porcupine.history import Operation

SESSION_TTL: Final = 60  # s, of a lease that the lock or election service grants (`concurrency/session.go`)


def add_lost_grants(
    evidence: Evidence, operations: Sequence[Operation], bounds: Bounds, leader_delays: Windows
) -> None:
    """Adds an assumed `Renewal`, with the longest possible TTL, to each lease that was seen alive although no
    response shows its TTL.
    """
    without_id: list[tuple[int, Operation]] = []
    for operation in operations:
        call = operation.call
        if isinstance(call, c.Grant) and not call.id and operation.is_unknown:
            without_id.append((call.ttl, operation))
        elif isinstance(call, c.Other) and grants_a_lease(call):
            without_id.append((SESSION_TTL, operation))
    longest_without_id = sorted(without_id, key=itemgetter(0))[-1:]
    for lease in evidence.leases.values():
        candidates = [(grant.ttl or 0, grant.operation) for grant in lease.grants] or longest_without_id
        if lease.ttl is not None or not lease.alive or not candidates:
            continue
        ttl, grant = max(candidates, key=itemgetter(0))
        first = min(lease.alive, key=attrgetter("back"))
        applied = leader_delays.after(first.back)
        lease.sighted = Renewal(grant, first.call, applied, max(ttl, bounds.least_ttl), False, False)
        lease.renewals.append(lease.sighted)
