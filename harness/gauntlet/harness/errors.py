"""The exceptions for failures of the harness itself, as opposed to wrong behavior of a cluster."""

from __future__ import annotations

import errno
from collections.abc import Iterable, Mapping

from gauntlet.harness.text.redaction import redact

_COVERAGE_WARNING = "warning: GOCOVERDIR not set"  # from every build of etcd that counts coverage
_OF_THIS_MACHINE = (errno.EROFS, errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE, errno.ENOMEM)


class HarnessError(Exception):
    """Raised when the harness cannot do its work, so that there is no verdict.

    The message says why, in one line for people. `detail`: the end of a log, where one may help.
    """

    def __init__(self, message: str = "", detail: str = "") -> None:
        super().__init__(redact(message))
        self.detail = redact(detail)

    @property
    def telling(self) -> str:
        """The most informative line of `detail`.

        That is the last line of a log or a traceback, and otherwise the first, because a program that was
        called wrongly prints the error before its usage.
        """
        lines = [line.strip() for line in self.detail.splitlines()]
        lines = [line for line in lines if line and not line.startswith(_COVERAGE_WARNING)] or [""]
        return lines[-1] if lines[0].startswith(("{", "Traceback")) else lines[0]


class ScenarioError(HarnessError):
    """Raised when a step of a scenario fails, because a fault was refused or a wait timed out."""


class RunFailed(AssertionError):
    """Raised for an invalid or unknown verdict, with the reason first and then how to repeat the run."""

    why = ""
    """Only the reason for the failure: the error's message without the run's target, report and command to
    repeat it, if the message has those.
    """


def is_of_this_machine(error: BaseException) -> bool:
    """Returns whether Gauntlet lacks disk space, files or memory, for which a store must not be blamed."""
    return isinstance(error, OSError) and error.errno in _OF_THIS_MACHINE


def unknown(
    what: str, name: str, known: Iterable[str], listed_by: str = "", meant: Mapping[str, str] | None = None
) -> str:
    """Returns the error message for an unknown name: `unknown model 'regster': did you mean register?`

    `what` is the kind of thing, `listed_by` a command that lists the `known` names, and `meant` maps other
    tools' terms to the names to suggest. It imports `porcupine.names` lazily to do the work.
    """
    from porcupine import names

    return names.unknown(what, name, known, listed_by, meant)


def counted(number: int, noun: str) -> str:
    """Returns the number with the noun in singular or plural: `1 finding`, `2 findings`."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def printable(line: str) -> str:
    """Returns the line with control characters escaped. It imports `porcupine.escape` only if there are
    any.
    """
    if line.isprintable():
        return line
    from porcupine import escape

    return escape.printable(line)
