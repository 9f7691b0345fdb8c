"""What the faults that a command's traffic triggers have to work with."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from random import Random

from gauntlet.harness.application.connection_faults import Gate
from gauntlet.harness.application.recovery_rules import Debts
from gauntlet.harness.application.usual_requests import Habits


@dataclass(frozen=True, slots=True)
class Moments:
    """`over`: the command has ended. `longest_ttl`: of a lease that is waited for. `scale`: --fault-scale.
    `tried`: how often each kind of fault has hit each copy or family of keys."""

    habits: Habits
    debts: Debts
    gates: Mapping[str, Gate]
    over: asyncio.Event
    longest_ttl: float
    scale: float
    random: Random
    tried: Counter[Hashable] = field(default_factory=Counter)
