"""How a check is declared: a built-in one by `checker`, anybody's own as a class.

    class Small(Check):
        "No value that is read is longer than a kilobyte."

        promises = ("size",)

        def judge(self, run, tally):
            for operation, _call, answer in run.answered(Range):
                for kv in answer.kvs:
                    tally.saw("size")
                    if len(kv.value) > 1024:
                        tally.accuse("size", "long value", f"{kv.key!r} is too long.", operation)

`gauntlet run --check module:Small` judges a run by it, `gauntlet check DIR --model module:Small` one that is
over. `gauntlet.checkers.history` says what a run holds, `gauntlet.checkers.guarantees` what follows from
what a check saw.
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
    """`about`: what a valid verdict means, in a sentence; `quote`: etcd's words for that. `module`: where a
    user's check is written."""

    name: str
    about: str
    guarantees: Mapping[str, Guarantee]
    body: Judge
    quote: str = ""
    module: str = ""
    by_epochs: bool = False

    def __call__(self, run: Run, *options: object, **named: object) -> CheckResult:
        """Every check gets a tally that knows the bugs of the run's cluster."""
        tally = Tally(tuple(self.guarantees), run.known, refine=run.refine)
        return tally.with_known_bugs(self.body(run, tally, *options, **named), run.faults)

    judge = __call__

    def given(self, *options: object) -> Checker:
        """The check with the arguments that it takes beside the run."""
        return replace(self, body=wraps(self.body)(lambda run, tally: self.body(run, tally, *options)))

    def guarantee(self, name: str) -> Guarantee:
        """That of the whole check where the name has none of its own."""
        return self.guarantees.get(name) or Guarantee(self.about, self.quote)


def checker(
    name: str, about: str, quote: str = "", /, **guarantees: str | Guarantee
) -> Callable[[Judge], Checker]:
    """Declares a check with its guarantees, in the order to show them. The manual lists them."""
    named = {key: Guarantee(each) if isinstance(each, str) else each for key, each in guarantees.items()}
    return lambda body: Checker(name, about, named, body, quote)


class Check(ABC):
    """The base class of your own checks.

    Subclasses have a sentence for a docstring: what a valid verdict means.
    """

    promises: ClassVar[tuple[str, ...]]
    """Their names; each is reported by itself."""
    by_epochs: ClassVar[bool] = False
    """Can it judge each epoch of a long run by itself? Else the run is checked as a whole, as far as memory
    allows."""

    @abstractmethod
    def judge(self, run: Run, tally: Tally) -> None:
        """Tells the tally what it saw (`saw`), what broke a promise (`accuse`), and what nothing proves
        (`doubt`). It changes nothing of the run."""

    @classmethod
    def about(cls) -> str:
        """The first sentence of its docstring."""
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
