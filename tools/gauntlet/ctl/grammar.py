"""Commands and flags, and how a command line is read.

The rules are those of etcdctl's parser, which click cannot express:

1. Flags stand anywhere before `--`, also in front of the command that they belong to.
2. A boolean flag takes a value only after `=`. Any other flag takes the next word, whatever it looks like.
3. The last value of a flag counts; a list adds up.
4. A command may be shortened to any prefix that no other has.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from gauntlet.api.go_text import parse_bool, parse_duration, quoted
from gauntlet.ctl.failure import Failure

Action = Callable[[Any], Awaitable[None]]
"""The function that runs a command. Its argument is an Invocation, or a Session in the v2 mode."""


class UsageError(Failure):
    """The error for an unknown command or flag, or for a flag value of the wrong type."""


def integer(word: str, base: int = 10, *, signed: bool = True) -> int:
    """Parses a 64-bit integer. With base 0, a prefix such as `0x` determines the base.

    Raises ValueError with the message that Go's strconv would give.
    """
    problem = f"strconv.Parse{'Int' if signed else 'Uint'}: parsing {quoted(word)}"
    digits = word[1:] if signed and word.startswith(("+", "-")) else word
    try:
        if not re.fullmatch("[0-9a-fA-F]+" if base else "[0-9a-zA-Z_]+", digits):
            raise ValueError
        number = int(word, base or (8 if re.match("0[0-9]", digits) else 0))
    except ValueError:
        raise ValueError(f"{problem}: invalid syntax") from None
    if number not in (range(-(2**63), 2**63) if signed else range(2**64)):
        raise ValueError(f"{problem}: value out of range")
    return number


class Flag(NamedTuple):
    """The definition of a command-line flag.

    The type of `default` is the flag's type: a float is a duration in seconds, a tuple a list of strings.
    """

    name: str
    default: bool | int | float | str | tuple[str, ...]
    help: str
    metavar: str = "N"
    short: str = ""
    offers: Sequence[str] = ()  # for completion

    @property
    def variable(self) -> str:
        return f"ETCDCTL_{self.name.upper().replace('-', '_')}"

    def convert(self, word: str) -> Any:
        """Parses `word` as a value of the flag's type. Raises ValueError with the reason if that fails."""
        match self.default:
            case bool():
                try:
                    return parse_bool(word)
                except ValueError:
                    raise ValueError(f"strconv.ParseBool: parsing {quoted(word)}: invalid syntax") from None
            case int():
                return integer(word, 0)
            case float():
                try:
                    return parse_duration(word)
                except ValueError:
                    problem = "missing unit in" if word[-1:].isdigit() else "invalid"
                    raise ValueError(f"time: {problem} duration {quoted(word)}") from None
            case tuple():
                return tuple(part.strip() for part in word.split(",") if part.strip())
        return word


class Command:
    """A command with an action, or a group of commands, which inherit its flags."""

    def __init__(
        self, about: str, flags: Sequence[Flag], parent: Command | None = None, usage: str = ""
    ) -> None:
        """Creates a command and adds it to the group `parent`, if there is one.

        `usage` is the command's name followed by its arguments as the help shows them, such as "get KEY".
        """
        name, _, self.arguments = usage.partition(" ")
        self.about = about
        self.flags = flags
        self.inherited: Sequence[Flag] = (*parent.inherited, *parent.flags) if parent else ()
        self.path: tuple[str, ...] = (*parent.path, name) if parent else ()
        self.commands: dict[str, Command] = {}
        self.action: Action | None = None
        if parent:
            parent.commands[name] = self

    def group(self, name: str, about: str, *flags: Flag) -> Command:
        return Command(about, flags, self, name)

    def command(self, usage: str, *flags: Flag) -> Callable[[Action], Action]:
        """Returns a decorator that adds a function to this group as a command, with its docstring as help."""

        def add(action: Action) -> Action:
            Command(action.__doc__ or "", flags, self, usage).action = action
            return action

        return add

    def find(self, arguments: Sequence[str]) -> tuple[Command, list[str]]:
        """Returns the subcommand that `arguments` name, and the arguments without that command's name."""
        at = self.name_position(arguments) if self.commands else None
        if at is None:
            return self, list(arguments)
        return self._named(arguments[at]).find([*arguments[:at], *arguments[at + 1 :]])

    def name_position(self, arguments: Sequence[str]) -> int | None:
        """The index of the first argument that is neither a flag nor a flag's value."""
        known = _by_spelling((*self.inherited, *self.flags, HELP))
        words = enumerate(arguments)
        for at, word in words:
            if word == "--":
                break
            if not word.startswith("-"):
                return at
            has_value = "=" in word or (len(word) > 2 and word[1] != "-")
            if not has_value and not (word in known and isinstance(known[word].default, bool)):
                next(words, None)
        return None

    def _named(self, word: str) -> Command:
        names = [word] if word in self.commands else [name for name in self.commands if name.startswith(word)]
        if len(names) == 1:
            return self.commands[names[0]]
        from difflib import get_close_matches

        close = names or get_close_matches(word, self.commands)
        hint = f"\nDid you mean {' or '.join(close)}?" if close else ""
        raise UsageError(
            f"unknown command {quoted(word)} for {quoted(' '.join(('etcdctl', *self.path)))}{hint}"
        )


HELP = Flag("help", False, "Show this message and exit.", short="h")


def _by_spelling(flags: Sequence[Flag]) -> dict[str, Flag]:
    return {f"--{flag.name}": flag for flag in flags} | {
        f"-{flag.short}": flag for flag in flags if flag.short
    }


class Line:
    """A parsed command line. `line[name]` is a flag's value, and `given` has those that were set.

    `words` are the positional arguments; `dash` is how many of them stood before `--`, if that was there.
    """

    def __init__(self, arguments: Iterable[str], flags: Sequence[Flag]) -> None:
        self.words: list[str] = []
        self.dash: int | None = None
        self.given: dict[str, Any] = {}
        self._known = _by_spelling(flags)
        rest = iter(arguments)
        for word in rest:
            if word == "--":
                self.dash = len(self.words)
                self.words += rest
            elif word.startswith("--"):
                name, equals, value = word.partition("=")
                if name not in self._known:
                    hint = "; use -w json" if name == "--json" else ""
                    raise UsageError(f"unknown flag: {name}{hint}")
                self._set(self._known[name], value if equals else None, rest, name)
            elif word.startswith("-") and word != "-":
                self._set_short(word[1:], rest)
            else:
                self.words.append(word)

    def __getitem__(self, name: str) -> Any:
        return self.given.get(name, self._known[f"--{name}"].default)

    def _set_short(self, letters: str, rest: Iterator[str]) -> None:
        flag, tail, where = self._known.get(f"-{letters[0]}"), letters[1:], f"'{letters[0]}' in -{letters}"
        if flag is None:
            raise UsageError(f"unknown shorthand flag: {where}")
        if tail and tail[0] != "=" and isinstance(flag.default, bool):
            self.given[flag.name] = True
            self._set_short(tail, rest)
        else:
            self._set(flag, tail.removeprefix("=") or None, rest, where)

    def _set(self, flag: Flag, word: str | None, rest: Iterator[str], where: str) -> None:
        if word is None:
            word = "true" if isinstance(flag.default, bool) else next(rest, None)
        if word is None:
            raise UsageError(f"flag needs an argument: {where}")
        try:
            value = flag.convert(word)
        except ValueError as error:
            names = f"-{flag.short}, --{flag.name}" if flag.short else f"--{flag.name}"
            raise UsageError(f'invalid argument {quoted(word)} for "{names}" flag: {error}') from None
        self.given[flag.name] = self.given.get(flag.name, ()) + value if isinstance(value, tuple) else value
