"""The check `auth`: every request that was served or denied must agree with the caller's rights.

Users have roles, and roles have permissions on ranges of keys. At any time a right is certain, possible or
impossible (`rights.py`).

1. denied: no request is served unless the caller's rights may have allowed it. A read needs READ on all of
   its range; a write needs WRITE, and READ too if it returns the previous value. In a txn every comparison
   and every operation of both branches counts, also in nested txns. A watch needs READ on its range. Listing
   the keys of a lease needs READ on them, and revoking it needs WRITE. A caller who is not logged in has no
   rights.
2. granted: no request that the caller's rights certainly allowed is refused.
3. administration: only a user with the role root changes users, roles and members, or reads what only root
   may know. A request succeeds only if none of its errors was required (`refusals.py`). A permission covers
   at least one key.
4. told: a response about users, roles and permissions, or about whether authentication is on, includes
   everything that certainly existed, and nothing that certainly did not.
5. passwords: a user logs in with the password of that time, and with no other.
6. tokens: a token is valid at every member from the moment it was issued, and no key is served for a token
   that has been invalidated (`tokens.py`). A member may lose a token, but never accepts one that it has
   called invalid.

Serializable reads, watches and questions about a lease are allowed by one member alone, which may be as far
behind as it has last shown. The check `responses` judges all other errors, by the same facts.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple, cast

from gauntlet.checkers.auth.permissions import READ as READ
from gauntlet.checkers.auth.permissions import WRITE, permission_words, span_of
from gauntlet.checkers.auth.permissions import Needed as Needed
from gauntlet.checkers.auth.permissions import needs_of_call as needs_of_call
from gauntlet.checkers.auth.refusals import (
    DENIED,
    INVALID_TOKEN,
    LOGIN_FAILED,
    NO_USER_NAME,
    deciding_window,
    is_for_no_key,
    lacks_rights,
    needs_root,
    store_refusals,
)
from gauntlet.checkers.auth.rights import BCRYPT_READS as BCRYPT_READS
from gauntlet.checkers.auth.rights import LOGIN, ROOT, Rights, list_in, rights_of
from gauntlet.checkers.auth.tokens import Caller, tokens_of
from gauntlet.checkers.check import checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import ANY
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import may_delete
from gauntlet.checkers.etcd.watches import Watcher, order
from gauntlet.checkers.explain.story import describe
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.run import CARRIED, Fields, Run, began_new, error_of
from gauntlet.checkers.timeline.applied import applied
from gauntlet.checkers.timeline.attempts import Attempt, due_error
from gauntlet.checkers.timeline.errors import STATE_ERRORS
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.timeline.presence import UNKNOWN, Fact, Window
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation

NAME: Final = "auth"


class Unpermitted(NamedTuple):
    """Evidence that `operation` was served although its user lacked the permissions in `missing`.

    `since` is the start of the time window in which the user's rights were evaluated.
    """

    run: Run
    rights: Rights
    operation: Operation
    missing: Sequence[Needed | None]
    since: int


class UnpermittedWatch(NamedTuple):
    """Evidence that a watcher got an event at `at_ns`, although it lacked the permission `needed` from
    `since`.
    """

    rights: Rights
    watcher: Watcher
    needed: Needed
    since: int
    at_ns: int


class Unreplaced(NamedTuple):
    """Evidence for telling why a response listed a user, role or permission that had been removed.

    Granting a permission replaces an earlier one on the same key range. `fact` tracks when the listed item
    would have existed if the server had kept the earlier one instead.
    """

    fact: Fact

    def possible(self, call: int, back: int, *, kept: bool = True) -> bool:
        return kept and self.fact.can_be(True, Window(call, back))


class Listed(NamedTuple):
    """Evidence that a call, sent at `call` and answered at `back`, listed a removed user, role or
    permission.
    """

    presence: Unreplaced
    call: int
    back: int


@checker(
    NAME,
    "Requests are served only with permission, and are not denied with it.",
    denied="no request succeeds without permission or a login; that includes both branches of a txn, "
    "watches, and listing or revoking a lease's keys",
    granted="a permitted request is not denied",
    administration="only root changes users, roles and members; a change is refused if its user or role is "
    "missing or already exists; a permission is for at least one key",
    told="users, roles, permissions and the authentication status are reported correctly",
    passwords="a user logs in with the password of that time, and with no other",
    tokens="a token counts at every member from the moment it was given, until its user's password changes, "
    "its user is deleted or authentication is turned off; a member never accepts one that it has rejected",
)
def check_auth(run: Run, tally: Tally) -> CheckResult:
    """Checks that the run's requests were served or denied as its users, roles, passwords and tokens require.

    The history records the logged-in user of each operation as `user`.
    """
    rights, leases = rights_of(run), _Leases(run)
    of_users = []
    for operation in run.history:
        call, caller = operation.call, Caller.of(operation.tags)
        if CARRIED in operation.tags:
            continue
        if caller.user not in ("", ROOT):
            of_users.append(operation)
            _judge_user(run, operation, caller.user, leases, tally)
        elif not caller.has_token.is_possible and run.direct and rights.is_switched:
            _judge_stranger(run, operation, tally)
        if isinstance(call, c.Other) and call.rpc == LOGIN:
            _judge_login(rights, operation, tally)
        if isinstance(call, c.Other) and call.rpc.startswith("Auth/") and operation.is_ok:
            _judge_success(run, operation, tally)
            _judge_list(run, operation, call, tally)
    for watcher in run.watches:
        if watcher.user not in (None, ROOT):
            _judge_watch(run, watcher, rights, tally)
    if run.direct:
        _judge_tokens(run, tally)
    details = {
        "users": len({user for user, _ in rights.grants}),
        "roles": len({role for _, role in rights.grants}),
        "calls_of_users": len(of_users),
        "refused": sum(map(_was_refused, of_users)),
    }
    nothing = None if tally.checked else "only root was logged in: there is nothing to check"
    return tally.result(NAME, f"{len(of_users)} calls of users", details, run.faults, nothing)


def is_judged_here(attempt: Attempt, error: str) -> bool:
    """Returns whether the check `auth` is the one that reports `error` if it is unjustified, under its own
    code.
    """
    is_unary = (
        attempt.rpc.startswith(("Auth/", "Cluster/", "Maintenance/", "KV/"))
        and attempt.rpc != "KV/RangeStream"
    )
    is_of_a_user = Caller.of(attempt.tags).user not in ("", ROOT)
    return error == LOGIN_FAILED or (error == DENIED and is_unary and is_of_a_user)


def _judge_user(run: Run, operation: Operation, user: str, leases: _Leases, tally: Tally) -> None:
    """Checks that a non-root user's operation was served only if the user may have had the permissions for
    it, and denied only if the user may have lacked them.
    """
    rights, attempt = rights_of(run), Attempt.of(operation)
    window = deciding_window(run, attempt)
    only_root = needs_root(rights, attempt, user, window).is_certain
    required: Sequence[Needed | None] = [None] if only_root else list(_needs_of(operation, leases))
    if _was_refused(operation) and (required or attempt.rpc):
        tally.saw("granted")
        if not lacks_rights(rights, attempt, user, window).is_possible and not _may_be_certified(
            run, attempt
        ):
            given = permission_words(required) or "the right"
            text = f"{_words(operation)} of user {user} was refused, although {given} was given"
            _fail(tally, "granted", Code.FALSE_PERMISSION_DENIED, text, operation)
    elif operation.is_ok and required and rights.is_enforced(window) and _reached_its_rights(operation):
        guarantee = "administration" if only_root else "denied"
        tally.saw(guarantee)
        missing = [needed for needed in required if not rights.permits(user, needed, window).is_possible]
        if missing:
            text = f"{_words(operation)} of user {user} was served without {permission_words(missing)}"
            evidence = Unpermitted(run, rights, operation, missing, window.start)
            keys_listed = isinstance(operation.call, c.TimeToLive)
            label = Code.LEASE_KEYS_DISCLOSED if keys_listed else Code.SERVED_WITHOUT_PERMISSION
            tally.accuse(guarantee, label, f"{text}.", operation, evidence=evidence)


def _may_be_certified(run: Run, attempt: Attempt) -> bool:
    """Returns whether the member may have ignored the token and taken the user from a TLS client
    certificate.
    """
    return environment(run).settings.certificates and not rights_of(run).is_enforced(
        attempt.local_window(run)
    )


def _reached_its_rights(operation: Operation) -> bool:
    """Returns whether the operation got as far as etcd's permission check. Malformed requests do not."""
    return not isinstance(operation.response, c.Refused) or operation.response in STATE_ERRORS


def _judge_watch(run: Run, watcher: Watcher, rights: Rights, tally: Tally) -> None:
    """Checks that a watcher that received events had READ permission on its range."""
    told = next((each for each in watcher.deliveries if each.events), None)
    if told is None:
        return
    window = Window(applied(run).since(watcher.member, watcher.call_ns, told.at_ns), told.at_ns)
    if not rights.is_enforced(window):
        return
    tally.saw("denied")
    needed = Needed(READ, span_of(order(watcher.request.key), order(watcher.request.range_end)))
    if not rights.permits(str(watcher.user), needed, window).is_possible:
        text = (
            f"{watcher} of user {watcher.user} received {told.events[0]} from {watcher.member or 'a member'}"
            f" without {permission_words([needed])}."
        )
        evidence = UnpermittedWatch(rights, watcher, needed, window.start, told.at_ns)
        tally.fail(
            Finding("denied", Code.WATCH_WITHOUT_PERMISSION, text, at_ns=told.at_ns, evidence=evidence)
        )


def _judge_stranger(run: Run, operation: Operation, tally: Tally) -> None:
    """Checks that a call without a token was not served while authentication was on.

    This does not hold on an external cluster, where the client's TLS certificate may name a user.
    """
    rights, attempt = rights_of(run), Attempt.of(operation)
    is_served = operation.is_ok and _reached_its_rights(operation)
    if not (is_served or _was_refused(operation) or _was_refused(operation, NO_USER_NAME)):
        return
    window = deciding_window(run, attempt)
    if not rights.is_enabled(window).is_certain:
        return
    administers = (
        attempt.rpc.startswith(("Auth/", "Cluster/")) and needs_root(rights, attempt, "", window).is_certain
    )
    if not (administers or any(needs_of_call(operation.call))):
        return
    tally.saw("denied")
    if is_served:
        text = f"{_words(operation)} was served without a login, although authentication was on"
        _fail(tally, "denied", Code.SERVED_WITHOUT_LOGIN, text, operation)


def _judge_tokens(run: Run, tally: Tally) -> None:
    """Checks that no member accepts an auth token that was invalidated, or that it has rejected before.

    A rejection does not count if the member was lagging or the call's time was up: a member may then give up
    waiting for the log entry that created the token.
    """
    rights, tokens = rights_of(run), tokens_of(run)
    refused: dict[tuple[Any, Any], Operation] = {}
    for operation in run.history:
        shown = operation.tags.get("member"), operation.tags.get("token")
        if not shown[1]:
            continue
        is_invalid = _was_refused(operation, INVALID_TOKEN)
        is_taken = (operation.is_ok and _reached_its_rights(operation)) or _was_refused(operation)
        if not (is_invalid or (is_taken and isinstance(operation.call, c.REQUESTS))):
            continue
        attempt = Attempt.of(operation)
        if not (is_invalid or shown in refused or tokens.ended_by(attempt, attempt.window)):
            tally.saw("tokens")
            continue
        window = attempt.local_window(run)
        if not rights.is_enforced(window):
            continue
        if is_invalid:
            if excuse := environment(run).behind(attempt.member or ANY, *attempt.window[:2]):
                tally.saw("tokens", excuse=excuse)
            elif not operation.tags.get("hurried"):
                refused.setdefault(shown, operation)
            continue
        if operation.is_ok and any(needs_of_call(operation.call)):
            _judge_end_of_token(run, operation, attempt, window, tally)
        tally.saw("tokens")
        before = refused.get(shown)
        if before is not None and applied(run).may_be_replaced(
            attempt.member, before.call_time_ns, window.end
        ):
            del refused[shown]  # what a member has refused says nothing of its successor
        elif before is not None and (before.return_time_ns or 0) <= operation.call_time_ns:
            text = (
                f"{shown[0]} called the token of user {operation.tags.get('user')} invalid for"
                f" {describe(before)}, and took the same for {describe(operation)}."
            )
            tally.accuse("tokens", Code.TOKEN_REFUSED_THEN_ACCEPTED, text, refused.pop(shown), operation)


def _judge_end_of_token(
    run: Run, operation: Operation, attempt: Attempt, window: Window, tally: Tally
) -> None:
    """Reports a violation if `operation` was served with a token that had been invalidated.

    A lagging member is excused if only AuthDisable invalidated the token: a snapshot does not show that
    authentication was off in between, so the member keeps its tokens.
    """
    ends = tokens_of(run).ended_by(attempt, window)
    if not ends:
        return
    own = [end for end in ends if end.tags.get("member") == attempt.member]
    of_the_user = [end for end in ends if cast(c.Other, end.call).rpc != "Auth/AuthDisable"]
    end = (own or of_the_user or ends)[-1]
    if not (own or of_the_user) and (
        excuse := environment(run).behind(attempt.member, end.call_time_ns, window.end)
    ):
        tally.saw("tokens", excuse=excuse)
        return
    user = attempt.tags["user"]
    text = f"{_words(operation)} was served for a token of user {user} that {describe(end)} had ended."
    tally.accuse("tokens", Code.SERVED_WITHOUT_LOGIN, text, end, operation)


def _judge_login(rights: Rights, operation: Operation, tally: Tally) -> None:
    """Checks that a login was accepted or refused as the user's password at that time requires (rule 5)."""
    attempt = Attempt.of(operation)
    user, password = attempt.request.get("name", ""), attempt.request.get("password", "")
    is_right = rights.is_password(user, password, attempt.window)
    if operation.is_ok:
        tally.saw("passwords")
        if not is_right.is_possible:
            is_old = rights.was_password(user, password)
            label = Code.LOGGED_IN_WITH_OLD_PASSWORD if is_old else Code.LOGGED_IN_WITH_WRONG_PASSWORD
            why = "no password any more" if is_old else "not the password"
            _fail(
                tally,
                "passwords",
                label,
                f"{_words(operation)} was accepted, although that is {why}",
                operation,
            )
    elif _was_refused(operation, LOGIN_FAILED):
        tally.saw("passwords")
        if is_right.is_certain:
            text = f"{_words(operation)} was refused, although that was the password"
            _fail(tally, "passwords", Code.REFUSED_DESPITE_PASSWORD, text, operation)


def _judge_success(run: Run, operation: Operation, tally: Tally) -> None:
    """Checks that a successful Auth request had no reason to fail, such as naming a missing role."""
    attempt = Attempt.of(operation)
    if is_for_no_key(attempt):
        text = f"{_words(operation)} was accepted, although there is no key in that range"
        _fail(tally, "administration", Code.PERMISSION_FOR_NO_KEY, text, operation)
    tally.saw("administration", run.private or attempt.rpc == "Auth/RoleGrantPermission")
    due = due_error(store_refusals(run, attempt)) if run.private else ""
    if due not in ("", LOGIN_FAILED):
        text = f"{_words(operation)} was accepted, although {due!r} was due"
        _fail(tally, "administration", Code.MISSING_ERROR, text, operation)


def _judge_list(run: Run, operation: Operation, call: c.Other, tally: Tally) -> None:
    """Checks a response that lists users, roles, permissions or the auth status: it must include everything
    that certainly existed, and nothing that certainly did not.
    """
    if not (found := list_in(call, cast(Fields, operation.response))):
        return
    (group, listed), rights, window = found, rights_of(run), Attempt.of(operation).window
    for item in rights.items(group):
        fact = rights.fact(group, item)
        is_there, what = fact.holds(window), _item_words(item)
        tally.saw("told")
        if item not in listed and is_there.is_certain:
            _fail(
                tally,
                "told",
                Code.PERMISSION_NOT_LISTED,
                f"{_words(operation)} did not list {what}",
                operation,
            )
        elif item not in listed or is_there.is_possible:
            continue
        elif fact.was_ever_set(True) or fact.was_ever_set(UNKNOWN):
            text = f"{_words(operation)} listed {what}, which had been removed."
            evidence = Listed(Unreplaced(rights.fact(group, item, kept=True)), window.start, window.end)
            tally.accuse("told", Code.REVOKED_PERMISSION_LISTED, text, operation, evidence=evidence)
        elif began_new(run):
            text = f"{_words(operation)} lists {what}, which was never added"
            _fail(tally, "told", Code.NEVER_ADDED_LISTED, text, operation)


def _item_words(item: Hashable) -> str:
    if isinstance(item, tuple):
        kind, keys = item
        return permission_words([Needed(kind, span_of(*keys))])
    return repr(item)


def _words(operation: Operation) -> str:
    return f"At {operation.tags.get('member') or 'a member'}, {describe(operation)}"


def _fail(tally: Tally, guarantee: str, label: str, text: str, operation: Operation) -> None:
    tally.accuse(guarantee, label, f"{text}.", operation)


def _needs_of(operation: Operation, leases: _Leases) -> Iterator[Needed]:
    """Yields the permissions that `operation` needed.

    They follow from the request, or for TimeToLive and Revoke from the keys that were listed or deleted.
    """
    answer = operation.response
    if isinstance(answer, c.TimeToLiveAnswer):
        yield from (Needed(READ, span_of(key, b"")) for key in answer.keys or ())
    elif isinstance(answer, c.RevokeAnswer):
        yield from (
            Needed(WRITE, span_of(key, b"")) for key in leases.revoked(operation, answer.revision or 0)
        )
    else:
        yield from needs_of_call(operation.call)


class _Leases:
    """Works out from the store's reconstructed revisions which keys a lease revocation deleted."""

    def __init__(self, run: Run) -> None:
        self.run = run

    @cached_property
    def _deletes(self) -> tuple[set[int | None], list[Operation]]:
        """The revisions that acknowledged deletes and txns created, and the deletes and txns with unknown
        outcome.
        """
        writes = [each for each in self.run.history if isinstance(each.call, (c.Delete, c.Txn))]
        answers = (c.answer_of(each) for each in writes if each.is_ok)
        taken = {answer.revision for answer in answers if c.effective(answer)}
        return taken, [each for each in writes if each.is_unknown]

    def revoked(self, operation: Operation, revision: int) -> list[bytes]:
        """Returns the keys that the lease revocation `operation` certainly deleted at `revision`.

        Keys that a delete request may have removed at that revision are left out.
        """
        known, lease = known_store(self.run), cast(c.Revoke, operation.call).id
        taken, unanswered = self._deletes
        if revision in taken or not (known.tells(revision - 1) and known.tells(revision)):
            return []
        gone = (each.key for each in known.store.changes.get(revision, ()) if each.kv is None)
        return [
            key
            for key in gone
            if (kv := known.store.get(key, revision - 1)) is not None
            and kv.lease == lease
            and not any(may_delete(each.call, key) for each in unanswered)
        ]


def _was_refused(operation: Operation, why: str = DENIED) -> bool:
    return not operation.is_ok and why in str(error_of(operation).get("message"))
