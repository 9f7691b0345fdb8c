"""Resolves names that users type, and suggests corrections for unknown ones."""

from __future__ import annotations

import importlib
import sys
import traceback
from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from typing import Any


def unknown(
    what: str, name: str, known: Iterable[str], listed_by: str = "", meant: Mapping[str, str] | None = None
) -> str:
    """Returns the error message for an unknown name: `unknown model 'regster': did you mean register?`

    If no known name is similar, the message lists them all, or names the command that does (`listed_by`).
    `meant` maps terms of other tools, which are not typos, to the names to suggest.
    """
    known = list(known)
    spelled = {each.lower(): each for each in known}
    if meant and name in meant:
        return f"unknown {what} {name!r}: did you mean {meant[name]}?"
    # Two options are alike by their dashes alone.
    near = get_close_matches(name.lower(), spelled, n=1, cutoff=0.8 if name.startswith("--") else 0.6)
    near += [each for each in spelled if len(name) > 4 and each.startswith(name.lower())]
    if near:
        return f"unknown {what} {name!r}: did you mean {spelled[near[0]]}?"
    if meant and (other := get_close_matches(name, meant, n=1, cutoff=0.85)):
        return f"unknown {what} {name!r}: did you mean {meant[other[0]]}?"
    there_are = f"`{listed_by}` lists them" if listed_by else f"there are: {', '.join(known)}"
    return f"unknown {what} {name!r}; {there_are}"


def imported(what: str, name: str, kind: type) -> Any:
    """Imports and returns the subclass of `kind` that `name` gives as `module:Class`.

    The working directory is searched last. Raises ValueError with a one-line reason on failure, including an
    error inside the module.
    """
    module, _, attribute = name.partition(":")
    if "" not in sys.path:
        sys.path.append("")
    try:
        found = getattr(importlib.import_module(module), attribute)
    except Exception as error:
        said = (
            error if isinstance(error, (ImportError, AttributeError)) else repr(error) + where(error, module)
        )
        raise ValueError(f"no {what} {name!r}: {said}") from error
    if not (isinstance(found, type) and issubclass(found, kind)):
        raise ValueError(f"{name} is no {kind.__name__}")
    return found


def where(error: BaseException, module: str) -> str:
    """Returns the traceback's last location in `module`, such as ` (bank.py, line 7)`, or "" if it has
    none.
    """
    places = [
        f" ({module.rpartition('.')[2]}.py, line {line})"
        for frame, line in traceback.walk_tb(error.__traceback__)
        if frame.f_globals.get("__name__") == module
    ]
    return places[-1] if places else ""
