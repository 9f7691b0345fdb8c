"""A linearizability checker for any system: give it a history and a model, get a verdict and the reason.

See `porcupine.model` for how to write a model, and an example to copy.

It searches for an order of the operations. Separate code confirms its results: `porcupine.verify` replays an
order that was found, and `porcupine.exhaustive` tries every order of a shrunk violation.
"""

from __future__ import annotations

from porcupine.checking import Part, Result, check
from porcupine.explain import Explanation
from porcupine.history import History, HistoryError, Operation, Outcome
from porcupine.kernel import Kernel, KernelError
from porcupine.model import ANYTHING, NOTHING, LastWriter, Model, OneOf, Rejected, Shortcut
from porcupine.problem import Reductions
from porcupine.search import Budget, Stats, Verdict
from porcupine.verify import CertificateError, verify

__version__ = "0.6.0"  # of porcupine-py and of etcd-gauntlet: both builds read it here

__all__ = [
    "ANYTHING",
    "NOTHING",
    "Budget",
    "CertificateError",
    "Explanation",
    "History",
    "HistoryError",
    "Kernel",
    "KernelError",
    "LastWriter",
    "Model",
    "OneOf",
    "Operation",
    "Outcome",
    "Part",
    "Reductions",
    "Rejected",
    "Result",
    "Shortcut",
    "Stats",
    "Verdict",
    "check",
    "verify",
]
