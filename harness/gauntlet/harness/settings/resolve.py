"""Combines the settings of several places into one value for each option. Every entry point uses this.

Rules:
1. Places come in layers, and a later layer wins. `faults` and `phases` exclude each other, so either
   replaces both.
2. A permission that was given beside a target holds only for that target, or for some of its endpoints.
3. A limit that was given beside a target holds wherever one of that target's endpoints is used.
4. A setting that does not apply gets a sentence that says why. A default that the user has replaced on
   purpose needs none.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, Final

from gauntlet.harness.settings.applicability import ONLY_EXTERNAL, why_unused
from gauntlet.harness.settings.option_declaration import Scope
from gauntlet.harness.settings.options import OPTIONS, Options, names_in
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.text.redaction import redact

EXCLUDED: Final = "the command line excludes that"
_OVERRIDDEN: Final = "--gauntlet-override-marks reverses that"
_ALTERNATIVE: Final = {"faults": "phases", "phases": "faults"}


class Source(Enum):
    PROJECT = auto()
    PYTEST_FILE = auto()
    VARIABLE = auto()
    COMMAND_LINE = auto()
    CODE = auto()  # a mark, or the arguments of a call


@dataclass(frozen=True, slots=True)
class Setting:
    """The value of one option from one source, such as a file or the command line."""

    name: str
    """The name of the field of `Options` that this setting is for."""
    value: Any
    source: Source
    key: str
    """The option's name as its source spells it, such as `--gauntlet-plan`."""
    place: str = ""
    """The words that follow the key in a message, such as `in pyproject.toml`."""
    given_for: tuple[str, ...] = ()
    """The targets that the setting was given together with, and applies to. If empty, it applies to any."""
    unread: str = ""
    """The reason why the current entry point ignores this setting, or "" if it reads the setting."""
    only_external: bool = False
    """Whether the setting applies only to external clusters, and not to those that Gauntlet starts."""

    @property
    def is_default(self) -> bool:
        """Whether the setting comes from a file, and so was not chosen for this command or test."""
        return self.source in (Source.PROJECT, Source.PYTEST_FILE)


@dataclass(slots=True)
class Resolved:
    """The result of combining settings: those in effect by name, and the ignored ones with the reasons."""

    settings: dict[str, Setting] = field(default_factory=dict)
    passed_over: list[tuple[Setting, str]] = field(default_factory=list)

    @property
    def values(self) -> dict[str, Any]:
        return {name: setting.value for name, setting in self.settings.items()}

    @property
    def target(self) -> str:
        return str(self.values.get("target", OPTIONS["target"].default))

    def names_from(self, source: Source) -> list[str]:
        return [name for name, setting in self.settings.items() if setting.source is source]

    def drop(self, names: Iterable[str], why: str) -> None:
        """Removes the named settings from those in effect, and records them as ignored for the reason
        `why`.
        """
        for name in list(names):
            if name in self.settings:
                self.passed_over.append((self.settings.pop(name), why))

    def keep_only(self, names: Collection[str], why: str) -> None:
        self.drop((name for name in self.settings if name not in names), why)

    def note_unused(self, *clusters: Options) -> None:
        """Records as ignored each setting that has no effect on any of these clusters."""
        for name, setting in self.settings.items():
            reasons = [why_unused(options, name) for options in clusters]
            # Whoever asks for the usual number of members expects to get it.
            is_expected = name == "nodes" or getattr(clusters[0], name) != OPTIONS[name].default
            if all(reasons) and is_expected:
                self.passed_over.append((setting, reasons[0]))

    def notes(self, *scopes: Scope) -> list[str]:
        """Returns messages that say which settings were ignored and why, for these scopes or else for all."""
        keys: dict[tuple[str, str], list[str]] = {}
        for setting, why in self.passed_over:
            if not scopes or setting.name in names_in(*scopes):
                keys.setdefault((setting.place, why), []).append(setting.key)
        sentences: list[str] = []
        for (place, why), named in keys.items():
            if why == _OVERRIDDEN:
                sentences += (f"a mark overrides {key}; {why}" for key in named)
                continue
            subject = f"{', '.join(dict.fromkeys(named))} {place}".rstrip()
            sentences.append(f"ignored {subject}: {why}")
        return sentences


def from_code(values: Mapping[str, Any], place: str = "", given_for: str | None = None) -> list[Setting]:
    """Converts options that were given as Python keyword arguments into a list of `Setting`s.

    `place` says in messages where they were given. Options that allow more on an external cluster, such as
    `disposable`, apply only to the target `given_for`, if there is one.
    """
    layer = []
    for name, value in values.items():
        targets = (given_for,) if given_for and name in names_in(Scope.PERMISSION) else ()
        layer.append(Setting(name, value, Source.CODE, name, place, targets))
    return layer


def resolve(layers: Sequence[Sequence[Setting]], other_targets: Sequence[str] = ()) -> Resolved:
    """Combines settings from several sources, such as files and the command line, into one value per option.

    Each layer is one source, and a later layer wins. A setting that was given for another target is ignored,
    with a reason for the user. `other_targets` are further targets that get the same values, as in a
    comparison.
    """
    targets = [_target(layers), *other_targets]
    resolved = Resolved()
    not_applied: list[tuple[Setting, str]] = []
    for layer in layers:
        applied = {}
        for setting in layer:
            if why := setting.unread or _why_not_for(setting, targets):
                not_applied.append((setting, why))
            else:
                applied[setting.name] = setting
        for name, later in applied.items():
            for replaced in (name, _ALTERNATIVE.get(name, name)):
                earlier = resolved.settings.pop(replaced, None)
                if earlier and (why := _why_replaced(earlier, later)):
                    not_applied.append((earlier, why))
        resolved.settings |= applied
    for setting, why in not_applied:
        if _is_missed(setting, resolved):
            resolved.passed_over.append((setting, why))
    return resolved


def _target(layers: Sequence[Sequence[Setting]]) -> str:
    target = OPTIONS["target"].default
    for layer in layers:
        for setting in layer:
            if setting.name == "target" and not setting.unread:
                target = setting.value
    return str(target)


def _why_not_for(setting: Setting, targets: Sequence[str]) -> str:
    """Returns why the setting does not apply to these targets, or "" if it does.

    A setting that limits or extends what Gauntlet may do to an external cluster, such as `disposable`, does
    not carry over from the cluster for which it was given to another.
    """
    external = [target for target in targets if TargetSpec.parse(target).external]
    if setting.only_external and not external:
        return ONLY_EXTERNAL
    if not (setting.given_for and setting.value):
        return ""
    if OPTIONS[setting.name].scope is Scope.LIMIT:
        others = [] if _addresses(targets) & _addresses(setting.given_for) else external
    else:
        others = [target for target in external or targets if not _is_part_of(target, setting.given_for)]
    if others:
        return f"it does not carry over to another target, {redact(others[0])}"
    return ""


def _addresses(targets: Iterable[str]) -> set[str]:
    """Returns the `HOST:PORT`s of the external clusters among the targets."""
    addresses: set[str] = set()
    for spec in map(TargetSpec.parse, targets):
        if spec.external:
            with suppress(ValueError):  # which is reported when the target is created
                addresses.update(spec.endpoints)
    return addresses


def _is_part_of(target: str, clusters: Sequence[str]) -> bool:
    """Returns whether the target is one of `clusters`, or a subset of one's endpoints in any order.

    The endpoints have to be spelled alike, so that a password for https:// is never sent to http://.
    """
    spec = TargetSpec.parse(target)
    for cluster in map(TargetSpec.parse, clusters):
        if (
            spec.external
            and cluster.external
            and {*spec.argument.split(",")} <= {*cluster.argument.split(",")}
        ):
            return True
    return target in clusters


def _why_replaced(earlier: Setting, later: Setting) -> str:
    """Returns the explanation to show when `later` overrides `earlier`, or "" if the user expects that."""
    if earlier.source is Source.COMMAND_LINE and later.source is Source.CODE:
        return _OVERRIDDEN
    if earlier.source is Source.PROJECT and earlier.name != later.name:
        return EXCLUDED
    if earlier.name == "target" and later.is_default:
        return f"`{later.key}` comes first"
    return ""


def _is_missed(setting: Setting, resolved: Resolved) -> bool:
    """Returns whether the user should be told that this setting was ignored, because applying it would have
    given a different result.
    """
    if setting.name == "target" and setting.value == resolved.target:
        return False
    winner = resolved.settings.get(setting.name)
    if winner is None:
        return True
    if winner.value == setting.value:
        return False
    return winner.is_default or setting.source in (Source.COMMAND_LINE, Source.CODE)
