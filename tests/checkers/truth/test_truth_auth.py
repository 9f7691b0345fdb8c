"""Users work while their rights change. What went by the book is valid; with one answer altered it is not."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable

from gauntlet.checkers.history import decoded
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.verdict import CheckResult
from porcupine.search import Verdict
from support.simulated_etcd import SEEDS, Message, Process, Refused, Simulation, message, within

KEYS = "abcd"
USERS = ("ann", "bob", "all", "none")  # the last two: everything from the beginning on, and nothing ever
ROLES = ("r1", "r2")
DENIED = "etcdserver: permission denied"
Right = tuple[str, str, str]  # role, first key, end


class Guarded(Simulation):
    """The store behind users, roles and permissions. All ranges begin and end at single letters."""

    def __init__(self, seed: object, unknown: float) -> None:
        super().__init__(seed, unknown=unknown, slow=10)
        self.roles: set[tuple[str, str]] = set()
        self.rights: dict[Right, str] = {}

    def do(self, rpc: str, request: Message, seen: int | None = None) -> Message:
        match rpc:
            case "Auth/UserGrantRole":
                self.roles.add((request["user"], request["role"]))
            case "Auth/UserRevokeRole":
                if (request["name"], request["role"]) not in self.roles:
                    raise Refused("etcdserver: role is not granted to the user")
                self.roles.remove((request["name"], request["role"]))
            case "Auth/RoleGrantPermission":
                given = request["perm"]
                right = request["name"], given["key"], given.get("range_end", "")
                self.rights[right] = given.get("permType", "READ")
            case "Auth/RoleRevokePermission":
                if (
                    gone := (request["role"], request["key"], request.get("range_end", ""))
                ) not in self.rights:
                    raise Refused("etcdserver: permission is not granted to the role")
                del self.rights[gone]
            case _:
                return super().do(rpc, request, seen)
        return {"header": {"revision": self.etcd.revision}}

    def may(self, user: str, kind: str, key: str, end: str) -> bool:
        between = [
            each + more for each in KEYS for more in ("", "!")
        ]  # letters, and keys that lie behind them
        wanted = [each for each in between if key <= each < end] if end else [key]
        given = [
            span
            for (role, *span), given in self.rights.items()
            if (user, role) in self.roles and kind in given
        ]
        return all(any(within(each, *span) for span in given) for each in wanted)

    def work(self, user: str) -> Process:
        """One read or write of a user. One that is lost never happened."""
        key = self.rng.choice(KEYS)
        kind = self.rng.choice(["READ", "WRITE"])
        end = self.rng.choice(["", "", "e", chr(ord(key) + 1)]) if kind == "READ" else ""
        request = message(key=key, range_end=end, value="x" if kind == "WRITE" else None)
        rpc = "KV/Range" if kind == "READ" else "KV/Put"
        line = {"client": user, "user": user, "member": "m1", "rpc": rpc, "request": request}
        line["call_ns"] = self.now
        yield self.pause()
        if self.rng.random() < self.unknown:
            line |= {"outcome": "unknown", "error": {"code": "UNAVAILABLE", "message": "no answer"}}
        elif self.may(user, kind, key, end):
            line |= {"outcome": "ok", "response": self.do(rpc, request)}
        else:
            line |= {"outcome": "failed", "error": {"code": "PERMISSION_DENIED", "message": DENIED}}
        yield self.pause()
        self.write(line | {"return_ns": self.now})


def simulated(seed: int) -> list[Message]:
    simulation = Guarded(seed, random.Random(f"{seed}:auth").choice([0, 0.2]))
    rng = simulation.rng

    def change() -> tuple[str, Message]:
        role, user, key = rng.choice(ROLES), rng.choice(USERS[:2]), rng.choice(KEYS)
        span = message(key=key, range_end=rng.choice(["", "e", key + "\0"]))
        kind = message(permType=rng.choice(["READ", "WRITE", "READWRITE"]))
        return rng.choice(
            [
                ("Auth/UserGrantRole", {"user": user, "role": role}),
                ("Auth/UserRevokeRole", {"name": user, "role": role}),
                ("Auth/RoleGrantPermission", {"name": role, "perm": span | kind}),
                ("Auth/RoleRevokePermission", {"role": role, **span}),
            ]
        )

    def administer() -> Process:
        for _ in range(15):
            yield from simulation.call("root", *change())
            yield simulation.pause()

    def live(user: str) -> Process:
        for _ in range(10):
            yield from simulation.work(user)
            yield simulation.pause()

    def play() -> Process:
        whole = {"key": "a", "range_end": "e", "permType": "READWRITE"}
        simulation.unknown, unknown = 0, simulation.unknown
        yield from simulation.call("root", "Auth/RoleGrantPermission", {"name": "whole", "perm": whole})
        yield from simulation.call("root", "Auth/UserGrantRole", {"user": "all", "role": "whole"})
        yield simulation.step
        simulation.unknown = unknown
        simulation.start(administer())
        for user in USERS:
            simulation.start(live(user))

    simulation.start(play())
    simulation.run()
    for line in simulation.lines:
        if line["client"] == "root":
            line["user"] = "root"
    return simulation.lines


def judged(lines: list[Message]) -> CheckResult:
    return by_name("auth")(decoded(enumerate(lines, 1)))


def test_what_went_by_the_book_is_valid() -> None:
    for seed in SEEDS:
        result = judged(simulated(seed))
        assert result.verdict is Verdict.VALID, f"seed {seed}: {result.summary} {result.explanation}"


def refused_despite_the_right(line: Message) -> None:
    del line["response"]
    line |= {"outcome": "failed", "error": {"code": "PERMISSION_DENIED", "message": DENIED}}


def answered_without(line: Message) -> None:
    line |= {"outcome": "ok", "response": {"header": {"revision": 1}}}
    del line["error"]


def administered(line: Message) -> None:
    answered_without(line)
    line |= {"rpc": "Auth/UserAdd", "request": {"name": "eve"}}


ALTERATIONS: list[tuple[str, str, Callable[[Message], None]]] = [
    ("all", "ok", refused_despite_the_right),
    ("none", "failed", answered_without),
    ("none", "failed", administered),
]


def test_with_one_answer_altered_it_is_not() -> None:
    done: Counter[str] = Counter()
    for seed in SEEDS:
        user, outcome, alter = ALTERATIONS[seed % len(ALTERATIONS)]
        lines = simulated(seed)
        fitting = [line for line in lines if line["client"] == user and line["outcome"] == outcome]
        if fitting:
            alter(random.Random(f"{seed}:altered").choice(fitting))
            result = judged(lines)
            assert result.verdict is Verdict.INVALID, f"seed {seed}, {alter.__name__}: {result.summary}"
            done[alter.__name__] += 1
    assert len(done) == len(ALTERATIONS), done
