"""/v2/keys: reads, changes and watches, and the expiry of keys.

A read is served from this member's own store, and is linearizable only with `quorum=true`. Keys expire by the
wall clock, as in etcd 3.4. The leader checks for expired keys twice a second. Followers expire keys after a
delay, in case the leader runs without --enable-v2.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import chain

from gauntlet.api.errors import RpcError
from gauntlet.reference.auth.store import ROOT
from gauntlet.reference.node import Node
from gauntlet.reference.server.pacing import in_turns
from gauntlet.reference.server.upkeep import answer_of
from gauntlet.reference.v2.access import Access
from gauntlet.reference.v2.encode import listing, shown_event
from gauntlet.reference.v2.errors import Code, KeysError, UnauthorizedError
from gauntlet.reference.v2.exchange import Exchange
from gauntlet.reference.v2.form import Form, decode, read_form
from gauntlet.reference.v2.layout import EVENT_WINDOW, EXPIRY, Draft, expiry_key
from gauntlet.reference.v2.tree import SECOND, Tree
from gauntlet.reference.v2.watch import Watch, Watches
from gauntlet.reference.v2.writer import BATCH, Writer

EXPIRY_INTERVAL, FOLLOWER_DELAY = 0.5, 2  # seconds


class Keys:
    def __init__(
        self, node: Node, writer: Writer, watches: Watches, access: Access, wall: Callable[[], float]
    ) -> None:
        self.reads = 0
        self.failures: Counter[str] = Counter()
        """The number of /v2/keys requests that failed at this member, by action (such as "get")."""
        self._node = node
        self._writer = writer
        self._watches = watches
        self._access = access
        self._wall = wall
        self._expire_from = EXPIRY

    async def serve(self, exchange: Exchange, key: str) -> None:
        """Handles a /v2/keys request for `key`: a read, a change or a watch. Raises KeysError if it fails."""
        exchange.allow("HEAD", "GET", "PUT", "POST", "DELETE")
        method = exchange.request.method
        text = exchange.request.target.partition("?")[2].encode("latin-1", "replace")
        if method in ("PUT", "POST") and exchange.content_type == "application/x-www-form-urlencoded":
            text = exchange.body + b"&" + text
        fields = await in_turns(exchange.turns, decode(text))
        form = read_form(method, key.rstrip("/"), fields, self._now())
        try:
            if "quorum" in form.switches and not exchange.writes:
                error: RpcError | None = await answer_of(self._node.read)
                if error:
                    raise error.fresh()
            user = await self._access.v3_user(exchange)
            await self._access.require_key(exchange, key or "/", form.change.recursive)
            if exchange.writes:
                await self._change(exchange, form, user)
            elif "wait" in form.switches and "quorum" not in form.switches:
                await self._wait(exchange, form, user)
            else:
                await self._get(exchange, form)
        except KeysError:
            self.failures[form.change.action if exchange.writes else "get"] += 1
            raise
        except UnauthorizedError as refusal:
            raise KeysError(Code.UNAUTHORIZED, str(refusal)) from None
        except RpcError as failure:
            raise KeysError(Code.RAFT, failure.message) from None

    async def _get(self, exchange: Exchange, form: Form) -> None:
        # Over HTTP/2, one connection must not have any number of large answers made at once.
        turn = asyncio.Event()
        exchange.request.in_line(turn.set)
        await turn.wait()
        draft, now = Draft(self._node.machine.store), self._now()
        tree = Tree(draft, now)
        pieces = listing(draft, tree.find(form.change.path), now, form.change.recursive)
        self.reads += 1
        self._stamp(exchange, tree.index)
        await exchange.answer_in_pieces(chain([b'{"action":"get","node":'], pieces, [b"}\n"]))

    async def _change(self, exchange: Exchange, form: Form, user: str) -> None:
        event = await self._writer.commit(user, lambda draft: Tree(draft, self._now()).apply(form.change))
        self._stamp(exchange, event["node"]["modifiedIndex"])
        brief = "noValueOnSuccess" in form.switches and form.change.method != "DELETE"
        body = {"action": event["action"]} if brief else shown_event(event)
        exchange.answer(body, 200 if event["prevNode"] else 201)

    async def _wait(self, exchange: Exchange, form: Form, user: str) -> None:
        index = Draft(self._node.machine.store).index
        since, oldest = form.wait_index or index + 1, index - EVENT_WINDOW + 1
        if since < oldest:
            cause = f"the requested history has been cleared [{oldest}/{since}]"
            raise KeysError(Code.INDEX_CLEARED, cause, index)
        self._stamp(exchange, index)
        exchange.start()
        change, allowed = form.change, partial(self._access.v3_allows, user)
        await self._watches.serve(
            Watch(exchange, change.path, change.recursive, "stream" in form.switches, since, allowed)
        )
        exchange.responder.end()

    async def expire_due(self) -> None:
        """Removes a batch of expired keys, or sleeps briefly if none is due.

        Each batch starts after the previous one, so entries that cannot be removed do not block later ones.
        """
        node = self._node
        until = expiry_key(self._now() - (0 if node.is_leader else FOLLOWER_DELAY * SECOND))
        due = node.machine.store.index.live_keys(self._expire_from, until, BATCH) if node.leader else []
        self._expire_from = due[-1] + b"\0" if len(due) == BATCH else EXPIRY
        if None not in await asyncio.gather(*map(self._expire, due), return_exceptions=True):
            await asyncio.sleep(EXPIRY_INTERVAL)

    async def _expire(self, key: bytes) -> None:
        user = ROOT if self._node.machine.auth.enabled else ""  # as for leases that expire
        await self._writer.commit(user, lambda draft: Tree(draft, self._now()).expire(key))

    def _now(self) -> int:
        return int(self._wall() * SECOND)

    def _stamp(self, exchange: Exchange, index: int) -> None:
        exchange.headers["X-Etcd-Index"] = str(index)
        exchange.headers["X-Raft-Index"] = str(self._node.machine.applied_index)
        exchange.headers["X-Raft-Term"] = str(self._node.term)
