"""The plan of a benchmark: its targets, loads and settings. If a parameter such as the value size is given
several values, each is measured.
"""

from __future__ import annotations

import dataclasses
import itertools
import math
import shlex
from dataclasses import dataclass
from typing import Any

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.external_limits import PREFIX, WRITE_BUDGET, Terms
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.target_spec import Kind, TargetSpec
from gauntlet.harness.text.redaction import redact

AUTO, NONE, ALL = "auto", "none", "all"
LEADER, SPREAD = "leader", "spread"
SHORT, LONG = "short", "long"
ROUNDS = 5
CALLERS_AT_A_RATE = 100  # where nothing else says how many there may be
SHORTEST_KEY = len("/bench/00000000")


class Usual(tuple[int, ...]):
    """Marks the values of a benchmark parameter, such as the value size, as defaults that the user did not
    choose. A load may then use its own default instead.
    """


USUAL_VALUE_SIZE = Usual((256,))


class BenchPlanError(HarnessError, ValueError):
    """Raised if the options of a benchmark are invalid or contradict each other. The message is a single
    line.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class BenchPlan:
    targets: tuple[str, ...] = ("reference",)
    loads: tuple[str, ...] = ("put", "range")  # or workload classes, as MODULE:CLASS
    rounds: int = ROUNDS
    seconds: float = 2.0  # of one measurement, after its warm-up
    nodes: tuple[int, ...] = (1,)  # members of the cluster
    in_flight: tuple[int, ...] = (1, 100, 1000)  # without any, only the given rates are measured
    rates: str = AUTO  # of open loops: up to saturation, none, or a list
    rates_for: str = ALL  # the loads that have open loops, with commas
    connections: int = 10
    keys: tuple[int, ...] = (10_000,)
    value_size: tuple[int, ...] = USUAL_VALUE_SIZE
    watchers: tuple[int, ...] = (100,)
    leases: tuple[int, ...] = (1000,)
    to: str = LEADER  # whom clients ask
    tls: bool = False
    delay: int = 0  # ms, one way, on every link
    toxiproxy: str = AUTO
    processes: int = 1  # that put the load on
    seed: int = 1
    prefix: str = PREFIX  # these five are for external clusters
    write_budget: float = WRITE_BUDGET  # MiB on each, for all rounds together
    disposable: bool = False
    allow_used_prefix: bool = False
    credentials: str = ""
    time_budget: float | None = None  # seconds in all; None: as `budget` says
    beside: tuple[str, ...] = (NONE,)  # activities; those that run together are joined by +
    key_size: tuple[int, ...] = ()  # bytes; without any, keys are not padded
    auth: bool = False
    turns: str = AUTO
    serve_timeout: float = 0.0
    prefill: bool = False  # write the keys of workload classes, which may expect an empty store

    @property
    def alternates(self) -> bool:
        """Whether the targets run at the same time and are measured in short, alternating turns, where the
        load allows that.
        """
        if len(self.targets) < 2 or self.turns == LONG or self._why_no_short_turns():
            return False
        # Two copies of a user's command may share a database, which would also go on outside their turns.
        has_command = any(TargetSpec.parse(target).features.any_program for target in self.targets)
        return self.turns == SHORT or not has_command

    def _why_no_short_turns(self) -> str:
        for target in self.targets:
            features = TargetSpec.parse(target).features
            if not features.local_processes or features.behind_proxy:
                return f"Gauntlet cannot meter all processes of {target}"
        return ""

    @property
    def most_callers(self) -> int:
        return max(self.in_flight, default=CALLERS_AT_A_RATE)

    @property
    def names(self) -> dict[str, str]:
        """The targets by display name. A target that is given more than once gets a number, as in `etcd
        #2`.
        """
        found: dict[str, str] = {}
        for target in self.targets:
            name, numbers = redact(target), itertools.count(2)
            while name in found:
                name = f"{redact(target)} #{next(numbers)}"
            found[name] = target
        return found

    def budget(self, planned: float) -> float:
        """Returns how many seconds a benchmark may take in total if it adds extra rounds of measurement.

        `planned` is how long the planned rounds took. Returns 0 (no extra rounds) if the rounds share a limit
        on the data that they may write, or if the user chose the number of rounds and no time budget.
        """
        if any(self.terms.confine(split_target(target)[0]) for target in self.targets):
            return 0.0
        if self.time_budget is None:
            return 2 * planned if self.rounds == ROUNDS else 0.0
        return self.time_budget

    @property
    def terms(self) -> Terms:
        return Terms(
            self.prefix, self.write_budget, self.disposable, self.allow_used_prefix, self.credentials
        )

    def cluster(self, target: str, nodes: int) -> Options:
        """Returns the options for a cluster of this target with `nodes` members."""
        spec, flags = split_target(target)
        terms = dataclasses.asdict(self.terms)
        auth = self.auth and TargetSpec.parse(spec).features.managed
        return Options(
            spec,
            nodes=nodes,
            flags=flags,
            tls=self.tls,
            auth=auth,
            toxiproxy=self.toxiproxy,
            seed=self.seed,
            serve_timeout=self.serve_timeout,
            **terms,
        )

    def __post_init__(self) -> None:
        if self.terms.mistake:
            raise BenchPlanError(self.terms.mistake)
        if any(TargetSpec.parse(target).features.virtual_time for target in self.targets):
            raise BenchPlanError("--target simulated has no speed: its time is virtual")
        for field in dataclasses.fields(self):
            value = getattr(self, field.name)
            numbers = [each for each in (value if isinstance(value, tuple) else (value,)) if _number(each)]
            least = (
                0
                if field.name in ("delay", "seed", "write_budget", "time_budget", "serve_timeout")
                else 1
                if field.name != "seconds"
                else 0.01
            )
            if any(not least <= number < math.inf for number in numbers):
                raise BenchPlanError(f"{option(field.name)} must be at least {least:g}, not {min(numbers):g}")
        if max(self.keys) > 10**8:  # their numbers have eight digits
            raise BenchPlanError("--keys must be at most 100000000")
        if any(size < SHORTEST_KEY for size in self.key_size):
            raise BenchPlanError(f"--key-size must be at least {SHORTEST_KEY}")
        if self.turns not in (AUTO, SHORT, LONG):
            raise BenchPlanError(f"--turns takes auto, short or long, not {self.turns!r}")
        if self.turns == SHORT and (why := self._why_no_short_turns()):
            raise BenchPlanError(f"--turns short: {why}")
        if self.to not in (LEADER, SPREAD):
            raise BenchPlanError(f"--to takes leader or spread, not {self.to!r}")
        if unknown := sorted(set(self.rates_for.split(",")) - {ALL, *self.loads}):
            raise BenchPlanError(f"--rates-for names {unknown[0]!r}, which --load does not")
        _ = self.given_rates

    def has_rates(self, load: str) -> bool:
        return bool({ALL, load} & set(self.rates_for.split(",")))

    @property
    def given_rates(self) -> tuple[float, ...]:
        if self.rates in (AUTO, NONE):
            return ()
        try:
            found = tuple(float(rate) for rate in self.rates.split(","))
        except ValueError:
            found = (0.0,)
        if not all(0 < rate < math.inf for rate in found):
            raise BenchPlanError(f"--rates takes auto, none or numbers above 0, not {self.rates!r}")
        return found

    def command(self) -> str:
        """Returns the command line that repeats this benchmark, quoted for a shell."""
        words = ["gauntlet", "bench"]
        for field in dataclasses.fields(self):
            value = getattr(self, field.name)
            if field.name == "targets":
                words += [word for target in value for word in ("--target", redact(target))]
            elif value is True:
                words.append(option(field.name))
            elif value != field.default or isinstance(field.default, Usual) > isinstance(value, Usual):
                said = (
                    ",".join(map(str, value)) if isinstance(value, tuple) else f"{value}".removesuffix(".0")
                )
                words += [option(field.name), said if value != () else NONE]
        return shlex.join(words)


def _number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def option(name: str) -> str:
    """Returns the command-line option for a field of the plan, such as `--in-flight` for `in_flight`."""
    return {"loads": "--load"}.get(name) or f"--{name.replace('_', '-')}"


def split_target(target: str) -> tuple[str, tuple[str, ...]]:
    """Splits a target such as `etcd:3.7.4 --snapshot-count=1000` into its spec and the flags for its members.
    A target that is a command line is not split.
    """
    if TargetSpec.parse(target).kind is Kind.COMMAND:
        return target, ()
    try:
        spec, *flags = shlex.split(target)
    except ValueError:
        raise BenchPlanError(f"--target takes a target and flags for its members, not {target!r}") from None
    return spec, tuple(flags)
