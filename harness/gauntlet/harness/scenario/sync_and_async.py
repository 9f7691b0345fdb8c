"""Makes one class serve plain and async tests.

A step is written once, as a coroutine under `@verb`. In a scenario that was entered by `with`, calling it
blocks. After `async with`, calling it gives a coroutine. Type checkers know which from the parameter `Mode`.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import update_wrapper, wraps
from typing import Any, Concatenate, Self, overload

from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.scenario.underlying_run import Session


class Sync:
    """The mode of a scenario that was entered by `with`, for annotations such as `Scenario[Sync]`."""


class Async:
    """The mode of a scenario that was entered by `async with`."""


class Verbs[Mode]:
    """The base of classes with `@verb` methods, which block in a plain test and are awaited in an async
    one.
    """

    def __init__(self, session: Session | None) -> None:
        self._opened = session

    @property
    def _session(self) -> Session:
        if self._opened is None:
            raise ScenarioError("a scenario begins with its block: `with gauntlet_cluster.scenario() as ...`")
        return self._opened


class verb[**P, R]:
    def __init__(self, method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]]) -> None:
        self._method = method
        # The stubs ask for a callable wrapper, but only attributes such as the docstring are copied to it.
        update_wrapper(self, method)  # type: ignore[arg-type]

    @overload
    def __get__(self, instance: None, owner: type) -> Self: ...

    @overload
    def __get__(self, instance: Verbs[Sync], owner: type) -> Callable[P, R]: ...

    @overload
    def __get__(self, instance: Verbs[Async], owner: type) -> Callable[P, Coroutine[Any, Any, R]]: ...

    def __get__(self, instance: Verbs[Any] | None, owner: type) -> Any:
        if instance is None:
            return self
        method = self._method

        @wraps(method.__get__(instance))
        def perform(*args: P.args, **kwargs: P.kwargs) -> Any:
            __tracebackhide__ = True
            return instance._session.perform(method.__name__, lambda: method(instance, *args, **kwargs))

        return perform
