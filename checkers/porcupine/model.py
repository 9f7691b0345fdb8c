"""The model interface, which specifies for the checker how a system should behave.

A model is the system as it would be if it ran one operation at a time. Only two methods are required::

    from porcupine import History, Model, Operation, Rejected, check

    class Counter(Model[int]):
        name = "counter"

        def init(self) -> int:                     # the state before the first operation
            return 0

        def step(self, state: int, operation: Operation) -> int | Rejected:
            match operation.call:
                case ("add", int(amount)):
                    return state + amount          # the state after it
                case ("get",):
                    if operation.is_unknown or operation.response == state:
                        return state               # reading changes nothing
                    return Rejected("the counter holds another number", state, operation.response)
            raise ValueError(f"not an operation of a counter: {operation.call!r}")

    history = History([
        Operation(client=1, call=("add", 1), call_time_ns=0, return_time_ns=10),
        Operation(client=2, call=("get",), call_time_ns=20, return_time_ns=30, response=0),
    ])
    result = check(history, Counter())
    assert result.verdict == "invalid"             # the add had returned, and still the get answered 0
    print(result.explanation.text)

Rules for `step`:

1. It is pure: same state and operation, same result; it never changes the state it is given.
2. States are hashable, and equal states behave equally from then on. None is a state only if `init` gives it.
3. An operation of unknown outcome has no response to compare: return the state that it would leave
   behind, or reject it where it could not have taken effect.
4. It looks at `operation.call` and `operation.response`, never at times or tags; at `operation.client`
   only when the class says ``uses_client = True``.
5. An operation whose effect is not determined returns `OneOf` with every state that may follow.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from typing import Any, ClassVar, Final, NamedTuple, TypeVar

from porcupine.history import Operation
from porcupine.subclasses import AddedProperty, is_users_own

S = TypeVar("S", bound=Hashable)  # Earlier releases offered this name.


class Rejected:
    """Returned by a model for an operation that is impossible in the current state.

    It holds the reason, and the expected and the actual response.
    """

    __slots__ = ("expected", "got", "reason")

    def __init__(self, reason: str, expected: object = None, got: object = None) -> None:
        self.reason = reason
        self.expected = expected
        self.got = got

    def __repr__(self) -> str:
        return f"Rejected({self.reason!r}, expected={self.expected!r}, got={self.got!r})"


class OneOf[S: Hashable]:
    """Returned by a model's `step` if any of several states may follow. The search tries them in order."""

    __slots__ = ("states",)

    def __init__(self, states: Iterable[S]) -> None:
        self.states = tuple(dict.fromkeys(states))


class Shortcut(NamedTuple):
    """The result of a model's own algorithm: a linearization of a partition, or operations that have none.

    Neither is trusted: the order is verified, and the suspects are searched on their own. So they must be a
    history that is linearizable whenever the whole is.
    """

    order: Sequence[Operation] | None = None
    suspects: Sequence[Operation] = ()


class _Mark:
    __slots__ = ("_name",)

    def __init__(self, name: str) -> None:
        self._name = name

    def __repr__(self) -> str:
        return self._name


NOTHING: Final = _Mark("NOTHING")
"""Returned by `LastWriter.reads` for an operation that reads no value, and by `LastWriter.writes` for one
that writes none.
"""

ANYTHING: Final = _Mark("ANYTHING")
"""Returned by `LastWriter.reads` for an operation that depends on the state but does not require one
particular value.
"""


class Model[S: Hashable]:
    """The sequential specification of a system. See the module's text for the rules and an example."""

    name: ClassVar[str] = ""
    about: ClassVar[str] = ""
    """A one-sentence description of the modelled system, shown in lists of models."""
    uses_client: ClassVar[bool] = False

    def init(self) -> S:
        """Returns the state before the first operation."""
        raise NotImplementedError

    def step(self, state: S, operation: Operation) -> S | Rejected | OneOf[S]:
        """Returns the state after applying `operation` to `state`, or `Rejected` if it is impossible there.

        Returns `OneOf` if several states may follow.
        """
        raise NotImplementedError

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        """Splits the operations into independent parts, such as the keys of a map. Each is checked on its
        own.

        A history is linearizable if and only if each part is (Herlihy and Wing's locality).
        """
        return {None: operations}

    def for_part(self, operations: Sequence[Operation]) -> Model[S]:
        """Returns the model with which to search one partition. By default that is this model.

        Override it to specialize the model with facts from the whole partition, such as which revision an
        indeterminate write got, or which writes a value was built from.
        """
        return self

    def plain(self, operations: Sequence[Operation]) -> Model[S]:
        """Returns the model with which a linearization of one partition is verified.

        This is the model as written, without what `for_part` learns to speed up the search.
        """
        return self

    def shortcut(self, operations: Sequence[Operation]) -> Shortcut | None:
        """Decides a partition with a model-specific algorithm, or returns None if there is none.

        It is called when a brief search has not reached a verdict.
        """
        return None

    @AddedProperty
    def has_shortcut(self) -> bool:
        """Whether the model's class overrides `shortcut` with an algorithm of its own."""
        return type(self).shortcut is not Model.shortcut and not is_users_own(self, "shortcut")

    def describe(self, operation: Operation) -> str:
        """Returns a readable description of the operation, such as ``get() -> 7``."""
        call = operation.call
        if isinstance(call, tuple) and call and isinstance(call[0], str):
            text = f"{call[0]}({', '.join(repr(argument) for argument in call[1:])})"
        else:
            text = repr(call)
        if operation.is_unknown:
            return f"{text} -> unknown"
        return text if operation.response is None else f"{text} -> {operation.response!r}"

    def is_read(self, operation: Operation) -> bool:
        """Returns whether the operation, with its recorded response, leaves every state unchanged.

        The search places such operations without trying alternatives, and explanations leave them out freely.
        """
        return False

    def without(
        self, operations: Sequence[Operation], chunk: Collection[Operation]
    ) -> Sequence[tuple[Operation, Operation]] | None:
        """Removes `chunk`, and whatever must be removed with it, from `operations`, to shrink a failing
        history.

        Returns an (original, replacement) pair for each remaining operation. The replacement has an adjusted
        response if the original reflected a removed operation. The remainder must be linearizable whenever
        the whole is. None means that only operations for which `is_read` holds may be removed.
        """
        return None

    def told(self, value: Any, given: Operation, recorded: Operation) -> Any:
        """Converts an expected or actual `value` for an error report, so that it matches what was recorded.

        Shrinking a failing history (`without`) may adjust responses: it has replaced the operation `recorded`
        by `given`, and `value` comes from the model's rejection of `given`.
        """
        return value

    def sequence(self, operation: Operation) -> int | None:
        """Returns the operation's position in the order of effects, if the system reports one, else None.

        Examples are a revision and a log index. Return one only if `step` rejects every order in which they
        do not strictly increase.
        """
        return None

    def hint(self, operation: Operation) -> int | None:
        """Returns a guess at the operation's position in the order, or None. It may be given for reads too.

        It affects only what the search tries first.
        """
        return self.sequence(operation)

    def identity(self, operation: Operation) -> Hashable:
        """Returns a key that is equal for operations that behave alike in every state.

        The search treats such operations as interchangeable.
        """
        identity = (operation.call, operation.response, operation.outcome)
        return (operation.client, identity) if self.uses_client else identity


class LastWriter[S: Hashable](Model[S]):
    """A model whose state is what the last effective write left: registers, compare-and-swap, one key.

    `writes` and `reads` name that value by a token. They let the checker narrow the time in which an
    operation can have happened, shrink a failing history soundly, and say "stale read" instead of "no".
    """

    def initial_token(self) -> Hashable:
        """Returns the token (the identity of a value) of the state before the first write."""
        raise NotImplementedError

    def writes(self, operation: Operation) -> Hashable:
        """Returns the token (identity) of the value that the operation writes if it takes effect, or NOTHING.

        For an operation that succeeded, a token means that it did write the value.
        """
        raise NotImplementedError

    def reads(self, operation: Operation) -> Hashable:
        """Returns the token (identity) of the value that the state must hold for the operation to happen as
        recorded.

        Returns NOTHING for an operation that ignores the state, such as a plain write, and ANYTHING if no
        single token describes what it needs.
        """
        raise NotImplementedError

    def weaker(self, operation: Operation) -> Operation | None:
        """Returns an ok operation with the same effect that is accepted in more states, or None if there is
        none.

        An example is a plain write for a successful compare-and-swap. This keeps explanations small.
        """
        return None

    def token(self, state: S) -> Hashable:
        """Returns the token of the value in `state`: the identity by which reads are matched to writes.

        An operation that reads a value is accepted in this state only if `reads` returns the same token for
        it.
        """
        raise NotImplementedError

    def is_read(self, operation: Operation) -> bool:
        return self.writes(operation) is NOTHING

    def agrees(self, reader: Operation, writer: Operation) -> bool:
        """Returns whether `reader`'s whole response is consistent with `writer`, the write that it observed.

        Reads are matched to writes by a token, the identity of a value. So this can be False only if a token
        is less than the whole state, such as a revision without its value.
        """
        return True

    def resembles(self, reader: Operation, writer: Operation) -> bool:
        """Returns whether `reader` saw the value that `writer` wrote, but with another identity (token), such
        as at another revision.
        """
        return False

    def claims(self, reader: Operation, write: Operation) -> bool | None:
        """Returns whether `reader`'s response claims, by its revision, to come from a state that includes
        `write`.

        This distinguishes a lost write from a stale read. Returns None if responses make no such claim.
        """
        return None

    def describe_token(self, token: Hashable) -> str:
        return repr(token)
