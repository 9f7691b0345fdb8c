"""Every way in which a client can change a cluster's replicated state, with requests that reveal the change.

Rules:
1. A change sets up the state that it starts from, so it takes effect after any other. Where that state exists
   already, its preparation is refused, which is a response like any other.
2. Names come from small pools. So one change deletes what another uses, and creates what another deleted.
3. The requests also cover what a member keeps in memory: the keys of a lease, the permissions of a user, the
   alarm that refuses a write.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Any, Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.sequences.random_values import LONG_TTL, SHORT_TTL, Names
from gauntlet.harness.conformance.sequences.steps import (
    COMPACTED,
    LEARNER,
    NOW,
    AwaitExpiry,
    Call,
    CheckHealth,
    Contend,
    Fill,
    Follow,
    Observe,
    Renew,
    Step,
    call,
    watch,
)
from gauntlet.harness.faults.fault import ROOT
from gauntlet.workloads.client import ALL, compare, delete, get, put, txn

PASSWORDS: Final = ("one", "two")
ALL_KEYS: Final = {"key": b"a", "range_end": b"z"}
REMOVE_LEARNER: Final = call("Cluster/MemberRemove", ID=LEARNER)  # etcd takes only one
_ALARMED: Final = (1, 2)  # IDs of no member: an alarm counts for the cluster, whoever it names
_ENVELOPE_BYTES: Final = 1024  # more than a put needs beside its value
_RENEWED_TTL: Final = 4  # seconds


class Turn(IntEnum):
    FIRST = 0
    """Puts a change of the cluster's state before all others in its round of a generated test.

    Until it is made, the others would be refused, as under a NOSPACE alarm.
    """
    EARLY = 1
    """Puts a change of the cluster's state early among those in its round of a generated test.

    Made later, it would discard the history of the other changes.
    """
    USUAL = 2
    LAST = 3
    """Puts a change of the cluster's state after all others in its round of a generated test.

    Any later write would hide the state that it leaves.
    """


@dataclass(frozen=True, slots=True)
class Change:
    """The steps that make one change to a cluster's state, and that test whether a member has it.

    `prepare` comes first, and then `make`, which a member may miss. `probe` reads the state without changing
    it, and is sent before the change, after it, and after the recovery. `use` comes last. `turn` orders the
    change among the others of its round.
    """

    prepare: Sequence[Step] = ()
    make: Sequence[Step] = ()
    probe: Sequence[Step] = ()
    use: Sequence[Step] = ()
    turn: Turn = Turn.USUAL


Changes = Callable[[Names], Change]

CHANGES: Final[dict[str, list[Changes]]] = {}
"""The generators of all state changes, by kind of state.

A round makes its changes in this order, because an alarm would refuse the others.
"""


def _changes(kind: str) -> Callable[[Changes], Changes]:
    def enter(change: Changes) -> Changes:
        CHANGES.setdefault(kind, []).append(change)
        return change

    return enter


# Keys.


def _put(names: Names, key: bytes, **fields: Any) -> Call:
    return call("KV/Put", key=key, value=names.value(), **fields)


def _span(key: bytes) -> dict[str, bytes]:
    """Returns the request fields `key` and `range_end` that cover a key and the keys below it."""
    return {"key": key, "range_end": key + b"0"}


def _read_with_options(names: Names, key: bytes) -> Any:
    read = names.requests.fill(pb.RangeRequest())
    read.key, read.range_end = key, key + b"0"
    return read


def _of_key(names: Names, key: bytes, prepare: Sequence[Step], make: Sequence[Step]) -> Change:
    """Returns a test of a change to `key`: the steps that `prepare` and `make` it, and requests that reveal
    it.

    Those are reads of the key and a final put, which shows the version and the create revision that the
    member continues from.
    """
    past = call("KV/Range", **_span(key), revision=NOW - names.random.randrange(1, 12))
    probe = [call("KV/Range", **_span(key)), call("KV/Range", **_span(key), count_only=True), past]
    probe.append(Call("KV/Range", _read_with_options(names, key)))
    return Change(prepare, make, probe, [_put(names, key, prev_kv=True), call("KV/Range", key=key)])


@_changes("keys")
def create_key(names: Names) -> Change:
    key = names.key()
    return _of_key(names, key, [call("KV/DeleteRange", key=key)], [_put(names, key)])


@_changes("keys")
def overwrite_key(names: Names) -> Change:
    key = names.key()
    return _of_key(names, key, [_put(names, key)], [_put(names, key), call("KV/Put", key=key)])


@_changes("keys")
def delete_keys(names: Names) -> Change:
    key = names.key()
    prepare = [_put(names, key + suffix) for suffix in (b"", b"/1", b"/2")]
    return _of_key(names, key, prepare, [call("KV/DeleteRange", **_span(key))])


@_changes("keys")
def create_key_again(names: Names) -> Change:
    key = names.key()
    return _of_key(names, key, [_put(names, key)], [call("KV/DeleteRange", key=key), _put(names, key)])


@_changes("keys")
def change_keys_in_one_revision(names: Names) -> Change:
    key = names.key()
    writes = [put(key, names.value()), delete(key + b"/1"), txn(success=[put(key + b"/2", names.value())])]
    names.random.shuffle(writes)
    guarded = call("KV/Txn", compare=[compare(key + b"/1", "version", "=", 0)], failure=writes)
    return _of_key(names, key, [_put(names, key + b"/1")], [guarded])


# Leases.


def _grant(lease: int, ttl: int = LONG_TTL) -> Call:
    return call("Lease/LeaseGrant", ID=lease, TTL=ttl)


def _revoke(lease: int) -> Call:
    return call("Lease/LeaseRevoke", ID=lease)


def _of_leases(leases: Sequence[int], key: bytes, prepare: Sequence[Step], make: Sequence[Step]) -> Change:
    """Returns a test of a change to leases: the steps that `prepare` and `make` it, and requests that reveal
    it.

    Those query, renew, use and finally revoke the leases, and read `key` and the keys below it. Only a
    revocation shows which keys a follower has attached to a lease.
    """
    read = call("KV/Range", **_span(key))
    probe = [*(call("Lease/LeaseTimeToLive", ID=lease, keys=True) for lease in leases), read]
    use: list[Step] = []
    for lease in leases:
        attach = call("KV/Put", key=key + b"/late", lease=lease)
        use += [call("Lease/LeaseKeepAlive", ID=lease), attach, _revoke(lease), read]
    return Change(prepare, make, probe, use)


@_changes("leases")
def grant_lease(names: Names) -> Change:
    lease = names.lease()
    return _of_leases([lease], names.key(), [_revoke(lease)], [_grant(lease, names.long_ttl())])


@_changes("leases")
def attach_key(names: Names) -> Change:
    lease, key = names.lease(), names.key()
    attach = [_put(names, key, lease=lease), call("KV/Txn", success=[put(key + b"/1", lease=lease)])]
    return _of_leases([lease], key, [_grant(lease), _put(names, key)], attach)


@_changes("leases")
def detach_key(names: Names) -> Change:
    lease, key = names.lease(), names.key()
    return _of_leases([lease], key, [_grant(lease), _put(names, key, lease=lease)], [_put(names, key)])


@_changes("leases")
def move_key_to_another_lease(names: Names) -> Change:
    old, new, key = names.lease(), names.lease(), names.key()
    move = names.random.choice(
        (_put(names, key, lease=new), call("KV/Put", key=key, lease=new, ignore_value=True))
    )
    return _of_leases([old, new], key, [_grant(old), _grant(new), _put(names, key, lease=old)], [move])


@_changes("leases")
def write_key_and_keep_its_lease(names: Names) -> Change:
    lease, key = names.lease(), names.key()
    prepare = [_grant(lease), _put(names, key, lease=lease)]
    return _of_leases([lease], key, prepare, [_put(names, key, ignore_lease=True)])


@_changes("leases")
def delete_attached_keys(names: Names) -> Change:
    """Returns a change that deletes two keys of a lease, and creates one again without the lease."""
    lease, key = names.lease(), names.key()
    prepare = [_grant(lease), _put(names, key, lease=lease), _put(names, key + b"/1", lease=lease)]
    return _of_leases([lease], key, prepare, [call("KV/DeleteRange", **_span(key)), _put(names, key)])


@_changes("leases")
def revoke_lease_with_keys(names: Names) -> Change:
    lease, key = names.lease(), names.key()
    prepare = [_grant(lease), _put(names, key + b"/1", lease=lease), _put(names, key, lease=lease)]
    return _of_leases([lease], key, prepare, [_revoke(lease)])


@_changes("leases")
def revoke_lease_without_keys(names: Names) -> Change:
    lease = names.lease()
    return _of_leases([lease], names.key(), [_revoke(lease), _grant(lease)], [_revoke(lease)])


@_changes("leases")
def grant_lease_again(names: Names) -> Change:
    """Returns a change that revokes a lease and grants its ID again, without its keys and with another
    TTL.
    """
    lease, key = names.lease(), names.key()
    prepare = [_grant(lease), _put(names, key, lease=lease)]
    return _of_leases([lease], key, prepare, [_revoke(lease), _put(names, key), _grant(lease, 2 * LONG_TTL)])


@_changes("expiry")
def let_lease_expire(names: Names) -> Change:
    lease, key = names.unused_lease(), names.key()
    make = [_grant(lease, SHORT_TTL), _put(names, key, lease=lease)]
    return Change(make=make, use=[AwaitExpiry(lease), call("KV/Range", key=key)])


@_changes("expiry")
def keep_short_lease_alive(names: Names) -> Change:
    lease, key = names.unused_lease(), names.key()
    grant = _grant(lease, LONG_TTL if names.is_compared else _RENEWED_TTL)
    return _of_leases([lease], key, [grant, Renew(lease)], [_put(names, key, lease=lease)])


# Locks and elections.


def _of_contenders(names: Names, name: str, take: Any, give_up: Callable[[int], Step]) -> Change:
    """Returns a Change in which two clients contend for a lock or an election, and the first yields to the
    second.
    """
    first, second = names.unused_lease(), names.unused_lease()
    prepare: list[Step] = [_grant(first), _grant(second)]
    make: list[Step] = [Contend(take, name, first), Contend(take, name, second), give_up(first)]
    queue = call("KV/Range", key=f"{name}/".encode(), range_end=f"{name}0".encode())
    probe, use = [queue], [_revoke(second), queue]
    if take == "campaign":
        if not names.is_compared:  # the audit would try an observer too, with leases that the store chooses
            prepare.append(Observe(name))
        make.append(Contend("proclaim", name, second))
        probe.append(call("Election/Leader", name=name.encode()))
        return Change(prepare, make, probe, [Contend("proclaim", name, second), *probe, *use])
    return Change(prepare, make, probe, use)


@_changes("locks")
def unlock(names: Names) -> Change:
    return _of_contenders(names, "lock", "lock", lambda lease: Contend("unlock", "lock", lease))


@_changes("locks")
def lose_lock(names: Names) -> Change:
    return _of_contenders(names, "lock", "lock", _revoke)


@_changes("locks")
def resign(names: Names) -> Change:
    return _of_contenders(names, "vote", "campaign", lambda lease: Contend("resign", "vote", lease))


@_changes("locks")
def lose_leadership(names: Names) -> Change:
    return _of_contenders(names, "vote", "campaign", _revoke)


# Watches, which are state of one member. The later write proves any event before it lost.


def _of_watchers(names: Names, key: bytes, watchers: Sequence[Step]) -> Change:
    make = [_put(names, key), call("KV/DeleteRange", key=key), _put(names, key + b"/1")]
    return Change(watchers, make, use=[_put(names, key), call("Watch/Watch", progress_request={})])


@_changes("watches")
def watch_on_an_open_stream(names: Names) -> Change:
    key = names.key()
    watchers = [
        watch(key=key, prev_kv=True),
        watch(**_span(key)),
        watch(**_span(key), start_revision=NOW + 4),
        watch(**_span(key), start_revision=NOW + 10_000),  # which no recovery reaches
    ]
    return _of_watchers(names, key, watchers)


@_changes("watches")
def watch_and_resume(names: Names) -> Change:
    key = names.key()
    return _of_watchers(names, key, [Follow(key, key + b"0")])


@_changes("watches")
def watch_the_largest_writes(names: Names) -> Change:
    """Returns a change that watches writes just within or just beyond the limits on a request's size.

    The watch responses thus exceed a request's size. The large value is deleted again, because every audit
    would read it.
    """
    key, random = names.key(), names.random
    watcher = watch(**_span(key), prev_kv=random.random() < 0.5, fragment=random.random() < 0.5)
    writes: list[Step] = [
        Fill("bytes", -_ENVELOPE_BYTES, key, names.value()),
        Fill("operations", 0, key, b"%d" % random.randrange(10**9)),
        Fill(random.choice(("bytes", "operations")), 1, key, b"%d" % random.randrange(10**9)),
    ]
    make = [*random.sample(writes, len(writes)), call("KV/DeleteRange", **_span(key), prev_kv=True)]
    return Change(
        [watcher, Follow(key, key + b"0")],
        make,
        use=[_put(names, key), call("Watch/Watch", progress_request={})],
    )


# Compactions.


def _of_compaction(names: Names, before: Sequence[Step], revision: int) -> Change:
    make = [*before, call("KV/Compact", revision=revision, physical=names.random.random() < 0.5)]
    probe = [call("KV/Range", **ALL_KEYS, revision=COMPACTED + offset) for offset in (-1, 0)]
    use = [
        *(watch(**ALL_KEYS, start_revision=COMPACTED + offset, prev_kv=True) for offset in (-1, 0)),
        call("KV/Compact", revision=COMPACTED),
        call("Maintenance/HashKV"),
    ]
    return Change(make=make, probe=probe, use=use, turn=Turn.EARLY)


@_changes("compactions")
def compact_at_a_put(names: Names) -> Change:
    return _of_compaction(names, [_put(names, names.key())], NOW)


@_changes("compactions")
def compact_at_a_delete(names: Names) -> Change:
    """Returns a change that compacts at a delete's revision, so that no key has the store's revision."""
    key = names.key()
    change = _of_compaction(names, [_put(names, key), call("KV/DeleteRange", key=key)], NOW)
    return replace(change, prepare=[_put(names, key)], turn=Turn.LAST)


@_changes("compactions")
def compact_in_the_past(names: Names) -> Change:
    return _of_compaction(names, [], NOW - names.random.randrange(1, 10))


# Backups, which change nothing that a client can see, but make the member commit its database.


@_changes("backups")
def take_backup(names: Names) -> Change:
    key = names.key()
    return replace(_of_key(names, key, [], [_put(names, key), call("Maintenance/Snapshot")]), turn=Turn.EARLY)


# Members.


def _add_learner(names: Names) -> Call:
    return call("Cluster/MemberAdd", peerURLs=names.urls(), isLearner=True)


def _of_members(prepare: Sequence[Step], make: Sequence[Step]) -> Change:
    listing = call("Cluster/MemberList", linearizable=True)
    return Change([REMOVE_LEARNER, *prepare], make, [listing], [REMOVE_LEARNER, listing])


@_changes("members")
def add_learner(names: Names) -> Change:
    return _of_members([], [_add_learner(names)])


@_changes("members")
def update_learner(names: Names) -> Change:
    return _of_members(
        [_add_learner(names)], [call("Cluster/MemberUpdate", ID=LEARNER, peerURLs=names.urls())]
    )


@_changes("members")
def remove_learner(names: Names) -> Change:
    return _of_members([_add_learner(names)], [REMOVE_LEARNER])


@_changes("members")
def replace_learner(names: Names) -> Change:
    return _of_members([_add_learner(names)], [REMOVE_LEARNER, _add_learner(names)])


# Users and roles.


class _Rights:
    """Builds the steps for a new user with a new role that has one random permission.

    The permission covers one key, that key and the keys below it, or all keys from that key on.
    """

    def __init__(self, names: Names) -> None:
        self._names = names
        self.user, self.role, self.key = names.user(), names.role(), names.key()
        self.keys = names.random.choice(
            ({"key": self.key}, _span(self.key), _span(self.key), {"key": self.key, "range_end": ALL})
        )
        self.delete_user = call("Auth/UserDelete", name=self.user)
        self.delete_role = call("Auth/RoleDelete", role=self.role)
        self.add_user = call("Auth/UserAdd", name=self.user, password=PASSWORDS[0])
        self.add_role = call("Auth/RoleAdd", name=self.role)
        self.grant_role = call("Auth/UserGrantRole", user=self.user, role=self.role)
        self.permit = self.permit_to(names.random.choice(("READ", "WRITE", "READWRITE", "READWRITE")))
        self.all = [self.add_user, self.add_role, self.permit, self.grant_role]

    def permit_to(self, access: str) -> Call:
        return call("Auth/RoleGrantPermission", name=self.role, perm={"permType": access, **self.keys})

    def change(self, prepare: Sequence[Step], make: Sequence[Step]) -> Change:
        return Change([self.delete_user, self.delete_role, *prepare], make, self._probe(), list(self._use()))

    def _probe(self) -> list[Step]:
        """Returns requests that show the user's permissions without changing anything.

        A put is tested in a txn's untaken branch, which needs permissions too.
        """
        user, key = self.user, self.key
        return [
            call("KV/Range", user, **self.keys),
            call("KV/Txn", user, failure=[put(key)]),
            call("Auth/UserGet", name=user),
            call("Auth/RoleGet", role=self.role),
        ]

    def _use(self) -> Iterator[Step]:
        """Yields a random selection of the user's requests, both on the permitted keys and just beyond
        them.
        """
        user, random = self.user, self._names.random
        wider = {"key": self.key, "range_end": random.choice((self.key + b"1", ALL))}
        for keys in (self.keys, random.choice((wider, {"key": self.key + b"0"}))):
            key, end = keys["key"], keys.get("range_end", b"")
            operations = [get(key, end), put(key), put(key, prev_kv=True), delete(key, end, prev_kv=True)]
            ways = [
                call("KV/Range", user, **keys, serializable=True),
                call("KV/Put", user, key=key, value=self._names.value(), prev_kv=random.random() < 0.5),
                call("KV/DeleteRange", user, **keys, prev_kv=random.random() < 0.5),
                call("KV/RangeStream", user, **keys),
                call("KV/Txn", user, compare=[compare(key, "version", ">", 0, end)]),
                call("KV/Txn", user, failure=[random.choice(operations)]),
                call("KV/Txn", user, failure=[txn(failure=[random.choice(operations)])]),
                watch(user, **keys),
            ]
            yield from random.sample(ways, 3)


@_changes("users")
def add_user(names: Names) -> Change:
    rights = _Rights(names)
    return rights.change([], rights.all)


@_changes("users")
def add_user_without_password(names: Names) -> Change:
    """Returns a change that adds a `no_password` user, who must not be able to log in even after getting
    one.
    """
    rights = _Rights(names)
    add = call("Auth/UserAdd", name=rights.user, options={"no_password": True})
    password = call("Auth/UserChangePassword", name=rights.user, password=PASSWORDS[1])
    return rights.change([rights.add_role, rights.permit], [add, rights.grant_role, password])


@_changes("users")
def grant_or_revoke_role_root(names: Names) -> Change:
    rights = _Rights(names)
    grant = call("Auth/UserGrantRole", user=rights.user, role=ROOT)
    revoke = call("Auth/UserRevokeRole", name=rights.user, role=ROOT)
    if names.random.random() < 0.5:
        return rights.change(rights.all, [grant])
    return rights.change([*rights.all, grant], [revoke])


@_changes("users")
def delete_user(names: Names) -> Change:
    rights = _Rights(names)
    return rights.change(rights.all, [rights.delete_user])


@_changes("users")
def add_user_again(names: Names) -> Change:
    """Returns a change that deletes a user and adds it again. The old roles and tokens must be gone."""
    rights = _Rights(names)
    return rights.change(rights.all, [rights.delete_user, rights.add_user])


@_changes("users")
def change_password(names: Names) -> Change:
    rights = _Rights(names)
    return rights.change(
        rights.all, [call("Auth/UserChangePassword", name=rights.user, password=PASSWORDS[1])]
    )


@_changes("users")
def grant_role(names: Names) -> Change:
    rights = _Rights(names)
    return rights.change([rights.add_user, rights.add_role, rights.permit], [rights.grant_role])


@_changes("users")
def revoke_role(names: Names) -> Change:
    rights = _Rights(names)
    return rights.change(rights.all, [call("Auth/UserRevokeRole", name=rights.user, role=rights.role)])


@_changes("users")
def delete_role(names: Names) -> Change:
    rights = _Rights(names)
    return rights.change(rights.all, [rights.delete_role])


@_changes("users")
def add_role_again(names: Names) -> Change:
    """Returns a change that deletes a role and adds it again. The old role's users must not have the new
    one.
    """
    rights = _Rights(names)
    return rights.change(rights.all, [rights.delete_role, rights.add_role, rights.permit])


@_changes("users")
def grant_permission(names: Names) -> Change:
    rights = _Rights(names)
    return rights.change([rights.add_user, rights.add_role, rights.grant_role], [rights.permit])


@_changes("users")
def replace_permission(names: Names) -> Change:
    rights = _Rights(names)
    old, new = map(rights.permit_to, names.random.sample(("READ", "WRITE", "READWRITE"), 2))
    return rights.change([rights.add_user, rights.add_role, rights.grant_role, old], [new])


@_changes("users")
def revoke_permission(names: Names) -> Change:
    rights = _Rights(names)
    return rights.change(rights.all, [call("Auth/RoleRevokePermission", role=rights.role, **rights.keys)])


@_changes("users")
def revoke_one_of_two_roles(names: Names) -> Change:
    """Returns a change that revokes one of a user's two roles. What both roles permit must stay permitted."""
    rights, other = _Rights(names), names.role()
    second = [
        call("Auth/RoleAdd", name=other),
        call("Auth/RoleGrantPermission", name=other, perm={"permType": "READ", **_span(rights.key)}),
        call("Auth/UserGrantRole", user=rights.user, role=other),
    ]
    revoked = names.random.choice((rights.role, other))
    return rights.change(
        [*rights.all, *second], [call("Auth/UserRevokeRole", name=rights.user, role=revoked)]
    )


# Alarms.


def _alarm(action: str, member: int) -> Call:
    return call("Maintenance/Alarm", action=action, memberID=member, alarm="NOSPACE")


def _of_alarms(names: Names, prepare: Sequence[Step], make: Sequence[Step]) -> Change:
    """Returns a test of a change to alarms: the steps that `prepare` and `make` it, and requests that reveal
    it.

    Those test that NOSPACE refuses exactly the requests that need space. The alarms are listed last, because
    that request goes through the log, and can make a member reload its alarms.
    """
    key, lease = b"under-alarm", names.unused_lease()
    probe: list[Step] = [
        _put(names, key),
        call("KV/Txn", success=[put(key, names.value())]),
        call("KV/Txn", success=[get(key)]),
        call("KV/DeleteRange", key=key),
        _grant(lease),
        _revoke(lease),
        call("Maintenance/Alarm"),
        CheckHealth(),
    ]
    use = [*(_alarm("DEACTIVATE", member) for member in _ALARMED), probe[0], *probe[-2:]]
    return Change(prepare, make, probe, use, Turn.FIRST if prepare else Turn.USUAL)


@_changes("alarms")
def raise_alarm(names: Names) -> Change:
    return _of_alarms(names, [], [_alarm("ACTIVATE", names.random.choice(_ALARMED))])


@_changes("alarms")
def disarm_alarm(names: Names) -> Change:
    member = names.random.choice(_ALARMED)
    return _of_alarms(names, [_alarm("ACTIVATE", member)], [_alarm("DEACTIVATE", member)])


@_changes("alarms")
def disarm_one_of_two_alarms(names: Names) -> Change:
    raised = [_alarm("ACTIVATE", member) for member in _ALARMED]
    return _of_alarms(
        names, [], [*raised, CheckHealth(), _alarm("DEACTIVATE", names.random.choice(_ALARMED))]
    )
