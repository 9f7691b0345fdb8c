"""Computes which values a piece of replicated state (a "fact") can have had during a call.

A fact is whatever requests set outside the keys: whether an alarm is raised, a member's peer URLs, a user's
password. Every list, success and error that depends on one is checked against these rules.

1. A change takes effect between its call and its return. One without a response may do so at any later time,
   or never.
2. A value is gone once a change that began after it took effect has been acknowledged.
3. A linearizable response that shows one value ends all others in the same way. One that shows an impossible
   value is a violation, and ends nothing.
4. A member that decides alone may be behind. Its window begins at what it has shown (`applied.py`).
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from enum import Enum
from itertools import accumulate
from typing import Any, Final, NamedTuple

from porcupine.history import Operation

NEVER: Final = 1 << 62
NOBODY: Final = -NEVER
UNKNOWN: Final = object()
"""A placeholder that matches any value, used for example for the state before the history began."""


class Moment(NamedTuple):
    """The time interval, from `call` to `back`, within which a change took effect. `acknowledged_by` is the
    ID of the operation that acknowledged it, or NOBODY.
    """

    call: int
    back: int
    acknowledged_by: int = NOBODY

    @property
    def sure(self) -> bool:
        return self.acknowledged_by != NOBODY


BEGINNING: Final = Moment(-1, -1)
AT_ANY_TIME: Final = Moment(-1, NEVER)


def moment(operation: Operation) -> Moment:
    if not operation.is_ok:
        return Moment(operation.call_time_ns, NEVER)
    back = operation.return_time_ns
    return Moment(operation.call_time_ns, NEVER if back is None else back, operation.id)


class Window(NamedTuple):
    """The time interval, in ns, within which a member read a piece of replicated state to serve a request.
    `own` is the change that the request itself makes afterwards, which is ignored.
    """

    start: int
    end: int
    own: Moment | None = None


class Truth(Enum):
    """A three-valued answer to whether a condition held during a time window: never, maybe, or throughout."""

    NO = 0
    MAYBE = 1
    YES = 2

    @classmethod
    def of(cls, holds: object) -> Truth:
        return cls.YES if holds else cls.NO

    @classmethod
    def at_most(cls, is_possible: object) -> Truth:
        """Returns MAYBE if `is_possible` is true and otherwise NO, for a condition that can be ruled out but
        never proved.
        """
        return cls.MAYBE if is_possible else cls.NO

    @classmethod
    def any(cls, truths: Iterable[Truth]) -> Truth:
        return cls(max((truth.value for truth in truths), default=0))

    @property
    def is_possible(self) -> bool:
        return self is not Truth.NO

    @property
    def is_certain(self) -> bool:
        return self is Truth.YES

    def __and__(self, other: Truth) -> Truth:
        return self if self.value < other.value else other

    def __or__(self, other: Truth) -> Truth:
        return self if self.value > other.value else other

    def __invert__(self) -> Truth:
        return Truth(2 - self.value)


Setting = tuple[Moment, Hashable]
"""A value of a piece of replicated state, as (interval in which it was set or observed, value)."""


class _Horizon(NamedTuple):
    """The cutoff that tells which old values of a piece of replicated state, such as an alarm, are known to
    have been overwritten.

    Values set before `time` are gone. The exception is `shown`, the value that a response showed at that
    time, whose cutoff is `earlier`.
    """

    time: int
    shown: Hashable
    earlier: int

    def of(self, value: Hashable) -> int:
        return self.earlier if value == self.shown else self.time

    def after(self, time: int, shown: Hashable) -> _Horizon:
        if shown == self.shown:
            return self._replace(time=max(time, self.time))
        if time > self.time:
            return _Horizon(time, shown, self.time)
        return self._replace(earlier=max(time, self.earlier))


_CHANGED: Final = object()  # in place of a value that was shown: a change ends them all
_NO_HORIZON: Final = _Horizon(BEGINNING.back - 1, _CHANGED, BEGINNING.back - 1)


class Fact:
    """One piece of replicated state over time, such as an alarm or a user's password, which can be asked what
    values it may have had in a time window.

    A query takes logarithmic time for each of its values.
    """

    def __init__(
        self, initial: Hashable, changes: Iterable[Setting] = (), shown: Iterable[Setting] = ()
    ) -> None:
        """Builds the fact from its initial value, the `changes` that requests may have made, and the values
        `shown` in linearizable responses.
        """
        self._changes: dict[Hashable, list[Moment]] = defaultdict(list, {initial: [BEGINNING]})
        events: list[tuple[Moment, Hashable]] = []
        for at, value in sorted(changes, key=lambda change: change[0]):
            self._changes[value].append(_lasting(at))
            if at.sure:
                events.append((_lasting(at), _CHANGED))
        self._calls = {value: [at.call for at in times] for value, times in self._changes.items()}
        self._latest = {
            value: list(accumulate((at.back for at in times), max)) for value, times in self._changes.items()
        }
        self._values = dict.fromkeys(self._changes)
        self._returns, self._horizons = [BEGINNING.back - 1], [_NO_HORIZON]
        events += ((_lasting(at), value) for at, value in shown)
        for at, value in sorted(events, key=lambda event: event[0].back):
            if value is not _CHANGED:
                if not self.can_be(value, Window(at.call, at.back)):
                    continue
                self._values[value] = None
            self._returns.append(at.back)
            self._horizons.append(self._horizons[-1].after(at.call, value))

    def can_be(self, value: Hashable, window: Window) -> bool:
        """Returns whether this piece of replicated state, such as an alarm, can have had `value` at some
        moment of the time window.
        """
        horizon = self._horizons[max(bisect_right(self._returns, window.start) - 1, 0)].of(value)
        return self._is_set_after(horizon, value, window) or self._is_set_after(horizon, UNKNOWN, window)

    def _is_set_after(self, horizon: int, value: Hashable, window: Window) -> bool:
        count = bisect_right(self._calls.get(value, ()), window.end)
        own = window.own and _lasting(window.own)
        while count and self._latest[value][count - 1] > horizon:
            if own is None or self._latest[value][count - 1] != own.back:
                return True
            count -= 1
            if (at := self._changes[value][count]) != own and at.back > horizon:
                return True
        return False

    def holds(self, window: Window, test: Callable[[Any], object] = bool) -> Truth:
        """Returns whether this piece of replicated state, such as an alarm, passed `test` during the time
        window.

        The answer is YES if every value that it can have had then passes, NO if none does, and otherwise
        MAYBE.
        """
        results = set()
        for value in self._values:
            if self.can_be(value, window):
                if value is UNKNOWN:
                    return Truth.MAYBE
                results.add(bool(test(value)))
        return Truth.of(results.pop()) if len(results) == 1 else Truth.MAYBE

    def was_ever_set(self, value: Hashable) -> bool:
        """Returns whether this piece of replicated state, such as a password, began with `value`, or some
        request may have set it to that.
        """
        return value in self._changes


def _lasting(at: Moment) -> Moment:
    """Returns the interval, extended to last at least 1 ns. A simulated call can take no time at all, and
    would otherwise count as overwriting its own value.
    """
    return at if at.back > at.call else at._replace(back=at.call + 1)
