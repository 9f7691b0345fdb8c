"""The shared state of the faults that are triggered by an application's traffic."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from random import Random

from gauntlet.harness.application.connection_faults import Gate
from gauntlet.harness.application.learned_activities import Habits
from gauntlet.harness.application.recovery_rules import Debts


@dataclass(frozen=True, slots=True)
class Moments:
    """The shared state of the faults that are triggered by an application's traffic.

    - `over`: set when the application has exited.
    - `longest_ttl`: the longest TTL of a lease whose expiry a fault waits for.
    - `scale`: the value of --fault-scale.
    - `tried`: how often each kind of fault has hit each application process or family of keys.
    """

    habits: Habits
    debts: Debts
    gates: Mapping[str, Gate]
    over: asyncio.Event
    longest_ttl: float
    scale: float
    random: Random
    tried: Counter[Hashable] = field(default_factory=Counter)
