"""Jepsen's log of a compare-and-swap register, as `jepsen.util` prints it::

    INFO  jepsen.util - 3	:invoke	:cas	[0 3]
    INFO  jepsen.util - 3	:fail	:cas	[0 3]

Lines of other loggers are passed over. Read with the model `CasRegister`; `porcupine.formats.jepsen` has the
rules.
"""

from __future__ import annotations

from collections.abc import Iterable

from porcupine.formats.failures import observe
from porcupine.formats.jepsen import exchanges_of, history_of, logged
from porcupine.history import History


def read(lines: Iterable[str]) -> History:
    """Parses a Jepsen log of a CAS register into a history. Raises HistoryError naming a malformed line."""
    exchanges = exchanges_of(logged(lines))
    return observe(history_of(exchanges, "cas-register"), exchanges, "cas-register")[0]
