"""The watch check: every guarantee by its name, for each watcher, among watchers, against the history.

With a history (what each revision did) every guarantee can be proven. Without one it works on what the
watchers say alone, and then says what is not proven: that no event was lost which nobody saw.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from gauntlet.checkers.etcd.calls import answer_of, effective
from gauntlet.checkers.guarantees import Known, Tally
from gauntlet.checkers.history import Run
from gauntlet.checkers.verdict import CheckResult
from gauntlet.checkers.watch.compare import compare
from gauntlet.checkers.watch.event_log import Compaction, Effects, EventLog
from gauntlet.checkers.watch.history import told_by
from gauntlet.checkers.watch.records import Watcher
from gauntlet.checkers.watch.single_watcher import GUARANTEES, Circumstances, SingleWatcher
from porcupine.gc_paused import gc_paused
from porcupine.history import Operation

NAME = "watch"


def judge_watchers(
    watchers: Sequence[Watcher],
    effects: Effects | None = None,
    *,
    complete: bool = False,
    last: int = -1,
    guessed: Sequence[int] = (),
    compactions: Sequence[Compaction] | None = None,
    faults: Sequence[Mapping[str, Any]] = (),
    not_proven: Mapping[str, str] | None = None,
    known: Known | None = None,
) -> CheckResult:
    """effects: what each revision did, None without a history. complete: it tells of every revision between
    its first and last, but for those `guessed`; last: that one, where there are no effects at all.
    compactions: all that clients asked for; None when nobody knows of them all."""
    tally = Tally(GUARANTEES, known)
    for guarantee, why in (not_proven or {}).items():
        tally.doubt(guarantee, why)
    from_negative = [watcher for watcher in watchers if watcher.request.from_negative]
    circumstances = Circumstances(compactions, effects is not None and complete, from_negative)
    events = 0
    with gc_paused():
        log = EventLog(effects, watchers, complete, last, guessed)
        for watcher in watchers:
            SingleWatcher(watcher, tally, circumstances).judge()
            events += sum(len(delivery.events) for delivery in watcher.deliveries)
        compare(watchers, log, tally, circumstances)
    details = {
        "watchers": len(watchers),
        "events": events,
        "revisions": len({event[0] for event in log.events}),
        "history_revisions": len(log.sure),
        "complete": log.complete,
        "revisions_not_known": len(guessed),
        "compactions": None if compactions is None else len(compactions),
    }
    subject = f"{events} events of {len(watchers)} watchers"
    nothing = None
    if not watchers:
        nothing = "no watch was recorded: there is nothing to check"
    elif not any(each.kind in ("events", "progress", "canceled") for w in watchers for each in w.deliveries):
        nothing = f"{len(watchers)} watchers were told nothing: there is nothing to check"
    return tally.result(NAME, subject, details, faults, nothing)


def check_watch(run: Run) -> CheckResult:
    """The run's watchers against its history, as far as that has a linearization."""
    if not run.watches:
        return judge_watchers(())
    told = told_by(run)
    result = judge_watchers(
        run.watches,
        told.effects,
        complete=told.effects is not None,
        last=told.last,
        guessed=told.guessed,
        compactions=told.compactions,
        faults=run.faults,
        not_proven={} if told.effects is not None else {"reliable": told.why},
        known=run.known,
    )
    if result.explanation is not None:
        _name_write(result.explanation, run.history)
    return result


def _name_write(explanation: dict[str, Any], operations: Sequence[Operation]) -> None:
    """Adds the answered write of the revision that the explanation is about."""
    revision = explanation["revision"]
    for operation in operations if revision is not None else ():
        answer = answer_of(operation)
        if operation.is_ok and effective(answer) and answer.revision == revision:
            explanation["operations"] = [*explanation["operations"], operation.id]
            return
