"""The peer port's HTTP endpoints for promoting a learner and for asking whether a downgrade is enabled.

Rules (etcd 3.7): a follower posts to /members/promote/{id in decimal} at the leader, with the caller's token
in `Authorization`. It retries while there is a leader, until the learner is promoted, the request is
definitely refused, or it times out.
"""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.wire.http1_client import HttpResponse
from gauntlet.api.wire.http_types import HttpRequest, HttpResponder, send_error
from gauntlet.api.wire.types import Context
from gauntlet.reference.membership import Member, MembershipError, decode_members, encode_members
from gauntlet.reference.node import Node
from gauntlet.reference.server.peers.identity import format_id
from gauntlet.reference.server.peers.routes import Routes, json_error
from gauntlet.reference.services.cluster import ClusterService
from gauntlet.reference.services.guard import TOKEN

PROMOTE, DOWNGRADE_ENABLED = "/members/promote/", "/downgrade/enabled"

# Status and text of what is refused for good; the text is what the other side looks for.
_REFUSALS: dict[RpcError, tuple[int, str]] = {
    errors.MEMBER_NOT_FOUND: (404, "membership: ID not found"),
    errors.MEMBER_NOT_LEARNER: (412, "membership: can only promote a learner member"),
    errors.LEARNER_NOT_READY: (412, errors.LEARNER_NOT_READY.message),
}


def read_promoted(answer: HttpResponse) -> Sequence[Member] | RpcError | None:
    """Parses the leader's response to a request to promote a learner.

    Returns the member list on success, the error of a definite refusal, or None if a retry makes sense.
    """
    if answer.status == 200:
        try:
            return decode_members(answer.body)
        except MembershipError:
            return None
    if answer.status == 404:
        return errors.MEMBER_NOT_FOUND
    if answer.status == 412:
        text = answer.body.decode("utf-8", "replace")
        for refusal in (errors.LEARNER_NOT_READY, errors.MEMBER_NOT_LEARNER):
            if _REFUSALS[refusal][1] in text:
                return refusal
    return None


def serve_cluster(routes: Routes, node: Node, cluster: ClusterService) -> None:
    """Adds the peer endpoints for learner promotion and downgrade status to `routes`."""
    headers = [("X-Etcd-Cluster-ID", format_id(node.config.cluster_id))]

    def promote(request: HttpRequest, responder: HttpResponder) -> None:
        text = request.path.removeprefix(PROMOTE)
        if not (text.isascii() and text.isdigit() and int(text) < 1 << 64):
            send_error(responder, 404, f"member {text} not found in cluster", headers)
            return
        token = request.headers.get("authorization")
        context = Context({} if token is None else {TOKEN: token})
        responder.on_close(context.cancel)

        def promoted(result: Sequence[Member] | RpcError) -> None:
            if not isinstance(result, RpcError):
                responder.send(200, encode_members(result), "application/json", headers)
            elif result in _REFUSALS:
                status, reason = _REFUSALS[result]
                send_error(responder, status, reason, headers)
            else:
                json_error(responder, 500, "Internal Server Error", headers)

        cluster.promote(context, int(text), promoted)

    def downgrade_enabled(request: HttpRequest, responder: HttpResponder) -> None:
        def release(problem: RpcError | None) -> None:
            if problem is not None:
                send_error(responder, 500, f"failed linearized read: {problem.message}", headers)
            else:
                text = b"true" if node.machine.cluster.downgrade.enabled else b"false"
                responder.send(200, text, "text/plain", headers)

        node.read(release)

    routes.add("POST", PROMOTE, promote)
    routes.add("GET", DOWNGRADE_ENABLED, downgrade_enabled)
