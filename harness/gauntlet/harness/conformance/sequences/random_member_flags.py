"""Chooses random flags and environment variables for the members that run a generated sequence.

Rules:
1. The candidates are the settings that hunts vary, and the flags that workloads ask for. Settings that the
   sequence itself specifies are kept.
2. A sequence with random faults may also get other request limits. The sizes of its `Fill` steps follow them.
3. In such a sequence, some members may get other settings from one round on. These apply at a member's next
   restart, and one of the members is restarted gracefully before that round's audit.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random
from typing import Final

from gauntlet.harness.conformance.sequences.round_faults import crash
from gauntlet.harness.conformance.sequences.steps import Audit, ChangeFlags, Entry, Script, Transport
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.hunt.draw import HTTP_PORT, SETUPS, VERIFY, drawn_flags
from gauntlet.workloads.registry import BUILT_IN
from gauntlet.workloads.workload import Swarm

LIMITS: Final = (
    tuple(f"--max-request-bytes={size}" for size in (32 << 10, 128 << 10, 512 << 10)),
    tuple(f"--max-txn-ops={operations}" for operations in (32, 512)),
)
_LIMIT_SHARE: Final = 0.5  # of the sequences, for each limit
_SETUP_SHARE: Final = 0.6  # the same for each of `SETUPS`, which only the few sequences on processes can have
_CHANGE_SHARE: Final = 0.8  # of the sequences
_FOR_GOOD: Final = (
    "max-learners",  # members that differ in it apply an entry differently
    "election-timeout",  # likewise: each member raises a lease's TTL to its own minimum
    "auto-compaction",  # a run decides at its start who compacts
    "watch-progress-notify-interval",  # a final trial goes by it, also at a member that has not restarted yet
)


def with_settings(script: Script, abilities: Abilities, random: Random) -> Script:
    """Returns a generated test (`script`) with random flags and environment variables for the cluster's
    members.

    `abilities` says which settings the targets support. `script.transport` must already be chosen.
    """
    offered = [ways for ways in abilities.settings() if not _names_any(ways, script.needs_defaults)]
    settings = [ways for ways in offered if ways[0] not in SETUPS]
    of_workloads = {flag for kind in BUILT_IN if not kind.stress for flag in kind.flags(Swarm(script.seed))}
    asked_for = [[flag] for flag in sorted(of_workloads) if not _names_any([flag], script.needs_defaults)]
    flags = drawn_flags(random, [*asked_for, *settings], script.nodes, script.flags)
    for setup in (ways[0] for ways in offered if ways[0] in SETUPS):
        # Clients reach the gateway by the port of gRPC, where faults can break their links.
        if random.random() < _SETUP_SHARE and (setup, script.transport) != (HTTP_PORT, Transport.JSON):
            flags.append(setup)
    env = (VERIFY,) if abilities.takes_env and random.random() < 0.5 else ()
    if script.faults_are_drawn:
        flags += _limits(random)
        if random.random() < _CHANGE_SHARE and "restart" in abilities.faults.get(script.nodes, ()):
            changeable = [ways for ways in settings if not _names_any(ways, _FOR_GOOD)]
            later = [*drawn_flags(random, changeable, script.nodes, script.flags), *_limits(random)]
            script = _with_later_flags(script, tuple(later), random)
    return replace(script, flags=(*script.flags, *flags), env=env)


def _names_any(ways: Sequence[str], names: Sequence[str]) -> bool:
    return any(name in ways[0] for name in names)


def _limits(random: Random) -> list[str]:
    return [random.choice(ways) for ways in LIMITS if random.random() < _LIMIT_SHARE]


def _with_later_flags(script: Script, flags: tuple[str, ...], random: Random) -> Script:
    """Returns a generated test (`script`) in which one or all members get `flags` partway, in a random round
    of steps.

    Flags apply at a restart, so one of those members is restarted gracefully before the requests that check
    that round for damage (its audit).
    """
    entries = list(script.entries)
    audits = [place for place, entry in enumerate(entries) if isinstance(entry.step, Audit)]
    if not (audits and flags):
        return script
    audit = random.choice(audits)
    number, part = entries[audit].round, max(entry.part for entry in entries) + 1
    members = [f"m{member + 1}" for member in range(script.nodes)]
    changed = random.sample(members, random.choice((1, script.nodes)))
    entries[audit:audit] = [Entry(step, number, part) for step in crash("restart", changed[:1], random)]
    first = next(place for place, entry in enumerate(entries) if entry.round == number)
    entries[first:first] = [Entry(ChangeFlags(member, flags), number, part + 1) for member in changed]
    return replace(script, entries=entries)
