"""Queues, stacks and priority queues: elements go in, and one comes out at a time.

Calls: ``("enqueue", element)`` and ``("dequeue",)`` answered by the oldest element; ``("push", element)`` and
``("pop",)`` answered by the newest, or of a priority queue by the least. None is the answer of an empty one,
and so cannot be an element.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import insort
from collections import Counter
from collections.abc import Collection, Hashable, Sequence
from functools import cached_property
from typing import Any

from porcupine.history import Operation
from porcupine.model import Model, Rejected, Shortcut
from porcupine.models import fifo
from porcupine.subclasses import as_meant

Elements = tuple[Hashable, ...]


def _element(operation: Operation) -> Hashable:
    """Returns the element that the operation added or removed, or None for an empty or indeterminate
    dequeue.
    """
    call: Any = operation.call
    answer = operation.response if operation.is_ok else None
    return call[1] if len(call) == 2 else answer


class _Container(Model[Elements], ABC):
    puts, takes = "push", "pop"

    def init(self) -> Elements:
        return ()

    @abstractmethod
    def with_it(self, state: Elements, element: Hashable) -> Elements | Rejected:
        """Returns the state after adding `element`, in the order of removal, or `Rejected` if it cannot be
        added.
        """

    @cached_property
    def __names(self) -> tuple[str, str]:
        """The names of the calls that add and remove an element, such as ("enqueue", "dequeue").

        They are cached, because a lookup that ignores clashing attributes of a user's subclass costs several
        times as much as a step of the model.
        """
        meant = as_meant(self)
        return meant.puts, meant.takes

    def step(self, state: Elements, operation: Operation) -> Elements | Rejected:
        puts, takes = self.__names
        match operation.call:
            case (name, element) if name == puts:
                return as_meant(self).with_it(state, element)
            case (name,) if name == takes:
                first = state[0] if state else None
                if operation.is_unknown or operation.response == first:
                    return state[1:]
                return Rejected("another element comes first", first, operation.response)
        raise ValueError(f"not an operation of a {self.name}: {operation.call!r}")

    def without(
        self, operations: Sequence[Operation], chunk: Collection[Operation]
    ) -> Sequence[tuple[Operation, Operation]]:
        """Removes the elements that `chunk` touches, with all their enqueues and dequeues, to shrink a
        history.

        Returns an (original, replacement) pair for each remaining operation. This is sound: a queue without
        an element serves the others in the same order, and is empty whenever the whole was. A dequeue that
        found nothing is removed by itself. So is an indeterminate dequeue, unless an element remains that it
        may have taken.
        """
        gone = {_element(operation) for operation in chunk} - {None}
        staying = [operation for operation in operations if _element(operation) not in gone]
        take = (self.__names[1],)
        put = Counter(_element(each) for each in staying if each.call != take)
        taken = Counter(each.response for each in staying if each.call == take and each.is_ok)
        unaccounted = put - taken
        alone = {each for each in chunk if _element(each) is None and (each.is_ok or not unaccounted)}
        return [(operation, operation) for operation in staying if operation not in alone]

    def is_read(self, operation: Operation) -> bool:
        return operation.call == (self.__names[1],) and operation.is_ok and operation.response is None


class Queue(_Container):
    name = "queue"
    about = "A first-in first-out queue."
    puts, takes = "enqueue", "dequeue"

    def with_it(self, state: Elements, element: Hashable) -> Elements | Rejected:
        return (*state, element)

    def shortcut(self, operations: Sequence[Operation]) -> Shortcut | None:
        if type(self) is not Queue:
            return None  # with other rules, such as a capacity, an element cannot simply be left out
        found = fifo.solve(operations)
        if found is None or found.order is not None:
            return found
        named = set(found.suspects)
        elements = {_element(each) for each in named} - {None}
        others = [each for each in operations if each not in named and _element(each) not in elements]
        return Shortcut(suspects=[each for each, _ in self.without(operations, others)])


class Stack(_Container):
    name = "stack"
    about = "A last-in first-out stack."

    def with_it(self, state: Elements, element: Hashable) -> Elements | Rejected:
        return (element, *state)


class PriorityQueue(_Container):
    name = "priority-queue"
    about = "A queue from which the least element is taken first."

    def with_it(self, state: Elements, element: Hashable) -> Elements | Rejected:
        after: list[Any] = list(state)
        insort(after, element)
        return tuple(after)
