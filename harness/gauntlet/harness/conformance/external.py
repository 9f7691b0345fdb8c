"""What cases need of an external cluster beyond their `Needs`, by patterns of their names.

The guard stops a case that is missing here, so the lists do not decide what is safe. They let a case be
refused before its first request, and keep a healthy cluster from failing for its size, its users or its load.
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Any, Final

from gauntlet.api.errors import PERMISSION_DENIED, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.conformance.case import Case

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
_STATUS: Final = ("maintenance.status*", "gateway.maintenance_status", "http.grpc_and_http_share_the_port")


def needs_disposable(case: Case) -> bool:
    return _among(case, _DISPOSABLE)


def needs_quiet(case: Case) -> bool:
    """Does it count on no other write or compaction between two of its requests?"""
    return _among(case, _QUIET)


async def obstacle(case: Case, client: EtcdClient) -> str:
    """Why this cluster, or this user, cannot pass the case; empty if it may."""
    if _among(case, _NO_AUTH) and await _has_auth(client):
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


async def _has_auth(client: EtcdClient) -> bool:
    try:
        status: Any = await client.call("/etcdserverpb.Auth/AuthStatus", pb.AuthStatusRequest())
    except RpcError as error:  # 3.4 has no such call
        return error == PERMISSION_DENIED or client.token is not None
    return bool(status.enabled)


def _among(case: Case, patterns: tuple[str, ...]) -> bool:
    return any(fnmatchcase(case.name, pattern) for pattern in patterns)
