"""Generates the keys, IDs, names and sizes for a sequence (a random conformance test) from its seed.

They include the edge values that the generator of random requests uses.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count, cycle
from random import Random
from typing import Final

from gauntlet.harness.conformance.sequences.steps import COMPACTED, LEARNER, NOW, VACANT
from gauntlet.workloads.requests import INTEGERS, LARGEST, Requests, World
from gauntlet.workloads.workload import Swarm

LONG_TTL: Final = 7200  # seconds; no such lease expires in a sequence
SHORT_TTL: Final = 2
_LEASES: Final = 10
_ODD_SHARE: Final = 0.3  # of the keys, names and TTLs
_LONG_VALUES: Final = 0.02  # their share
_LONGEST_ENDING: Final = 300  # bytes; every audit reads every name


class Names:
    """Hands out random keys, lease IDs, users and roles for one sequence, from small pools.

    A name repeats only after all others of its pool. `requests` generates arbitrary requests about some of
    the keys and leases. `is_compared` says that two targets get the sequence, so nothing may depend on a
    member's own timing.
    """

    def __init__(self, random: Random, is_compared: bool = False) -> None:
        self.random, self.is_compared = random, is_compared
        world = World(revision=NOW, compacted=COMPACTED, members=[LEARNER], learners=[LEARNER], vacant=VACANT)
        self.requests = Requests(world, Swarm(random.randrange(2**31)), random)
        # They differ in their first letter, so the keys below one are apart from all others.
        self.keys = [b"%c" % letter + self._ending_of_a_key() for letter in b"abcdefghij"]
        self.users = [name + self._ending_of_a_name() for name in ("ann", "ben", "cy", "dee")]
        self.roles = [name + self._ending_of_a_name() for name in "rstuv"]
        edges = random.sample([number for number in INTEGERS if number], _LEASES // 2)
        self.leases = random.sample([*edges, *(self.unused_lease() for _ in edges)], _LEASES)
        world.keys, world.leases = self.keys[:4], self.leases[:3]
        self._values = count(1)
        self._addresses = cycle(VACANT)
        self.shuffle()

    def shuffle(self) -> None:
        self.key = self._dealer(self.keys)
        self.lease = self._dealer(self.leases)
        self.user = self._dealer(self.users)
        self.role = self._dealer(self.roles)

    def value(self) -> bytes:
        """Returns a unique value for a put, which no other request writes."""
        length = self.requests.length() if self.random.random() < _LONG_VALUES else 0
        return (b"%d" % next(self._values)).ljust(length, b".")

    def unused_lease(self) -> int:
        """Returns an ID that no other lease has had. The check `lock` identifies a contender by its lease
        ID.
        """
        return self.random.randint(-LARGEST, LARGEST)

    def long_ttl(self) -> int:
        if self.random.random() < _ODD_SHARE:
            return self.random.choice([seconds for seconds in INTEGERS if LONG_TTL < seconds < 2**32])
        return LONG_TTL

    def urls(self) -> list[str]:
        return [f"http://{next(self._addresses)}"]

    def _dealer[T](self, pool: Sequence[T]) -> Callable[[], T]:
        return cycle(self.random.sample(pool, len(pool))).__next__

    def _ending_of_a_key(self) -> bytes:
        if self.random.random() >= _ODD_SHARE:
            return b""
        return self.random.choice((b"\0", b"\xff", self._odd_text().encode()))

    def _ending_of_a_name(self) -> str:
        return self._odd_text() if self.random.random() < _ODD_SHARE else ""

    def _odd_text(self) -> str:
        return str(self.requests.draw_edge("name"))[:_LONGEST_ENDING]
