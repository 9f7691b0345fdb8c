"""Records the replacement of a hung Toxiproxy (targets/links.py) as a fault on all its links.

It is unplanned, so it never counts as a fault that took effect. It is recorded because the checks have to
know that the links were stalled and their connections cut, and the report has to show it.
"""

from __future__ import annotations

import time
from typing import Any, Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.fault import FaultContext
from gauntlet.harness.targets.links import CLIENT, PEER, Replacement

NAME: Final = "toxiproxy-hang"
_EFFECTS: Final = {PEER: Effect.PARTITION, CLIENT: Effect.CLIENTS}  # by the kind of link


class Replacements:
    """Reports each replacement of a hung Toxiproxy, on the cluster's links and the application's, as a fault.

    It ignores replacements from before its creation, which belong to an earlier run on the cluster, or to
    none.
    """

    def __init__(self, context: FaultContext) -> None:
        self._context = context
        self._known = set(self._all())

    def new_records(self, now: int) -> list[dict[str, Any]]:
        """Returns a line of faults.jsonl for each replacement of a hung Toxiproxy since the last call.

        `now` is the run's current time in nanoseconds.
        """
        records = []
        for replacement in self._all():
            if replacement not in self._known:
                self._known.add(replacement)
                records.append(_record(f"{NAME}-{len(self._known)}", replacement, now))
        return records

    def _all(self) -> list[Replacement]:
        target, copy_links = self._context.target, self._context.copy_links
        # The links of a user's target may be an object that knows nothing of Toxiproxy.
        found = list(getattr(target.links, "replacements", ())) if target.has_links else []
        if copy_links is not None:
            found += copy_links.replacements
        return found


def _record(id: str, replacement: Replacement, now: int) -> dict[str, Any]:
    def ns(moment: float) -> int:
        return max(0, now - round((time.monotonic() - moment) * 1e9))

    kinds = {link.kind for link in replacement.links}
    return {
        "id": id,
        "name": NAME,
        "kind": "network" if PEER in kinds else "client",
        "about": "Toxiproxy stopped responding and was replaced, which cut the connections of all its links.",
        "words": "Toxiproxy hung and was replaced",
        "start_ns": ns(replacement.start),
        "end_ns": ns(replacement.end),
        "targets": sorted(f"{link.dialer}>{link.target}" for link in replacement.links),
        "effects": [str(effect) for kind, effect in _EFFECTS.items() if kind in kinds],
        "params": {},
        "unplanned": True,
        "evidence": {"applied": True, "took_effect": False, "proof": replacement.reason},
    }
