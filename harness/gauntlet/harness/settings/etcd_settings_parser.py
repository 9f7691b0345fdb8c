"""Reads a member's etcd settings from its flags, its variables and its config file, as etcd does.

The rules come from etcd's `etcdmain/config.go` and `pkg/flags`, and from Go's package `flag`:

1. A flag has one or two dashes. Its value follows `=` or is the next word. A boolean takes no next word.
2. The last of several flags wins. Feature gates add up.
3. `ETCD_MAX_TXN_OPS` stands for `--max-txn-ops`, unless it is empty. etcd refuses to start with both.
4. With a config file, etcd ignores all other flags and variables.

A setting is named like its flag, without dashes in front and without `experimental-`. Nothing here rejects a
value, because that is up to the member. A value that cannot be read is unknown, which is None.
"""

from __future__ import annotations

import os
import re
import shlex
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from gauntlet.api.go_text import parse_bool, parse_duration
from gauntlet.harness.settings.target_spec import Kind, TargetSpec
from gauntlet.harness.settings.validators import for_member

DEAD_STREAM_SECONDS: Final = 35
"""How long etcd takes to replace a stream to a silent peer: its first keep-alive probe comes after 30 s."""
ELECTION_MS: Final = 1000  # etcd's default

# These two sets cover etcd 3.4 to 3.7.
_BOOLEANS: Final = frozenset(
    """
    auto-tls client-cert-auth compact-hash-check-enabled debug discovery-insecure-skip-tls-verify
    discovery-insecure-transport enable-distributed-tracing enable-grpc-gateway enable-lease-checkpoint
    enable-lease-checkpoint-persist enable-log-rotation enable-pprof enable-v2 force-new-cluster
    initial-corrupt-check initial-election-tick-advance memory-mlock next-cluster-version-compatible
    peer-auto-tls peer-client-cert-auth peer-skip-client-san-verification pre-vote socket-reuse-address
    socket-reuse-port stop-grpc-service-on-defrag strict-reconfig-check txn-mode-write-with-shared-buffer
    unsafe-no-fsync version
    """.split()  # noqa: SIM905
)
_ONCE_EXPERIMENTAL: Final = frozenset(
    """
    backend-bbolt-freelist-type bootstrap-defrag-threshold-megabytes compact-hash-check-enabled
    compact-hash-check-time compaction-batch-limit compaction-sleep-interval corrupt-check-time
    distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate
    distributed-tracing-service-name downgrade-check-time enable-distributed-tracing enable-lease-checkpoint
    enable-lease-checkpoint-persist enable-v2v3 initial-corrupt-check max-learners memory-mlock
    peer-skip-client-san-verification snapshot-catchup-entries stop-grpc-service-on-defrag
    txn-mode-write-with-shared-buffer warning-apply-duration warning-unary-request-duration
    watch-progress-notify-interval
    """.split()  # noqa: SIM905
)
_FLAG: Final = re.compile(r"--?([A-Za-z][\w.-]*)(?:=(.*))?", re.DOTALL)
_VARIABLE: Final = re.compile(r"ETCD_([A-Z0-9_]+)")
_SCRIPT_ARGUMENTS: Final = re.compile(r"\$\{?[@*0-9]")
_TLS_SECTIONS: Final = {"client-transport-security": "", "peer-transport-security": "peer-"}


class Flag(NamedTuple):
    """One flag of a command line. `words` are the one or two words in which it was written."""

    setting: str
    value: str
    words: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class MemberSettings:
    """The etcd settings that Gauntlet can see for one member. `values` has the raw text, with any secrets.

    The typed readers return their default for a setting that is not given, and None for an unknown one.
    """

    values: Mapping[str, str]
    config_file: str = ""
    unreadable: bool = False
    """The config file could not be read, so every setting is unknown."""

    def integer(self, setting: str, default: int | None = None) -> int | None:
        return self._read(setting, _parse_integer, default)

    def boolean(self, setting: str, default: bool | None = None) -> bool | None:
        return self._read(setting, parse_bool, default)

    def seconds(self, setting: str, default: float | None = None) -> float | None:
        """Reads a duration. In a config file, a plain number counts nanoseconds."""
        if self.config_file and (nanoseconds := self.integer(setting)) is not None:
            return nanoseconds / 1e9
        return self._read(setting, _parse_seconds, default)

    def feature(self, gate: str, default: bool | None = None) -> bool | None:
        """Reads one gate of `--feature-gates`, such as CompactHashCheck."""
        pairs = (pair.partition("=") for pair in self.values.get("feature-gates", "").split(","))
        gates = {name.strip(): value.strip() for name, _, value in pairs}
        return MemberSettings(gates, unreadable=self.unreadable).boolean(gate, default)

    def compacts(self, default: bool | None = False) -> bool | None:
        """Returns whether the member compacts its store by itself."""
        return self._read("auto-compaction-retention", _is_a_retention, default)

    def _read[T](self, setting: str, parse: Callable[[str], T], default: T | None) -> T | None:
        if self.unreadable:
            return None
        if setting not in self.values:
            return default
        try:
            return parse(self.values[setting])
        except ValueError:
            return None


def parse_flags(words: Iterable[str]) -> list[Flag]:
    """Returns the flags among the words of a command line, in order. Other words are skipped.

    A flag that is followed by another flag counts as a boolean, because stores other than etcd have boolean
    flags that are not known here.
    """
    flags = []
    remaining = deque(words)
    while remaining:
        word = remaining.popleft()
        if not (found := _FLAG.fullmatch(word)):
            continue
        setting = _setting_named(found[1])
        if found[2] is not None:
            flags.append(Flag(setting, found[2], (word,)))
        elif setting in _BOOLEANS or not remaining or _FLAG.fullmatch(remaining[0]):
            flags.append(Flag(setting, "true", (word,)))
        else:
            value = remaining.popleft()
            flags.append(Flag(setting, value, (word, value)))
    return flags


def without_settings(words: Sequence[str], settings: Collection[str]) -> list[str]:
    """Returns the words of a command line without its flags for these settings."""
    kept = list(words)
    for flag in parse_flags(words):
        if flag.setting in settings:
            at = kept.index(flag.words[0])
            del kept[at : at + len(flag.words)]
    return kept


def experimental_settings(words: Iterable[str]) -> set[str]:
    """Returns the settings that these flags give by their experimental names.

    etcd 3.6 knows both names of such a setting, and refuses to start if it gets both."""
    flags = parse_flags(words)
    return {flag.setting for flag in flags if flag.words[0].lstrip("-").startswith("experimental-")}


def setting_of_variable(variable: str) -> str | None:
    """Returns `max-txn-ops` for ETCD_MAX_TXN_OPS, and None for a variable such as TZ."""
    found = _VARIABLE.fullmatch(variable)
    return _setting_named(found[1].lower().replace("_", "-")) if found else None


def variable_of(setting: str) -> str:
    return "ETCD_" + setting.upper().replace("-", "_")


def same_value(one: str, other: str) -> bool:
    """Returns whether two texts of a setting mean the same, as `0x10` and `16` or `1s` and `1000ms` do."""
    for parse in (_parse_integer, _parse_seconds, parse_bool):
        try:
            return parse(one) == parse(other)
        except ValueError:
            continue
    return one == other


def read_settings(
    flags: Iterable[str] = (),
    env: Mapping[str, str] | None = None,
    *,
    command: str = "",
    directory: Path | None = None,
    merged: bool = False,
) -> MemberSettings:
    """Returns the settings of a member that is started with these flags and variables.

    `command` is the line of a `command:` target. `directory` is the member's working directory on this
    machine; without it, a config file is not read. `merged` says that the member gets a copy of the file in
    which the flags and variables override its entries.
    """
    variables = dict(env or {})
    words = []
    for word in _visible_words(command):
        name, equals, value = word.partition("=")
        if equals and setting_of_variable(name):
            variables[name] = value
        else:
            words.append(word)
    # The flags follow the command line, unless its `{flags}` is within a script that takes no arguments.
    position = len(words)
    if "{flags}" in words and "{flags}" not in _split(command) and not _SCRIPT_ARGUMENTS.search(command):
        position = words.index("{flags}")

    given = [
        (setting, value)
        for name, value in variables.items()
        if value and (setting := setting_of_variable(name))
    ]
    for part in (words[:position], flags, words[position:]):
        given += [(flag.setting, flag.value) for flag in parse_flags(part)]
    values = _last_values(given)

    config_file = values.get("config-file") or variables.get("ETCD_CONFIG_FILE")
    if not config_file:
        return MemberSettings(values)
    in_file = _read_config_file(directory / config_file) if directory else None
    if in_file is None:
        return MemberSettings({}, config_file, unreadable=True)
    return MemberSettings(_last_values([*in_file.items(), *given]) if merged else in_file, config_file)


def command_of(spec: TargetSpec) -> str:
    """Returns the command line of a `command:` target that takes etcd's flags, or else an empty text."""
    return spec.argument if spec.kind is Kind.COMMAND and spec.features.takes_flags else ""


class PlannedSettings:
    """The members' etcd settings as far as a run's options show them, before any member is started.

    A flag or variable that begins with `MEMBER:` applies to that member only.
    """

    def __init__(self, spec: TargetSpec, flags: Sequence[str], env: Sequence[str]) -> None:
        named = {member for member, _ in map(for_member, (*flags, *env)) if member}
        self._takes_flags = spec.features.takes_flags
        self.members: dict[str, MemberSettings] = {}
        """The settings of each member that has its own. The empty name stands for all other members."""
        for member in ("", *sorted(named)):
            variables = dict(text.partition("=")[::2] for text in _given_to(member, env))
            self.members[member] = read_settings(
                _given_to(member, flags), variables, command=command_of(spec)
            )

    @property
    def configured_elsewhere(self) -> bool:
        """Whether the cluster's owner, a config file or a store without etcd's flags decides the settings."""
        return not self._takes_flags or any(member.config_file for member in self.members.values())

    @property
    def may_compact(self) -> bool:
        """Whether a member may compact its store by itself."""
        if self.configured_elsewhere:
            return True
        return any(member.compacts() is not False for member in self.members.values())

    @property
    def election_ms(self) -> int | None:
        """The longest election timeout of a member, or None if one is unknown."""
        timeouts = [member.integer("election-timeout", ELECTION_MS) for member in self.members.values()]
        if self.configured_elsewhere or not all(timeouts):
            return None
        return max(filter(None, timeouts))


def _given_to(member: str, texts: Sequence[str]) -> list[str]:
    """Returns the flags or variables in `texts` that apply to `member`: first those given for all members,
    then its own without their prefix `MEMBER:`.
    """
    common = [text for text in texts if for_member(text)[0] is None]
    return common + [text.partition(":")[2] for text in texts if text.startswith(f"{member}:")]


def _setting_named(name: str) -> str:
    plain = name.removeprefix("experimental-")
    return plain if plain in _ONCE_EXPERIMENTAL else name


def _last_values(given: Iterable[tuple[str, str]]) -> dict[str, str]:
    values: dict[str, str] = {}
    for setting, value in given:
        if setting == "feature-gates" and setting in values:
            values[setting] += f",{value}"
        else:
            values[setting] = value
    return values


def _split(command: str) -> list[str]:
    lexer = shlex.shlex(command, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    lexer.commenters = ""
    try:
        return list(lexer)
    except ValueError:  # The target reports a quote that is not closed.
        return command.split()


def _visible_words(command: str) -> list[str]:
    """Splits a command line, and also a script within it such as that of `sh -c "etcd {flags}"`."""
    words = []
    for word in _split(command):
        if "{flags}" in word and word != command:
            words += _visible_words(word)
        else:
            words.append(word)
    return words


def _read_config_file(path: Path) -> dict[str, str] | None:
    """Returns the settings in a YAML file, or None if it cannot be read."""
    import yaml  # It is slow to import, and few runs have a config file.

    try:
        # Reading a pipe would block, or take the content from the member.
        if not path.is_file() and path != Path(os.devnull):
            return None
        document = yaml.safe_load(path.read_bytes()) or {}
    except OSError, ValueError, RecursionError, yaml.YAMLError:
        return None
    if not isinstance(document, dict):
        return None
    entries = {str(key).lower(): value for key, value in document.items()}
    for section, prefix in _TLS_SECTIONS.items():
        if isinstance(inner := entries.pop(section, None), dict):
            entries |= {f"{prefix}{key}".lower(): value for key, value in inner.items()}
    values = {}
    for key, value in entries.items():
        if isinstance(value, list):
            values[_setting_named(key)] = ",".join(item for item in value if isinstance(item, str))
        elif isinstance(value, float) and value.is_integer():  # Helm writes large numbers as 8.589934592e+09.
            values[_setting_named(key)] = str(int(value))
        elif isinstance(value, str | int | float):
            values[_setting_named(key)] = str(value)
    return values


def _parse_integer(text: str) -> int:
    """Parses an integer in Go's notation, which is Python's except that a leading zero means octal."""
    return int(re.sub(r"^([-+]?)0(?=[0-9_])", r"\g<1>0o", text), 0)


def _parse_seconds(text: str) -> float:
    if text.startswith("-"):
        return -_parse_seconds(text[1:])
    return round(parse_duration(text.removeprefix("+")), 9)


def _is_a_retention(text: str) -> bool:
    """Returns whether this value of `--auto-compaction-retention` turns auto-compaction on.

    The value is a decimal number of hours or revisions, or a duration. Zero turns compaction off.
    """
    if text.removeprefix("+").isdecimal():
        return int(text) != 0
    return bool(text) and _parse_seconds(text) != 0
