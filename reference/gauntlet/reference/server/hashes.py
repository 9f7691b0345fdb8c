"""Client and server of GET /members/hashkv on the peer port, with which members compare their KV hashes.

Request and response are JSON, with numbers not quoted. The error texts for a revision that cannot be hashed
are the ones that the requesting member matches on.
"""

from __future__ import annotations

import json
import ssl
from dataclasses import dataclass

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.wire.http1_client import HttpClientError, fetch
from gauntlet.api.wire.http_types import HttpRequest, HttpResponder, send_error
from gauntlet.api.wire.turns import Turns
from gauntlet.reference.membership import Member
from gauntlet.reference.node import Node
from gauntlet.reference.server.peers.identity import format_id
from gauntlet.reference.server.peers.routes import Routes
from gauntlet.reference.steps import Steps

PATH = "/members/hashkv"
MAX_REQUEST = 64 * 1024
_COMPACTED = "mvcc: required revision has been compacted"
_FUTURE = "mvcc: required revision is a future revision"
_MISMATCH = "cluster ID mismatch"


@dataclass(frozen=True, slots=True)
class PeerHash:
    """A peer's response to a request for its KV hash.

    `error` is set if the peer could not hash the revision; `reached` is False if it gave no usable response.
    """

    member: Member
    revision: int = 0
    hash: int = 0
    compact_revision: int = 0
    error: RpcError | None = None
    reached: bool = True

    @property
    def ok(self) -> bool:
        return self.reached and self.error is None


def serve_hashes(routes: Routes, node: Node, turns: Turns) -> None:
    own = format_id(node.config.cluster_id)

    def answer(request: HttpRequest, responder: HttpResponder) -> None:
        asked = request.headers.get("x-etcd-cluster-id", "")
        if asked and asked != own:
            send_error(responder, 412, _MISMATCH)
            return

        def body(data: bytes) -> None:
            try:
                revision = int(json.loads(data).get("revision", 0))
            except ValueError, AttributeError, TypeError:
                send_error(responder, 400, "error unmarshalling request")
                return
            turns.run(_answer(node, revision, responder))

        request.read_body(body, MAX_REQUEST)

    routes.add("GET", PATH, answer)


def _answer(node: Node, revision: int, responder: HttpResponder) -> Steps[None]:
    try:
        found = yield from node.machine.store.hash_kv(revision)
    except RpcError as refusal:
        send_error(responder, 400, _COMPACTED if refusal == errors.COMPACTED else _FUTURE)
        return
    fields = {
        "header": {"revision": found.current_revision},
        "hash": found.hash,
        "compact_revision": found.compact_revision,
        "hash_revision": found.hash_revision,
    }
    shown = {name: value for name, value in fields.items() if value}
    text = json.dumps(shown, separators=(",", ":")).encode()
    cluster = [("X-Etcd-Cluster-ID", format_id(node.config.cluster_id))]
    responder.send(200, text, "application/json", cluster)


async def ask_peers(node: Node, revision: int, tls: ssl.SSLContext | None) -> list[PeerHash]:
    """Asks every other member in turn for its KV hash at `revision`, and returns the responses."""
    own = node.config.member_id
    others = [member for member in node.machine.cluster.members() if member.id != own]
    return [await _ask(node, member, revision, tls) for member in others]


async def _ask(node: Node, member: Member, revision: int, tls: ssl.SSLContext | None) -> PeerHash:
    body = json.dumps({"revision": revision} if revision else {}).encode()
    headers = {
        "Content-Type": "application/json",
        "X-Etcd-Cluster-ID": format_id(node.config.cluster_id),
    }
    deadline = node.now() + node.config.request_timeout
    for url in member.peer_urls:
        left = deadline - node.now()
        if left <= 0:
            break
        try:
            answer = await fetch(url, PATH, headers, body, tls=tls, timeout=left)
        except HttpClientError, ValueError:
            continue
        words = answer.body.decode("utf-8", "replace")
        if answer.status == 400 and _COMPACTED in words:
            return PeerHash(member, error=errors.COMPACTED)
        if answer.status == 400 and _FUTURE in words:
            return PeerHash(member, error=errors.FUTURE_REV)
        if answer.status != 200:
            continue
        try:
            found = json.loads(words)
            return PeerHash(
                member,
                revision=int(found.get("header", {}).get("revision", 0)),
                hash=int(found.get("hash", 0)),
                compact_revision=int(found.get("compact_revision", 0)),
            )
        except ValueError, AttributeError, TypeError:
            continue
    return PeerHash(member, reached=False)
