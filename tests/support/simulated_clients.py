"""Clients of the whole API on the simulated etcd, whose history is written down (`simulated`)."""

from __future__ import annotations

import random

from support.simulated_etcd import ALL, Message, Process, Simulation, message

EVERYTHING = {"key": "\0", "range_end": ALL}


class Clients:
    """What clients of the whole API ask, on few keys, so that they meet."""

    def __init__(self, simulation: Simulation, repeats: bool) -> None:
        self.simulation = simulation
        self.rng = simulation.rng
        self.keys = ["a", "b", "c", "d/1", "d/2"][: self.rng.randint(2, 5)]
        self.leases = [7, 8]
        self.repeats = repeats
        self.written = 0

    def value(self) -> str:
        self.written += 1
        return f"v{self.written % 2 if self.repeats else self.written}"

    def span(self) -> Message:
        key = self.rng.choice(self.keys)
        return message(key=key, range_end=self.rng.choice(["", "", "", "c", "z", ALL]))

    def a_revision(self) -> int:
        newest = self.simulation.etcd.revision
        return self.rng.choice([0, 0, 0, newest, self.rng.randint(max(1, newest - 5), newest)])

    def range(self) -> Message:
        rng = self.rng
        asked = message(**self.span(), revision=self.a_revision())
        if rng.random() < 0.5:
            asked |= message(
                limit=rng.choice([0, 1, 2]),
                sort_order=rng.choice([None, "ASCEND", "DESCEND"]),
                sort_target=rng.choice([None, "VERSION", "CREATE", "MOD", "VALUE"]),
                keys_only=rng.random() < 0.2,
                count_only=rng.random() < 0.1,
                min_mod_revision=rng.choice([0, 0, self.a_revision()]),
                max_mod_revision=rng.choice([0, 0, self.a_revision()]),
                min_create_revision=rng.choice([0, 0, 0, self.a_revision()]),
                max_create_revision=rng.choice([0, 0, 0, self.a_revision()]),
            )
        return asked

    def put(self, key: str | None = None) -> Message:
        rng = self.rng
        asked = message(key=key or rng.choice(self.keys), prev_kv=rng.random() < 0.3)
        if rng.random() < 0.1:
            return asked | {"ignore_value": True}
        lease = rng.choice([0, 0, 0, *self.leases])
        return asked | message(value=self.value(), lease=lease, ignore_lease=not lease and rng.random() < 0.1)

    def delete(self) -> Message:
        return self.span() | message(prev_kv=self.rng.random() < 0.3)

    def compare(self) -> Message:
        name, target = self.rng.choice(
            [
                ("version", "VERSION"),
                ("mod_revision", "MOD"),
                ("create_revision", "CREATE"),
                ("value", "VALUE"),
            ]
        )
        wanted = (
            f"v{self.rng.randint(0, 3)}" if name == "value" else self.rng.choice([0, 1, self.a_revision()])
        )
        result = self.rng.choice(["EQUAL", "EQUAL", "NOT_EQUAL", "GREATER", "LESS"])
        return message(**self.span(), target=target, result=result, **{name: wanted})

    def txn(self, depth: int = 0) -> Message:
        """No key is written twice in a branch: etcd refuses that."""
        branches = []
        for _ in range(2):
            keys = self.rng.sample(self.keys, self.rng.randint(0, 2))
            requests = [{"request_put": self.put(key)} for key in keys]
            requests += [{"request_range": self.range()}] * self.rng.randint(0, 1)
            if not keys:
                requests.append({"request_delete_range": self.delete()})
            self.rng.shuffle(requests)
            if depth == 0 and not keys and self.rng.random() < 0.3:
                requests = [{"request_txn": self.txn(1)}, {"request_range": self.range()}]
            branches.append(requests)
        compares = [self.compare() for _ in range(self.rng.choice([0, 1, 1, 2]))]
        return message(compare=compares, success=branches[0], failure=branches[1])

    def next(self) -> tuple[str, Message]:
        draw = self.rng.random()
        if draw < 0.3:
            return "KV/Range", self.range() | message(serializable=self.rng.random() < 0.2)
        if draw < 0.6:
            return "KV/Put", self.put()
        if draw < 0.7:
            return "KV/DeleteRange", self.delete()
        if draw < 0.9:
            return "KV/Txn", self.txn()
        if draw < 0.95:
            return "Lease/LeaseGrant", {"ID": self.rng.choice(self.leases), "TTL": 60}
        if draw < 0.98:
            return "Lease/LeaseRevoke", {"ID": self.rng.choice(self.leases)}
        newest = self.simulation.etcd.revision
        return "KV/Compact", {"revision": self.rng.randint(max(1, newest - 8), newest)}

    def live(self, client: int, turns: int) -> Process:
        for _ in range(turns):
            yield from self.simulation.call(client, *self.next())
            yield self.simulation.pause()


def simulated(seed: int, repeats: bool | None = None, watched: bool = True) -> Simulation:
    """Clients of three members, of which each tells of the whole store, as in every run."""
    rng = random.Random(f"{seed}:store")
    simulation = Simulation(seed, unknown=rng.choice([0, 0.1, 0.3]), slow=rng.choice([2, 10, 40]))
    clients = Clients(simulation, rng.random() < 0.3 if repeats is None else repeats)

    def play() -> Process:
        for _ in range(rng.choice([0, 0, 30])):  # the store was not new
            yield from simulation.carry_out(*clients.next())
        first = yield from simulation.call("first", "KV/Range", EVERYTHING)
        start = first["header"]["revision"] + 1
        for number, member in enumerate(simulation.members if watched else ()):
            asked = EVERYTHING | {"fragment": True, "progress_notify": True}
            simulation.start(simulation.watch(f"store {number}", member, asked | {"start_revision": start}))
        for number in range(rng.randint(0, 2) if watched else 0):
            asked = clients.span() | message(
                prev_kv=rng.random() < 0.5,
                progress_notify=rng.random() < 0.5,
                filters=rng.choice([None, None, ["NOPUT"], ["NODELETE"]]),
            )
            simulation.start(simulation.watch(f"w{number}", rng.choice(simulation.members), asked))
        turns = rng.randint(4, 12)
        left = rng.randint(1, 4)

        def one(client: int) -> Process:
            nonlocal left
            yield from clients.live(client, turns)
            left -= 1
            if not left:
                yield 100 * simulation.slow * 1000  # what was lost has taken effect by then, or never will
                for member in simulation.members:
                    yield from simulation.call("last", "KV/Range", EVERYTHING, member)
                simulation.over = True

        for client in range(left):
            simulation.start(one(client))

        def ends() -> Process:
            """A lease runs out now and then."""
            while not simulation.over:
                yield 20 * simulation.pause() + 1000
                if rng.random() < 0.2 and not simulation.over:
                    yield from simulation.carry_out("Lease/LeaseRevoke", {"ID": rng.choice([7, 8])})

        simulation.start(ends())

    simulation.start(play())
    simulation.run()
    return simulation
