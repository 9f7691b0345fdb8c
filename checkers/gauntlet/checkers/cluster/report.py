"""Helpers with which the `cluster` check describes a response and reports a violation."""

from __future__ import annotations

from gauntlet.checkers.guarantees import Tally, seconds
from gauntlet.checkers.run import error_of
from porcupine.history import Operation


def error_text(operation: Operation) -> str:
    return str(error_of(operation).get("message"))


def returned_at(operation: Operation) -> int:
    return operation.return_time_ns or operation.call_time_ns


def who(operation: Operation) -> str:
    door = " through its JSON gateway" if operation.tags.get("gateway") else ""
    return f"{operation.tags.get('member', 'a member')}{door} at {seconds(operation.call_time_ns)}"


def fail(
    tally: Tally, guarantee: str, label: str, text: str, *operations: Operation, evidence: object = None
) -> None:
    tally.accuse(guarantee, label, f"{text}.", *operations, evidence=evidence)
