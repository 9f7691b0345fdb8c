"""Generates arbitrary requests, with odd values too: those of the workload `api`, and some over HTTP."""

from __future__ import annotations

from typing import Any, Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.harness.conformance.sequences.random_values import LONG_TTL, Names
from gauntlet.harness.conformance.sequences.steps import Call, Http, Step, call
from gauntlet.harness.faults.fault import ROOT
from gauntlet.workloads.api import RPCS
from gauntlet.workloads.client import PATHS

_LEFT_TO_OTHERS: Final = ("Lock/", "Election/", "Auth/AuthEnable", "Auth/AuthDisable", "Maintenance/Alarm")
"""Prefixes of the RPCs that are not sent at random, because they block or change what later requests may do.

`state_change_catalog` sends them, together with the steps that have to follow.
"""
_WEIGHTS: Final = {
    rpc: weight**0.5
    for rpc, weight in {**RPCS, "Watch/Watch": 4.0}.items()
    if not rpc.startswith(_LEFT_TO_OTHERS)
}
_OTHER_USERS: Final = 0.3  # the share of the requests that are not root's
_PAGES: Final = (
    *("/health", "/health?serializable=true", "/health?exclude=NOSPACE", "/version", "/livez", "/readyz"),
    *("/livez?verbose", "/readyz?verbose", "/readyz?exclude=nonsense&verbose", "/livez/serializable_read"),
    *("/readyz/nonsense", "/nonsense", "/v3/kv/range", "/v2/keys"),
)
_JSON_PATHS: Final = ("/v3/kv/range", "/v3/kv/txn", "/v3/lease/timetolive", "/v3/kv/nonsense")
_BODIES: Final = (
    *(b"", b"{", b"[]", b"null", b"5", b'{"key": 5}', b'{"key": "!!"}', b'{"nope": 1}', b'{"ID": "x"}'),
    *(b'{"key": "YQ==", "limit": "1"}', b'{"key": "YQ", "prevKv": "yes"}', b'{"TTL": 1.5}', b'{"key": null}'),
    b'{"compare": [{"result": "HUGE"}]}',
)
_HEALTH_SERVICES: Final = ("", "etcdserverpb.KV", "etcdserverpb.Health", "nonsense")


class Arbitrary:
    """A generator of random requests, as steps of a sequence.

    If two targets' responses are compared, it also generates requests that the model does not know.
    """

    def __init__(self, names: Names) -> None:
        self._names, self._random, self._requests = names, names.random, names.requests

    def step(self) -> Step:
        random = self._random
        if self._names.is_compared and random.random() < 0.1:
            return self._unmodelled()
        (rpc,) = random.choices(list(_WEIGHTS), list(_WEIGHTS.values()))
        method = services[PATHS[rpc]]
        request = self._requests.fill(method.request())
        self._tame(request)
        user = random.choice([*self._names.users, ""]) if random.random() < _OTHER_USERS else ROOT
        return Call(rpc, request, user=user, by_gateway=method.unary and random.random() < 0.2)

    def _tame(self, request: Any) -> None:
        """Edits the request in place so that it has no effect with unpredictable timing, such as a lease's
        expiry.
        """
        if isinstance(request, pb.LeaseGrantRequest):
            request.ID = request.ID or self._random.choice(self._requests.world.leases)
            if request.TTL < LONG_TTL:
                request.TTL = LONG_TTL
        elif isinstance(request, pb.DowngradeRequest):
            request.action = pb.DowngradeRequest.VALIDATE

    def _unmodelled(self) -> Step:
        pick = self._random.choice
        page = Http(pick(("GET", "GET", "GET", "HEAD", "POST", "PUT")), pick(_PAGES))
        malformed = Http(pick(("POST", "POST", "POST", "PUT")), pick(_JSON_PATHS), pick(_BODIES))
        steps: list[Step] = [page, malformed, call("Health/Check", service=pick(_HEALTH_SERVICES))]
        return pick(steps)
