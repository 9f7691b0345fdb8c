"""Tracks the kinds of requests that a workload sent, which the cluster must still serve after the faults."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from gauntlet.api import errors
from gauntlet.api.messages import services
from gauntlet.api.messages.plain import filled
from gauntlet.checkers.service.stats import FAILURES
from gauntlet.workloads.client import PATHS, READS

PROGRESS, NOTIFY, CANCEL = "progress_request", "progress_notify", "cancel_request"
SHORT_TTL: Final = 3  # seconds, of leases whose expiry a run waits for
REPEATED: Final = 8  # failed requests of each member
# Other writes would confuse the workload's checks, and a hash takes as long as the store is large.
_REPEATABLE: Final = {*READS, "KV/Put", "KV/Compact"} - {"Maintenance/Hash", "Auth/Authenticate"}
_OF_THE_MEMBER: Final = (errors.REQUEST_TOO_MANY_REQUESTS, errors.NOT_CAPABLE, errors.PROPOSAL_DROPPED)
Line = Mapping[str, Any]


def is_no_verdict(code: str, message: str) -> bool:
    """Returns whether an error means that the member failed to serve, not that the request was wrong."""
    return code in FAILURES or any(message == error.message for error in _OF_THE_MEMBER)


@dataclass(slots=True)
class Usage:
    """Statistics on the requests that the workload's clients have sent.

    `calls` counts them by RPC and by kind of watch request. `failed` has the RPCs that were not always
    served. `fastest_write` is in seconds. `responses` is the number of unary calls that succeeded.
    """

    clients: set[Hashable] = field(default_factory=set)
    calls: Counter[str] = field(default_factory=Counter)
    responses: int = 0
    failed: set[str] = field(default_factory=set)
    fastest_write: float | None = None
    fastest_at: dict[str, float] = field(default_factory=dict)  # the same for puts, by member
    short_leases: set[int] = field(default_factory=set)
    _by_shape: dict[str, dict[Hashable, Line]] = field(default_factory=lambda: defaultdict(dict))

    def note(self, line: Line) -> None:
        if line["client"] not in self.clients or (request := line.get("request")) is None:
            return
        self.calls[rpc := line["rpc"]] += 1
        if line.get("outcome") == "ok":
            self.responses += 1
        if rpc == "Watch/Watch":
            self.calls.update(request.keys())
            self.calls[NOTIFY] += NOTIFY in request.get("create_request", ())
        elif "error" in line:
            code, message = line["error"]["code"], line["error"]["message"]
            if is_no_verdict(code, message) and "hurried" not in line:
                if code in FAILURES:
                    self.failed.add(rpc)
                if rpc in _REPEATABLE:
                    size = len(str(request.get("value"))).bit_length() // 4
                    self._by_shape[line["member"]][rpc, size, *request] = line
        elif rpc in ("KV/Put", "KV/Txn", "Lease/LeaseGrant") and line["return_ns"]:
            took = (line["return_ns"] - line["call_ns"]) / 1e9
            self.fastest_write = min(took, self.fastest_write or took)
            response, member = line.get("response", {}), line["member"]
            if rpc == "KV/Put" or any("response_put" in each for each in response.get("responses", ())):
                self.fastest_at[member] = min(took, self.fastest_at.get(member, took))
            elif rpc == "Lease/LeaseGrant" and 0 < response.get("TTL", 0) <= SHORT_TTL:
                self.short_leases.add(response.get("ID", 0))
            elif rpc == "Lease/LeaseGrant":
                self.short_leases.discard(response.get("ID", 0))

    def last_failures(self, member: str) -> Iterator[tuple[str, Any]]:
        """Yields (RPC, request) for the member's latest failed requests, which differ in fields or in
        size.
        """
        for line in sorted(self._by_shape[member].values(), key=lambda line: line["id"])[-REPEATED:]:
            yield line["rpc"], filled(services[PATHS[line["rpc"]]].request, line["request"])
