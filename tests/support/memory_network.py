"""The driver's network in memory, for members that live in the test's own time.

tests/reference/peers/test_network_contract.py holds it to the behaviour of the real one. Members are found by
their ids: URLs are checked and kept, but not dialed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from math import inf

from gauntlet.api.wire.origin import Origin
from gauntlet.reference.ports import DatabaseCopy
from gauntlet.reference.raft.types import Message
from gauntlet.reference.server.peers.transport import RaftHandler

from support.memory_disk import Image


class Mail:
    """Messages on their way. Those from or to a member that is `down` are lost; those that `holds` picks
    wait in `held`. `now` is in seconds."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.mail: list[Message] = []
        self.down: set[int] = set()
        self.holds: Callable[[Message], bool] = lambda message: False
        self.held: list[Message] = []
        self.networks: dict[int, MemoryNetwork] = {}
        self.last_down: dict[int, float] = {}

    def post(self, messages: Iterable[Message]) -> None:
        self.mail.extend(messages)

    def connects(self, sender: int, to: int) -> bool:
        return to in self.networks and not {sender, to} & self.down

    def deliver(self) -> bool:
        """What has been posted so far. True when any of it arrived."""
        self.last_down |= dict.fromkeys(self.down, self.now)
        mail, self.mail = self.mail, []
        busy = False
        for message in mail:
            if self.holds(message):
                self.held.append(message)
            elif self.connects(message.sender, message.to):
                busy |= self._arrive(deepcopy(message))
            else:
                self._report(message, ok=False)
        return busy

    def _arrive(self, message: Message) -> bool:
        handler, snapshot = self.networks[message.to].handler, message.snapshot
        if snapshot is None:
            handler.on_message(message)
        elif message.to not in self.networks[message.sender].known:
            self._report(message, ok=False)
            return False
        else:
            sink = handler.begin_snapshot(message, snapshot)
            sink.write(snapshot.data, lambda: None)
            sink.finish(lambda problem: self._report(message, ok=problem is None))
        return True

    def _report(self, message: Message, *, ok: bool) -> None:
        if message.sender in self.down:
            return
        handler = self.networks[message.sender].handler
        if not ok:
            handler.report_unreachable(message.to)
        if message.snapshot is not None:
            handler.report_snapshot(message.to, ok)


class MemoryNetwork:
    """Implements ports.Network, for one life of one member."""

    def __init__(self, mail: Mail, member_id: int, handler: RaftHandler) -> None:
        self.handler = handler
        self.known: dict[int, list[str]] = {}
        self._mail = mail
        self._id = member_id
        self._added_at: dict[int, float] = {}
        mail.networks[member_id] = self
        mail.last_down[member_id] = mail.now

    def send(self, messages: list[Message]) -> None:
        dialing = {member for member, other in self._mail.networks.items() if self._id in other.known}
        self._mail.post([each for each in messages if each.to in self.known or each.to in dialing])

    def send_snapshot(self, message: Message, database: DatabaseCopy, /) -> None:
        assert message.snapshot is not None
        assert isinstance(database, Image)
        snapshot = replace(message.snapshot, data=database.data)
        database.release()
        self._mail.post([replace(message, snapshot=snapshot)])

    def add_peer(self, member_id: int, urls: list[str]) -> None:
        if member_id not in self.known:
            self.update_peer(member_id, urls)

    def remove_peer(self, member_id: int) -> None:
        self.known.pop(member_id, None)
        self._added_at.pop(member_id, None)

    def update_peer(self, member_id: int, urls: list[str]) -> None:
        if member_id == self._id:
            return
        if not [Origin.parse(url) for url in urls]:
            raise ValueError("a peer without URLs")
        self.known[member_id] = list(urls)
        self._added_at.setdefault(member_id, self._mail.now)

    def replace(self, urls_by_id: dict[int, list[str]]) -> None:
        for member_id in self.known.keys() - urls_by_id.keys():
            self.remove_peer(member_id)
        for member_id, urls in urls_by_id.items():
            with suppress(ValueError):
                self.update_peer(member_id, urls)

    def connected_since(self, member_id: int) -> float:
        mail = self._mail
        if member_id not in self.known or not mail.connects(self._id, member_id):
            return inf
        return max(self._added_at[member_id], mail.last_down[member_id], mail.last_down[self._id])
