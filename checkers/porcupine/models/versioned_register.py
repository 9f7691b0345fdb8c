"""A compare-and-swap register that counts its writes, like a key of etcd.

Calls: ``("read",)`` answered by (version, value); ``("write", value)`` and ``("cas", expected, value)``
answered by the new version. None stands for a version that was not reported. A swap that did not happen is a
failed operation, or is answered by False if it found another value. ``("exists",)`` is as for `Register`.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

from porcupine.history import Operation
from porcupine.model import Model, Rejected

State = tuple[int, Hashable]


class VersionedRegister(Model[State]):
    name = "versioned-register"
    about = "A compare-and-swap register whose version grows by one with each write."

    def init(self) -> State:
        return (0, None)

    def step(self, state: State, operation: Operation) -> State | Rejected:
        version, held = state
        response: Any = operation.response
        match operation.call:
            case ("read",):
                if operation.is_unknown or response in (state, (None, held)):
                    return state
                return Rejected("the register holds another version or value", state, response)
            case ("exists",):
                if operation.is_unknown or response == (held is not None):
                    return state
                return Rejected("the register's existence is the other way round", held is not None, response)
            case ("cas", expected, _) if response is False:
                if expected != held:
                    return state
                return Rejected("it refused to swap, but the register holds the expected value", True, False)
            case ("cas", expected, _) if expected != held:
                return Rejected("it swapped, but the register holds another value", expected, held)
            case ("write", value) | ("cas", _, value):
                if operation.is_unknown or response in (None, version + 1):
                    return (version + 1, value)
                return Rejected("the version did not grow by one", version + 1, response)
        raise ValueError(f"not an operation of a register: {operation.call!r}")

    def is_read(self, operation: Operation) -> bool:
        match operation.call:
            case ("cas", _, _):
                return operation.response is False
        return operation.call in (("read",), ("exists",))

    def identity(self, operation: Operation) -> Hashable:
        return super().identity(operation), operation.response is False  # in Python, False equals version 0

    def sequence(self, operation: Operation) -> int | None:
        version = operation.response
        return version if operation.is_ok and type(version) is int else None
