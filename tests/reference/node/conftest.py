"""Nodes in one process: time moves by ticks, messages travel in lists, disks are dictionaries."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference import membership
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.auth.tokens import NOBODY, AuthInfo
from gauntlet.reference.driver import Driver
from gauntlet.reference.mvcc.decoded import decode
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.node import Node, NodeConfig
from gauntlet.reference.raft import encoding
from gauntlet.reference.raft.config import Config
from gauntlet.reference.raft.rawnode import RawNode
from gauntlet.reference.raft.types import Entry, EntryType, HardState, Message, MessageType
from gauntlet.reference.server.bootstrap import raft_storage
from gauntlet.reference.server.ids import request_ids
from support.memory_disk import MemoryDisk
from support.memory_network import Mail, MemoryNetwork

TICK = 0.1


class Calls:
    """The driver's timers: what is to be called soon is, when the member has its turn."""

    def __init__(self) -> None:
        self.soon: list[Callable[[], None]] = []

    def call_soon(self, callback: Callable[[], None], /) -> None:
        self.soon.append(callback)

    def call_later(self, delay: float, callback: Callable[[], None], /) -> Calls:
        return self

    def cancel(self) -> None:
        return


class SimulatedMember(MemoryDisk):
    """A member's driver, with a disk that is done with a write when the member has had its turn. `crash`
    loses everything else. Options are the node's settings; `machine` those of its state machine."""

    def __init__(
        self, world: World, member_id: int, founders: list[membership.Member], **options: Any
    ) -> None:
        self.world = world
        self.id = member_id
        self.machine_options = options.pop("machine", {})
        self.options = options
        log = [
            Entry(
                term=1,
                index=index,
                type=EntryType.CONF_CHANGE,
                data=encoding.encode_conf_change(membership.add_change(replace(member, name=""))),
            )
            for index, member in enumerate(founders, 1)
        ]
        super().__init__(HardState(term=1, commit=len(founders)), log)
        self.start()

    def start(self) -> None:
        self.forget()
        self.written.clear()
        machine = StateMachine(
            Store(self.backend()), cluster_id=7, min_lease_ttl=2, quota_bytes=1 << 30, **self.machine_options
        )
        storage = raft_storage(self.recovered(), machine.conf_state)
        raft = RawNode(
            Config(
                id=self.id,
                election_tick=10,
                heartbeat_tick=1,
                storage=storage,
                random=lambda n: self.world.random(n),
                applied=machine.applied_index,
                check_quorum=True,
                pre_vote=True,
            )
        )
        self.calls = Calls()
        self.driver = Driver(self, self.calls, 0.0, on_tick=lambda: None, on_end=self.ended)
        self.peers = self.driver.network = MemoryNetwork(self.world, self.id, self.driver)
        self.node = self.driver.node = Node(
            NodeConfig(member_id=self.id, cluster_id=7, **self.options),
            raft,
            storage,
            machine,
            self.peers,
            self,
            lambda: self.world.now,
            request_ids(self.id, int(self.world.now * 1000) + 1),
            self.driver.wake,
        )
        self.driver.wake()

    def ended(self, error: Exception | None) -> None:
        if error is not None:
            raise error

    def turn(self, during_the_write: Callable[[], None] = lambda: None) -> bool:
        """What the loop calls, and the write that follows. True when there was something to do."""
        calls, self.calls.soon = self.calls.soon, []
        for call in calls:
            call()
        return self.work(during_the_write) or bool(calls)


class World(Mail):
    def __init__(self, count: int, **options: Any) -> None:
        super().__init__()
        self._draw = 0
        founders = [
            membership.Member(100 + number, [f"http://127.0.0.1:{2000 + number}"])
            for number in range(1, count + 1)
        ]
        self.members = {
            founder.id: SimulatedMember(self, founder.id, founders, **options) for founder in founders
        }

    def random(self, n: int) -> int:
        self._draw = (self._draw * 1103515245 + 12345) % (1 << 31)
        return (self._draw >> 8) % n

    def settle(self) -> None:
        """Runs until nobody has anything to do."""
        while self.turn():
            pass

    def turn(self) -> bool:
        """One turn of every member's loop, and of the mail. False when there was nothing to do."""
        busy = False
        for member in self.members.values():
            if member.id not in self.down:
                busy |= member.turn()
        return self.deliver() or busy

    def message(self, kind: str, **fields: Any) -> Message:
        return Message(MessageType[kind], **fields)

    def let_go(self) -> None:
        """What was held arrives now, and nothing is held any more."""
        self.holds = lambda message: False
        self.mail, self.held = self.held + self.mail, []
        self.settle()

    def tick(self, count: int = 1) -> None:
        for _ in range(count):
            self.now += TICK
            for member in self.members.values():
                if member.id not in self.down:
                    member.driver.tick()
                    member.node.compact_some()
            self.settle()

    def leader(self, limit: int = 100) -> SimulatedMember:
        """Lets time pass until somebody leads."""
        for _ in range(limit):
            for member in self.members.values():
                if (
                    member.id not in self.down
                    and member.node.is_leader
                    and member.node.raft.role.name == "LEADER"
                ):
                    return member
            self.tick()
        raise AssertionError("nobody became leader")

    def crash(self, member: SimulatedMember) -> None:
        self.down.add(member.id)

    def restart(self, member: SimulatedMember) -> None:
        member.start()
        self.down.discard(member.id)

    def ask(self, member: SimulatedMember, caller: AuthInfo = NOBODY, **request: Any) -> Applied:
        """Proposes on `member` and waits for the answer."""
        answers: list[Applied] = []
        ((name, body),) = request.items()
        member.node.propose(name, decode(body) if name == "txn" else body, answers.append, caller)
        self.settle()
        for _ in range(200):
            if answers:
                return answers[0]
            self.tick()
        raise AssertionError("no answer")

    def put(self, member: SimulatedMember, key: bytes, value: bytes) -> Applied:
        return self.ask(member, put=pb.PutRequest(key=key, value=value))

    def read(self, member: SimulatedMember, key: bytes) -> bytes | None:
        """A linearizable read of one key; AssertionError when it is refused."""
        results: list[Any] = []
        member.node.read(results.append)
        self.settle()
        for _ in range(200):
            if results:
                break
            self.tick()
        assert results == [None], results
        kvs = member.node.machine.store.range(key, b"").kvs
        return kvs[0].value if kvs else None


@pytest.fixture
def world() -> Callable[..., World]:
    return World
