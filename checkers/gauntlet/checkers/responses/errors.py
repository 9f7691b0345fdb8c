"""Checks that every error, every end of a stream and every cancellation of a watch has a possible cause.

1. An error with one of etcd's messages (`CAUSES`) comes only from the RPCs that have it, and only if its
   cause may have held during the call: for keys and leases by `timeline.errors`, for users, roles and tokens
   by `auth.refusals`, and for members by `cluster.refusals`.
2. A time-out, a lost connection, a missing leader and overload can come at any moment on a slow machine. A
   store may also say that it does not offer something (`messages`). None of these is a violation here; see
   `silence`. Those that a member sent count as excused, unless an election is what they report.
3. An error with any other message, for keys, leases or watches: a refusal needs one of the causes of rule 1,
   and an internal error needs a fault of that member or of its link to a backend. So does one of a lock or an
   election, and a stream that ends without an error while responses are pending. A store with a part of
   etcd's API may also say in its own words that it has lost its leader, so there a fault of that leader
   counts too. etcd ends a WebSocket by closing its connection, so whatever can break a connection counts for
   that end.
4. A watch is refused only for its request, and cancelled only by its client or a compaction, unless the
   reason given is allowed by rule 1 or 2, or a fault hit that member's link to a backend.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from gauntlet.checkers.auth import refusals as auth
from gauntlet.checkers.cluster import refusals as members
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding, Tally, seconds
from gauntlet.checkers.model.requests import invalid_watch
from gauntlet.checkers.responses.conditions import Conditions
from gauntlet.checkers.run import WATCH_CANCELLED, WATCH_REFUSED, Failure
from gauntlet.checkers.service import messages
from gauntlet.checkers.service.stats import VACANT_ELECTION
from gauntlet.checkers.timeline.members import NOT_A_LEARNER

Cause = tuple[str, Callable[[Conditions, Failure], bool], str]
"""The rule for when one error message is legitimate.

It consists of a pattern for the RPCs that can return the error, a function that returns whether the error's
cause may have held, and the text to report if it cannot have.
"""

_PUTS: Final = "KV/(Put|Txn)"
_PAST: Final = "KV/(Range|Txn|Compact)|Maintenance/HashKV"
_OF_LEASES: Final = f"{_PUTS}|Lease/Lease(Revoke|KeepAlive|TimeToLive)"
_CHANGES_OF_MEMBERS: Final = "Cluster/Member(?!List)"
_AUTH_OFF: Final = "authentication was off"


def _only(rpcs: str, *messages: str) -> dict[str, Cause]:
    return dict.fromkeys(messages, (rpcs, lambda _conditions, _failure: True, ""))


def _by_rights(error: str, rpcs: str, otherwise: str) -> dict[str, Cause]:
    return {error: (rpcs, lambda conditions, failure: conditions.by_rights(error, failure), otherwise)}


def _by_members(error: str, rpcs: str, otherwise: str) -> dict[str, Cause]:
    return {error: (rpcs, lambda conditions, failure: conditions.by_members(error, failure), otherwise)}


def _modelled(error: c.Refused, rpcs: str, otherwise: str) -> tuple[str, Cause]:
    cause = rpcs, lambda conditions, failure: conditions.applies(error, failure), otherwise
    return error.message.rpartition(": ")[2], cause


OF_REQUESTS: Final[Mapping[str, Cause]] = dict(
    [
        _modelled(c.EMPTY_KEY, "KV/", "no key is empty"),
        _modelled(c.KEY_NOT_FOUND, _PUTS, "the request needs no key that was missing"),
        _modelled(c.VALUE_PROVIDED, _PUTS, "no put has both a value and ignore_value"),
        _modelled(c.LEASE_PROVIDED, _PUTS, "no put has both a lease and ignore_lease"),
        _modelled(c.INVALID_SORT, "KV/(Range|Txn)", "the sort options are valid"),
        _modelled(c.DUPLICATE_KEY, "KV/Txn", "no branch changes a key twice"),
        _modelled(c.TOO_MANY_OPS, "KV/Txn", "it is within the limit"),
        ("request is too large", ("(?!KV/Range|Watch)", Conditions.too_large, "it is within the limit")),
        _modelled(c.COMPACTED, _PAST, "it names no compacted revision"),
        _modelled(c.FUTURE_REVISION, _PAST, "it names no future revision"),
        _modelled(c.LEASE_NOT_FOUND, _OF_LEASES, "the request names no lease that was missing"),
        _modelled(c.LEASE_EXISTS, "Lease/LeaseGrant", "the request names no ID that was in use"),
        _modelled(c.TTL_TOO_LARGE, "Lease/LeaseGrant", "the TTL is allowed"),
    ]
)
CAUSES: Final[Mapping[str, Cause]] = {
    **OF_REQUESTS,
    "database space exceeded": (
        f"{_PUTS}|Lease/LeaseGrant|Lock/|Election/",
        Conditions.full,
        "the store was far below its quota, and no client had raised the alarm or it was disarmed",
    ),
    "corrupt cluster": ("", Conditions.corrupt, "no client had raised the alarm, or it was disarmed"),
    "server stopped": ("", lambda x, f: bool(x.stopped(f.member, f.called, f.back)), "it was not stopped"),
    members.NOT_FOR_LEARNERS: (
        "",
        Conditions.as_a_learner,
        "it was a voter, or a learner serves that request",
    ),
    **_by_rights(auth.DENIED, "", f"{_AUTH_OFF}, or the caller had the right or no token"),
    **_by_rights(
        auth.INVALID_TOKEN, "", "the call had no token, or one from this member that nothing had ended"
    ),
    **_by_rights(auth.OLD_REVISION, "", f"{_AUTH_OFF}, or no user or role had changed since the login"),
    **_by_rights(auth.NO_USER_NAME, "", f"{_AUTH_OFF}, or the call had a token"),
    **_by_rights(auth.NO_USER, "", "no user was missing"),
    **_by_rights(auth.NOT_ENABLED, "Auth/Authenticate", "authentication was on"),
    **_by_rights(auth.LOGIN_FAILED, "Auth/Authenticate", _AUTH_OFF),
    **_by_rights(auth.USER_EXISTS, "Auth/UserAdd", "there was no such user"),
    **_by_rights(auth.ROLE_EXISTS, "Auth/RoleAdd", "there was no such role"),
    **_by_rights(auth.NO_ROLE, "Auth/", "no role was missing"),
    **_by_rights(auth.NO_ROLE_NAME, "Auth/RoleAdd", "the request has a name"),
    **_by_rights(auth.NO_ROOT_USER, "Auth/AuthEnable", "that user existed"),
    **_by_rights(auth.NO_ROOT_ROLE, "Auth/AuthEnable", "root had that role, or did not exist"),
    **_by_rights(auth.NO_PERMISSION, "Auth/RoleGrantPermission", "the request has a permission"),
    **_by_rights(auth.INVALID_MANAGEMENT, "Auth/", "the request is valid, and leaves root its rights"),
    **_by_rights(auth.ROLE_NOT_GRANTED, "Auth/UserRevokeRole", "the user had the role, or did not exist"),
    **_by_rights(
        auth.PERMISSION_NOT_GRANTED, "Auth/RoleRevokePermission", "the role had it, or did not exist"
    ),
    **_by_members(members.ID_TAKEN, "Cluster/MemberAdd", "no member had been added with these peer URLs"),
    **_by_members(members.URLS_TAKEN, "Cluster/Member(Add|Update)", "no other member had one of them"),
    **_by_members(members.INVALID_URLS, "Cluster/Member(Add|Update)", "the URLs are valid"),
    **_by_members(members.NO_MEMBER, _CHANGES_OF_MEMBERS, "no member was missing"),
    **_by_members(members.TOO_MANY_LEARNERS, "Cluster/MemberAdd", "it did not add a learner above the limit"),
    **_by_members(NOT_A_LEARNER, "Cluster/MemberPromote", "that member was a learner, or did not exist"),
    **_by_members(members.TOO_FEW_STARTED, _CHANGES_OF_MEMBERS, "enough voters had started"),
    **_by_members(members.BAD_TRANSFEREE, "Maintenance/MoveLeader", "that member was a voter"),
    # A downgrade also begins and ends by the members' versions, which the history does not have.
    **_only(
        "Maintenance/Downgrade",
        *("wrong downgrade target version format", "invalid downgrade target version"),
        *("cluster has a downgrade job in progress", "no inflight downgrade job"),
    ),
}
"""Maps each of etcd's error messages, without its package prefixes, to the rule for when it is legitimate."""

OF_CHANGES_OF_MEMBERS: Final[Mapping[str, Cause]] = _by_members(
    members.UNHEALTHY, "", "the change needed no more voters than had been connected to it for 5 s"
)
"""The rules for error messages that need a specific cause only in response to a membership change.

For any other request, these messages only mean that a member is unavailable.
"""

_WAITS: Final = "Lock/Lock|Election/Campaign"
OF_RECIPES: Final[Mapping[str, Cause]] = {
    "key is not provided": (
        "Lock/Unlock|Election/(Proclaim|Resign)",
        lambda _conditions, failure: not failure.request.get("leader", failure.request).get("key"),
        "the request has a key",
    ),
    '"leader" field must be provided': (
        "Election/(Proclaim|Resign)",
        lambda _conditions, failure: "leader" not in failure.request,
        "the request has one",
    ),
    "too many operations in txn request": (
        "Lock/Lock",  # whose txn has two in each branch
        lambda conditions, _failure: conditions.run.models()[0].max_txn_ops < 2,
        "it is within the limit",
    ),
    "requested lease not found": (
        f"{_WAITS}|Election/Proclaim",
        Conditions.lacks_its_lease,
        "its lease existed",
    ),
    "required revision has been compacted": (_WAITS, Conditions.after_a_compaction, "nothing was compacted"),
    **_only(_WAITS, "lost watcher waiting for delete"),
    **_only("Lock/Lock", "mutex: session is expired"),
    # The check `election` compares these with the store.
    **_only("Election/(Campaign|Proclaim)", "election: not leader"),
    **_only("Election/Leader", VACANT_ELECTION),
}
"""Maps the error messages of the lock and election services to the rules for when they are legitimate.

The services produce these errors themselves, or pass them on from their own requests (etcd's package
`concurrency`). The entries take precedence over those for the same messages in `CAUSES`.
"""

_TOO_LARGE: Final = re.compile(  # in gRPC's words
    r"((grpc: |SERVER: |CLIENT: )?(received|trying to send|sent) message (after decompression )?)?"
    "larger than max.*",
    re.IGNORECASE,
)
_MODELLED: Final = ("KV/", "Watch/", "Lease/")
_STREAMS: Final = ("Watch/Watch", "Lease/LeaseKeepAlive")


class _Explained(NamedTuple):
    """The result of looking for the cause of one error.

    `impossible` says why the error cannot have had a cause, and `excuse` why it was not judged. Both are
    empty if it has a cause. `is_response` is False for an error that the client produced itself.
    """

    impossible: str = ""
    excuse: str = ""
    is_response: bool = True


def judge_failures(conditions: Conditions, tally: Tally) -> None:
    for failure in conditions.run.failures:
        guarantee, code, did = "errors", Code.ERROR_WITHOUT_CAUSE, f"failed {failure.rpc} with {failure.code}"
        if failure.code == WATCH_REFUSED:
            guarantee, code, did = "streams", Code.WATCH_REFUSED_WITHOUT_CAUSE, "refused a watch"
        elif failure.code == WATCH_CANCELLED:
            guarantee, code, did = "streams", Code.WATCH_CANCELLED_WITHOUT_CAUSE, "cancelled a watch"
        elif failure.code == "OK" or failure.rpc == "Watch/Watch":
            guarantee, code, did = "streams", Code.STREAM_ENDED_WITHOUT_CAUSE, f"ended {failure.rpc}"
            did += " on a WebSocket" if failure.tags.get("websocket") else ""
        why, excuse, is_response = _explain(conditions, failure)
        tally.saw(guarantee, is_response, excuse=excuse)
        if why:
            reason = f" ({failure.message[:200]!r})" if failure.message else ""
            brief = f"{failure.member or 'A member'} {did}{reason}, but {why}"
            text = f"{brief} (#{failure.id} in the history, at {seconds(failure.back)})."
            tally.fail(Finding(guarantee, code, text, (), [failure.id], failure.back, brief=brief))


def _explain(conditions: Conditions, failure: Failure) -> _Explained:
    of_a_watch = failure.code in (WATCH_REFUSED, WATCH_CANCELLED)
    if of_a_watch and (failure.request["provoked"] or any(map(invalid_watch, failure.request["pending"]))):
        return _Explained()
    text, of_a_recipe = messages.text_of(failure), failure.rpc.startswith(("Lock/", "Election/"))
    if of_a_recipe and text in OF_RECIPES:
        return _Explained(_ruled_out(OF_RECIPES[text], conditions, failure))
    if text in OF_CHANGES_OF_MEMBERS and re.match(_CHANGES_OF_MEMBERS, failure.rpc):
        return _Explained(_ruled_out(OF_CHANGES_OF_MEMBERS[text], conditions, failure))
    if failure.rpc == "KV/Put" and _TOO_LARGE.fullmatch(text) and not failure.call.prev_kv:
        text = "request is too large"
    if (failure.code, failure.message) == ("NOT_FOUND", "Not Found"):
        return _Explained()  # a JSON gateway does not offer the call
    if text in CAUSES:
        return _Explained(_ruled_out(CAUSES[text], conditions, failure))
    if (failure.rpc, failure.code) == ("Election/Observe", "OK"):
        return _Explained(is_response=False)  # etcd ends it like this whatever went wrong
    if messages.is_transient(failure):
        return _transient(conditions, failure, text)
    if of_a_watch:
        if cause := conditions.environment.without_its_backend(failure.member, failure.back, failure.back):
            return _Explained(excuse=cause)
        refused = failure.code == WATCH_REFUSED
        return _Explained("the request was valid" if refused else "its client had not asked for it")
    broke = of_a_recipe and failure.code in ("UNKNOWN", "INTERNAL", "DATA_LOSS")
    if broke or failure.rpc.startswith(_MODELLED):
        return _in_other_words(conditions, failure)
    return _Explained(excuse="no rule for the errors of this call")


def _transient(conditions: Conditions, failure: Failure, text: str) -> _Explained:
    """Judges an error that may occur at any time, such as a timeout, a lost leader or an unsupported call.

    Such an error is normally no violation. `text` is its message.
    """
    if messages.is_a_lack(failure):
        of_kubernetes = conditions.run.load is not None and conditions.run.load.name == "kubernetes"
        if of_kubernetes and failure.rpc == "KV/RangeStream" and failure.code != "UNIMPLEMENTED":
            return _Explained("an API server falls back to Range only on the status UNIMPLEMENTED")
        return _Explained(excuse="a call that the store does not offer")
    if not messages.is_of_a_member(failure):
        return _Explained(is_response=False)
    elected = conditions.environment.leadership.changes.touches(failure.called, failure.back)
    if elected and text in ("leader changed", "no leader", "not leader"):
        return _Explained()
    cause = conditions.interrupted(failure.member, failure.called, failure.back)
    return _Explained(excuse=cause or "an error that may come at any time")


def _ruled_out(cause: Cause, conditions: Conditions, failure: Failure) -> str:
    rpcs, holds, otherwise = cause
    if not re.match(rpcs, failure.rpc):
        return "that error does not apply to this request"
    return "" if holds(conditions, failure) else otherwise


def _in_other_words(conditions: Conditions, failure: Failure) -> _Explained:
    """Judges whether an error is legitimate, when its message is not one that etcd uses.

    A refusal needs an invalid request or another of etcd's reasons to refuse, and an internal error needs a
    fault. Calls through the JSON gateway and calls that were cancelled at once are excused, because they have
    errors of their own.
    """
    if failure.tags.get("gateway") or failure.tags.get("hurried"):
        return _Explained(
            excuse="the JSON gateway" if failure.tags.get("gateway") else "a call given up at once"
        )
    if not conditions.run.private:
        return _Explained(excuse="other clients")
    if failure.code in ("PERMISSION_DENIED", "UNAUTHENTICATED") or failure.message.startswith("auth: "):
        return _Explained("" if conditions.may_use_auth(failure) else _AUTH_OFF)
    if failure.code != "OK" and not all(
        _ruled_out(each, conditions, failure) for each in OF_REQUESTS.values()
    ):
        return _Explained()
    if failure.code not in ("OK", "UNKNOWN", "INTERNAL", "DATA_LOSS"):
        return _Explained("the request was valid")
    member, times = failure.member, (failure.called, failure.back)
    cause = conditions.stopped(member, *times)
    cause = cause or conditions.environment.windows({Effect.DAMAGE}, member).cause(*times)
    if failure.code == "OK" and failure.tags.get("websocket"):
        cause = cause or conditions.environment.interrupted(member, *times)
    if failure.rpc in _STREAMS:  # which may have outlived the fault
        times = failure.back, failure.back
    cause = cause or conditions.environment.without_its_backend(member, *times)
    if conditions.run.facts and not conditions.run.facts.full_api:
        cause = cause or conditions.environment.interrupted(member, *times)
    return _Explained(excuse=cause) if cause else _Explained("no fault had stopped or damaged that member")
