"""Backups.

- backups: one has every write that its member had acknowledged when it was asked for, and its keys are the
  store's at its revision. etcd commits its database before it copies it.
"""

from __future__ import annotations

from bisect import bisect_left

from gauntlet.checkers.cluster.report import fail, returned_at, who
from gauntlet.checkers.codes import Code
from gauntlet.checkers.decoding.backups import digest
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.timeline.restarts import Restarts
from gauntlet.checkers.timeline.store import EVERYTHING


def judge_backups(run: Run, tally: Tally) -> None:
    answered = run.answered("Maintenance/Snapshot")
    backups = [(each, got["messages"][-1].get("contents")) for each, _, got in answered if got["messages"]]
    if not (run.direct and any(held for _, held in backups)):
        return
    known, restarts = known_store(run), Restarts(run)
    for operation, held in backups:
        if not held:
            continue
        begun, name = operation.call_time_ns, operation.tags.get("member")
        shown = (
            each.member_id for each in reversed(run.headers) if each.member == name and each.back < begun
        )
        member = next(filter(None, shown), 0)
        excuse = restarts.between(member, begun, returned_at(operation))
        tally.saw("backups", excuse=excuse)
        if excuse:
            continue
        writes = restarts.writes[member]
        due = max(
            (each.revision for each in writes[: bisect_left(writes, begun, key=lambda each: each.back)]),
            default=0,
        )
        if held.get("damaged"):
            fail(
                tally,
                "backups",
                Code.BACKUP_WRONG_KEYS,
                f"{who(operation)} sent an unreadable backup",
                operation,
            )
        elif (revision := held["revision"]) < due:
            text = f"{who(operation)} sent a backup of revision {revision}, after it had acknowledged {due}"
            fail(tally, "backups", Code.BACKUP_STALE, text, operation)
        elif run.private and not run.omitted and known.tells(revision) and known.store.covers(*EVERYTHING):
            kvs = known.store.range(*EVERYTHING, revision)
            if digest(kvs) != held["digest"]:
                text = (
                    f"{who(operation)} sent a backup of revision {revision} with {held['keys']} keys that "
                    f"are not the {len(kvs)} of the store at that revision"
                )
                fail(tally, "backups", Code.BACKUP_WRONG_KEYS, text, operation)
