"""A model of a register with compare-and-swap.

Its calls are those of `Register`, and ``("cas", expected, value)``, which returns True (swapped) or False. An
indeterminate compare-and-swap can have had an effect only while the register held the expected value.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import replace

from porcupine.history import Operation
from porcupine.model import ANYTHING, NOTHING, Rejected
from porcupine.models.register import Register


class CasRegister(Register):
    name = "cas-register"
    about = "A register that can also swap its value if it holds an expected one."

    # Each method repeats the register's common cases: the search calls them very often.

    def step(self, state: Hashable, operation: Operation) -> Hashable | Rejected:
        match operation.call:
            case ("read",):
                if operation.response == state or operation.is_unknown:
                    return state
                return Rejected("the register holds another value", state, operation.response)
            case ("write", value):
                written: Hashable = value
                return written
            case ("cas", expected, value):
                if state == expected:
                    swapped: Hashable = value
                    if operation.response or operation.is_unknown:
                        return swapped
                    reason = "it refused to swap, but the register holds the expected value"
                    return Rejected(reason, True, False)
                if operation.response or operation.is_unknown:
                    return Rejected("it swapped, but the register holds another value", expected, state)
                return state
        return super().step(state, operation)

    def writes(self, operation: Operation) -> Hashable:
        match operation.call:
            case ("cas", _, value) if operation.response or operation.is_unknown:
                swapped: Hashable = value
                return swapped
            case ("write", value):
                written: Hashable = value
                return written
        return NOTHING

    def reads(self, operation: Operation) -> Hashable:
        match operation.call:
            case ("cas", expected, _):
                wanted: Hashable = expected
                return wanted if operation.response or operation.is_unknown else ANYTHING
            case ("read",) if operation.is_ok:
                return operation.response
            case ("exists",) if operation.is_ok:
                return ANYTHING
        return NOTHING

    def is_read(self, operation: Operation) -> bool:
        match operation.call:
            case ("cas", _, _):
                return not operation.response and operation.is_ok
            case ("read" | "exists",):
                return True
        return False

    def weaker(self, operation: Operation) -> Operation | None:
        match operation.call:
            case ("cas", _, value) if operation.response:
                return replace(operation, call=("write", value), response=None)
        return None
