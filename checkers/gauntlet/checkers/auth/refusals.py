"""Works out which auth errors a request may or must get, as in etcd's auth store and `authApplierV3`.

The member that receives a request maps its token to a user, according to the state that it has applied. It
treats every caller as anonymous while authentication is off in that state. Rights are checked at the
request's position in the Raft log or, for a request that bypasses the log, by that member alone.
"""

from __future__ import annotations

from typing import Any, Final

from gauntlet.checkers.auth.permissions import ONLY_ROOT, is_empty, needs_of_call, range_of, span_of
from gauntlet.checkers.auth.rights import LOGIN, ROLE, ROOT, USER, Rights, rights_of
from gauntlet.checkers.auth.tokens import Caller, tokens_of
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.applied import NOTHING, is_ordered_by_the_log
from gauntlet.checkers.timeline.attempts import Attempt, Refusals
from gauntlet.checkers.timeline.presence import Truth, Window

INVALID_TOKEN: Final = "invalid auth token"  # noqa: S105 - the text of an error, and no secret
OLD_REVISION: Final = "revision of auth store is old"
NO_USER_NAME: Final = "user name is empty"
DENIED: Final = "permission denied"
NOT_ENABLED: Final = "authentication is not enabled"
LOGIN_FAILED: Final = "authentication failed, invalid user ID or password"
USER_EXISTS: Final = "user name already exists"
ROLE_EXISTS: Final = "role name already exists"
NO_USER: Final = "user name not found"
NO_ROLE: Final = "role name not found"
NO_ROLE_NAME: Final = "role name is empty"
NO_ROOT_USER: Final = "root user does not exist"
NO_ROOT_ROLE: Final = "root user does not have root role"
NO_PERMISSION: Final = "permission not given"
INVALID_MANAGEMENT: Final = "invalid auth management"
ROLE_NOT_GRANTED: Final = "role is not granted to the user"
PERMISSION_NOT_GRANTED: Final = "permission is not granted to the role"


def deciding_window(run: Run, attempt: Attempt) -> Window:
    """Returns the time window within which etcd checked the caller's rights for this request."""
    is_ordered = attempt.rpc.startswith("Auth/") or is_ordered_by_the_log(attempt.call)
    return attempt.window if is_ordered else attempt.local_window(run)


def needs_root(rights: Rights, attempt: Attempt, user: str, window: Window) -> Truth:
    """Returns whether only root may send the request. Users may query themselves and their own roles."""
    if attempt.rpc == "Auth/UserGet":
        return Truth.of(attempt.request.get("name", "") != user)
    if attempt.rpc == "Auth/RoleGet":
        return ~rights.has_role(user, attempt.request.get("role", ""), window)
    return Truth.of(attempt.rpc in ONLY_ROOT)


def lacks_rights(rights: Rights, attempt: Attempt, user: str, window: Window) -> Truth:
    """Returns whether the user certainly, possibly or certainly not lacked a right for the request.

    etcd's releases differ in which requests are reserved for root, and a request with a lease also needs
    rights on the keys of that lease.
    """
    is_other = ~rights.has_role(user, ROOT, window)
    if attempt.rpc in (*ONLY_ROOT, "Auth/UserGet", "Auth/RoleGet"):
        return is_other & needs_root(rights, attempt, user, window)
    if not isinstance(attempt.call, c.REQUESTS):
        return is_other & Truth.MAYBE
    lacks = Truth.any(~rights.permits(user, needed, window) for needed in needs_of_call(attempt.call))
    return lacks | (is_other & Truth.at_most(_has_a_lease(attempt.call)))


def _has_a_lease(call: Any) -> bool:
    return any(put.lease for put in puts(call))


def caller_refusals(run: Run, attempt: Attempt) -> Refusals:
    """Yields the errors that any request can get because of its caller's token or rights.

    Each comes with a `Truth` that says whether the error was required, possible or impossible.
    """
    if attempt.rpc == LOGIN:  # some releases look at a token that comes with it
        yield INVALID_TOKEN, Truth.at_most(tokens_of(run).may_be_rejected(attempt))
        return
    rights, (user, has_token) = rights_of(run), Caller.of(attempt.tags)
    local, window = attempt.local_window(run), deciding_window(run, attempt)
    is_enabled = rights.is_enabled(window)
    yield INVALID_TOKEN, Truth.at_most(tokens_of(run).may_be_rejected(attempt))
    yield OLD_REVISION, Truth.at_most(_may_be_outdated(run, attempt, local))
    is_anonymous = ~(has_token & rights.is_enabled(local))
    is_stranger = Truth.at_most(has_token.is_possible and not user)
    if environment(run).settings.certificates:  # a certificate names the user of a call without a token
        is_anonymous &= Truth.MAYBE
        is_stranger |= is_anonymous
    if isinstance(attempt.call, c.Grant | c.Revoke):  # `requireAuthInfo`, before the request is proposed
        yield NO_USER_NAME, rights.is_enabled(local) & is_anonymous & Truth.MAYBE
    needs_login = Truth.MAYBE
    if attempt.rpc.startswith("Auth/"):
        needs_login |= needs_root(rights, attempt, "", window)
    yield NO_USER_NAME, is_enabled & is_anonymous & needs_login
    is_missing = ~rights.exists(USER, user, window) if user else Truth.NO
    yield NO_USER, is_enabled & (is_stranger | is_missing) & Truth.MAYBE
    # Earlier releases deny a watch for a missing or invalid token too.
    is_denied = is_stranger | Truth.at_most(attempt.rpc == "Watch/Watch" and not has_token.is_certain)
    if user:
        is_denied |= lacks_rights(rights, attempt, user, window)
    yield DENIED, is_enabled & is_denied


def _may_be_outdated(run: Run, attempt: Attempt, local: Window) -> bool:
    """Returns whether the auth store may have changed since the caller's identity was established.

    For a signed token, that moment is its login. A certificate names a user even while authentication is off.
    """
    rights, start = rights_of(run), local.start
    if not (rights.is_enabled(local).is_possible or environment(run).settings.certificates):
        return False
    if Caller.of(attempt.tags).has_token.is_possible:
        token = tokens_of(run).of(attempt)
        start = min(start, token.issued.call) if token else NOTHING
    return (run.continued and start <= run.begin_ns) or rights.changes.touches(start, local.end)


def store_refusals(run: Run, attempt: Attempt) -> Refusals:
    """Yields the errors that an authorized Auth request can get, such as for a missing user or role.

    Each comes with a `Truth` that says whether the error was required, possible or impossible.
    """
    rights, request, window = rights_of(run), attempt.request, attempt.window
    name, role = request.get("name", ""), request.get("role", "")
    is_enabled = rights.is_enabled(window)
    match attempt.rpc.removeprefix("Auth/"):
        case "Authenticate":
            yield NOT_ENABLED, ~is_enabled
            yield LOGIN_FAILED, ~rights.is_password(name, request.get("password", ""), window)
        case "AuthEnable":
            yield NO_ROOT_USER, ~is_enabled & ~rights.exists(USER, ROOT, window)
            yield NO_ROOT_ROLE, ~is_enabled & ~rights.has_role(ROOT, ROOT, window)
        case "UserAdd":
            yield NO_USER_NAME, Truth.of(not name)
            yield USER_EXISTS, rights.exists(USER, name, window)
        case "UserDelete":
            yield INVALID_MANAGEMENT, is_enabled & Truth.of(name == ROOT)
            yield NO_USER, ~rights.exists(USER, name, window)
        case "UserGet" | "UserChangePassword":
            yield NO_USER, ~rights.exists(USER, name, window)
        case "UserGrantRole":
            yield NO_USER, ~rights.exists(USER, request.get("user", ""), window)
            yield NO_ROLE, ~rights.exists(ROLE, role, window) & Truth.of(role != ROOT)
        case "UserRevokeRole":
            yield INVALID_MANAGEMENT, is_enabled & Truth.of(name == role == ROOT)
            yield NO_USER, ~rights.exists(USER, name, window)
            yield ROLE_NOT_GRANTED, ~rights.has_role(name, role, window)
        case "RoleAdd":
            yield NO_ROLE_NAME, Truth.of(not name)
            yield ROLE_EXISTS, rights.exists(ROLE, name, window)
        case "RoleDelete":
            yield INVALID_MANAGEMENT, is_enabled & Truth.of(role == ROOT)
            yield NO_ROLE, ~rights.exists(ROLE, role, window)
        case "RoleGet":
            yield NO_ROLE, ~rights.exists(ROLE, role, window)
        case "RoleGrantPermission":
            yield NO_PERMISSION, Truth.of("perm" not in request)
            yield (
                INVALID_MANAGEMENT,
                Truth.at_most(is_for_no_key(attempt)),
            )  # accepting it has a code of its own
            yield NO_ROLE, ~rights.exists(ROLE, name, window)
        case "RoleRevokePermission":
            yield NO_ROLE, ~rights.exists(ROLE, role, window)
            yield PERMISSION_NOT_GRANTED, ~rights.has_permission(role, range_of(request), window)


def is_for_no_key(attempt: Attempt) -> bool:
    """Returns whether the request grants a permission on no key, which etcd's `isValidPermissionRange`
    rejects.
    """
    key, end = range_of(attempt.request.get("perm", {}))
    return attempt.rpc == "Auth/RoleGrantPermission" and (not key or is_empty(span_of(key, end)))
