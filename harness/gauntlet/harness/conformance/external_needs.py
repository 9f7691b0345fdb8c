"""Extra requirements of conformance cases on an external cluster, listed by patterns of case names.

They go beyond a case's `Needs`. The lists do not decide what is safe: the guard (a request filter) stops a
case that is missing here. They let a case be refused before its first request, and keep a healthy cluster
from failing because of its size, its users or its load.
"""

from __future__ import annotations

import base64
import json
import ssl
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Final

from gauntlet.api.errors import PERMISSION_DENIED, RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.conformance.case import Case
from gauntlet.harness.conformance.case_client import Place, Talk
from gauntlet.harness.transport.http import HttpAnswer

Obstacles = dict[tuple[str, ...], str]  # why cases cannot run, by patterns of their names

_DISPOSABLE: Final = (
    # Requests about the whole cluster.
    *("*compact*", "*downgrade*", "*snapshot*", "*defragment*", "*alarm*", "maintenance.moving_the_leader_*"),
    *("cluster.refuses_*", "errors.bad_members_urls", "maintenance.hash_answers", "lease.leases_*"),
    *("gateway.lease_calls*", "limits.a_call_past_its_deadline_ends"),
    # Keys outside any prefix, the empty one among them.
    *("*_without_key*", "*_without_leader_key*", "errors.empty_key_comes_first", "txn.checks_*"),
    *("limits.a_range_of_all_keys_*", "gateway.an_error_has_code_and_message", "gateway.status_of_*"),
    # Lease IDs outside the run's range.
    *("lease.grant_without_id_chooses_one", "lease.negative_ids_are_ids", "*_of_lease_zero*"),
    *("*.without_a_lease_one_is_made", "errors.put_with_a_negative_lease"),
    *("profile.leases-are-ttls", "profile.*/*"),
    # Requests that crash some releases, or make their members diverge.
    *("txn.range_at_an_old_revision_inside", "txn.does_not_put_when_a_later_read_is_refused"),
    *("watch.a_negative_start_is_refused", "errors.range_with_an_unknown_*"),
    # Requests that the guard cannot read.
    *("txn.refuses_an_operation_without_content", "errors.txn_with_an_empty_operation", "*.unknown_fields_*"),
    *("errors.*_is_not_implemented", "errors.bytes_that_are_no_message_*", "errors.the_last_of_repeated_*"),
    *("*.an_unknown_path_is_not_found", "*_takes_get_only", "gateway.get_is_not_the_method"),
    *("http.the_root_is_not_found", "http.the_v2_api_is_gone", "http.debug_vars_*", "http.profiling_is_off"),
    "http.cors_preflight",
)
_QUIET: Final = (
    *("kv.*raise*_the_revision*", "*_makes_no_revision", "*_is_one_revision", "kv.*_has_the_header_of_now"),
    *("*future*", "txn.an_empty_txn_succeeds_*", "txn.refuses_*", "txn.counts_nested_operations_*"),
    *("watch.creation_tells_the_revision", "watch.progress_is_answered_for_the_whole_stream"),
    *("lease.revoke_deletes_the_keys", "lock.unlock_removes_the_key", "limits.many_calls_at_once_*"),
    *("maintenance.status_header_has_the_revision", "maintenance.hash_kv_is_stable"),
    *("maintenance.hash_kv_tells_its_revision", "gateway.maintenance_hash", "http.metrics_count_*"),
    *("errors.put_*", "errors.revoke_*", "errors.grant_*", "errors.value_provided_*"),
    "profile.skipped-revisions",
    # A compaction ends these without an error that says so.
    *("election.observe_*", "gateway.watch_takes_the_flat_form_of_history"),
)
_ONE_MEMBER: Final = (
    *("cluster.member_list_of_one", "cluster.the_header_names_the_member_that_answered"),
    *("maintenance.status_of_a_single_member", "gateway.maintenance_status", "http.metrics_know_the_leader"),
    "http.metrics_count_*",  # a load balancer may take the call and the page to different members
)
_NO_AUTH: Final = (
    "errors.a_token_without_authentication_is_ignored",
    "lock.a_contender_that_gives_up_leaves_no_key",  # etcd deletes that key without the user's token
)
_HASH: Final = ("maintenance.hash*", "gateway.maintenance_hash")
_STATUS: Final = (
    *("maintenance.status*", "gateway.maintenance_status", "gateway.an_empty_body_is_an_empty_request"),
    "http.grpc_and_http_share_the_port",
)
_CORS: Final = ("http.cors_*",)
_NO_PROFILING: Final = ("http.profiling_is_off",)
_GATEWAY: Final = ("gateway.*", "auth.the_gateway_*")
_HTTP: Final = (*_GATEWAY, "http.*", "health.health*", "health.livez*", "health.readyz*")


def needs_disposable(case: Case) -> bool:
    return _among(case, _DISPOSABLE)


def needs_quiet(case: Case) -> bool:
    """Returns whether the case assumes that no other client writes or compacts between its requests."""
    return _among(case, _QUIET)


async def obstacle(case: Case, client: EtcdClient, has_auth: bool) -> str:
    """Returns why this cluster or this user cannot pass the case, or an empty string if it may pass."""
    if _among(case, _NO_AUTH) and has_auth:
        return "needs authentication off"
    try:
        if _among(case, _ONE_MEMBER) and len((await client.member_list()).members) > 1:
            return "needs a cluster of one member"
        if _among(case, _HASH):
            await client.hash_kv(1 << 62)
        if _among(case, _STATUS):
            await client.status()
    except RpcError as error:
        if error == PERMISSION_DENIED:
            return "needs the role root"
    return ""


def obstacle_among(obstacles: Obstacles, case: Case) -> str:
    """Returns the reason in `obstacles` why this case cannot pass, or "" if none applies to it."""
    return next((why for patterns, why in obstacles.items() if _among(case, patterns)), "")


async def probe_https(place: Place, key: bytes) -> Obstacles:
    """Finds the settings of a TLS cluster that would make HTTP conformance tests fail although etcd is
    healthy.

    An example is a restrictive --cors. Returns the reasons, by patterns of test names. The requests only
    read, so the filter that protects an external cluster admits them. `key` must be one that the run may
    read.
    """
    talk = Talk(place, key, 0, 0)
    try:
        version = await talk.http("GET", "/version", headers={"Origin": "http://example.org"})
    except ssl.SSLCertVerificationError as error:
        return {_HTTP: f"needs a server certificate that can be verified: {error.verify_message}"}
    except OSError as error:
        return {_HTTP: _no_http(str(error) or "no response")}
    if version.status != 200:
        return {_HTTP: _no_http(_shown(version))}
    reasons: Obstacles = {}
    if version.headers.get("access-control-allow-origin") != "*":
        reasons[_CORS] = "needs --cors=*, the default"
    read = json.dumps({"key": base64.b64encode(key).decode(), "serializable": True}).encode()
    try:
        reasons[_GATEWAY] = _gateway_obstacle(await talk.http("POST", "/v3/kv/range", read))
    except OSError as error:
        reasons[_GATEWAY] = f"needs the JSON gateway: a read there got {str(error) or 'no response'}"
    if place.guard is None:  # which does not admit this page
        with suppress(OSError):
            if (await talk.http("GET", "/debug/pprof/")).status == 200:
                reasons[_NO_PROFILING] = "needs --enable-pprof and --log-level=debug off"
    return reasons


def _no_http(observed: str) -> str:
    return (
        "needs HTTP on the clients' port, which --listen-client-http-urls or a gRPC proxy takes away:"
        f" GET /version got {observed}"
    )


def _gateway_obstacle(response: HttpAnswer) -> str:
    """Says why the JSON gateway cannot be used, by its response to a read; empty if it can."""
    if response.status == 200:
        return ""
    if response.status == 404:
        return "needs the JSON gateway, which is off (--enable-grpc-gateway)"
    if "CommonName" in response.text:
        return (
            "needs a client certificate without a CommonName: with authentication on, the gateway refuses it"
        )
    if response.status == 503:
        return (
            "needs a JSON gateway that can connect to its own member, for which the member's certificate must"
            f" allow client authentication: a read got {_shown(response)}"
        )
    return f"needs the JSON gateway: a read there got {_shown(response)}"


def _shown(response: HttpAnswer) -> str:
    return f"{response.status} {' '.join(response.text.split())[:200]}".strip()


def _among(case: Case, patterns: tuple[str, ...]) -> bool:
    return any(fnmatchcase(case.name, pattern) for pattern in patterns)
