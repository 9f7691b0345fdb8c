"""The entry point of the `lock` check, which checks the guarantees of etcd's locks."""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.checkers.check import checker
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.lock.holds import Context, Holders, recipes_in_context
from gauntlet.checkers.lock.records import Lock, Unlock
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation

NAME = "lock"


def judge_locks(calls: Sequence[Operation], context: Context, tally: Tally | None = None) -> CheckResult:
    """Checks the lock guarantees on `calls`, the lock and election operations that `lock.records` extracts
    from a history.
    """
    tally = tally or Tally(GUARANTEES)
    ours = [each for each in calls if isinstance(each.call, (Lock, Unlock))]
    holders, writes = Holders.judged(ours, tally, context)
    holders.order()
    held = holders.held
    lost = holders.lost_updates(context.operations)
    details = {
        "acquired": len(held),
        "names": len({hold.name for hold in held}),
        "released": sum(1 for hold in held if hold.release is not None),
        "guarded_writes": sum(1 for write in writes if write.revision is not None),
        "guarded_writes_refused": sum(1 for write in writes if write.revision is None),
        "unfenced_updates_lost": lost,
    }
    nothing = None if held else "no lock was acquired: there is nothing to check"
    return tally.result(NAME, f"{len(held)} locks", details, context.faults, nothing)


@checker(
    NAME,
    "A lock is granted in the order of the requests, to one living lease at a time.",
    granted="a holder has a key of its own",
    order="a lock is granted only when no earlier contender's key is left",
    exclusion="there are never two holders whose leases are both alive",
    kept="the holder's key stays while its lease lives, so a write guarded by that key succeeds",
    fencing="guarded writes are applied in the order of the holders, and none after its holder's release",
)
def check_locks(run: Run, tally: Tally) -> CheckResult:
    """Checks the lock guarantees on all of the run's locks."""
    return judge_locks(*recipes_in_context(run), tally)


GUARANTEES = tuple(check_locks.guarantees)
