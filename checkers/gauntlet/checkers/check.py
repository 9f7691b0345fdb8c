"""A check of anybody's own.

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
from collections.abc import Callable
from typing import ClassVar, cast

from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.history import Run
from gauntlet.checkers.verdict import CheckResult
from porcupine.names import where
from porcupine.search import Verdict

FAILED = "failed"  # in the details of a check that could not go on: why


class Check(ABC):
    """Subclasses have a sentence for a docstring: what a valid verdict means."""

    promises: ClassVar[tuple[str, ...]]
    """Their names; each is reported by itself."""

    @abstractmethod
    def judge(self, run: Run, tally: Tally) -> None:
        """Tells the tally what it saw (`saw`), what broke a promise (`accuse`), and what nothing proves
        (`doubt`). It changes nothing of the run."""

    @classmethod
    def about(cls) -> str:
        """The first sentence of its docstring."""
        return " ".join((cls.__doc__ or cls.__name__).split("\n\n")[0].split())


def judged(name: str, kind: type[Check], run: Run) -> CheckResult:
    """An error in the check is its result, in a line: what other checks say is not lost by it."""
    try:
        if isinstance(cast(object, kind.promises), str):
            raise TypeError(f'promises is a text; write ("{kind.promises}",)')
        tally = Tally(kind.promises)
        if cast(Callable[..., object], kind().judge)(run, tally) is not None:
            raise TypeError("judge returned something; what is wrong is told by tally.accuse")
        strange = tally.checked.keys() - set(kind.promises)
        if strange:
            raise ValueError(f"{strange.pop()!r} is none of its promises")
    except Exception as error:
        why = f"{type(error).__name__}: {error}{where(error, kind.__module__)}"
        return CheckResult(name, Verdict.UNKNOWN, f"the check failed: {why}", {FAILED: why})
    result = tally.result(name, f"looked {sum(tally.checked.values())} times", {}, run.faults)
    if result.explanation is not None:  # only its author knows what the rule is about
        result.explanation["headline"] = result.explanation["text"].removesuffix(".")
    return result
