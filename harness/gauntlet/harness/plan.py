"""Defines `Plan`, which holds a run's options and seed, and converts it to JSON and to a command line."""

from __future__ import annotations

import dataclasses
import os
import shlex
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

from gauntlet.harness.errors import HarnessError, unknown
from gauntlet.harness.settings import validators
from gauntlet.harness.settings.applicability import conflict, why_unused
from gauntlet.harness.settings.etcd_settings_parser import PlannedSettings
from gauntlet.harness.settings.external_limits import Terms, chosen_prefix
from gauntlet.harness.settings.instrumented_etcd_environment import NONE
from gauntlet.harness.settings.option_declaration import Scope, as_typed
from gauntlet.harness.settings.options import DEFAULT_FAULTS as DEFAULT_FAULTS
from gauntlet.harness.settings.options import MUTANTS as MUTANTS
from gauntlet.harness.settings.options import OPTIONS, Options, names_in
from gauntlet.harness.settings.options import option_of as option_of
from gauntlet.harness.settings.pyproject_table import applies_here, seconds
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.text.redaction import REDACTED, redact, redact_arguments, remember_arguments

if TYPE_CHECKING:
    from gauntlet.workloads.workload import Workload

NO_WORKLOAD = "none"
UNLIMITED = 365 * 86_400.0  # as a duration: until the command exits, or a standing cluster is stopped
FOR_APPLICATIONS = {"workload": NO_WORKLOAD, "duration": UNLIMITED}  # their defaults
COMMAND_FAULTS = "traffic,all"  # the default with a command
SERVICE_SECONDS = 60.0  # the duration of a run with those faults, and with --copies or --lock
AWAITED_SECONDS = 600.0  # how long such a run lasts at most, if its command turns out to be no service


class PlanError(HarnessError, ValueError):
    """Raised for an invalid option of a run, with the reason in one line."""


class NotPossible(PlanError):
    """Raised when a run asks for something that its target does not support."""


class FaultUnavailable(NotPossible):
    """Raised when a fault that was requested by name cannot be injected."""


@dataclass(frozen=True, slots=True)
class Plan(Options):
    """The options and the seed of a run. Its fields are the options of `gauntlet run`.

    Raises PlanError for a value that no run can have, or that the target excludes.
    """

    def __post_init__(self) -> None:
        for name, option in OPTIONS.items():
            if mistake := option.mistake(getattr(self, name)):
                raise PlanError(mistake)
        if mistake := conflict(self) or self.terms.mistake:
            raise PlanError(mistake)

    @property
    def spec(self) -> TargetSpec:
        return TargetSpec.parse(self.target)

    @property
    def terms(self) -> Terms:
        return Terms.of(self)

    @property
    def delays_locks(self) -> bool:
        """Whether delays are injected where etcd takes a mutex."""
        return self.lock_delays not in ("", NONE)

    @property
    def relayed(self) -> bool:
        """Whether the run records the requests of the user's application, through the relay proxy."""
        return bool(self.application) or self.standing

    @property
    def unlimited(self) -> bool:
        """Whether the load lasts until the user's application ends, with no time limit."""
        return self.relayed and self.duration >= UNLIMITED

    @property
    def awaited_seconds(self) -> float:
        """The time limit for a user's command that was taken for a long-running service, if it turns out not
        to be one.

        It is 0 unless the run's duration is the default that such a service gets.
        """
        if self.application and self.default_duration and self.duration == SERVICE_SECONDS and not self.until:
            return AWAITED_SECONDS
        return 0.0

    @property
    def copy_names(self) -> list[str]:
        """The names of the processes that run the user's command: app1, app2 and so on."""
        return [f"app{number}" for number in range(1, self.copies + 1) if self.application]

    @property
    def load(self) -> str:
        """A short description of the run's load for headings: the user's program and the workload."""
        return load_of(self.to_json())

    def workloads(self) -> list[type[Workload]]:
        """Returns the workload classes that the option `workload` names."""
        from gauntlet.workloads.registry import find  # --help does without

        return [] if self.workload == NO_WORKLOAD else list(find(self.workload))

    def client_workloads(self) -> list[type[Workload]]:
        """Returns the workload class of each built-in client."""
        from gauntlet.workloads.registry import taken

        return [] if self.workload == NO_WORKLOAD else taken(self.workload, self.clients, self.seed)

    @property
    def foreign(self) -> bool:
        """Whether the cluster is external, that is, not started and managed by Gauntlet."""
        return not self.spec.features.managed

    @property
    def confined(self) -> bool:
        """Whether the run must touch only its own keys and leases."""
        return self.terms.confine(self.target)

    @property
    def others_write(self) -> bool:
        """Whether keys outside the run's prefix may change without a request in the run's history."""
        return self.foreign or self.shared

    @property
    def others_compact(self) -> bool:
        """Whether the store may be compacted without a request in the run's history."""
        return self.others_write or self._member_settings.may_compact

    @property
    def _member_settings(self) -> PlannedSettings:
        return PlannedSettings(self.spec, self.flags, self.env)

    @property
    def configured_elsewhere(self) -> bool:
        return self._member_settings.configured_elsewhere

    @property
    def election_ms(self) -> int | None:
        """The longest election timeout that a member may have, or None if that is not known.

        It is unknown for an external cluster, with a configuration file, and for a store that does not take
        etcd's flags. The simulator never chooses a timeout above etcd's.
        """
        return self._member_settings.election_ms

    def why_unused(self, field: str) -> str:
        """Returns why this field of the plan has no effect on the run, or "" if it has one."""
        return why_unused(self, field)

    def redacted(self) -> Self:
        """Returns a copy that is safe to show and save, without the credentials in its commands, flags and
        variables.
        """
        return dataclasses.replace(self, **redacted_values(dataclasses.asdict(self)))

    @property
    def lacks_secret(self) -> str:
        """The name of the first field whose secret is redacted, as in a saved plan or a repeat command, or
        "".
        """
        return next((name for name in _WITH_SECRETS if REDACTED in str(getattr(self, name))), "")

    def to_json(self) -> dict[str, Any]:
        values = dataclasses.asdict(self).items()
        return {name: list(value) if isinstance(value, tuple) else value for name, value in values}

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        """Builds a plan from the output of `to_json`, ignoring unknown fields. Raises PlanError for an
        invalid value.
        """
        import msgspec  # --help does without

        known: dict[str, Any] = {}
        for field in dataclasses.fields(cls):
            given, listed = value.get(field.name, field.default), isinstance(field.default, tuple)
            kind: Any = tuple[str, ...] if listed else type(field.default)
            try:
                known[field.name] = msgspec.convert(given, kind)
            except msgspec.ValidationError as error:
                due = "a list of strings" if listed else f"of type {kind.__name__}"
                raise PlanError(f"{field.name} is {given!r}, not {due}") from error
        return cls(**known)

    def changed(self, changes: Mapping[str, Any]) -> Self:
        """Returns a copy of the plan with the given fields changed. Raises a PlanError that lists every
        invalid value.

        A list is accepted for a tuple, and a class for its `module:Class`. Setting `faults` clears `phases`.
        """
        wrong = []
        plan = self.to_json() | ({"phases": ""} if "faults" in changes else {})
        if "duration" in changes:
            plan["default_duration"] = False
        for name, value in changes.items():
            try:
                plan[name] = self.check_value(name, value)
            except PlanError as error:
                wrong.append(str(error))
        if wrong:
            raise PlanError("; ".join(wrong))
        return self.from_json(plan)

    @classmethod
    def check_value(cls, name: str, value: Any) -> Any:
        """Validates the value of one field, and returns it in its JSON form.

        Raises PlanError if no plan can have this value, whatever its other fields are.
        """
        known = [field.name for field in dataclasses.fields(cls)]
        if name not in known:
            raise PlanError(unknown("argument", name, known))
        value = list(map(_named, value)) if isinstance(value, tuple | list) else _named(value)
        if name == "prefix" and isinstance(value, str):
            value = as_typed(value)
        if name in OPTIONS and OPTIONS[name].is_time and isinstance(value, str):
            with suppress(ValueError):
                value = seconds(value)
        cls.from_json({"target": "endpoints:" if name == "credentials" else DEFAULT.target, name: value})
        return value

    def command(self) -> str:
        """Returns the command line that repeats this run, quoted for a shell.

        Options at their defaults are left out, so the command has `--no-config` if a pyproject.toml sets
        other defaults.
        """
        if self.spec.features.virtual_time:
            words, defaults = ["gauntlet", "simulate"], dataclasses.asdict(SIMULATED)
            always = {"seed"}
        else:
            words, defaults = ["gauntlet", "up" if self.standing else "run"], dataclasses.asdict(DEFAULT)
            always = {"seed", "target"}
        if applies_here():
            words.append("--no-config")
        if self.relayed:
            defaults |= for_applications(self.to_json())
        if self.application and self.duration == SERVICE_SECONDS and not self.default_duration:
            always.add("duration")  # the same number means more as a default
        shown = self.redacted()
        for name, value in shown._values_to_repeat().items():
            if value != defaults[name] or name in always:
                words += OPTIONS[name].arguments(value)
        if self.application:
            words += ["--", *shown.application]
        return shlex.join(words)

    def _values_to_repeat(self) -> dict[str, Any]:
        """Returns the values of the options that make a difference to what the run does."""
        features = self.spec.features
        values = {name: getattr(self, name) for name, option in OPTIONS.items() if option.usage}
        values["prefix"] = chosen_prefix(self.prefix)  # each run chooses the rest anew
        if not self.delays_locks:
            values["lock_delays"] = NONE if features.controls_goroutines else ""  # `simulate` would draw them
        del values["keep_data"]
        if features.virtual_time:
            del values["toxiproxy"]
        if self.phases:
            del values["faults"]
        if features.managed:
            for name in names_in(Scope.LIMIT, Scope.PERMISSION):
                del values[name]
        return values

    @staticmethod
    def for_member(setting: str) -> tuple[str | None, str]:
        """Splits `MEMBER:REST` into (member, rest), where a member is m1, m2 and so on. Otherwise returns
        (None, setting).
        """
        return validators.for_member(setting)


def for_applications(given: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the default options of a run that tests the user's own program, or keeps a cluster up for the
    user's clients. `given` has the options that the user set.

    Asking for several copies of the program, or naming its locks, suggests a service that never exits, so
    such a run gets a limited duration. The run itself finds out whether the program really is a service.
    """
    if not given.get("application"):
        return dict(FOR_APPLICATIONS)
    usual = given.get("faults", COMMAND_FAULTS) == COMMAND_FAULTS and not given.get("phases")
    service = usual and (given.get("copies", 1) != 1 or given.get("locks"))
    defaults: dict[str, Any] = {**FOR_APPLICATIONS, "faults": COMMAND_FAULTS}
    if service:
        defaults |= {"duration": SERVICE_SECONDS, "default_duration": "duration" not in given}
    return defaults


def load_of(stored: Mapping[str, Any]) -> str:
    """Returns a short description of the load (as `Plan.load`) from a plan's JSON, which may be
    incomplete.
    """
    workload, command = str(stored.get("workload", "")), stored.get("application")
    if stored.get("scripted"):
        return "scenario" if workload == NO_WORKLOAD else f"scenario and {workload}"
    if not (command or stored.get("standing")):
        return workload
    program = str(command[0]).rpartition("/")[2] if command else "your clients"
    return program if workload == NO_WORKLOAD else f"{program} and {workload}"


def redacted_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the fields of a plan with their secrets replaced."""
    shown = dict(values)
    for name in shown.keys() & _WITH_SECRETS:
        if (value := shown[name]) in ("", ()):
            continue
        if isinstance(value, str):
            remember_arguments([value])
            shown[name] = redact(value)
        else:
            shown[name] = redact_arguments(value)
    return shown


def tested_of(stored: Mapping[str, Any]) -> str:
    """Describes the target of a saved plan, with its members' version and any mutant. The plan may be
    incomplete.
    """
    members = (stored.get("versions") or {}).get("members") or {}
    return describe_target(str(stored.get("target", "")), members.values(), str(stored.get("mutant") or ""))


def describe_target(target: str, versions: Iterable[str], mutant: str = "") -> str:
    """Describes a target with its members' versions and any mutant, such as
    `reference (3.7.4), mutant stale-reads`.

    Versions that the target already names are not repeated, as with `etcd:3.7.4`.
    """
    spec, reported = TargetSpec.parse(redact(target)), sorted({str(each) for each in versions if each})
    named = reported and set(reported) == {*spec.programs} and all(each in spec.text for each in reported)
    version = f" ({', '.join(reported)})" if reported and not named else ""
    return f"{spec.short}{version}{mutant and f', mutant {mutant}'}"


def _named(value: object) -> object:
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    return f"{value.__module__}:{value.__qualname__}" if isinstance(value, type) else value


DEFAULT = Plan()
# In simulated time operations cost more than seconds, and it is faults that find something. The workload and
# the faults are drawn by the seed where none are named.
SIMULATED = Plan(target="simulated", workload="", faults="", duration=9.0, rate=20.0, clients=6, keys=4)

_WITH_SECRETS = tuple(name for name, option in OPTIONS.items() if option.secret)
