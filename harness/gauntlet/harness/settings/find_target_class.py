"""Finds the class of a user's own target: `module:Class`, or the name of an entry point.

Either may be followed by `:ARGUMENT`, which the class reads as `self.spec.argument`.
"""

from __future__ import annotations

import re
from typing import Any, Final

GROUP: Final = "gauntlet.targets"
_CLASS: Final = re.compile(r"([A-Za-z_][\w.]*:[A-Z_]\w*)(?::(.*))?", re.DOTALL)


def registered_targets() -> dict[str, str]:
    """Returns `module:Class` by name, for the targets that installed packages register."""
    from importlib.metadata import entry_points  # slow, and not needed for a built-in target

    return {entry.name: entry.value for entry in entry_points(group=GROUP)}


def split_own_target(text: str) -> tuple[str, str] | None:
    """Returns the target's `module:Class` and its argument, or None if the text names no class."""
    name, _, argument = text.partition(":")
    if class_name := registered_targets().get(name):
        return class_name, argument
    if found := _CLASS.fullmatch(text):
        return found[1], found[2] or ""
    return None


def load_own_target(class_name: str, base: type = object) -> Any:
    """Imports and returns a user's own target class, named as `module:Class`.

    Raises ValueError if that fails, or if it is no subclass of `base`.
    """
    from porcupine.names import imported  # loads the checker, which help must not wait for

    return imported("target", class_name, base)


def accepted_options(class_name: str) -> frozenset[str]:
    """Returns which of the options `flags`, `env` and `tls` a user's target class lists in `accepts`.

    Returns all three for a class that cannot be imported: its saved runs have to open, and a new run fails
    later.
    """
    try:
        return frozenset(getattr(load_own_target(class_name), "accepts", ()))
    except ValueError:
        return frozenset(("flags", "env", "tls"))
