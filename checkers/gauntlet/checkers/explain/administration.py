"""Explains findings about members, alarms and permissions. It formats their calls, and finds the earlier
changes that a wrong response contradicts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from gauntlet.checkers.etcd.calls import Other
from gauntlet.checkers.run import Fields, Run, error_of
from gauntlet.checkers.verdict import Explanation
from porcupine.history import Operation

MOST_CHANGES: Final = 6
LONGEST_MESSAGE: Final = 600  # characters of a request, and of a response
_IDS: Final = ("ID", "memberID", "targetID", "leader")  # etcd logs these in hexadecimal
_UNTOLD: Final = ("header", "token", "clientURLs")
OF_MEMBERS: Final = ("members", "learners")  # guarantees
_OF_PERMISSIONS: Final = ("denied", "granted", "administration", "told", "passwords", "tokens")
_LISTS: Final = {"Cluster/MemberList": "members", "Maintenance/Alarm": "alarms"}


def other_words(operation: Operation) -> str:
    """Formats an `Other` call, one that no model covers, as its RPC name and request followed by its response
    or error.
    """
    call: Any = operation.call
    outcome = operation.outcome.value
    if not operation.is_ok and (message := error_of(operation).get("message")):
        outcome = f"{outcome}: {message}"
    elif operation.is_ok and isinstance(operation.response, Mapping):
        nothing = f"no {_LISTS[call.rpc]}" if call.rpc in _LISTS else outcome
        outcome = _fields(operation.response) or nothing
    return f"{call.rpc}({_cut(_fields(call.request))}) -> {_cut(outcome)}"


def _fields(message: Fields) -> str:
    return ", ".join(
        f"{name} {_value(name, value)}" for name, value in message.items() if name not in _UNTOLD
    )


def _value(name: str, value: object) -> str:
    if isinstance(value, Mapping):
        return f"{{{_fields(value)}}}"
    if isinstance(value, list):
        return f"[{', '.join(_value(name, item) for item in value)}]"
    return f"{value:x}" if name in _IDS and isinstance(value, int) else repr(value)


def _cut(text: str) -> str:
    return text if len(text) <= LONGEST_MESSAGE else f"{text[: LONGEST_MESSAGE - 3]}..."


def earlier_changes(finding: Explanation, named: Sequence[Operation], run: Run) -> list[Operation]:
    """Returns the last operations that changed the member, alarm or permissions that a finding is about.

    `named` holds the finding's own operations, which are left out. The list is empty for a finding about
    anything else.
    """
    until = finding.get("at_ns") or max((operation.call_time_ns for operation in named), default=0)
    calls = [
        operation
        for operation in run.history
        if isinstance(operation.call, Other)
        and operation.call_time_ns <= until
        and (operation.is_ok or operation.is_unknown)
    ]
    guarantee, text = finding.get("guarantee"), finding.get("text", "")
    if guarantee in OF_MEMBERS:
        changes = [operation for operation in calls if _changes_member(operation, text)]
    elif guarantee == "alarms":
        changes = [operation for operation in calls if _changes_alarm(operation, text)]
    elif guarantee in _OF_PERMISSIONS:
        changes = _changes_of_user(calls, _user_of(named, text, calls))
    else:
        return []
    own = {operation.id for operation in named}
    return [operation for operation in changes if operation.id not in own][-MOST_CHANGES:]


def _call(operation: Operation) -> Other:
    assert isinstance(operation.call, Other)
    return operation.call


def _changes_member(operation: Operation, text: str) -> bool:
    rpc, request = _call(operation)
    if not rpc.startswith("Cluster/Member") or rpc in _LISTS:
        return False
    response: Any = operation.response if operation.is_ok else {}
    member_id = request.get("ID") or response.get("member", {}).get("ID")
    return member_id is None or f"{member_id:x}" in text or str(member_id) in text


def _changes_alarm(operation: Operation, text: str) -> bool:
    rpc, request = _call(operation)
    return rpc == "Maintenance/Alarm" and "action" in request and str(request.get("alarm", "")) in text


def _user_of(named: Sequence[Operation], text: str, calls: Sequence[Operation]) -> str:
    """Returns the user that a finding is about: the one who got the response or tried to log in, or "" if
    unknown. For a watch, the name is taken from the finding's text.
    """
    for operation in reversed(named):
        if isinstance(operation.call, Other) and operation.call.rpc == "Auth/Authenticate":
            return str(operation.call.request.get("name", ""))
        if user := operation.tags.get("user"):
            return str(user)
    added = (str(request.get("name")) for rpc, request in map(_call, calls) if rpc == "Auth/UserAdd")
    return next((user for user in added if f" of user {user} " in text), "")


def _changes_of_user(calls: Sequence[Operation], user: str) -> list[Operation]:
    """Returns the calls that changed the user or any role granted to that user, and the calls that enabled or
    disabled authentication.
    """
    roles = {
        request.get("role")
        for rpc, request in map(_call, calls)
        if rpc == "Auth/UserGrantRole" and request.get("user") == user
    }

    def matters(rpc: str, request: Fields) -> bool:
        if rpc.endswith(("Get", "List")):
            return False
        if rpc.startswith("Auth/User"):
            return user in (request.get("user"), request.get("name"))
        if rpc.startswith("Auth/Role"):
            return request.get("role", request.get("name")) in roles
        return rpc in ("Auth/AuthEnable", "Auth/AuthDisable")

    return [operation for operation in calls if matters(*_call(operation))]
