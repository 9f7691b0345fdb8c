"""Code that all gRPC services share: response headers, the leader check, and replying to proposals."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import (
    DEFECT,
    Answer,
    Context,
    Reply,
    ServerStream,
    StreamHandler,
    StreamReceiver,
    UnaryHandler,
)
from gauntlet.reference.apply import Applied
from gauntlet.reference.formats.varint import encode
from gauntlet.reference.mvcc import txn
from gauntlet.reference.node import Node
from gauntlet.reference.reads import Done
from gauntlet.reference.services.guard import Guard
from gauntlet.reference.steps import Steps

REQUIRE_LEADER = "hasleader"
CLIENT_VERSION = "client-api-version"
LARGE_REQUEST = 1024  # bytes
# The tag and the length of a response's header, by that length.
_HEADER_PREFIXES = [b"\x0a" + encode(length) for length in range(128)]


class Service:
    """The base class of the gRPC services. Each uses one node, and puts that node's IDs in response
    headers.
    """

    def __init__(self, node: Node, guard: Guard) -> None:
        self.node = node
        self.guard = guard
        self.turns = guard.turns
        config = node.config
        self._before_revision = b"\x08%b\x10%b\x18" % (encode(config.cluster_id), encode(config.member_id))
        self._term_field = b""
        self._encoded = b""  # the last of `only_a_header`: between two writes all are the same
        self._encoded_revision = self._encoded_term = -1

    def fill(self, header: pb.ResponseHeader) -> None:
        """Sets the member ID, cluster ID and term in `header`, and the current revision if it has none
        yet.
        """
        node = self.node
        header.cluster_id = node.config.cluster_id
        header.member_id = node.config.member_id
        header.raft_term = node.term
        if header.revision == 0:
            header.revision = node.machine.store.current_revision

    def bare_header(self) -> pb.ResponseHeader:
        """Returns a header without a revision, for responses that are not about the key-value store."""
        node = self.node
        return pb.ResponseHeader(
            cluster_id=node.config.cluster_id, member_id=node.config.member_id, raft_term=node.term
        )

    def header(self, revision: int = 0) -> pb.ResponseHeader:
        header = pb.ResponseHeader(revision=revision)
        self.fill(header)
        return header

    def only_a_header(self, revision: int) -> bytes:
        """Returns an encoded response that contains only a header.

        The bytes are valid for every response type, because all have the header in field 1.
        """
        term = self.node.raft.raft.term
        if term != self._encoded_term:
            self._term_field = b"\x20" + encode(term)
            self._encoded_revision, self._encoded_term = -1, term
        if revision != self._encoded_revision:
            header = self._before_revision + encode(revision) + self._term_field
            self._encoded = _HEADER_PREFIXES[len(header)] + header
            self._encoded_revision = revision
        return self._encoded

    def propose(self, context: Context, name: str, request: Any, reply: Reply) -> None:
        """Proposes `request` as the field `name` of a Raft entry, and replies with the result of applying
        it.
        """

        def answer(result: Applied) -> None:
            if result.error is not None:
                reply(result.error)
            elif result.response is None:
                reply(self.only_a_header(result.revision))
            elif result.late:
                self.run_now(context, self._completed(result), reply)
            else:
                reply(self._stamped(result))

        self.guard.propose(context, name, request, answer)

    def _completed(self, result: Applied) -> Steps[Any]:
        yield from txn.complete(self.node.machine.store, result.response, result.late)
        return self._stamped(result)

    def _stamped(self, result: Applied) -> Any:
        response = result.response
        if isinstance(response, txn.Outcome):
            return self.only_a_header(result.revision) + response.encoded()
        if not response.header.revision:
            response.header.revision = result.revision
        self.fill(response.header)
        return response

    def when_linearizable(self, context: Context, serve: Callable[[], None], reply: Reply) -> None:
        """Calls `serve` once this member has applied all that the leader had committed when the read arrived.

        Hundreds of reads can become ready at once, so each also waits for time in a turn of the event loop,
        and for its client to consume the earlier responses.
        """

        def answer() -> None:
            if context.cancelled:
                return
            if context.output is not None and context.output.behind:
                context.output.put_off(
                    lambda: None if context.cancelled else self.guard.attempt(serve, reply)
                )
            else:
                self.guard.attempt(serve, reply)

        def release(error: RpcError | None) -> None:
            if error is not None:
                reply(error)
            elif self.turns.begin():
                answer()
            else:
                self.turns.later(answer)

        self.node.read(_while_wanted(context, release) if context.request_bytes > LARGE_REQUEST else release)

    def run(self, context: Context, steps: Generator[None, None, Answer], reply: Reply) -> None:
        """Runs the generator `steps` to its end, and replies with its return value.

        This may take several turns of the event loop and much memory, so the generators of one connection run
        one after the other. No further steps are run once the client has left.
        """
        context.in_line(lambda: self.run_now(context, steps, reply))

    def run_now(self, context: Context, steps: Generator[None, None, Answer], reply: Reply) -> None:
        """Runs the generator `steps` and replies with its return value, without queueing.

        Unlike `run`, this is for a call that has already waited in its connection's queue.
        """
        self.turns.run(_answering(context, steps, reply))


def _while_wanted(context: Context, done: Done) -> Done:
    """Wraps the callback `done` so that cancelling the call drops it, and frees all that it references."""
    wanted = [done]
    context.on_cancel(wanted.clear)
    return lambda error: wanted.pop()(error) if wanted else None


def _answering(context: Context, steps: Generator[None, None, Answer], reply: Reply) -> Iterator[None]:
    answer: Answer
    try:
        while not context.cancelled:
            next(steps)
            yield
        return
    except StopIteration as end:
        answer = end.value
    except RpcError as error:
        # Its traceback holds this function, and so what was read.
        answer = error.with_traceback(None)
    except Exception:
        reply(DEFECT)
        raise
    reply(answer)


def leader_checked(node: Node, handler: UnaryHandler) -> UnaryHandler:
    """Wraps `handler` in the checks that etcd makes on every unary call.

    A learner rejects everything except Status and serializable ranges. Also rejected are a client API version
    that is not UTF-8, and a call that requires a leader (metadata `hasleader: true`) while there is none.
    """

    def checked(context: Context, request: Any, reply: Reply) -> None:
        metadata = context.metadata
        if node.learner and not _learner_answers(request):
            reply(errors.NOT_SUPPORTED_FOR_LEARNER)
        elif CLIENT_VERSION in metadata and not is_text(metadata[CLIENT_VERSION]):
            reply(errors.INVALID_CLIENT_API_VERSION)
        elif not node.leadership.leader and metadata.get(REQUIRE_LEADER) == "true":
            reply(errors.NO_LEADER)
        else:
            handler(context, request, reply)

    return checked


def _learner_answers(request: Any) -> bool:
    return isinstance(request, pb.StatusRequest) or (
        isinstance(request, pb.RangeRequest) and request.serializable
    )


def is_text(value: str) -> bool:
    """Returns whether a metadata value was valid UTF-8.

    Invalid bytes arrive as lone surrogates, which cannot be encoded again.
    """
    return value.isascii() or not any("\ud800" <= character <= "\udfff" for character in value)


def checked_stream(node: Node, handler: StreamHandler, *, learners: bool = False) -> StreamHandler:
    """Wraps a stream handler in etcd's checks for a learner, the client API version and a required leader.

    A stream that requires a leader also ends when there has been none for too long. `learners` says whether a
    learner serves this kind of stream.
    """

    def checked(stream: ServerStream) -> StreamReceiver:
        if node.learner and not learners:
            raise errors.NOT_SUPPORTED_FOR_LEARNER.fresh()
        if not is_text(stream.context.metadata.get(CLIENT_VERSION, "")):
            raise errors.INVALID_CLIENT_API_VERSION.fresh()
        if stream.context.metadata.get(REQUIRE_LEADER) != "true":
            return handler(stream)
        if not node.leader:
            raise errors.NO_LEADER.fresh()
        return _WithLeader(node, stream, handler)

    return checked


class _WithLeader:
    """A proxy between a service and its stream, which ends the stream with NO_LEADER if the leader is
    lost.
    """

    def __init__(self, node: Node, stream: ServerStream, handler: StreamHandler) -> None:
        self._node = node
        self._stream = stream
        self.context, self.send, self.on_drain = stream.context, stream.send, stream.on_drain
        node.leadership.on_loss[self._leader_lost] = None
        self._receiver: StreamReceiver | None = handler(self)

    @property
    def backlog(self) -> int:
        return self._stream.backlog

    def finish(self, error: RpcError | None = None) -> None:
        self._leave()
        self._stream.finish(error)

    def on_message(self, message: Any) -> None:
        if self._receiver is not None:
            self._receiver.on_message(message)

    def on_half_close(self) -> None:
        if self._receiver is not None:
            self._receiver.on_half_close()

    def on_cancel(self) -> None:
        if (receiver := self._leave()) is not None:
            receiver.on_cancel()

    def _leader_lost(self) -> None:
        self.on_cancel()
        self._stream.finish(errors.NO_LEADER)

    def _leave(self) -> StreamReceiver | None:
        self._node.leadership.on_loss.pop(self._leader_lost, None)
        receiver, self._receiver = self._receiver, None
        return receiver


class Quota:
    """Rejects requests that would exceed the storage quota, and raises the cluster-wide NOSPACE alarm."""

    def __init__(self, node: Node, quota_bytes: int) -> None:
        self._node = node
        self._quota = quota_bytes

    def admits(self, cost: int, reply: Reply) -> bool:
        """Returns whether `cost` more bytes fit within the quota.

        If they do not, it raises the NOSPACE alarm and then replies with NO_SPACE.
        """
        node = self._node
        if not cost or node.machine.backend.file_size() + cost < self._quota:
            return True
        node.raise_no_space(lambda: reply(errors.NO_SPACE))
        return False
