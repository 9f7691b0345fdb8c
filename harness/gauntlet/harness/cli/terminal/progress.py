"""Shows a run's progress until its verdict: as a live display on a terminal, and as plain lines elsewhere.

The display says what the run is waiting for, and for how long. It is drawn by a thread of its own, so that it
also updates while modules are loaded and while the history is checked.
"""

from __future__ import annotations

import shlex
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Self

from gauntlet.harness.cli.text_layout import near
from gauntlet.harness.engine.progress import Observer, View
from gauntlet.harness.errors import printable
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.text.redaction import redact
from gauntlet.harness.text.target_names import for_people
from rich.console import Console, Group
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

LOOK_EVERY = 0.2  # seconds between two looks at the run
PLAIN_EVERY = 5.0  # seconds between two lines where there is no terminal, with -v
QUIET_EVERY = 60.0  # the same without: CI services end a job that stays silent
_RATE_OVER = 2.0  # seconds that the shown rate is an average of
SHOW_CURSOR = "\x1b[?25h"


def make_display(console: Console, plan: Plan, verbose: bool = False) -> Display:
    """Returns a live progress display if the console is a terminal, else one that prints plain lines."""
    display = (LiveDisplay if console.is_terminal else PlainDisplay)(console, plan)
    display.verbose = verbose
    return display


class Rate:
    """A moving average of the operations per second."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, int]] = deque()

    def of(self, total: int) -> float:
        now = time.monotonic()
        self._samples.append((now, total))
        while len(self._samples) > 2 and now - self._samples[0][0] > _RATE_OVER:
            self._samples.popleft()
        begin, before = self._samples[0]
        return (total - before) / (now - begin) if now > begin else 0.0


class Display(Observer):
    """The base class of a run's progress displays: a context manager that redraws from a background
    thread.
    """

    impatient = True

    def __init__(self, console: Console, plan: Plan) -> None:
        self.console = console
        self.view = View(plan, Path(), "loading")
        self.rate = Rate()
        self.also: Callable[[View], None] = lambda _view: None  # is given every look at the run
        self._begun = self._since = time.monotonic()
        self._lock = threading.Lock()
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._draw, name="display", daemon=True)

    def __enter__(self) -> Self:
        self.say(title(self.view.plan.redacted()))
        self.phase(self.view)
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._over.set()
        self._thread.join()

    def _draw(self) -> None:
        while not self._over.wait(LOOK_EVERY):
            with self._lock:
                self.draw()
                self.also(self.view)

    def draw(self, news: bool = False) -> None:
        """Shows the run's current state. `news` is true if a new phase has just begun."""
        raise NotImplementedError

    def begin(self, view: View) -> None:
        self.view = view

    def phase(self, view: View) -> None:
        with self._lock:
            self._since = time.monotonic()
            self.draw(news=True)
            self.also(self.view)

    def wait_for(self, what: str) -> None:
        """Shows `what` as the current phase, for work that needs no cluster, such as checking the history."""
        self.view.phase = what
        self.phase(self.view)

    def announce(self, message: str) -> None:
        with suppress(BrokenPipeError):
            for line in message.split("\n"):  # one has a command, so none is wrapped
                self.console.print(printable(line), markup=False, highlight=False, soft_wrap=True)

    def standing(self, variables: Mapping[str, str]) -> None:
        self.announce("the cluster is up; press Ctrl-C for the verdict")
        for name, value in variables.items():
            if self.view.plan.spec.features.managed or name != "ETCDCTL_PASSWORD":  # else it is the user's
                self.announce(f"export {name}={shlex.quote(value)}")

    def say(self, message: str) -> None:
        with suppress(BrokenPipeError):  # nobody reads any more; the run goes on
            self.console.print(
                printable(redact(message)),
                markup=False,
                highlight=False,
                soft_wrap=not self.console.is_terminal,
            )

    @property
    def elapsed(self) -> float:
        """Seconds since the display began."""
        return time.monotonic() - self._begun

    @property
    def waited(self) -> float:
        """Seconds since the phase began."""
        return time.monotonic() - self._since

    @property
    def in_the_way(self) -> str:
        """A phrase that names the members that do not serve yet, such as "waiting for m1", or ""."""
        names = self.view.waiting()
        return f"waiting for {', '.join(names)}" if names else ""


class PlainDisplay(Display):
    """A progress display that prints a line a minute. If `verbose`, it prints one per phase and every few
    seconds.
    """

    def __init__(self, console: Console, plan: Plan) -> None:
        super().__init__(console, plan)
        self._last = 0.0
        self._unannounced: RunDirectory | None = None

    def begin(self, view: View) -> None:
        super().begin(view)
        self._unannounced = RunDirectory(view.directory)

    def phase(self, view: View) -> None:
        """Also names the run's directory, once that will stay: a run that never begins removes it."""
        if self._unannounced and (view.plan.keep_data or self._unannounced.has_begun):
            self.say(f"run directory: {near(self._unannounced.path)}")
            self._unannounced = None
        super().phase(view)

    def draw(self, news: bool = False) -> None:
        due = self.elapsed - self._last >= (PLAIN_EVERY if self.verbose else QUIET_EVERY)
        if not (due or (news and self.verbose)):
            return
        self._last = self.elapsed
        view = self.view
        waited = f" for {self.waited:.0f} s" if self.waited >= 1 else ""
        said = [f"{view.phase}{waited}", self.in_the_way]
        if view.loading:
            said = [
                f"{view.phase}, {time_left(view)}",
                counts(view),
                f"{self.rate.of(view.counts.total):.0f}/s",
                f"leader {view.leader() or 'none'}",
                f"faults {', '.join(view.active()) or 'none'}",
            ]
        self.say(f"{self.elapsed:6.1f} s  {'; '.join(filter(None, said))}")


class LiveDisplay(Display):
    """A progress display for a terminal: one block of lines that is redrawn in place."""

    def __init__(self, console: Console, plan: Plan) -> None:
        super().__init__(console, plan)
        self._live = Live(console=console, auto_refresh=False, transient=True)

    def __enter__(self) -> Self:
        self._live.start()
        return super().__enter__()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        super().__exit__(kind, error, trace)
        self._live.stop()

    def draw(self, news: bool = False) -> None:
        self._live.update(self.render(), refresh=True)

    def render(self) -> Group:
        view = self.view
        head = Table.grid(padding=(0, 2))
        if not view.loading:
            head.add_row(Text(view.phase, style="bold"), f"{self.waited:.0f} s", Text(self.in_the_way))
            return Group(head)
        duration = view.plan.duration
        bar = ProgressBar(duration, min(view.elapsed, duration), width=max(10, self.console.width // 2 - 10))
        head.add_row(Text(view.phase, style="bold"), "" if view.plan.unlimited else bar, time_left(view))
        body = Table.grid(padding=(0, 2))
        body.add_row("all calls", Text(f"{counts(view)}, {self.rate.of(view.counts.total):.0f}/s"))
        body.add_row("leader", Text(view.leader() or "none"))
        active = view.active()
        body.add_row("faults", Text(", ".join(active) or "none", style="red" if active else ""))
        return Group(head, body)


def title(plan: Plan) -> str:
    members = f"{plan.nodes} member{'s' if plan.nodes > 1 else ''}"
    target = for_people(plan.target)
    cluster = target if plan.why_unused("nodes") else f"{target}, {members}"
    if plan.mutant:
        cluster += f", mutant {plan.mutant}"
    if plan.scripted:
        return f"a scenario on {cluster}; seed {plan.seed}"
    return f"{plan.load} on {cluster}; faults {plan.phases or plan.faults}; seed {plan.seed}"


def time_left(view: View) -> str:
    if view.plan.unlimited and not view.plan.until:
        return "until Ctrl-C" if view.plan.standing else "until the command exits"
    return f"{view.left:.0f} s left"


def counts(view: View) -> str:
    outcomes = view.counts.outcomes
    return ", ".join(f"{outcomes[outcome]:,} {outcome}" for outcome in ("ok", "failed", "unknown"))


def restored(console: Console) -> str:
    """Returns the text that restores the terminal's cursor if the display is interrupted, or "" for no
    terminal.
    """
    return f"{SHOW_CURSOR}\n" if console.is_terminal else ""
