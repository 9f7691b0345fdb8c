"""Declares checks: built-in ones with the decorator `checker`, and a user's own as subclasses of `Check`.

    class Small(Check):
        "No value that is read is longer than a kilobyte."

        promises = ("size",)

        def judge(self, run, tally):
            for operation, _call, answer in run.answered(Range):
                for kv in answer.kvs:
                    tally.saw("size")
                    if len(kv.value) > 1024:
                        tally.accuse("size", "long value", f"{kv.key!r} is too long.", operation)

`gauntlet run --check module:Small` applies this check to a new run, and
`gauntlet check DIR --model module:Small` to a finished one. `gauntlet.checkers.history` describes what a run
holds, and `gauntlet.checkers.guarantees` how a check's observations become a verdict.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import wraps
from typing import ClassVar, Concatenate, cast

from gauntlet.checkers.guarantees import Guarantee, Tally
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult
from porcupine.subclasses import as_meant

GROUP = "gauntlet.checks"  # of entry points
STRICT = "etcd ensures durability and strict serializability for all KV api calls"

Judge = Callable[Concatenate[Run, Tally, ...], CheckResult]


@dataclass(frozen=True, slots=True)
class Checker:
    """A check with its name and guarantees. Call it with a run to get the check's result.

    `about` says in a sentence what a valid verdict means, and `quote` gives etcd's own words for that.
    `module` is the module that defines a user's check.
    """

    name: str
    about: str
    guarantees: Mapping[str, Guarantee]
    body: Judge
    quote: str = ""
    module: str = ""
    by_epochs: bool = False

    def __call__(self, run: Run, *options: object, **named: object) -> CheckResult:
        """Runs the check on `run` and returns its result, taking the known bugs of the run's cluster into
        account.
        """
        tally = Tally(tuple(self.guarantees), run.known, refine=run.refine)
        return tally.with_known_bugs(self.body(run, tally, *options, **named), run.faults)

    judge = __call__

    def given(self, *options: object) -> Checker:
        """Returns a copy of the check with `options` bound as its extra arguments."""
        return replace(self, body=wraps(self.body)(lambda run, tally: self.body(run, tally, *options)))

    def guarantee(self, name: str) -> Guarantee:
        """Returns the guarantee called `name`, or the whole check's guarantee if there is none of that
        name.
        """
        return self.guarantees.get(name) or Guarantee(self.about, self.quote)


def checker(
    name: str, about: str, quote: str = "", /, **guarantees: str | Guarantee
) -> Callable[[Judge], Checker]:
    """Returns a decorator that turns a function which judges a run's history into a named check.

    `about` says what a valid verdict means, and `quote` gives etcd's own words for that. `guarantees` are the
    properties that it checks, in the order to show them. The manual lists them.
    """
    named = {key: Guarantee(each) if isinstance(each, str) else each for key, each in guarantees.items()}
    return lambda body: Checker(name, about, named, body, quote)


class Check(ABC):
    """The base class of your own checks.

    A subclass's docstring should say in one sentence what a valid verdict means.
    """

    promises: ClassVar[tuple[str, ...]]
    """The names of the guarantees that the check judges. Each is reported separately."""
    by_epochs: ClassVar[bool] = False
    """Whether the check can judge each epoch of a long run by itself.

    If not, the run is checked as a whole, as far as memory allows.
    """

    @abstractmethod
    def judge(self, run: Run, tally: Tally) -> None:
        """Examines `run`, without changing it, and records the outcome in `tally`.

        Call `tally.saw` for each observation, `tally.accuse` for a violated promise, and `tally.doubt` for
        what the run cannot prove.
        """

    @classmethod
    def about(cls) -> str:
        """Returns the first paragraph of the check's docstring on one line, or the class's name if it has
        none.
        """
        return " ".join((cls.__doc__ or cls.__name__).split("\n\n")[0].split())


def of_class(name: str, kind: type[Check]) -> Checker:
    def body(run: Run, tally: Tally) -> CheckResult:
        if isinstance(cast(object, kind.promises), str):
            raise TypeError(f'promises is a text; write ("{kind.promises}",)')
        tally.names = kind.promises
        if cast(Callable[..., object], kind().judge)(run, tally) is not None:
            raise TypeError("judge returned something; report violations with tally.accuse")
        if strange := {*tally.checked, *tally.excused} - set(kind.promises):
            raise ValueError(f"{strange.pop()!r} is none of its promises")
        result = tally.result(name, f"looked {sum(tally.checked.values())} times", {}, run.faults)
        if result.explanation is not None:  # only its author knows what the rule is about
            result.explanation["headline"] = result.explanation["text"].removesuffix(".")
        return result

    return Checker(name, kind.about(), {}, body, module=kind.__module__, by_epochs=as_meant(kind).by_epochs)
