"""Authorization: identifies the caller, and decides whether the call may reach the node.

Rules (etcd 3.7, AuthInfoFromCtx and its callers):
- A caller is identified by a token in the metadata (`token`, else `authorization`, with or without
  `Bearer `). If there is no token and client certificates are verified, the certificate's common name is
  used. A call through the JSON gateway has the gateway's certificate, which does not identify the caller.
- A simple token contains a log index, and is validated once this member has applied that index.
- A proposal carries the caller's name and auth revision, and is authorized when it is applied. A local read
  is authorized here, right before it is served.
- While authentication is off, nothing is checked: a call only costs a test of `store.enabled`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import (
    DEFECT,
    Context,
    Reply,
    ServerStream,
    StreamHandler,
    StreamReceiver,
    UnaryHandler,
)
from gauntlet.reference.apply import Applied
from gauntlet.reference.auth.tokens import NOBODY, AuthInfo
from gauntlet.reference.node import Node
from gauntlet.reference.proposals import OnApplied

TOKEN, AUTHORIZATION, GATEWAY = "token", "authorization", "grpcgateway-accept"
_BEARER = "Bearer "

Known = Callable[[AuthInfo | None], None]
Refuse = Callable[[RpcError], None]
Check = Callable[[AuthInfo | None], object]
"""A permission check, which gets the caller's identity and raises an error to deny the call."""


class Guard:
    """Identifies the callers of RPCs and checks their permissions.

    `certificates` says whether client certificates are verified, so that their common names identify users.
    `turns` divides the event loop's time among all requests.
    """

    def __init__(self, node: Node, certificates: bool = False, turns: Turns | None = None) -> None:
        self.turns = turns or Turns()
        self.store = node.machine.auth
        self.permissions = node.machine.permissions
        self._node = node
        self._certificates = certificates

    def identify(self, context: Context, known: Known, refuse: Refuse) -> None:
        """Calls `known` with the caller's identity, or `refuse` if the caller's token is invalid.

        The identity is None if the call has no credentials, or if authentication is off.
        """
        store = self.store
        if not store.enabled:
            known(None)
            return
        token = context.metadata.get(TOKEN)
        if token is None:
            token = context.metadata.get(AUTHORIZATION)
        if token is None:
            known(self._named_by_certificate(context))
            return
        shown = token.removeprefix(_BEARER)
        index = store.tokens.needs_index(shown)
        if index is None:
            refuse(errors.INVALID_AUTH_TOKEN)
            return

        def judge(_: RpcError | None = None) -> None:
            info = store.tokens.info(shown, store.revision, self._node.now())
            if info is None:
                refuse(errors.INVALID_AUTH_TOKEN)
            else:
                known(info)

        if self._node.machine.applied_index >= index:
            judge()
        else:
            context.on_cancel(self._node.when_index_applied(index, judge))

    def propose(self, context: Context, name: str, request: Any, answer: OnApplied) -> None:
        """Identifies the caller, and passes the request to `Node.propose` with that identity."""
        if not self.store.enabled:
            self._node.propose(name, request, answer, NOBODY, context)
            return

        def known(info: AuthInfo | None) -> None:
            self._node.propose(name, request, answer, info or NOBODY, context)

        self.identify(context, known, lambda error: answer(Applied(error=error)))

    def allow(self, context: Context, check: Check, serve: Callable[[], None], refuse: Refuse) -> None:
        """Calls `serve` if `check` accepts the caller or authentication is off, and else `refuse` with the
        error.
        """
        if not self.store.enabled:
            serve()
            return

        def known(info: AuthInfo | None) -> None:
            try:
                if self.store.enabled:  # it may have been switched off while the token was waited for
                    check(info)
            except RpcError as refusal:
                refuse(refusal)
            else:
                serve()

        self.identify(context, known, refuse)

    def read(
        self,
        context: Context,
        check: Callable[[AuthInfo], None],
        serve: Callable[[], None],
        refuse: Refuse,
    ) -> None:
        """Authorizes a read of the store like `allow`, and also requires the caller's auth revision to be
        current.
        """

        def current(info: AuthInfo | None) -> None:
            caller = info or NOBODY
            check(caller)
            if caller.revision not in (0, self.store.revision):
                raise errors.AUTH_OLD_REVISION.fresh()

        self.allow(context, current, serve, refuse)

    def require_user(self, context: Context, serve: Callable[[], None], refuse: Refuse) -> None:
        """Calls `serve` if the caller is any authenticated user or authentication is off, and else
        `refuse`.
        """
        self.allow(context, check_known, serve, refuse)

    def require_root(self, context: Context, serve: Callable[[], None], refuse: Refuse) -> None:
        """Calls `serve` if the caller has the role root."""
        self.allow(context, self.store.check_admin, serve, refuse)

    def attempt(self, work: Callable[[], object], reply: Reply) -> None:
        """Calls `work`, and replies with an error if it raises.

        This is for the parts of an RPC that run in a callback, where nothing else would catch the exception.
        """
        try:
            work()
        except RpcError as error:
            reply(error)
        except Exception as error:  # it is this call's alone
            reply(DEFECT)
            self.turns.report(error)

    # Handlers that are only called for who may.

    def for_root(self, handler: UnaryHandler) -> UnaryHandler:
        return self._behind(self.require_root, handler)

    def for_users(self, handler: UnaryHandler) -> UnaryHandler:
        return self._behind(self.require_user, handler)

    def stream_for_root(self, handler: StreamHandler) -> StreamHandler:
        """Wraps a stream handler so that only root may use it.

        The stream must have a single request, which is passed on once the caller is authorized.
        """

        def guarded(stream: ServerStream) -> StreamReceiver:
            if not self.store.enabled:
                return handler(stream)
            return _GuardedStream(self, stream, handler)

        return guarded

    def _behind(
        self, require: Callable[[Context, Callable[[], None], Refuse], None], handler: UnaryHandler
    ) -> UnaryHandler:
        store = self.store

        def guarded(context: Context, request: Any, reply: Reply) -> None:
            if store.enabled:
                require(
                    context, lambda: self.attempt(partial(handler, context, request, reply), reply), reply
                )
            else:
                handler(context, request, reply)

        return guarded

    def _named_by_certificate(self, context: Context) -> AuthInfo | None:
        if not self._certificates or GATEWAY in context.metadata:
            return None
        certificate: Any = context.transport_info("peercert")
        if not certificate:
            return None
        names = [value for rdn in certificate.get("subject", ()) for key, value in rdn if key == "commonName"]
        return AuthInfo(names[-1] if names else "", self.store.revision)


def check_known(caller: AuthInfo | None) -> AuthInfo:
    """Returns `caller`. Raises USER_EMPTY if it is None, which means that the call had no credentials."""
    if caller is None:
        raise errors.USER_EMPTY.fresh()
    return caller


class _GuardedStream:
    """The receiver of a single-request stream, which calls the handler only once the caller is verified as
    root.
    """

    def __init__(self, guard: Guard, stream: ServerStream, handler: StreamHandler) -> None:
        self._guard = guard
        self._stream = stream
        self._handler = handler
        self._inner: StreamReceiver | None = None
        self._over = False

    def on_message(self, message: Any) -> None:
        def serve() -> None:
            if not self._over:
                self._inner = self._handler(self._stream)
                self._inner.on_message(message)

        self._guard.require_root(self._stream.context, serve, self._stream.finish)

    def on_half_close(self) -> None:
        if self._inner is not None:
            self._inner.on_half_close()

    def on_cancel(self) -> None:
        self._over = True
        if self._inner is not None:
            self._inner.on_cancel()
