"""Keeps an attribute that is added to a library class from breaking user subclasses that use its name.

A user's fault may have had a list `spans` before `Fault` got a dictionary of that name. So our code reads and
writes every name that was added after a class's first release through a view:

    as_meant(fault).spans

Rules:
1. A value of the type that our class declares for the name is used as we mean it. Any other value is the
   user's own. The view leaves it untouched, and gives what our nearest base class has.
2. A user's method stands in for ours if it is `async` where ours is, takes the arguments of the call, and
   returns the type that ours does.
3. A user's property stands in only for an `AddedProperty` of ours.
4. Where we keep the name on the instance, whatever the user's class has under it is the user's own.

A private name needs no view if it begins with two underscores or with `_gauntlet`.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Hashable, Mapping
from enum import EnumType
from functools import cache, cached_property, lru_cache, partial
from types import UnionType
from typing import Any, ClassVar, Final, TypeVar, cast, get_args, get_origin, get_type_hints

T = TypeVar("T")  # Earlier releases offered this name.

_PACKAGES: Final = ("gauntlet.", "porcupine.")
_KEPT: Final = "_gauntlet_{}"  # where an instance has our value, in case the user takes the name

_signature = lru_cache(inspect.signature)


class AddedProperty[T]:
    """A read-only property that an instance attribute of the same name may shadow, unlike `property`."""

    def __init__(self, getter: Callable[[Any], T]) -> None:
        self.getter, self.__doc__ = getter, getter.__doc__

    def __get__(self, instance: object, _kind: type) -> T:
        return cast(T, self) if instance is None else self.getter(instance)


def as_meant[T](owner: T) -> T:
    """Returns a view of a class or instance that gives the library's own meaning of each attribute.

    The view ignores attributes that a user's subclass defines under the same name for another purpose.
    """
    kind = owner if isinstance(owner, type) else type(owner)
    return owner if _is_ours(kind) else cast(T, _View(owner))


def is_users_own(owner: object, name: str) -> bool:
    """Returns whether a user's subclass or instance uses the attribute `name` for a purpose of its own.

    A compatible override of the library's attribute does not count.
    """
    kind = owner if isinstance(owner, type) else type(owner)
    defining = next((base for base in kind.__mro__ if name in vars(base)), None)
    ours = _our_class_with(kind, name)
    if owner is kind or name not in vars(owner):
        if defining is ours or defining is None:
            return False
        if ours is None:
            return True
        if isinstance(vars(defining)[name], property | cached_property):
            return not isinstance(vars(ours)[name], AddedProperty) or not _has_declared_type(owner, name)
    return not _has_declared_type(owner, name)


class _View:
    __slots__ = ("_owner",)

    def __init__(self, owner: object) -> None:
        object.__setattr__(self, "_owner", owner)

    def __getattr__(self, name: str) -> Any:
        owner = self._owner
        if is_users_own(owner, name):
            return _our_value(owner, name)
        value = getattr(owner, name)
        if callable(value) and value != (ours := _our_value(owner, name)):
            return _with_fallback(value, ours)
        return value

    def __setattr__(self, name: str, value: object) -> None:
        vars(self._owner)[_KEPT.format(name)] = value
        if not is_users_own(self._owner, name):
            setattr(self._owner, name, value)


def _is_ours(kind: type) -> bool:
    return kind.__module__.startswith(_PACKAGES)


@cache
def _our_class_with(kind: type, name: str) -> type | None:
    """Returns the nearest library base class that defines `name`, or None if it is an instance attribute."""
    return next((base for base in kind.__mro__ if _is_ours(base) and name in vars(base)), None)


def _our_value(owner: object, name: str) -> Any:
    kind = owner if isinstance(owner, type) else type(owner)
    ours = _our_class_with(kind, name)
    if ours is None:
        return vars(owner)[_KEPT.format(name)]
    value = vars(ours)[name]
    return value.__get__(None if owner is kind else owner, kind) if hasattr(value, "__get__") else value


@cache
def _declared_type(kind: type, name: str) -> Any:
    """Returns the type that the library's class declares for attribute `name`, or `Callable` for a method."""
    for base in filter(_is_ours, reversed(kind.__mro__)):
        if name in inspect.get_annotations(base):
            return get_type_hints(base)[name]
        if name in vars(base):
            value = getattr(base, name)
            if isinstance(value, AddedProperty):
                return _return_type(value.getter)
            return Callable if callable(value) else type(value)
    raise TypeError(f"{kind.__name__}.{name} needs an annotation in its class")


def _has_declared_type(owner: object, name: str) -> bool:
    kind = owner if isinstance(owner, type) else type(owner)
    return _fits(getattr(owner, name), _declared_type(kind, name))


def _fits(value: Any, declared: Any) -> bool:
    """Returns whether `value` has the `declared` type. A list passes for a tuple, and 0 or 1 for a bool."""
    origin, parts = get_origin(declared), get_args(declared)
    if origin is ClassVar or origin is UnionType:
        return any(_fits(value, part) for part in parts)
    if origin is dict:
        return isinstance(value, Mapping) and all(
            all(map(_fits, item, parts, strict=False)) for item in value.items()
        )
    if origin is list:
        return isinstance(value, list) and all(_fits(item, parts[0]) for item in value)
    if origin is tuple:
        if not isinstance(value, tuple | list):
            return False
        if parts[-1] is ...:  # a model's state is long, and comes here at every step
            return parts[0] is Hashable or all(_fits(item, parts[0]) for item in value)
        return len(value) == len(parts) and all(map(_fits, value, parts, strict=True))
    if isinstance(declared, EnumType):
        return value in list(declared)
    if declared is bool:
        return isinstance(value, int) and value in (0, 1)
    return isinstance(value, int | float if declared is float else declared)


def _with_fallback(theirs: Callable[..., Any], ours: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a function that calls the user's method `theirs`, or the library's `ours` if that is unrelated.

    The user's method is unrelated if it differs in being async, in its parameters or in its return type.
    """
    if inspect.iscoroutinefunction(theirs) != inspect.iscoroutinefunction(ours):
        return ours

    returned = _return_type(ours)

    async def checked(result: Awaitable[object], fallback: Callable[[], Any]) -> Any:
        value = await result
        return value if _fits(value, returned) else await fallback()

    def call(*arguments: object, **keywords: object) -> Any:
        fallback = partial(ours, *arguments, **keywords)
        try:
            _signature(theirs).bind(*arguments, **keywords)
        except TypeError, ValueError:
            return fallback()
        result = theirs(*arguments, **keywords)
        if inspect.iscoroutinefunction(ours):
            return checked(result, fallback)
        return result if _fits(result, returned) else fallback()

    return call


@lru_cache
def _return_type(method: Callable[..., Any]) -> Any:
    return get_type_hints(method)["return"]
