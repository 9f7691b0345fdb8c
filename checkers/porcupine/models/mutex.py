"""Mutual exclusion: a mutex, and a mutex that hands out fencing tokens.

Calls: ``("acquire",)`` and ``("release",)``. The holder is the client, so the models look at it. An
operation of unknown outcome may have taken or freed the lock. With fencing an acquire is answered by its
token, and each token is greater than every one before: a token that does not grow protects nothing.

``("locked",)`` is answered by whether anybody holds the lock, ``("holds",)`` by whether the client does.
"""

from __future__ import annotations

from collections.abc import Hashable

from porcupine.history import Operation
from porcupine.model import Model, Rejected

_QUESTIONS = (("locked",), ("holds",))


def _wrong_answer(holder: Hashable, operation: Operation) -> Rejected | None:
    """Returns why the response to a "locked" or "holds" query is wrong, or None if it is right."""
    expected = holder != () if operation.call == ("locked",) else holder == (operation.client,)
    if operation.is_unknown or operation.response == expected:
        return None
    return Rejected(
        "the mutex is free" if holder == () else "the mutex is held", expected, operation.response
    )


class Mutex(Model[Hashable]):
    """A model of a mutex. The state is ``(client,)`` while it is held, and ``()`` while it is free.

    The tuple keeps any client name distinct from the free state.
    """

    name = "mutex"
    about = "A lock that one client holds at a time."
    uses_client = True

    def init(self) -> Hashable:
        return ()

    def step(self, state: Hashable, operation: Operation) -> Hashable | Rejected:
        match operation.call:
            case ("acquire",):
                if state == ():
                    return (operation.client,)
                return Rejected("the mutex is held already", "free", state)
            case ("release",):
                if state == (operation.client,):
                    return ()
                return Rejected("only the holder can release", state, (operation.client,))
            case call if call in _QUESTIONS:
                return _wrong_answer(state, operation) or state
        raise ValueError(f"not an operation of a mutex: {operation.call!r}")

    def is_read(self, operation: Operation) -> bool:
        return operation.call in _QUESTIONS


FencedState = tuple[Hashable, int, int]


class FencedMutex(Model[FencedState]):
    """A model of a mutex whose acquires return strictly increasing fencing tokens.

    The state is (holder or (), greatest token seen, number of acquires with an unknown token since then).
    """

    name = "fenced-mutex"
    about = "A lock that hands out a greater token to each new holder."
    uses_client = True

    def init(self) -> FencedState:
        return ((), 0, 0)

    def step(self, state: FencedState, operation: Operation) -> FencedState | Rejected:
        holder, greatest, unseen = state
        match operation.call:
            case ("acquire",):
                if holder != ():
                    return Rejected("the mutex is held already", "free", holder)
                if operation.is_unknown:
                    return ((operation.client,), greatest, unseen + 1)
                token = operation.response
                if not isinstance(token, int) or token <= greatest + unseen:
                    return Rejected("the fencing token did not grow", f"more than {greatest + unseen}", token)
                return ((operation.client,), token, 0)
            case ("release",):
                if holder != (operation.client,):
                    return Rejected("only the holder can release", holder, (operation.client,))
                return ((), greatest, unseen)
            case call if call in _QUESTIONS:
                return _wrong_answer(holder, operation) or state
        raise ValueError(f"not an operation of a mutex with fencing: {operation.call!r}")

    def is_read(self, operation: Operation) -> bool:
        return operation.call in _QUESTIONS

    def sequence(self, operation: Operation) -> int | None:
        is_acquire = operation.call == ("acquire",) and operation.is_ok
        return operation.response if is_acquire and isinstance(operation.response, int) else None
