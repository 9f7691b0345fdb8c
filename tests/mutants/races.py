#!/usr/bin/env python3
"""Short races outside the read index: `races.py NAME FLAGS...` starts a member that has one.

Each is a tempting shortcut, and is wrong only for as long as a follower lags behind its leader.
"""

import sys
from functools import partial

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.mvcc import checks
from gauntlet.reference.server.main import main
from gauntlet.reference.services.kv import KvService
from gauntlet.reference.services.lease import LeaseService
from gauntlet.reference.steps import finished

RACES = {}


def race(patch):
    """A patch yields the class, the name of a method, and its replacement."""
    RACES[patch.__name__] = patch
    return patch


@race
def txn_read_before_its_index():
    """A read-only transaction is evaluated while it waits for its read index, not afterwards."""
    serve = KvService._serve_txn

    def serve_early(self, context, request, reply):
        if not request.read_only or request.serializable or self._auth.enabled:
            serve(self, context, request, reply)
            return
        try:
            response = finished(self._read_txn(request))
        except RpcError:
            serve(self, context, request, reply)
        else:
            self.when_linearizable(context, partial(reply, response), reply)

    yield KvService, "_serve_txn", serve_early


@race
def new_lease_unknown_at_a_follower():
    """A member that does not know a lease says so, and does not ask the leader for its time to live."""
    look_up = LeaseService.local_time_to_live

    def look_up_here(self, request, then):
        if self.node.machine.lessor.lookup(request.ID) is None:
            then(errors.LEASE_NOT_FOUND)
        else:
            look_up(self, request, then)

    yield LeaseService, "local_time_to_live", look_up_here


@race
def past_read_before_its_index():
    """A read of the past, which cannot change, is made while it waits. That misses a compaction."""
    read = KvService.range

    def read_the_past(self, context, request, reply):
        if self._auth.enabled or not 0 < request.revision <= self.node.machine.store.current_revision:
            read(self, context, request, reply)
            return
        checks.check_range(request)
        responses = []
        self._serve_range(context, request, responses.append)

        def with_a_new_header():
            if not responses:
                read(self, context, request, reply)
                return
            response = pb.RangeResponse.FromString(responses[0])
            response.header.revision = self.node.machine.store.current_revision
            reply(response)

        self.when_linearizable(context, with_a_new_header, reply)

    yield KvService, "range", read_the_past


@race
def permission_checked_before_the_index():
    """A read's permission is checked when the read arrives, not when the member has caught up."""

    def check_first(self, context, request, reply):
        checks.check_range(request)
        serve = partial(self._serve_range, context, request, reply)
        if not request.serializable:
            serve = partial(self.when_linearizable, context, serve, reply)
        check = self.guard.permissions.check_range
        self.guard.read(context, lambda caller: check(caller, request), serve, reply)

    yield KvService, "range", check_first


if __name__ == "__main__":
    for owner, method, replacement in RACES[sys.argv.pop(1)]():
        setattr(owner, method, replacement)
    sys.exit(main())
