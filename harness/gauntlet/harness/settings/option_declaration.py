"""The types with which Gauntlet's options are declared, and the parsing of their values from text.

pytest loads this module in every session, so it imports the rest of the harness only when it needs it.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from dataclasses import field
from enum import Enum, auto
from typing import Any, Final, NamedTuple

# The headings of the help, in their order.
CLUSTER: Final = "Cluster"
EXTERNAL: Final = "External cluster (endpoints:)"
LOAD: Final = "Load"
APPLICATION: Final = "Application"
FAULTS: Final = "Faults"
OUTPUT: Final = "Output"
HEADINGS: Final = (CLUSTER, EXTERNAL, LOAD, APPLICATION, FAULTS, OUTPUT)

ONLY_THE_LAST: Final = "the option is repeated, and only its last value counts"

_ALONE: Final = ("none", "auto")  # values that cannot be part of a list
_TRUE: Final = ("true", "t", "yes", "y", "on", "1")
_FALSE: Final = ("false", "f", "no", "n", "off", "0", "")


class Scope(Enum):
    """The category of an option, which decides where it applies. The values are the manual's descriptions."""

    STORE = "says which store is tested"
    LIMIT = "limits the use of an external cluster"
    PERMISSION = "allows more on an external cluster"
    STARTUP = "is fixed when the cluster starts"
    RUN = "can differ between the runs on one cluster"
    COMMAND = "applies only to your service, the command after `--`"
    RELAY = "applies to your service, and to your own clients under `up`"


_USUAL_HEADING: Final = {
    Scope.STORE: CLUSTER,
    Scope.LIMIT: EXTERNAL,
    Scope.PERMISSION: EXTERNAL,
    Scope.STARTUP: CLUSTER,
    Scope.RUN: LOAD,
    Scope.COMMAND: APPLICATION,
    Scope.RELAY: APPLICATION,
}


class Paths(Enum):
    """Which parts of an option's value are file paths. In a settings file they are relative to that file."""

    NONE = auto()
    TARGET = auto()
    FILE = auto()
    NAME_OR_FILE = auto()
    WORDS = auto()
    COMMAND = auto()
    MODULES = auto()


class Option(NamedTuple):
    default: Any
    """The option's default value, whose type is the option's type. A tuple makes the option repeatable."""
    scope: Scope
    usage: str
    """The flags and the placeholder, as `-w --workload NAME`. A `TIME` takes a unit. Empty for a field that
    only Python can set."""
    help: str
    heading: str
    commas: bool = False
    """Whether a value is a list with commas."""
    validate: Callable[[Any], str | None] | None = None
    """A function that returns an error message for an invalid value (or item of a repeated option), or None.

    The message is printed after the option's flag.
    """
    paths: Paths = Paths.NONE
    secret: bool = False
    """Whether a value may hold a credential."""
    in_hunts: bool = True
    """Whether `gauntlet hunt` accepts this option. A hunt chooses the other options itself for each run."""

    @property
    def flags(self) -> list[str]:
        return [word for word in self.usage.split() if word.startswith("-")]

    @property
    def key(self) -> str:
        """The name in [tool.gauntlet]."""
        return self.flags[-1].removeprefix("--")

    @property
    def metavar(self) -> str:
        return self.usage.rpartition(" ")[2]

    @property
    def is_switch(self) -> bool:
        return isinstance(self.default, bool)

    @property
    def is_repeated(self) -> bool:
        return isinstance(self.default, tuple)

    @property
    def is_time(self) -> bool:
        return self.metavar == "TIME"

    def parse(self, texts: Sequence[str]) -> Any:
        """Parses the option's value from `texts`, which has one text for each time that the option was given.

        Raises ValueError with a message to print after the option's name.
        """
        from gauntlet.harness.settings.pyproject_table import seconds

        if self.is_repeated:
            return split_lists(texts) if self.commas else tuple(texts)
        if self.commas:
            return join_lists(texts)
        text = ",".join(texts)
        if self.is_switch:
            return _convert(_boolean, text, "true or false")
        if self.is_time:
            return _convert(seconds, text, "a time")
        if isinstance(self.default, int):
            return _convert(int, text, "a whole number")
        if isinstance(self.default, float):
            return _convert(float, text, "a number")
        return as_typed(text) if self.metavar == "PREFIX" else text

    def mistake(self, value: Any) -> str | None:
        """Returns an error message if the value is invalid for this option, otherwise None."""
        if self.validate is None or value is self.default:
            return None
        items = value if self.is_repeated else [value]
        for item in items:
            if problem := self.validate(item):
                return f"--{self.key} {problem}"
        return None

    def arguments(self, value: Any) -> list[str]:
        """Returns the words of a command line that give the option this value."""
        flag = self.flags[-1]
        if self.is_switch:
            return [flag]
        if self.is_repeated:
            return [f"{flag}={item}" for item in value]
        if isinstance(value, float):
            return [flag, str(value).removesuffix(".0")]
        return [flag, str(value)]


def option[T](default: T, scope: Scope, usage: str, help: str, heading: str = "", **details: Any) -> T:
    """Declares a field of `Options`. The arguments are those of `Option`."""
    declared = Option(default, scope, usage, help, heading or _USUAL_HEADING[scope], **details)
    return field(default=default, metadata={"option": declared})


def as_typed(prefix: str) -> str:
    """Strips the trailing slashes from a key prefix, which users type out of habit from etcdctl."""
    return prefix.rstrip("/") or prefix


def as_given(flag: str, text: str) -> str:
    """Returns an option with its value for a message: quoted for a shell, and without secrets."""
    from gauntlet.harness.text.redaction import redact_arguments

    return shlex.join(redact_arguments([flag, text]))


def split_lists(texts: Sequence[str]) -> tuple[str, ...]:
    """Splits several comma-separated lists, and returns all their items."""
    return tuple(word.strip() for text in texts for word in text.split(",") if word.strip())


def join_lists(texts: Sequence[str]) -> str:
    """Merges the comma-separated values of a repeated option into one list: "a,b" and "b,c" give "a,b,c".

    The special values `none` and `auto` discard what came before them.
    """
    words: list[str] = []
    for text in texts:
        before = [] if text in _ALONE else [word for word in words if word not in _ALONE]
        words = before + [word for word in split_lists([text]) if word not in before]
    return ",".join(words)


def _boolean(text: str) -> bool:
    word = text.strip().lower()
    if word not in (*_TRUE, *_FALSE):
        raise ValueError(text)
    return word in _TRUE


def _convert[T](convert: Callable[[str], T], text: str, expected: str) -> T:
    try:
        return convert(text)
    except ValueError:
        raise ValueError(f"takes {expected}, not {text!r}") from None
