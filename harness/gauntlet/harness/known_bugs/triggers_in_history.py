"""Predicates that find the requests in a history that trigger a known bug, for use in preconditions.

`requests_to_avoid` has the predicates for requests that are yet to be sent.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import each_of
from gauntlet.checkers.known_bugs import txns
from gauntlet.checkers.model.requests import Collision, collisions
from gauntlet.checkers.run import Fields, Run
from gauntlet.harness.known_bugs.requests_to_avoid import LONGEST_KEY, are_peer_urls
from porcupine.history import Operation

Kind = Callable[[Operation], bool]


def matching(run: Run, kind: Kind) -> list[Operation]:
    """Returns the run's operations for which `kind` is true, in the order of their calls. The result is
    cached.
    """
    if kind not in run.derived:
        run.derived[kind] = list(filter(kind, run.history))
    operations: list[Operation] = run.derived[kind]
    return operations


def request_of(operation: Operation) -> Fields:
    """Returns the request's fields if the call is recorded as a generic RPC, or {} if it has a class of its
    own.
    """
    return operation.call.request if isinstance(operation.call, c.Other) else {}


def rpc(*names: str, where: Callable[[Fields], bool] = lambda _request: True) -> Kind:
    """Returns a predicate that matches calls of these RPCs, such as "Cluster/MemberAdd".

    `where` must also hold for the request, in the form that the history records.
    """
    return lambda operation: (
        isinstance(operation.call, c.Other) and operation.call.rpc in names and where(operation.call.request)
    )


def _is_unknown(value: Any, names: list[str]) -> bool:
    """Returns whether a recorded enum value is none of the enum's `names`.

    The history omits an enum that is 0, and records the number of a value that has no name.
    """
    return value is not None and value not in names


defragmentation = rpc("Maintenance/Defragment")
member_addition = rpc("Cluster/MemberAdd")
member_update = rpc("Cluster/MemberUpdate")
member_removal = rpc("Cluster/MemberRemove")
promotion = rpc("Cluster/MemberPromote")
hash_of_the_database = rpc("Maintenance/Hash")
hash_of_keys = rpc("Maintenance/HashKV")
grant_of_a_permission = rpc("Auth/RoleGrantPermission")
inner_watch = rpc("Lock/Lock", "Election/Campaign", "Election/Observe")
auth_enable = rpc("Auth/AuthEnable")
invalid_peer_urls = rpc(
    "Cluster/MemberUpdate", where=lambda request: not are_peer_urls(request.get("peerURLs", ()))
)
missing_permission = rpc("Auth/RoleGrantPermission", where=lambda request: "perm" not in request)
unknown_alarm_action = rpc(
    "Maintenance/Alarm",
    where=lambda request: _is_unknown(request.get("action"), pb.AlarmRequest.AlarmAction.keys()),
)
unknown_alarm = rpc(
    "Maintenance/Alarm", where=lambda request: _is_unknown(request.get("alarm"), pb.AlarmType.keys())
)
_listing_alarms = rpc("Maintenance/Alarm", where=lambda request: "action" not in request)
_auth_status = rpc("Auth/AuthStatus")
alarm_none = rpc("Maintenance/Alarm", where=lambda request: request == {"action": "ACTIVATE"})
_no_space = rpc(
    "Maintenance/Alarm",
    where=lambda request: (request.get("action"), request.get("alarm")) == ("ACTIVATE", "NOSPACE"),
)
_unknown_permission = rpc(
    "Auth/RoleGrantPermission",
    where=lambda request: _is_unknown(request.get("perm", {}).get("permType"), authpb.Permission.Type.keys()),
)


def unknown_type_in_the_log(operation: Operation) -> bool:
    return unknown_alarm(operation) or _unknown_permission(operation)


def read_of_alarms_or_auth_status(operation: Operation) -> bool:
    """Returns whether the operation lists alarms or is an AuthStatus.

    Both make an entry in the Raft log that never touches the database.
    """
    return _listing_alarms(operation) or _auth_status(operation)


def name_too_long(operation: Operation) -> bool:
    names = (request_of(operation).get(field, "") for field in ("name", "role", "user"))
    of_auth = isinstance(operation.call, c.Other) and operation.call.rpc.startswith("Auth/")
    return of_auth and any(len(str(name).encode()) > LONGEST_KEY for name in names)


def with_authentication(operation: Operation) -> bool:
    """Returns whether the operation shows that authentication was on at some time."""
    return bool(operation.tags.get("user")) or auth_enable(operation)


def raising_no_space(operation: Operation) -> bool:
    """Returns whether the operation raises the NOSPACE alarm, or failed because of that alarm."""
    return _no_space(operation) or "database space exceeded" in str(operation.tags.get("error"))


def change(operation: Operation) -> bool:
    """Returns whether the operation may go through the Raft log, as a write of keys or a request to the Auth
    service.
    """
    call: Any = operation.call
    return call.rpc.startswith("Auth/") if isinstance(call, c.Other) else c.writes(call)


def compaction(operation: Operation) -> bool:
    return isinstance(operation.call, c.Compact) and not isinstance(operation.response, c.Refused)


def listing_keys_of_a_lease(operation: Operation) -> bool:
    return isinstance(operation.call, c.TimeToLive) and operation.call.keys


def unfinished_read_only_txn(operation: Operation) -> bool:
    """Returns whether the operation is a read-only txn with a range that did not succeed, and so may have
    been cancelled.
    """
    reads_only = isinstance(operation.call, c.Txn) and not c.writes(operation.call)
    return reads_only and not operation.is_ok and txn_with_a_range(operation)


def txn_with_a_range(operation: Operation) -> bool:
    call = operation.call
    return isinstance(call, c.Txn) and any(isinstance(part, c.Range) for part in each_of(call))


def txn_without_operations(operation: Operation) -> bool:
    return isinstance(operation.call, c.Txn) and not (operation.call.success or operation.call.failure)


def _overlooked(operation: Operation) -> Iterator[Collision]:
    """Yields the double writes of a key in a txn that etcd should reject, but accepts because of a known bug.

    Yields nothing if etcd's validation catches any of them, since it then rejects the whole txn.
    """
    found = list(collisions(operation.call)) if isinstance(operation.call, c.Txn) else []
    if all(map(txns.overlooked, found)):
        yield from found


def put_into_an_open_delete(operation: Operation) -> bool:
    return any(map(txns.open_ended, _overlooked(operation)))


def delete_in_a_later_txn(operation: Operation) -> bool:
    return any(map(txns.in_a_later_txn, _overlooked(operation)))
