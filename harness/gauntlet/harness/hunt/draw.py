"""Derives a run's options from a seed: the workload, the faults, the sizes and the members' settings.

Options that the user gave are not changed. Half of the clusters have the default settings. Of the others,
some change a setting or two and some change many, so that rare paths are taken often: a snapshot every few
entries, a database that is written with every change, a store that is compacted key by key.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import combinations
from random import Random
from typing import Any, Final

from gauntlet.harness.engine.planning.episode_validation import faults_named
from gauntlet.harness.engine.planning.epochs import count_epochs
from gauntlet.harness.engine.planning.unsuitable_faults import lacks_by_plan, why_in_vain
from gauntlet.harness.engine.recording.facts_before_load import is_script
from gauntlet.harness.faults import known_faults, make_plan, parse_faults
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.kinds.follower_snapshot_catchup import SnapshotRecovery
from gauntlet.harness.faults.kinds.long_application_outages import OUTAGES
from gauntlet.harness.faults.planning.breakpoint_episode import Episode
from gauntlet.harness.faults.registry import TRAFFIC
from gauntlet.harness.faults.shell.faults import BY_SHELL
from gauntlet.harness.plan import DEFAULT, NO_WORKLOAD, SIMULATED, Plan
from gauntlet.harness.settings.etcd_settings_parser import PlannedSettings, parse_flags
from gauntlet.harness.settings.instrumented_etcd_environment import drawn_delays
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.store_profile import read_profile
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.base import FAILPOINTS, TargetSpecError
from gauntlet.harness.targets.local.member_flags import ANY_PORT, HTTP_URLS
from gauntlet.harness.targets.local.member_programs import Program, programs_of, respelled
from gauntlet.harness.targets.target_from_options import provide, target_options
from gauntlet.workloads.registry import BUILT_IN, MIXED, find
from gauntlet.workloads.sizes import Sizes

# In simulated time: few kinds at a time, so that some runs have much of each.
GROUPS: Final = ("all", "all", "peer,process", "machine", "power,kill", "power")
# Among so many kinds, those that make two members believe that they lead would hardly ever come.
RIVALS, RIVALS_SHARE = "stale-leader,stale-candidate", 1 / 8

SIZES: Final = (1, 1, 1, 3, 3, 3, 3, 3, 3, 5)  # of clusters; some faults need five members
# How often a workload comes, where not once: these reach most of the API, or what no other does.
MORE_CARDS: Final = {"api": 8, MIXED: 6, "auth": 3, "membership": 3, "lease": 2, "heavy": 2}
CARDS: Final = {each.name(): 1 for each in BUILT_IN} | MORE_CARDS
CONFINED_CARDS: Final = {
    name: times
    for name, times in CARDS.items()
    if not any(kind.needs_whole_cluster() for kind in BUILT_IN if kind.name() == name)
}
RATES: Final = (100.0, 300.0, 1000.0)  # steps a second
SIMULATED_RATES: Final = (30.0, 30.0, 60.0, 150.0)  # there calls cost CPU, and seconds do not

# These change who leads, or what a member knows, where most others make it slow. Runs with faults have one.
SEVERE: Final = (
    *("kill", "power", "pause", "stalled-disk", "stalled-database"),
    *("isolate", "stale-candidate", "stale-leader"),
)
UNATTENDED: Final = 0.4  # the share of runs without an administrator
CALM: Final = 5  # runs without faults, for each round of those
# With simulated etcd a restart costs little, and many clients cost much.
SIMULATED_FAULTS: Final = {"": 3, "kill": 5, "power": 2}
SIMULATED_CARDS: Final = CARDS | {"api": 4, MIXED: 1, "watch": 3, "kv": 2, "membership": 2, "heavy": 0}
STEADY: Final = 12  # with simulated etcd one run of so many has no episodes, and costs as much as three with
EPISODIC: Final = 4  # with other targets one of so many has them
# An episode with three members costs three times as much as with one, and with five eight times.
EPISODE_SIZES: Final = (*[1] * 24, *[3] * 15, 5)
# By how much of a member only they reach. `sizes` runs beside all others too.
EPISODE_CARDS: Final = dict.fromkeys(CARDS, 1) | {
    "sizes": 30,
    "auth": 15,
    "lease": 8,
    "membership": 8,
    "api": 6,
    "watch": 5,
    "heavy": 0,
    "overload": 0,  # it fills the disk
    MIXED: 0,
    **dict.fromkeys(("kv", "txn", "lock", "election", "kubernetes"), 3),
}
OUTAGES_FROM: Final = 300.0  # seconds of a hunt that has the time for runs with long outages
DURATIONS: Final = (10.0, 15.0, 20.0, 25.0, 35.0)  # of runs with faults

HTTP_PORT: Final = f"--{HTTP_URLS}={ANY_PORT}"
CONFIG_FILE: Final = f"--config-file={os.devnull}"  # Gauntlet merges all other flags into a copy of it
SETUPS: Final = (HTTP_PORT, CONFIG_FILE)
"""The etcd flags that a hunt draws only if the members are local processes, with no proxy for clients and no
script that adds flags.
"""

# Each line is one thing to change, with the ways to do it. A flag that is still experimental in some version
# has another name there.
SETTINGS: Final = (
    ("--snapshot-count=10", "--snapshot-count=100", "--snapshot-count=1000"),
    tuple(f"--snapshot-catchup-entries={entries}" for entries in (1, 10, 100, 5000)),
    ("--heartbeat-interval=20", "--heartbeat-interval=50"),
    ("--election-timeout=500", "--election-timeout=2000"),
    ("--initial-election-tick-advance=false",),
    ("--pre-vote=false",),
    ("--max-wals=1",),
    ("--max-snapshots=1",),
    ("--backend-batch-limit=1", "--backend-batch-limit=10"),
    ("--backend-batch-interval=1ms", "--backend-batch-interval=1s"),
    ("--backend-bbolt-freelist-type=array",),
    ("--compaction-batch-limit=1", "--compaction-batch-limit=10"),
    ("--compaction-sleep-interval=1ms", "--compaction-sleep-interval=100ms"),
    ("--watch-progress-notify-interval=100ms", "--watch-progress-notify-interval=1s"),
    ("--compact-hash-check-time=1s",),
    ("--corrupt-check-time=1s",),
    ("--warning-apply-duration=1us", "--warning-apply-duration=1ms"),  # else only slow requests are described
    ("--warning-unary-request-duration=1ms",),
    ("--auto-compaction-retention=2s", "--auto-compaction-retention=5s"),
    ("--auth-token-ttl=3",),
    ("--bootstrap-defrag-threshold-megabytes=1",),
    ("--downgrade-check-time=1s",),
    ("--metrics=extensive",),
    ("--max-learners=2",),
    *((flag,) for flag in SETUPS),
)
# Experimental features: gates since 3.6, and flags before. A member that knows both refuses to be told both.
GATES: Final = {
    "InitialCorruptCheck=true": "--experimental-initial-corrupt-check=true",
    "CompactHashCheck=true": "--experimental-compact-hash-check-enabled=true",
    "LeaseCheckpoint=true": "--experimental-enable-lease-checkpoint=true",
    "TxnModeWriteWithSharedBuffer=false": "--experimental-txn-mode-write-with-shared-buffer=false",
    "StopGRPCServiceOnDefrag=true": "--experimental-stop-grpc-service-on-defrag=true",
    "PriorityRequest=true": "",
    "FastLeaseKeepAlive=false": "",
}
OF_THE_SIMULATOR: Final = re.compile(
    "snapshot-c|heartbeat|election-timeout|max-wals|max-snapshots|batch-interval"
)  # it draws these
VERIFY: Final = "ETCD_VERIFY=all"  # etcd checks its own invariants, and panics if one is broken
FIXED: Final = "Only the default"  # says our node of flags that it takes for etcd's sake


def with_seed(plan: Plan, seed: int) -> Plan:
    """Returns the plan of a simulated run for this seed, with a random workload and faults unless they are
    set.

    The simulator draws everything else, including the machines.
    """
    if plan.episodes:
        return replace(plan, seed=seed, workload=plan.workload or Sizes.name(), faults=plan.faults or "none")
    random = Random(f"{seed}:plan")
    light = [each.name() for each in BUILT_IN if not each.stress]
    workload, faults = random.choice(light), random.choice(GROUPS)
    if random.random() < RIVALS_SHARE and plan.nodes >= 3:
        faults = RIVALS
    if plan.spec.etcds:
        plan = replace(plan, lock_delays=plan.lock_delays or drawn_delays(seed))
    return replace(
        plan,
        seed=seed,
        workload=plan.workload or read_profile(plan.profile).workload or workload,
        faults=plan.faults or faults,
    )


def drawn(
    seed: int, target: str, given: Mapping[str, Any], settings: Sequence[Sequence[str]], delays: bool = False
) -> Plan:
    """Returns the plan that a hunt derives from this seed.

    `given` has the options that the user has fixed, by the names of the plan's fields. `settings` are the
    flags that the members support, as from `settable`. `delays` is whether the plan may have lock delays.
    """
    spec = TargetSpec.parse(target)
    if given.get("application"):
        return _for_a_command(seed, target, given)
    if spec.features.virtual_time and not spec.features.controls_goroutines:
        return with_seed(replace(SIMULATED, **given), seed)
    random = Random(f"{seed}:hunt")
    severe_cards = {**dict.fromkeys(SEVERE, 1), "": CALM}
    if spec.features.virtual_time:
        severe_cards |= SIMULATED_FAULTS
    workload = _dealt(seed, "workloads", workload_cards(target, given, episodic=False))
    severe = _dealt(seed, "faults", severe_cards)
    nodes, there = _cluster(random, target, given, given.get("faults") or severe or "none")
    faults = given.get("faults") or _faults(random, there, given, severe)
    chosen: dict[str, Any] = {
        "workload": workload,
        "faults": faults,
        "duration": _duration(random, there, faults, seed),
        "rate": random.choice(SIMULATED_RATES if spec.features.virtual_time else RATES),
        "clients": random.choice(_crowds(workload)),
        "keys": random.choice((2, 4, 8, 20)),
        **given,
        "nodes": nodes,
    }
    # Requests that are known to end a cluster keep others from being looked at: half of the runs do without.
    chosen["strict"] = given.get("strict", False) and random.random() < 0.5
    flags = _flags(random, _left_open(settings, spec, given))
    chosen["flags"] = (*given.get("flags", ()), *_survivable(flags, spec, nodes, chosen["strict"]))
    if spec.features.local_processes or spec.features.virtual_time:
        tls, verify = random.random() < 0.25, random.random() < 0.5
        chosen.setdefault("tls", tls and spec.features.takes_tls)
        drawn_env = [VERIFY] if verify else []
        chosen["env"] = (*drawn_env, *given.get("env", ()))  # the last one counts
    if delays:
        chosen.setdefault("lock_delays", drawn_delays(seed))
    if spec.features.managed:  # else the bugs of compaction and defragmentation come first in every run
        chosen.setdefault("unattended", random.random() < UNATTENDED)
    plan = Plan(target=target, seed=seed, **chosen)
    return replace(plan, epoch=plan.duration) if count_epochs(plan, True) > 1 else plan  # to shrink it


def _for_a_command(seed: int, target: str, given: Mapping[str, Any]) -> Plan:
    """Returns this seed's plan for a run that tests the user's service.

    It has the faults that the service's traffic triggers. Even seeds add faults of the service's processes,
    and a few others.
    """
    random = Random(f"{seed}:hunt")
    nodes, there = _cluster(random, target, given, "none", (DEFAULT.nodes,))
    others = _faults(random, there, given, _dealt(seed, "faults", dict.fromkeys(SEVERE, 1))).replace(
        "none", ""
    )
    faults = TRAFFIC if seed % 2 else ",".join(filter(None, (TRAFFIC, "app", others)))
    chosen = {"workload": NO_WORKLOAD, "faults": faults, "duration": 20.0 if seed % 2 else 45.0, **given}
    return Plan(**{**chosen, "target": target, "seed": seed, "nodes": nodes})


def with_outages(plan: Plan, given: Mapping[str, Any], seconds: float) -> Plan:
    """Adds the long outage faults to every fourth seed's plan, when a user's service is tested with many
    seeds.

    The plan is returned unchanged if the whole search lasts less than OUTAGES_FROM `seconds`, or if the
    user's options (`given`) set the faults or the duration.
    """
    if plan.seed % 4 != 1 or seconds < OUTAGES_FROM or given.keys() & {"faults", "duration"}:
        return plan
    return replace(
        plan, faults=f"{plan.faults},{','.join(kind.name() for kind in OUTAGES)}", allow_missing_faults=True
    )


def has_episodes(seed: int, target: str, given: Mapping[str, Any]) -> bool:
    """Returns whether this seed's run consists of episodes (short aimed experiments) instead of a steady
    load.

    It never does if the user's options describe a steady load, or if the user's commands inject the faults.
    """
    if given.keys() & {"duration", "lock_delays", "application"}:
        return False
    if commanded(given.get("faults", "none"), given.get("shell", "")):
        return False
    return (
        seed % STEADY != 0 if TargetSpec.parse(target).features.controls_goroutines else seed % EPISODIC == 0
    )


def commanded(faults: str, shell: str = "") -> bool:
    """Returns whether any of the comma-separated `faults` is injected by the user's own commands, or through
    `shell`, the value of `--shell`. If so, all runs of a multi-seed search share one cluster.
    """
    return any(
        declaration_of(kind).runs_commands or (shell and kind in BY_SHELL) for kind in parse_faults(faults)
    )


def for_episodes(seed: int, target: str, given: Mapping[str, Any], settings: Sequence[Sequence[str]]) -> Plan:
    """Returns the run options that this seed yields for a run of short, targeted fault experiments
    (episodes).

    `given` has the options that the user has fixed, and `settings` the member flags to choose from. The
    episodes themselves are chosen later, unless they are given.
    """
    spec, random = TargetSpec.parse(target), Random(f"{seed}:hunt")
    workload = _dealt(seed, "episodes", workload_cards(target, given, episodic=True))
    named = [kind.name() for kind in faults_named(Plan(episodes=given.get("episodes", ())))]
    least = max((Episode.parse(text).least_members for text in given.get("episodes", ())), default=1)
    sizes = [size for size in EPISODE_SIZES if size >= least]
    nodes, _ = _cluster(random, target, given, ",".join(named) or given.get("faults", "none"), sizes)
    chosen: dict[str, Any] = {
        "workload": workload,
        "rate": 30.0,
        "timeout": 1.0,
        "keys": random.choice((1, 2, 4)),
        **given,
    }
    chosen.setdefault("clients", nodes + 1 if workload != MIXED else _crowds(MIXED)[0])
    chosen["strict"] = given.get("strict", False) and random.random() < 0.5
    flags = _flags(random, _left_open(settings, spec, given), (0.15, 0.6, 0.6))
    chosen["flags"] = (*given.get("flags", ()), *_survivable(flags, spec, nodes, chosen["strict"]))
    if spec.etcds and random.random() < 0.5:
        chosen["env"] = (VERIFY, *given.get("env", ()))
    defaults = replace(SIMULATED, faults=DEFAULT.faults) if spec.features.virtual_time else DEFAULT
    chosen |= {"target": target, "seed": seed, "nodes": nodes}
    return replace(defaults, **chosen)


def workload_cards(target: str, given: Mapping[str, Any], episodic: bool) -> Mapping[str, int]:
    """Returns the workloads from which a hunt draws one for a run, with their relative frequencies.

    `episodic` is whether the run consists of episodes (short aimed experiments).
    """
    if named := given.get("workload") or read_profile(given.get("profile", "")).workload:
        return {named: 1}
    if "episodes" in given:
        return {Sizes.name(): 1}
    features = TargetSpec.parse(target).features
    confined = not (features.managed or given.get("disposable"))
    if episodic:
        return {
            name: times for name, times in EPISODE_CARDS.items() if name in CONFINED_CARDS or not confined
        }
    if features.virtual_time:
        return SIMULATED_CARDS
    return CONFINED_CARDS if confined else CARDS


def _crowds(workload: str) -> tuple[int, ...]:
    """Returns the numbers of clients to choose from for this workload.

    In a mixed run each workload gets one client, or more often two, so that they can contend.
    """
    kinds = len(find(MIXED))
    return (kinds, 2 * kinds, 2 * kinds) if workload == MIXED else (3, 6, 12)


def _dealt(seed: int, what: str, cards: Mapping[str, int]) -> str:
    """Picks a name from `cards` for this seed, where `cards` maps names to their frequencies.

    Consecutive seeds go through a shuffled deck in which the cards of one name are evenly spaced, so every
    name comes up regularly.
    """
    deal, card = divmod(seed, sum(cards.values()))
    random = Random(f"{deal}:{what}")
    first = {name: random.random() for name in cards}
    deck = sorted(
        ((first[name] + each) / times, name) for name, times in cards.items() for each in range(times)
    )
    return deck[card][1]


def _cluster(
    random: Random, target: str, given: Mapping[str, Any], faults: str, among: Sequence[int] = SIZES
) -> tuple[int, Target]:
    """Draws a cluster size from `among`, unless one is given, and returns it with a target of that size.

    The size is one that the target supports, and is enough for each named fault and for one fault of each
    group.
    """

    def of(nodes: int) -> tuple[int, Target]:
        there = provide(Options(target, nodes=nodes, failpoints=given.get("failpoints", False)))
        return len(there.member_names), there

    sizes = random.sample(among, len(among))
    if "nodes" in given:
        return of(given["nodes"])
    least = max(
        min((kind.least_members for kind in parse_faults(word)), default=1) for word in faults.split(",")
    )
    for nodes in sizes:
        if nodes >= least:
            with suppress(TargetSpecError):  # such as four programs for five members
                return of(nodes)
    return of(min(SIZES))


def _faults(random: Random, there: Target, given: Mapping[str, Any], severe: str) -> str:
    """Returns a `--faults` value with the fault `severe` and a few random others.

    If the target does not support `severe`, another fault replaces it. Faults that run the user's commands
    are never drawn.
    """
    capabilities, plan = there.capabilities, Plan(there.name, profile=given.get("profile", ""))
    in_vain = why_in_vain(known_faults().values(), plan, lacks_by_plan(plan))
    possible = [
        name
        for name, kind in known_faults().items()
        if kind.refusal(capabilities, there.member_names) is None and not declaration_of(kind).runs_commands
        if name not in in_vain
    ]
    chosen: list[str] = []
    if severe:
        instead = [name for name in possible if name in SEVERE] or possible
        others = random.sample(possible, min(random.choice((0, 1, 2, 4)), len(possible)))
        chosen = [*dict.fromkeys((*others, *([severe] if severe in possible else random.sample(instead, 1))))]
    if chosen and random.random() < 0.5:  # members that come back by a snapshot meet more bugs than others
        chosen = [*dict.fromkeys((*(name for name in possible if name == SnapshotRecovery.name()), *chosen))]
    if (
        there.spec.features.virtual_time and random.random() < 0.5
    ):  # other faults and lock delays then meet background work
        chosen = [*dict.fromkeys((random.choice(("compact", "defragment")), *chosen))]
    if armed := [name for name in possible if known_faults()[name].needs == FAILPOINTS]:
        chosen = [*dict.fromkeys((random.choice(armed), *chosen))]
    return ",".join(chosen) or "none"


def _duration(random: Random, there: Target, faults: str, seed: int) -> float:
    """Draws a run's duration in seconds, long enough for its severe faults to be scheduled."""
    if faults == "none":
        return random.choice((4.0, 6.0, 10.0))
    kinds = list(parse_faults(faults))  # a plain list gets no turns beyond the duration
    for seconds in DURATIONS[random.randrange(2) :]:
        plan = make_plan(kinds, there.member_names, str(seed), seconds, there.capabilities)
        missing = {*kinds} - {each.fault for each in plan.faults}
        if not any(kind.name() in SEVERE and kind.name() not in plan.refused for kind in missing):
            break
    return seconds


def _left_open(
    settings: Sequence[Sequence[str]], spec: TargetSpec, given: Mapping[str, Any]
) -> list[Sequence[str]]:
    """Returns the `settings` that a seed may vary: those that the user has not set by a flag or a variable.

    Setting the auto-compaction mode also fixes the retention, which depends on it.
    """
    members = PlannedSettings(spec, given.get("flags", ()), given.get("env", ())).members.values()
    if any(member.config_file for member in members):
        return []
    named = {setting for member in members for setting in member.values}
    if "auto-compaction-mode" in named:
        named.add("auto-compaction-retention")
    if named:  # not every setting can be merged into a file
        named.add("config-file")
    return [ways for ways in settings if parse_flags(ways)[0].setting not in named]


def _flags(
    random: Random, settings: Sequence[Sequence[str]], shares: Sequence[float] = (0.0, 0.0, 0.15, 0.6)
) -> tuple[str, ...]:
    share = random.choice(shares)
    return tuple(random.choice(ways) for ways in settings if random.random() < share)


def drawn_flags(
    random: Random, settings: Sequence[Sequence[str]], nodes: int, given: Sequence[str]
) -> list[str]:
    """Returns random member flags from `settings`, to be added to the `given` flags.

    No setting is changed twice, so those that `given` sets are left out.
    """
    named = {flag.setting for flag in parse_flags(given)}
    if nodes > 1:  # see `_survivable`
        named.add("auto-compaction-retention")
    flags: list[str] = []
    for flag in parse_flags(_flags(random, settings, (0.0, 0.15, 0.5))):
        if flag.setting not in named:
            named.add(flag.setting)
            flags += flag.words
    return flags


def _survivable(flags: Sequence[str], spec: TargetSpec, nodes: int, strict: bool) -> Sequence[str]:
    """Returns the flags without a short auto-compaction retention if that would end the run by a known bug.

    etcd panics if the retention passes while a starting member waits for its peers.
    """
    if strict or nodes == 1 or not spec.etcds:
        return flags
    return [flag for flag in flags if not flag.startswith("--auto-compaction-retention")]


def found_programs(
    target: str, say: Callable[[str], None], lock_delays: str = "", coverage: bool = False
) -> list[Program]:
    """Returns the target's server programs, after installing or building them so that no run waits for
    that.
    """
    spec = TargetSpec.parse(target)
    options = target_options(Options(target, nodes=1, lock_delays=lock_delays, coverage=coverage))
    programs = [*dict.fromkeys(programs_of(spec, options))] if spec.programs else []
    for each in programs:
        each.find(say)
    return programs


def settable(target: str, say: Callable[[str], None], coverage: bool = False) -> list[list[str]]:
    """Returns the settings that every program of the target supports, according to its `--help`.

    Each setting is a list of alternative flags. The result is empty for a target without programs.
    """
    each = []
    for found in found_programs(target, say, coverage=coverage):
        command = [*found.executable, "--help"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        each.append(settings_of(done.stdout + done.stderr))
    spec = TargetSpec.parse(target)
    return [ways for ways in shared_settings(each) if _suits(ways[0], spec)]


def shared_settings(of_programs: Sequence[Sequence[Sequence[str]]]) -> list[list[str]]:
    """Returns the settings, each a list of alternative flags, reduced to the flags that all programs have."""
    offered = [{flag for ways in settings for flag in ways} for settings in of_programs]
    first = next(iter(of_programs), [])
    shared = ([flag for flag in ways if all(flag in flags for flags in offered)] for ways in first)
    return [ways for ways in shared if ways]


def _suits(flag: str, spec: TargetSpec) -> bool:
    features = spec.features
    if flag in SETUPS:
        return features.local_processes and not (features.behind_proxy or any(map(is_script, spec.etcds)))
    return not (features.virtual_time and OF_THE_SIMULATOR.search(flag))


def settings_of(help: str) -> list[list[str]]:
    """Returns the etcd settings and feature gates that can be varied at random for a program, given its
    `--help`.

    Each is a list of alternative flags, such as `--snapshot-count=10` and `--snapshot-count=100`.
    """
    said = re.findall(r"--([a-z][\w-]+)(.*?)(?=--[a-z]|\Z)", help, re.DOTALL)
    known = {name for name, _ in said} - {name for name, about in said if FIXED in about}

    found = [[flag for way in ways if (flag := respelled(way, known)) is not None] for ways in SETTINGS]
    if "feature-gates" in known:
        gates = [gate for gate in GATES if gate.partition("=")[0] in help]
        sets = (each for size in range(len(gates)) for each in combinations(gates, size + 1))
        found.append([f"--feature-gates={','.join(each)}" for each in sets])
    else:
        found += [[flag] for flag in GATES.values() if flag[2:].partition("=")[0] in known]
    return [ways for ways in found if ways]
