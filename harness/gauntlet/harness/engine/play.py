"""Carries out a run on one cluster: connects, runs the load under a nemesis, and makes the final checks.

A request to stop ends the current step. Clients are cancelled, their operations are recorded as they are, and
faults are healed. An unexpected exception has the same effect, and is also recorded and raised again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing, contextmanager

from gauntlet.harness.engine.exception_summary import spares_the_history
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.nemesis.base import Nemesis
from gauntlet.harness.engine.nemesis.episodes import Episodes
from gauntlet.harness.engine.nemesis.scheduled import Scheduled
from gauntlet.harness.engine.nemesis.scripted import Script, Scripted
from gauntlet.harness.engine.planning.nemesis_choice import NemesisKind
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.progress import Stop, Stopped
from gauntlet.harness.engine.recording.cluster_journal import Journal
from gauntlet.harness.engine.recording.run_directory import disk_is_full
from gauntlet.harness.engine.steps.connect import MembersDiffer, connect
from gauntlet.harness.engine.steps.final_checks import FinalChecks
from gauntlet.harness.engine.steps.load_under_faults import LoadUnderFaults
from gauntlet.harness.records.rundir import COMPLETE, INTERRUPTED


async def play(
    run: PreparedRun,
    journal: Journal,
    stop: Stop,
    enough: asyncio.Event,
    script: Script | None = None,
    after_load: Callable[[], None] | None = None,
) -> None:
    """Carries out a run on its started cluster: connects, runs load and faults, and makes the final checks.

    If it is asked to stop, it heals all faults, saves the records and raises Stopped. `enough` ends the load
    of a long run early. `script` directs a scripted run. In a run without epochs, `after_load` is called once
    a checkpoint has saved the whole load.
    """
    with closing(journal.epochs) as epochs:
        try:
            async with AsyncExitStack() as stack:
                stack.callback(journal.close)
                live = await connect(run, journal, stop, stack)
                stack.enter_context(_noting_an_error(journal))
                nemesis = _nemesis_of(live, script)
                await LoadUnderFaults(live, nemesis, enough).run()
                if after_load and not epochs.count:
                    live.recorder.now_and_then()
                    after_load()
                await FinalChecks(live, nemesis).run()
        except MembersDiffer:
            pass
        except Stopped, asyncio.CancelledError:
            epochs.seal_all(INTERRUPTED)
            raise
        except Exception as error:
            if journal.members.error and not disk_is_full(error):
                epochs.seal_all(INTERRUPTED)
            raise
        epochs.seal_all(COMPLETE)


@contextmanager
def _noting_an_error(journal: Journal) -> Iterator[None]:
    """Records an exception that ends the block, if the history up to it can be judged."""
    try:
        yield
    except Stopped:
        raise
    except Exception as error:
        if spares_the_history(error) and not disk_is_full(error):
            journal.note_error(error)
        else:
            journal.members.error = ""  # An earlier one would make the failed run look whole.
        raise


def _nemesis_of(live: LiveRun, script: Script | None) -> Nemesis:
    match live.run.nemesis.kind:
        case NemesisKind.SCHEDULE:
            return Scheduled(live)
        case NemesisKind.EPISODES:
            return Episodes(live)
        case NemesisKind.SCRIPT:
            assert script is not None
            return Scripted(live, script)
