"""Which known bugs a cluster has, which requests a run avoids for them, and which findings they explain."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from gauntlet.checkers.guarantees import Finding, Known
from gauntlet.checkers.run import Run
from gauntlet.harness.known_bugs.entry import KnownBug, Occasion
from gauntlet.harness.known_bugs.logged_process_activity import Lives
from gauntlet.harness.known_bugs.table import KNOWN_BUGS
from gauntlet.harness.plan import Plan
from google.protobuf.message import Message
from porcupine.history import Operation


def affecting(versions: Iterable[str]) -> list[KnownBug]:
    """Returns the known bugs that at least one of the versions has."""
    there = list(versions)
    return [bug for bug in KNOWN_BUGS if any(map(bug.affects, there))]


def meets(bugs: Iterable[KnownBug]) -> Callable[[str, Message, str], bool]:
    """Returns a predicate for whether a request would crash or corrupt a cluster that has these bugs.

    The predicate takes the RPC, the request and the user, which is "" without a login.
    """
    every = [bug.asks for bug in bugs if bug.asks is not None and not bug.of_users]
    of_users = [bug.asks for bug in bugs if bug.asks is not None]

    def meets_one(rpc: str, request: Message, user: str) -> bool:
        return any(asks(rpc, request) for asks in (every if user in ("", "root") else of_users))

    return meets_one


def avoided(plan: Plan, versions: Iterable[str]) -> list[KnownBug]:
    """Returns the known bugs of these versions that the run avoids by not sending the requests that trigger
    them.
    """
    spoiling = (bug for bug in affecting(versions) if bug.asks is not None)
    if plan.confined:  # the user may do everything that the guard admits, and nothing may harm the cluster
        return [bug for bug in spoiling if not bug.of_users]
    return [bug for bug in spoiling if not plan.strict or bug.reference in plan.avoid]


def avoided_by_disks(plan: Plan, versions: Iterable[str]) -> list[str]:
    """Returns the references of the known bugs in these versions that disk faults must avoid triggering.

    These are the bugs that no request triggers, and after which the rest of a run would prove nothing. A
    strict plan avoids none.
    """
    if plan.strict:
        return []
    return [bug.reference for bug in affecting(versions) if bug.spoils and bug.asks is None]


def failing(case: str, versions: Iterable[str]) -> KnownBug | None:
    """Returns the known bug because of which one of the versions fails the conformance case, or None."""
    return next((bug for bug in affecting(versions) if case in bug.cases), None)


def recognise(
    bugs: Sequence[KnownBug],
    run: Run | None = None,
    cuts: Sequence[tuple[str, int]] = (),
    renames: Sequence[tuple[str, int]] = (),
    lives: Lives | None = None,
) -> Known:
    """Returns a function that tells whether a violation in `run` is due to one of the tolerated known `bugs`.

    The function, which is meant for `Run.known`, returns the bug's reference or None. The other arguments are
    evidence. `cuts` has (member, ns) for each bit flip after which a member truncated its write-ahead log,
    and `renames` for each power loss after which it started on its database from before a snapshot. `lives`
    summarizes the members' logs.
    """
    history, logged = run or Run(), lives or Lives()
    suppressing = [bug for bug in bugs if not bug.counts]

    def name(finding: Finding, operations: Sequence[Operation]) -> str | None:
        occasion = Occasion(finding, operations, history, cuts, renames, logged)
        return next((bug.reference for bug in suppressing if bug.explains(occasion)), None)

    return name
