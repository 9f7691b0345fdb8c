"""When a member may have restarted, so that it knows less than it has already shown."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from typing import Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Fields, Header, Run
from gauntlet.checkers.timeline.windows import Windows

RECOVERY: Final = 10_000_000_000  # ns after a fault in which a member may still replay its log
OF_LINKS: Final = ("network", "client")  # faults that leave the members running


def may_restart(fault: Fields) -> bool:
    return bool(fault.get("restarts")) or (fault.get("kind") not in OF_LINKS and not fault.get("only_holds"))


class Restarts:
    """Members are given by their IDs. One whose name no list has may be the target of any fault."""

    def __init__(self, run: Run, recovery: int = RECOVERY) -> None:
        self._recovery = recovery
        listed = (each for _, _, got in run.answered("Cluster/MemberList") for each in got.get("members", ()))
        names = {each["ID"]: each["name"] for each in listed if run.direct and {"ID", "name"} <= each.keys()}
        faults = [each for each in run.faults if may_restart(each)]
        self._any, self._of = Windows(faults), dict[int, Windows]()
        for number, name in names.items():
            others = set(names.values()) - {name}
            self._of[number] = Windows(
                [each for each in faults if set(each.get("targets") or [name]) - others]
            )
        written = {each.id for each in run.history if each.is_ok and c.effective(c.answer_of(each))}
        self.writes: dict[int, list[Header]] = defaultdict(list)
        """By member: the writes that it acknowledged, in that order."""
        for each in sorted(run.headers, key=lambda each: each.back):
            if each.id in written and each.member_id:
                self.writes[each.member_id].append(each)

    def between(self, member: int, since: int, until: int) -> bool:
        """May it have restarted, or still have been recovering? A new write ends the recovery."""
        writes, start = self.writes.get(member, []), since - self._recovery
        if place := bisect_left(writes, since, key=lambda each: each.back):
            start = max(start, writes[place - 1].call)
        return self._of.get(member, self._any).touches(start, until)
