"""What a run is to do: everything that decides it, as one value, as JSON, as the command that repeats it."""

from __future__ import annotations

import dataclasses
import math
import re
import shlex
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

from gauntlet.harness.errors import HarnessError, unknown
from gauntlet.harness.settings.config import applies_here, seconds
from gauntlet.harness.settings.instrumentation import NONE, valid_delays
from gauntlet.harness.settings.spec import Kind, TargetSpec, Version
from gauntlet.harness.settings.terms import PREFIX, WRITE_BUDGET, Terms, as_typed, chosen_prefix
from gauntlet.harness.text.redaction import REDACTED, redact, redact_arguments, remember_arguments

if TYPE_CHECKING:
    from gauntlet.workloads.workload import Workload

DEFAULT_FAULTS = "all"
NO_WORKLOAD = "none"
UNLIMITED = 365 * 86_400.0  # as a duration: until the command exits, or a standing cluster is stopped
FOR_APPLICATIONS = {"workload": NO_WORKLOAD, "duration": UNLIMITED}  # their defaults
COMMAND_FAULTS = "traffic,all"  # the default with a command
SERVICE_SECONDS = 60.0  # the duration of a run with those faults, and with --copies or --lock
AWAITED_SECONDS = 600.0  # how long such a run lasts at most, if its command turns out to be no service
OF_A_COMMAND = ("copies", "ready", "ready_timeout", "recovery", "writer", "verify")  # fields that need one
OF_THE_RELAY = ("locks", "digests", "port")
TIMES = ("duration", "timeout", "until", "ready_timeout", "epoch", "recovery")  # fields that take a unit
MOST_COPIES = 64
LEAST_DURATION = 0.5  # seconds
ELECTION_MS = 1000  # the election time-out of a member that is told none
# The names in gauntlet.reference.mutants, which the harness does not import.
MUTANTS = (
    *("stale-reads", "early-acknowledgement", "short-log-vote", "lost-apply", "reused-revisions"),
    *(
        "missing-sync",
        "unsynced-database",
        "unsynced-directory",
        "rename-before-sync",
        "state-before-entries",
    ),
)


class PlanError(HarnessError, ValueError):
    """A value no run can have, said in one line."""


class NotPossible(PlanError):
    """What this target does not allow; another one may."""


class FaultUnavailable(NotPossible):
    """A fault that was asked for by name cannot be injected."""


@dataclass(frozen=True, slots=True)
class Plan:
    target: str = "reference"
    mutant: str = ""  # a bug that our own node is given on purpose
    nodes: int = 3
    workload: str = "mixed"
    faults: str = DEFAULT_FAULTS
    phases: str = ""  # a file with the faults, written by hand; then `faults` says nothing
    duration: float = 20.0  # seconds of load
    rate: float = 2000.0  # steps a second at the most, of all clients together
    clients: int = 30  # at least two for each workload of a mixed run, so that they meet
    keys: int = 8
    timeout: float = 1.5  # seconds until an operation is given up
    seed: int = 1
    toxiproxy: str = "auto"
    flags: tuple[str, ...] = ()  # more flags for members: FLAG, or MEMBER:FLAG for one of them
    env: tuple[str, ...] = ()  # environment of members: NAME=VALUE, or MEMBER:NAME=VALUE
    tls: bool = False  # members and clients show certificates to each other
    auth: bool = False  # authentication is on, and clients are root where the workload does not say
    failpoints: bool = False  # members are built with them, so that faults can arm them
    credentials: str = ""  # a file that says who we are to somebody's cluster
    prefix: str = PREFIX  # of every key
    checks: tuple[str, ...] = ()  # that judge the run beside those of its workload
    strict: bool = False  # known bugs of the version count as well, and requests that meet them are sent
    avoid: tuple[str, ...] = ()  # known bugs whose requests are not sent even so
    keep_data: bool = False  # of members, after a valid run too; changes nothing of what the run does
    only: str = ""  # the faults of the schedule that are carried out, as `f1,f4`; empty: all of them
    until: float = 0.0  # seconds after which the load ends before its time; 0: it does not
    calls: str = ""  # the kinds of requests that clients may send, as `KV/Put,KV/Range`; empty: all of them
    disposable: bool = False  # an external cluster may be changed at will, and its data destroyed
    write_budget: float = WRITE_BUDGET  # MiB that a run may write to an external cluster
    shared: bool = False  # other clients write and compact, although Gauntlet started the cluster
    allow_missing_faults: bool = False  # named faults that cannot be injected are left out, and no error
    left_out: str = ""  # faults to do without, or `none`; then this machine has to do all the others
    known: tuple[str, ...] = ()  # codes of findings that the store is known to have, and that do not count
    bugs_of: str = ""  # a version of etcd whose known bugs apply, although the store is not identified as it
    application: tuple[str, ...] = ()  # a command whose requests are recorded and checked
    standing: bool = False  # the same for clients that somebody else starts
    copies: int = 1  # of the command
    ready: str = "connected"  # the condition on each copy for faults to begin
    ready_timeout: float = 60.0  # seconds
    locks: tuple[str, ...] = ()  # NAME=PREFIX: only the holder of this lock or election may write there
    digests: bool = False  # long values are recorded as digests only
    fault_scale: float = 1.0  # multiplies the length of faults and of the pauses between them
    lock_delays: str = ""  # `30%` of the lines where etcd takes locks, a list of FILE:LINE, or `none`
    interleaving: int = 0  # another order of simulated etcd's goroutines, for the same seed
    coverage: bool = False  # count the statements that etcd reaches
    unattended: bool = False  # no administrator compacts, defragments or moves the leader beside the load
    epoch: float = 0.0  # seconds of load between two checks of a long run; 0: as the workload says
    allow_used_prefix: bool = False  # use the prefix even where the run's keys harm another client
    profile: str = ""  # how the store differs from etcd: the name of an API, or a file
    episodes: tuple[str, ...] = ()  # in place of steady load and a schedule of faults (faults/episode.py)
    recovery: float = 30.0  # seconds that the copies get after a fault
    writer: str = ""  # a shell command beside the copies, which is spared the faults and not judged
    verify: str = ""  # a shell command that runs last, and fails the run if it fails
    port: int = 0  # on which the first member can be reached too
    default_duration: bool = False  # `duration` is the default limit of a command, and nobody's choice

    def __post_init__(self) -> None:
        for name in ("nodes", "clients", "keys"):
            if getattr(self, name) < 1:
                raise PlanError(f"--{name} must be at least 1, not {getattr(self, name)}")
        for name in ("rate", "timeout", "duration", "ready_timeout", "recovery"):
            value = getattr(self, name)
            if not math.isfinite(value) or value <= 0:
                raise PlanError(f"{option_of(name)} must be a number above 0, not {value:g}")
        for name, least, most in (("copies", 1, MOST_COPIES), ("fault_scale", 0.1, 1000), ("port", 0, 65535)):
            if not least <= (value := getattr(self, name)) <= most:
                raise PlanError(f"{option_of(name)} must be from {least} to {most}, not {value}")
        for lock in self.locks:
            if not all(lock.partition("=")):
                raise PlanError(f"--lock takes NAME=PREFIX, not {lock!r}")
        if self.duration < LEAST_DURATION:
            raise PlanError(f"--duration must be at least {LEAST_DURATION:g} s, not {self.duration:g}")
        if self.epoch and not LEAST_DURATION * 2 <= self.epoch < math.inf:
            raise PlanError(
                f"--epoch must be a time of at least {LEAST_DURATION * 2:g} s, not {self.epoch:g}"
            )
        for setting in self.env:
            if "=" not in setting or not self.for_member(setting)[1].partition("=")[0]:
                raise PlanError(f"--env takes NAME=VALUE or MEMBER:NAME=VALUE, not {setting!r}")
        for flag in self.flags:
            if not self.for_member(flag)[1].startswith("-"):
                raise PlanError(f"--flag takes a flag or MEMBER:FLAG, not {flag!r}")
        if self.bugs_of and not Version.find(self.bugs_of):
            raise PlanError(f"--bugs-of takes a version of etcd, such as 3.7.4, not {self.bugs_of!r}")
        if not valid_delays(self.lock_delays):
            raise PlanError(
                "--lock-delays takes a share from 1% to 100%, lines such as server/lease/lessor.go:120 with"
                f" commas, or none; not {self.lock_delays!r}"
            )
        ours = not self.foreign
        if self.credentials and ours:
            raise PlanError("--credentials is for --target endpoints:..., whose members are not ours")
        if (self.tls or self.auth) and not ours:
            raise PlanError(f"--{'tls' if self.tls else 'auth'} is for members that Gauntlet starts")
        if self.tls and self.spec.simulated:
            raise PlanError("--tls is for members that are processes, not for --target simulated")
        if self.failpoints and (self.mutant or not self.spec.local):
            raise PlanError(
                "--failpoints is for --target reference, etcd:... and command:..., without a mutant"
            )
        if self.mutant and self.mutant not in MUTANTS:
            raise PlanError(unknown("mutant", self.mutant, MUTANTS))
        if self.mutant and (self.spec.kind not in (Kind.REFERENCE, Kind.SIMULATED) or self.spec.etcds):
            raise PlanError("--mutant is for Gauntlet's own node: --target reference or simulated")
        if mistake := self.terms.mistake:
            raise PlanError(mistake)

    @property
    def spec(self) -> TargetSpec:
        return TargetSpec.parse(self.target)

    @property
    def terms(self) -> Terms:
        return Terms(self.prefix, self.write_budget, self.disposable, self.allow_used_prefix)

    @property
    def delays_locks(self) -> bool:
        """Is etcd delayed where it takes locks?"""
        return self.lock_delays not in ("", NONE)

    @property
    def relayed(self) -> bool:
        """Does the run record an application's requests?"""
        return bool(self.application) or self.standing

    @property
    def unlimited(self) -> bool:
        """Is it the application, and no time limit, that ends the load?"""
        return self.relayed and self.duration >= UNLIMITED

    @property
    def awaited_seconds(self) -> float:
        """How long a command that is no service may run. It is 0 unless the run has the default limit."""
        if self.application and self.default_duration and self.duration == SERVICE_SECONDS and not self.until:
            return AWAITED_SECONDS
        return 0.0

    @property
    def copy_names(self) -> list[str]:
        """Those of the command's copies: app1, app2 ..."""
        return [f"app{number}" for number in range(1, self.copies + 1) if self.application]

    @property
    def load(self) -> str:
        """The program and the workload, for headings."""
        return load_of(self.to_json())

    def workloads(self) -> list[type[Workload]]:
        """The classes that `workload` names."""
        from gauntlet.workloads.registry import find  # --help does without

        return [] if self.workload == NO_WORKLOAD else list(find(self.workload))

    def client_workloads(self) -> list[type[Workload]]:
        """The class of each built-in client."""
        from gauntlet.workloads.registry import taken

        return [] if self.workload == NO_WORKLOAD else taken(self.workload, self.clients, self.seed)

    @property
    def foreign(self) -> bool:
        """Is the cluster somebody else's?"""
        return self.spec.external

    @property
    def confined(self) -> bool:
        """Must the run keep to its own keys and leases?"""
        return self.foreign and not self.disposable

    @property
    def others_write(self) -> bool:
        """May keys outside the run's prefix change without a request in its history?"""
        return self.foreign or self.shared

    @property
    def others_compact(self) -> bool:
        """May the store be compacted without a request in the run's history?"""
        retentions = re.findall(r"auto[-_]compaction[-_]retention[= ](\S*)", self._settings)
        automatic = any(re.search("[1-9]", each) for each in retentions)
        return self.others_write or automatic or self.configured_elsewhere

    @property
    def _settings(self) -> str:
        return " ".join((self.spec.members, *self.flags, *self.env)).lower()

    @property
    def configured_elsewhere(self) -> bool:
        return self.foreign or not self.spec.takes_flags or bool(re.search("config[-_]file", self._settings))

    @property
    def election_ms(self) -> int | None:
        """The longest election time-out that a member may have. None where others decide it: the owner of a
        cluster, a file, a store that does not take etcd's flags. The simulator draws none above etcd's."""
        named = re.findall(r"election[-_]timeout[= ](\S*)", self._settings)
        plain = all(re.fullmatch(r"[1-9][0-9]*", each) for each in named)  # Go takes 0x3e8 and 1_000 too
        if self.configured_elsewhere:
            return None
        of_all = any(flag.startswith("--election-timeout=") for flag in self.flags)
        return max([*map(int, named), 0 if of_all else ELECTION_MS]) if plain else None

    def why_unused(self, field: str) -> str:
        """Why this field makes no difference to the run; empty if it does."""
        if self.foreign and field in ("nodes", "env", *["flags"] * (not self.spec.proxy)):
            return "Gauntlet does not start these members"
        if field == "flags" and not (self.spec.takes_flags or self.spec.proxy):
            return "the command has no {flags}"
        if field in _EXTERNAL[1:] and not self.foreign:
            return "it is for --target endpoints:..."
        unused = ("duration", "left_out", "allow_missing_faults", "fault_scale")
        built_in = self.faults != "none" and ":" not in self.faults
        if self.episodes and (field in unused or (field == "faults" and built_in)):
            return "--episode decides about the faults and the time"
        if field in ("left_out", "allow_missing_faults") and self.phases:
            return "--plan says what the faults are"
        return ""

    def redacted(self) -> Self:
        """As it may be shown and saved: without the credentials in its commands, flags and variables."""
        return dataclasses.replace(self, **redacted_values(dataclasses.asdict(self)))

    @property
    def lacks_secret(self) -> str:
        """The field in which a saved plan or a repeat command has a stand-in for a secret, or nothing."""
        return next((name for name in _WITH_SECRETS if REDACTED in str(getattr(self, name))), "")

    def to_json(self) -> dict[str, Any]:
        values = dataclasses.asdict(self).items()
        return {name: list(value) if isinstance(value, tuple) else value for name, value in values}

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        """The inverse of `to_json`; other fields are passed over. PlanError for nonsense."""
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
        """With other values, by the names of the fields; a list does for a tuple, and a class for its
        `module:Class`. `faults` replaces `phases`. PlanError names everything that is wrong with them."""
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
        """One value for `changed`, as JSON. PlanError if no plan can have it, whatever its other values."""
        known = [field.name for field in dataclasses.fields(cls)]
        if name not in known:
            raise PlanError(unknown("argument", name, known))
        value = list(map(_named, value)) if isinstance(value, tuple | list) else _named(value)
        if name == "prefix" and isinstance(value, str):
            value = as_typed(value)
        if name in TIMES and isinstance(value, str):
            with suppress(ValueError):
                value = seconds(value)
        cls.from_json({"target": "endpoints:" if name == "credentials" else DEFAULT.target, name: value})
        return value

    def command(self) -> str:
        """The command that repeats this run, quoted for a shell. What is left to its default is not in it, so
        where a pyproject.toml sets others they are ignored."""
        simulated = self.spec.simulated
        words = ["gauntlet", "simulate" if simulated else "up" if self.standing else "run"]
        if applies_here():
            words.append("--no-config")
        shown = self.redacted()
        for field in dataclasses.fields(self):
            value = getattr(shown, field.name)
            if field.name == "prefix":  # each run chooses the rest anew
                value = chosen_prefix(value)
            if field.name == "lock_delays" and not self.delays_locks:  # `simulate` would draw them
                value = NONE if self.spec.simulated_etcd else ""
            if (field.name == "toxiproxy" and simulated) or (field.name == "faults" and self.phases):
                continue
            option = option_of(field.name)
            default = getattr(SIMULATED if simulated else DEFAULT, field.name)
            if self.relayed:
                default = for_applications(self.to_json()).get(field.name, default)
            always = field.name == "seed" or (field.name == "target" and not simulated)
            if field.name == "duration" and self.application and value == SERVICE_SECONDS:
                always = not self.default_duration  # the same number means more as a default
            if field.name in _NEVER or (field.name in _EXTERNAL and not self.foreign):
                continue
            if value == default and not always:
                continue
            if isinstance(value, bool):
                words.append(option)
            elif isinstance(value, tuple):
                for item in value:
                    words.append(f"{option}={item}")
            else:
                words += [option, str(value).removesuffix(".0") if isinstance(value, float) else str(value)]
        return shlex.join([*words, "--", *shown.application] if self.application else words)

    @staticmethod
    def for_member(setting: str) -> tuple[str | None, str]:
        """(member, rest) of `MEMBER:REST`, where a member is m1, m2 ...; (None, setting) otherwise."""
        member, colon, rest = setting.partition(":")
        if colon and member.startswith("m") and member[1:].isdigit():
            return member, rest
        return None, setting


def for_applications(given: Mapping[str, Any]) -> dict[str, Any]:
    """The defaults of a run with a command or a standing cluster, by its other values. Copies and locks are
    the marks of a service, which would never end. The run finds out whether the command is one."""
    if not given.get("application"):
        return dict(FOR_APPLICATIONS)
    usual = given.get("faults", COMMAND_FAULTS) == COMMAND_FAULTS and not given.get("phases")
    service = usual and (given.get("copies", 1) != 1 or given.get("locks"))
    defaults: dict[str, Any] = {**FOR_APPLICATIONS, "faults": COMMAND_FAULTS}
    if service:
        defaults |= {"duration": SERVICE_SECONDS, "default_duration": "duration" not in given}
    return defaults


def load_of(stored: Mapping[str, Any]) -> str:
    """`Plan.load` of a plan as JSON, which may be incomplete."""
    workload, command = str(stored.get("workload", "")), stored.get("application")
    if not (command or stored.get("standing")):
        return workload
    program = str(command[0]).rpartition("/")[2] if command else "your clients"
    return program if workload == NO_WORKLOAD else f"{program} and {workload}"


def redacted_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Of fields of a plan, by name."""
    shown = dict(values)
    for name in shown.keys() & _WITH_SECRETS:
        if isinstance(value := shown[name], str):
            remember_arguments([value])
            shown[name] = redact(value)
        else:
            shown[name] = redact_arguments(value)
    return shown


def tested_of(stored: Mapping[str, Any]) -> str:
    """The target of a saved plan, which may be incomplete, with its members' version and any mutant."""
    members = (stored.get("versions") or {}).get("members") or {}
    return describe_target(str(stored.get("target", "")), members.values(), str(stored.get("mutant") or ""))


def describe_target(target: str, versions: Iterable[str], mutant: str = "") -> str:
    """`reference (3.7.4), mutant stale-reads`; `etcd:3.7.4` needs no more words."""
    spec, reported = TargetSpec.parse(redact(target)), sorted({str(each) for each in versions if each})
    named = reported and set(reported) == {*spec.programs} and all(each in spec.text for each in reported)
    version = f" ({', '.join(reported)})" if reported and not named else ""
    return f"{spec.short}{version}{mutant and f', mutant {mutant}'}"


def option_of(field: str) -> str:
    return _OPTIONS.get(field, f"--{field.replace('_', '-')}")


def _named(value: object) -> object:
    return f"{value.__module__}:{value.__qualname__}" if isinstance(value, type) else value


DEFAULT = Plan()
# In simulated time operations cost more than seconds, and it is faults that find something. The workload and
# the faults are drawn by the seed where none are named.
SIMULATED = Plan(target="simulated", workload="", faults="", duration=9.0, rate=20.0, clients=6, keys=4)

_OPTIONS = {
    "flags": "--flag",
    "checks": "--check",
    "phases": "--plan",
    "locks": "--lock",
    "episodes": "--episode",
}
_NEVER = ("keep_data", "application", "standing", "default_duration")
_EXTERNAL = ("prefix", "disposable", "write_budget", "allow_used_prefix")  # make a difference only there
_WITH_SECRETS = ("target", "flags", "env", "application", "ready", "toxiproxy", "writer", "verify")
