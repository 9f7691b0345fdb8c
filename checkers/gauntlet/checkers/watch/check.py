"""The watch check: judges each watcher by itself, against the other watchers and against the history.

With a history, which says what each revision changed, every guarantee can be proven. Without one, the check
uses only what the watchers received, and reports as not proven that no event was lost that no watcher saw.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from gauntlet.checkers.check import checker
from gauntlet.checkers.etcd.calls import answer_of, effective
from gauntlet.checkers.etcd.watches import Event, Watcher
from gauntlet.checkers.guarantees import Guarantee, Tally
from gauntlet.checkers.run import UNLIMITED, Run
from gauntlet.checkers.verdict import CheckResult, Explanation
from gauntlet.checkers.watch.compare import compare
from gauntlet.checkers.watch.event_log import Compaction, Effects, EventLog
from gauntlet.checkers.watch.evidence import BeganBy, Context
from gauntlet.checkers.watch.history import told_by
from gauntlet.checkers.watch.single_watcher import SingleWatcher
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
    tally: Tally | None = None,
    began_by: BeganBy | None = None,
    inherited: Sequence[Event] = (),
    until: int = UNLIMITED,
) -> CheckResult:
    """Checks what the watchers received against etcd's watch guarantees.

    `effects` says what each revision changed, and is None without a history. `complete` means that it covers
    every revision between its first and last, except the `guessed` ones. `last` is the last known revision,
    used if there are no effects at all. `compactions` are all that clients requested, or None if they are not
    all known.

    `not_proven` maps guarantees that cannot be proven to the reason. `began_by` says whether a revision's
    write had begun by a given time. For one part of a long run, `inherited` has each key's last event before
    that part, and `until` is its last revision.
    """
    tally = tally or Tally(GUARANTEES)
    for guarantee, why in (not_proven or {}).items():
        tally.doubt(guarantee, why)
    context = Context(watchers, compactions, effects is not None and complete, began_by)
    events = 0
    with gc_paused():
        log = EventLog(effects, watchers, complete, last, guessed, inherited, until)
        for watcher in watchers:
            SingleWatcher(watcher, tally, context).judge()
            events += sum(len(delivery.events) for delivery in watcher.deliveries)
        compare(watchers, log, tally, context)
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
        nothing = f"{len(watchers)} watchers received nothing: there is nothing to check"
    return tally.result(NAME, subject, details, faults, nothing)


@checker(
    NAME,
    "Watchers receive every event once, in order, and resume without a gap.",
    filter="events match the watch's key range and filters",
    ordered=Guarantee("events come in the order of their revisions", "events are ordered by revision"),
    unique=Guarantee("each event comes once", "an event will never appear on a watch twice"),
    atomic=Guarantee(
        "the events of one revision come together",
        "a list of events is guaranteed to encompass complete revisions",
    ),
    bookmarkable=Guarantee(
        "no event arrives after a progress notification that covers it",
        "all events up to a revision have been already delivered",
    ),
    resumable=Guarantee(
        "a watch with a start revision gets every event from that revision on, and no older one",
        "A broken watch can be resumed by establishing a new watch",
    ),
    reliable=Guarantee(
        "no event is left out", "a sequence of events will never drop any subsequence of events"
    ),
    is_create="an event says whether it created its key",
    prev_kv="an event has the previous value, if that was asked for",
    compacted="a watch is cancelled as compacted if, and only if, it needs compacted events",
    ended="a watch receives nothing after it has ended",
    content="each event matches the change that the store made",
    agreement="watchers receive the same events, even for changes that the history does not show",
)
def check_watch(run: Run, tally: Tally) -> CheckResult:
    """Checks the run's watchers, and compares their events with the history if that is linearizable."""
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
        tally=tally,
        began_by=told.began_by,
        inherited=told.inherited,
        until=run.end_revision,
    )
    if result.explanation is not None:
        _name_write(result.explanation, run.history)
    return result


def _name_write(explanation: Explanation, operations: Sequence[Operation]) -> None:
    """Adds to the explanation's operations the acknowledged write that created its revision, if any."""
    revision = explanation["revision"]
    for operation in operations if revision is not None else ():
        answer = answer_of(operation)
        if operation.is_ok and effective(answer) and answer.revision == revision:
            explanation["operations"] = [*explanation["operations"], operation.id]
            return


GUARANTEES = tuple(check_watch.guarantees)
