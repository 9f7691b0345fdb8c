"""The auth check: every grant and every refusal has an explanation.

Users have roles, roles have permissions on ranges of keys. Each of these (a user's role, a role's permission)
comes and goes by calls that take effect between their call and their return, or later when they had no
answer. So at any time a right is certain, possible or impossible:

1. denied: nobody is answered whose rights could not have allowed it: a read needs READ on all of its range, a
   write needs WRITE, and READ too where it returns what was there; of a txn every comparison and every
   operation of both branches counts, those of inner txns as well. A watch needs READ on its range. Who is
   told the keys of a lease needs READ on them, and who revokes it WRITE. Who is not logged in has no rights.
2. granted: nobody whose rights certainly allowed it is refused.
3. administration: only who has the role root changes users, roles and members, or asks for what only root may
   know. A permission is for at least one key.
4. told: who asks for users, roles and permissions, or whether authentication is on, is told of all that was
   certainly there, and of nothing that certainly was not.
5. passwords: a user who was added in this history logs in with the password of that time, and with no other;
   nobody logs in as a user who is gone.
6. tokens: a token counts at every member from the moment it was given. A member may lose one, but none that
   it calls invalid is taken by it later.

Serializable reads, watches and questions about a lease are allowed by one member alone, which may not know
yet what was changed: they break rule 1 when the right was gone by what that member had shown (applied.py),
and their refusal says little. So does that of a put with a lease, which also needs the right to write all
keys of that lease.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple, cast

from gauntlet.checkers.check import checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import ANY
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import may_delete
from gauntlet.checkers.etcd.watches import Watcher, order
from gauntlet.checkers.explain.story import describe
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.run import Run, error_of
from gauntlet.checkers.timeline.applied import applied
from gauntlet.checkers.timeline.errors import STATE_ERRORS
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.timeline.presence import NEVER, Moment, Presence, moment
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation

NAME: Final = "auth"
ROOT: Final = "root"
USER, ROLE = "user", "role"
READ, WRITE = "READ", "WRITE"
REFUSED, INVALID_TOKEN = "permission denied", "invalid auth token"
NO_USER: Final = "user name is empty"
NO_LOGIN: Final = "invalid user ID or password"
HASHED: Final = "\0hashed"  # stands for a password that came hashed: any may be the one
BCRYPT_READS: Final = 72  # characters of a password, at the most

ONLY_ROOT: Final = frozenset(
    {
        *("Auth/UserAdd", "Auth/UserDelete", "Auth/UserChangePassword", "Auth/UserGrantRole"),
        *("Auth/UserRevokeRole", "Auth/RoleAdd", "Auth/RoleDelete", "Auth/RoleGrantPermission"),
        *("Auth/RoleRevokePermission", "Auth/UserList", "Auth/RoleList", "Auth/AuthDisable"),
        *("Cluster/MemberAdd", "Cluster/MemberRemove", "Cluster/MemberUpdate", "Cluster/MemberPromote"),
        *("Maintenance/Defragment", "Maintenance/Hash", "Maintenance/HashKV", "Maintenance/MoveLeader"),
    }
)

Span = tuple[bytes, bytes]
"""[start, end); an end of FROM_KEY has none."""
Range = tuple[bytes, bytes]
"""As it was written: a key without an end, and the range that holds only that key, are two permissions."""


class Needed(NamedTuple):
    kind: str  # READ or WRITE
    span: Span


class Rights:
    """All users and roles, users' roles and passwords, and roles' permissions, over time."""

    def __init__(self, operations: Iterable[Operation]) -> None:
        self.roles: dict[tuple[str, str], Presence] = {}  # (user, role)
        self.permissions: dict[tuple[str, str, Range], Presence] = {}  # (role, kind, range)
        self.names: dict[tuple[str, str], Presence] = {}  # (USER or ROLE, name)
        self.passwords: dict[tuple[str, str], Presence] = {}  # (user, password)
        self.enabled = Presence([Moment(-1, -1, False)])  # it may have been on before
        self._gone: list[tuple[Mapping[Any, Presence], int, str, Moment]] = []
        self._replacing: list[tuple[str, str, Moment]] = []  # (user, new password, when)
        for operation in operations:
            call: Any = operation.call
            if isinstance(call, c.Other) and call.rpc.startswith("Auth/") and _may_have_happened(operation):
                self._take(call.rpc, call.request, moment(operation))
        for user, new, at in self._replacing:
            for (name, password), item in self.passwords.items():
                if name == user and password != new:
                    item.taken.append(at)
        for items, place, name, at in self._gone:
            for key, item in items.items():
                if key[place] == name:
                    item.taken.append(at)

    def _take(self, rpc: str, request: Mapping[str, Any], at: Moment) -> None:
        name = request.get("name", "")
        match rpc:
            case "Auth/AuthEnable":
                self.enabled.given.append(at)
            case "Auth/AuthDisable":
                self.enabled.taken.append(at)
            case "Auth/UserAdd":
                self.names.setdefault((USER, name), Presence()).given.append(at)
                self._password(name, request, at)
            case "Auth/UserChangePassword":
                self._password(name, request, at)
            case "Auth/RoleAdd":
                self.names.setdefault((ROLE, name), Presence()).given.append(at)
            case "Auth/UserGrantRole":
                self._role(request.get("user", ""), request.get("role", "")).given.append(at)
            case "Auth/UserRevokeRole":
                self._role(request.get("name", ""), request.get("role", "")).taken.append(at)
            case "Auth/UserDelete":
                self._gone += [(self.roles, 0, name, at), (self.passwords, 0, name, at)]
                self.names.setdefault((USER, name), Presence()).taken.append(at)
            case "Auth/RoleDelete":
                role = request.get("role", "")
                self._gone += [(self.roles, 1, role, at), (self.permissions, 0, role, at)]
                self.names.setdefault((ROLE, role), Presence()).taken.append(at)
            case "Auth/RoleGrantPermission":
                permission = request.get("perm", {})
                kind, keys = permission.get("permType", READ), _range(permission)
                for each in (READ, WRITE):
                    item = self._permission(request.get("name", ""), each, keys)
                    # A grant on the same range replaces what was there.
                    (item.given if kind in (each, "READWRITE") else item.replaced).append(at)
            case "Auth/RoleRevokePermission":
                for each in (READ, WRITE):
                    self._permission(request.get("role", ""), each, _range(request)).taken.append(at)

    def _role(self, user: str, role: str) -> Presence:
        return self.roles.setdefault((user, role), Presence())

    def _permission(self, role: str, kind: str, keys: Range) -> Presence:
        return self.permissions.setdefault((role, kind, keys), Presence())

    def _password(self, user: str, request: Mapping[str, Any], at: Moment) -> None:
        password = HASHED if request.get("hashedPassword") else request.get("password", "")[:BCRYPT_READS]
        self.passwords.setdefault((user, password), Presence()).given.append(at)
        self._replacing.append((user, password, at))

    def possible(self, user: str, needed: Needed | None, call: int, back: int, kept: bool = False) -> bool:
        """needed None: what only root may do."""
        roles = {
            role for (who, role), item in self.roles.items() if who == user and item.possible(call, back)
        }
        if ROOT in roles:
            return True
        return needed is not None and _covered(
            needed.span,
            (
                _plain(*keys)
                for (role, kind, keys), item in self.permissions.items()
                if role in roles and kind == needed.kind and item.possible(call, back, kept=kept)
            ),
        )

    def enforced(self, call: int, back: int) -> bool:
        """Was authentication on all the time? A client that has a user has seen it on."""
        return all(at.call > back for at in self.enabled.taken) or self.enabled.certain(call, back)

    def certain(self, user: str, needed: Needed | None, call: int, back: int) -> bool:
        roles = {role for (who, role), item in self.roles.items() if who == user and item.certain(call, back)}
        if ROOT in roles:
            return True
        return needed is not None and _covered(
            needed.span,
            (
                _plain(*keys)
                for (role, kind, keys), item in self.permissions.items()
                if role in roles and kind == needed.kind and item.certain(call, back)
            ),
        )


class Unpermitted(NamedTuple):
    """Evidence: an operation was served without these permissions. `since`: from when on they counted."""

    run: Run
    rights: Rights
    operation: Operation
    missing: Sequence[Needed | None]
    since: int


class UnpermittedWatch(NamedTuple):
    """Evidence: a watcher got an event at that time without this permission, from `since` on."""

    rights: Rights
    watcher: Watcher
    needed: Needed
    since: int
    at_ns: int


class Listed(NamedTuple):
    """Evidence: something that had been removed was listed by a call of these times."""

    presence: Presence
    call: int
    back: int


@checker(
    NAME,
    "Requests are served only with permission, and are not denied with it.",
    denied="no request succeeds without permission or a login; that includes both branches of a txn, "
    "watches, and listing or revoking a lease's keys",
    granted="a permitted request is not denied",
    administration="only root changes users, roles and members; a permission is for at least one key",
    told="users, roles, permissions and the authentication status are reported correctly",
    passwords="a user logs in with the password of that time, and with no other",
    tokens="a token counts at every member from the moment it was given, and a member never accepts one "
    "that it has rejected",
)
def check_auth(run: Run, tally: Tally) -> CheckResult:
    """Whoever was logged in stands in the history as `user`."""
    rights = Rights(run.history)
    judged = [each for each in run.history if each.tags.get("user") not in (None, ROOT)]
    leases = _Leases(run)
    for operation in judged:
        alone = _by_one_member(operation.call) or isinstance(operation.call, c.Other)
        since = _applied_since(run, operation) if alone else operation.call_time_ns
        if rights.enforced(since, operation.return_time_ns or NEVER):
            _judge(operation, leases, rights, tally)
    for watcher in run.watches:
        if watcher.user not in (None, ROOT):
            _judge_watch(run, watcher, rights, tally)
    _strangers(run, rights, tally)
    _tokens(run, rights, tally)
    for operation in run.history:
        call = operation.call
        if isinstance(call, c.Other) and call.rpc == "Auth/Authenticate":
            _login(operation, call.request, rights, tally)
        elif operation.is_ok and isinstance(call, c.Other) and call.rpc.startswith("Auth/"):
            _told(operation, call, rights, tally)
            for what in _never_added(call, operation.response, rights) if run.alone else ():
                text = f"{describe(operation)} lists {what!r}, which was never added"
                _fail(tally, "told", Code.NEVER_ADDED_LISTED, text, operation)
    details = {
        "users": len({user for user, _ in rights.roles}),
        "roles": len({role for _, role in rights.roles}),
        "calls_of_users": len(judged),
        "refused": sum(map(_was_refused, judged)),
    }
    nothing = None if tally.checked else "only root was logged in: there is nothing to check"
    return tally.result(NAME, f"{len(judged)} calls of users", details, run.faults, nothing)


def _judge(operation: Operation, leases: _Leases, rights: Rights, tally: Tally) -> None:
    call: Any = operation.call
    needs = list(_needs_of(operation, leases))
    only_root = isinstance(call, c.Other) and call.rpc in ONLY_ROOT
    if not needs and not only_root:
        return
    user = str(operation.tags["user"])
    begun, back = operation.call_time_ns, operation.return_time_ns or operation.call_time_ns
    required: Sequence[Needed | None] = [None] if only_root else needs
    guarantee = "administration" if only_root else "denied"
    if _was_refused(operation):
        if _attaches(call) or _by_one_member(call):
            return
        tally.saw("granted")
        if all(rights.certain(user, each, begun, back) for each in required):
            text = f"{describe(operation)} of user {user} was refused, although {_words(required)} was given"
            _fail(tally, "granted", Code.FALSE_PERMISSION_DENIED, text, operation)
    elif operation.is_ok:
        tally.saw(guarantee)
        since = _applied_since(leases.run, operation) if _by_one_member(call) else begun
        missing = [each for each in required if not rights.possible(user, each, since, back)]
        if missing:
            text = f"{describe(operation)} of user {user} was served without {_words(missing)}"
            evidence = Unpermitted(leases.run, rights, operation, missing, since)
            keys_listed = isinstance(call, c.TimeToLive)
            label = Code.LEASE_KEYS_DISCLOSED if keys_listed else Code.SERVED_WITHOUT_PERMISSION
            tally.accuse(guarantee, label, f"{text}.", operation, evidence=evidence)


def _applied_since(run: Run, operation: Operation) -> int:
    times = operation.call_time_ns, operation.return_time_ns or NEVER
    return applied(run).since(operation.tags.get("member"), *times)


def _judge_watch(run: Run, watcher: Watcher, rights: Rights, tally: Tally) -> None:
    """One that was told events was allowed."""
    told = next((each for each in watcher.deliveries if each.events), None)
    if told is None:
        return
    since = applied(run).since(watcher.member, watcher.call_ns, told.at_ns)
    if not rights.enforced(since, told.at_ns):
        return
    tally.saw("denied")
    needed = Needed(READ, _plain(order(watcher.request.key), order(watcher.request.range_end)))
    if not rights.possible(str(watcher.user), needed, since, told.at_ns):
        text = f"{watcher} of user {watcher.user} received {told.events[0]} without {_words([needed])}."
        evidence = UnpermittedWatch(rights, watcher, needed, since, told.at_ns)
        tally.fail(
            Finding("denied", Code.WATCH_WITHOUT_PERMISSION, text, at_ns=told.at_ns, evidence=evidence)
        )


def _strangers(run: Run, rights: Rights, tally: Tally) -> None:
    """Rule 1 for calls without a user. In somebody else's cluster their certificate may name one."""
    for operation in run.history if run.direct else ():
        if (
            operation.tags.keys() & {"user", "token"}
            or _by_one_member(operation.call)
            or not any(needs_of_call(operation.call))
        ):
            continue
        arrived = operation.call_time_ns + 1  # in simulated time it is sent the moment AuthEnable returns
        if not rights.enabled.certain(arrived, operation.return_time_ns or NEVER):
            continue
        if operation.is_ok or _was_refused(operation) or _was_refused(operation, NO_USER):
            tally.saw("denied")
        if operation.is_ok:
            text = f"{describe(operation)} was served without a login, although authentication was on"
            _fail(tally, "denied", Code.SERVED_WITHOUT_LOGIN, text, operation)


def _tokens(run: Run, rights: Rights, tally: Tally) -> None:
    """Rule 6. Behind the others, or when the call's time is up, a member may give up waiting for the entry
    that made the token."""
    refused: dict[tuple[Any, Any], Operation] = {}
    for operation in run.history:
        shown = operation.tags.get("member"), operation.tags.get("token")
        back = operation.return_time_ns or NEVER
        if not (shown[1] and run.direct and rights.enforced(_applied_since(run, operation), back)):
            continue
        if _was_refused(operation, INVALID_TOKEN):
            times = operation.call_time_ns, operation.return_time_ns or 0
            if excuse := environment(run).behind(str(shown[0] or ANY), *times):
                tally.saw("tokens", excuse=excuse)
            elif not operation.tags.get("hurried"):
                refused.setdefault(shown, operation)
        elif isinstance(operation.call, c.REQUESTS) and (operation.is_ok or _was_refused(operation)):
            if isinstance(operation.response, c.Refused) and operation.response not in STATE_ERRORS:
                continue  # etcd rejects a malformed request before it looks at the token
            tally.saw("tokens")
            before = refused.get(shown)
            if before is not None and applied(run).may_be_replaced(before.call_time_ns, back):
                del refused[shown]  # what a member has refused says nothing of its successor
            elif before is not None and (before.return_time_ns or 0) <= operation.call_time_ns:
                text = (
                    f"{shown[0]} called the token of user {operation.tags['user']} invalid for"
                    f" {describe(before)}, and took the same for {describe(operation)}."
                )
                tally.accuse("tokens", Code.TOKEN_REFUSED_THEN_ACCEPTED, text, refused.pop(shown), operation)


def _login(operation: Operation, request: Mapping[str, Any], rights: Rights, tally: Tally) -> None:
    """Rule 5."""
    begun, back = operation.call_time_ns, operation.return_time_ns or operation.call_time_ns
    user = request.get("name", "")
    known = rights.names.get((USER, user), Presence())
    if not any(at.sure and at.back < begun for at in (*known.given, *known.taken)):
        return  # it may have a password from before the history began
    shown, hashed = (
        rights.passwords.get((user, each), Presence())
        for each in (request.get("password", "")[:BCRYPT_READS], HASHED)
    )
    if operation.is_ok:
        tally.saw("passwords")
        if not (shown.possible(begun, back) or hashed.possible(begun, back)):
            label = Code.LOGGED_IN_WITH_OLD_PASSWORD if shown.given else Code.LOGGED_IN_WITH_WRONG_PASSWORD
            why = "no password any more" if shown.given else "not the password"
            text = f"{describe(operation)} was accepted, although that is {why}"
            _fail(tally, "passwords", label, text, operation)
    elif _was_refused(operation, NO_LOGIN):
        tally.saw("passwords")
        if request.get("password") and shown.certain(begun, back):
            text = f"{describe(operation)} was refused, although that was the password"
            _fail(tally, "passwords", Code.REFUSED_DESPITE_PASSWORD, text, operation)


def _told(operation: Operation, call: c.Other, rights: Rights, tally: Tally) -> None:
    """Rule 4."""
    request: Any = call.request
    response: Any = operation.response
    begun, back = operation.call_time_ns, operation.return_time_ns or operation.call_time_ns
    told: Iterable[tuple[str, Presence, bool]] = ()  # what it is about, and whether it was told
    match call.rpc:
        case "Auth/RoleGrantPermission":
            tally.saw("administration")
            start, end = _plain(*_range(request.get("perm", {})))
            if end != c.FROM_KEY and end <= start:
                text = f"{describe(operation)} was accepted, although there is no key in that range"
                _fail(tally, "administration", Code.PERMISSION_FOR_NO_KEY, text, operation)
        case "Auth/AuthStatus":
            told = [("authentication", rights.enabled, response.get("enabled", False))]
        case "Auth/UserList" | "Auth/RoleList":
            wanted = USER if call.rpc == "Auth/UserList" else ROLE
            listed = response.get(f"{wanted}s", ())
            told = (
                (f"the {kind} {name}", item, name in listed)
                for (kind, name), item in rights.names.items()
                if kind == wanted
            )
        case "Auth/UserGet":
            told = (
                (f"the role {role}", item, role in response.get("roles", ()))
                for (user, role), item in rights.roles.items()
                if user == request.get("name", "")
            )
        case "Auth/RoleGet" if request.get("role") != ROOT:
            there = {
                (kind, _range(each))
                for each in response.get("perm", ())
                for kind in (READ, WRITE)
                if each.get("permType", READ) in (kind, "READWRITE")
            }
            told = (
                (_words([Needed(kind, _plain(*keys))]), item, (kind, keys) in there)
                for (role, kind, keys), item in rights.permissions.items()
                if role == request.get("role", "")
            )
    for what, item, shown in told:
        tally.saw("told")
        if shown and not item.possible(begun, back):
            text = f"{describe(operation)} listed {what}, which had been removed"
            evidence = Listed(item, begun, back)
            tally.accuse("told", Code.REVOKED_PERMISSION_LISTED, f"{text}.", operation, evidence=evidence)
        elif not shown and item.certain(begun, back):
            text = f"{describe(operation)} did not list {what}"
            _fail(tally, "told", Code.PERMISSION_NOT_LISTED, text, operation)


def _never_added(call: c.Other, response: Any, rights: Rights) -> Iterator[object]:
    """Rule 4 for what the history does not mention."""
    yield from (each for each in response.get("users", ()) if (USER, each) not in rights.names)
    owner, known = (
        (call.request.get("name", ""), rights.roles) if call.rpc == "Auth/UserGet" else (ROLE, rights.names)
    )
    yield from (each for each in response.get("roles", ()) if (owner, each) not in known)
    if (role := call.request.get("role", "")) != ROOT:
        ranges = map(_range, response.get("perm", ()))
        yield from (each for each in ranges if (role, READ, each) not in rights.permissions)
    if response.get("enabled") and len(rights.enabled.given) == 1:  # only "it may have been on before"
        yield "authentication"


def _fail(tally: Tally, guarantee: str, label: str, text: str, operation: Operation) -> None:
    at_ns = operation.return_time_ns or operation.call_time_ns
    tally.fail(Finding(guarantee, label, f"{text}.", (), [operation.id], at_ns), operation)


def _needs_of(operation: Operation, leases: _Leases) -> Iterator[Needed]:
    """By the request; about a lease, by the keys that the answer told or took."""
    answer = operation.response
    if isinstance(answer, c.TimeToLiveAnswer):
        yield from (Needed(READ, _plain(key, b"")) for key in answer.keys or ())
    elif isinstance(answer, c.RevokeAnswer):
        yield from (
            Needed(WRITE, _plain(key, b"")) for key in leases.revoked(operation, answer.revision or 0)
        )
    else:
        yield from needs_of_call(operation.call)


class _Leases:
    """What the store tells of the keys of leases."""

    def __init__(self, run: Run) -> None:
        self.run = run

    @cached_property
    def _deletes(self) -> tuple[set[int | None], list[Operation]]:
        """The revisions that answered writes took, and the writes without an answer."""
        writes = [each for each in self.run.history if isinstance(each.call, (c.Delete, c.Txn))]
        answers = (c.answer_of(each) for each in writes if each.is_ok)
        taken = {answer.revision for answer in answers if c.effective(answer)}
        return taken, [each for each in writes if each.is_unknown]

    def revoked(self, operation: Operation, revision: int) -> list[bytes]:
        """The keys that went with the lease, where no delete can have taken them at that revision."""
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


def needs_of_call(call: Any) -> Iterator[Needed]:
    match call:
        case c.Range():
            yield Needed(READ, _plain(call.key, call.end))
        case c.Put():
            yield Needed(WRITE, _plain(call.key, b""))
            if call.prev_kv:
                yield Needed(READ, _plain(call.key, b""))
        case c.Delete():
            yield Needed(WRITE, _plain(call.key, call.end))
            if call.prev_kv:
                yield Needed(READ, _plain(call.key, call.end))
        case c.Txn():
            for compare in call.compare:
                yield Needed(READ, _plain(compare.key, compare.end))
            for each in (*call.success, *call.failure):
                yield from needs_of_call(each)


def _plain(key: bytes, end: bytes) -> Span:
    return key, end or key + b"\0"


def _range(request: Mapping[str, Any]) -> Range:
    return c.data(request.get("key", "")), c.data(request.get("range_end", ""))


def _covered(wanted: Span, spans: Iterable[Span]) -> bool:
    """Do these ranges together hold all of that one?"""
    reached, end = wanted
    for start, stop in sorted(spans, key=lambda span: span[0]):
        if start > reached:
            return False
        if stop == c.FROM_KEY:
            return True
        reached = max(reached, stop)
        if end != c.FROM_KEY and reached >= end:
            return True
    return False


def _by_one_member(call: Any) -> bool:
    return isinstance(call, c.TimeToLive) or (isinstance(call, (c.Range, c.Txn)) and c.is_serializable(call))


def _attaches(call: Any) -> bool:
    if isinstance(call, c.Txn):
        return any(map(_attaches, (*call.success, *call.failure)))
    return isinstance(call, c.Put) and bool(call.lease)


def _was_refused(operation: Operation, why: str = REFUSED) -> bool:
    return not operation.is_ok and why in str(error_of(operation).get("message"))


def _may_have_happened(operation: Operation) -> bool:
    return operation.is_ok or operation.is_unknown


def _words(needed: Iterable[Needed | None]) -> str:
    told = []
    for each in needed:
        if each is None:
            told.append("the role root")
        else:
            start, end = (part.decode("utf-8", "backslashreplace") for part in each.span)
            told.append(f"{each.kind} on [{start!r}, {end!r})")
    return " and ".join(dict.fromkeys(told))
