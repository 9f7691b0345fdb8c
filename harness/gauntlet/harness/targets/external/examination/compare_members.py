"""Compares the replicated state of members that are in use, without changing it.

Rules:
1. Each member catches up before it is read, so lag alone makes no difference.
2. Members are not read at the same instant, so an item that differs is only a suspect. It counts if every
   member keeps its own value in at least `ROUNDS` further readings. Each member is read at its own pace,
   with random pauses, because readings in common rounds can fall into step with an item that comes and goes.
3. A revision may rise all the time. It counts if in each round a member is below what another had in the
   round before.
4. Keys are hashed at one revision. That scans each database, so one above `MOST_HASHED` is spared.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from random import Random
from statistics import median
from typing import Any, Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.errors import counted
from gauntlet.harness.records.external_cluster_status import Comparison, Difference, State
from gauntlet.harness.records.schema import Hashes
from gauntlet.harness.targets.external.examination.hashes import compare_hashes
from gauntlet.harness.targets.external.examination.replicated_state_reader import (
    ADMITS,
    DENIED,
    ENABLED,
    MOST_DETAILED,
    ONLY_NAMES,
    Items,
    StateReader,
    Unreadable,
)
from gauntlet.workloads.workload import together

ROUNDS: Final = 10
MOST_HASHED: Final = 1 << 30  # bytes in use
_PAUSE_SECONDS: Final = 0.1  # at the most between two readings, or as long as a reading takes
_HASH_SECONDS: Final = 2.0  # for members to reach one revision and one compaction
_COUNTERS: Final = (State.REVISION, State.AUTH_REVISION)
_ALL_BUT_KEYS: Final = tuple(state for state in State if state not in (State.KEYS, State.COMPACTION))
_RIGHTS: Final = (State.USERS, State.ROLES)
_NOUNS: Final = {State.LEASES: "lease", State.USERS: "user", State.ROLES: "role"}

Reading = dict[str, Items]  # by member


async def compare_state(
    readers: Sequence[StateReader], states: Sequence[State] = _ALL_BUT_KEYS
) -> Comparison:
    """Compares the members' replicated state of the kinds in `states`, and returns the lasting differences.

    With a single member, it only finds out whether authentication is on.
    """
    found = Comparison([reader.member_id for reader in readers])
    if len(readers) <= 1:
        states = [State.AUTHENTICATION]

    async def compare(state: State) -> list[Difference]:
        try:
            return await _lasting_differences(readers, state, found)
        except Unreadable as error:
            found.unread[state] = str(error)
            found.has_failed = found.has_failed or error.is_failure
            return []

    for differences in await asyncio.gather(*map(compare, states)):
        found.differences += differences
    found.unread = {state: found.unread[state] for state in State if state in found.unread}
    found.has_auth = found.has_auth or DENIED in found.unread.values()
    return found


async def _lasting_differences(
    readers: Sequence[StateReader], state: State, found: Comparison
) -> list[Difference]:
    if state in _RIGHTS:
        await together(reader.require_root() for reader in readers)
    reading = await _read_all(readers, state)
    if state is State.AUTHENTICATION:
        found.has_auth = any(items[ENABLED] or not items[ADMITS] for items in reading.values())
    if state in _RIGHTS and any(len(items) > 2 * MOST_DETAILED for items in reading.values()):
        found.unread[state] = ONLY_NAMES
    suspects = {item for item in set().union(*reading.values()) if _differs(reading, item)}
    if not suspects:
        return []
    if state not in _COUNTERS:
        return list(_in_words(state, reading, await _unchanging(readers, state, reading, suspects)))
    for _ in range(ROUNDS):
        earlier, reading = reading, await _read_all(readers, state)
        if min(_values(reading, state).values()) >= max(_values(earlier, state).values()):
            return []
    return list(_in_words(state, reading, suspects))


async def _read_all(readers: Sequence[StateReader], state: State) -> Reading:
    reading: Reading = {}

    async def read(reader: StateReader) -> None:
        reading[reader.name] = await reader.read(state, None)

    await together(map(read, readers))
    return dict(sorted(reading.items()))


async def _unchanging(
    readers: Sequence[StateReader], state: State, first: Reading, suspects: set[Any]
) -> set[Any]:
    """Separates lasting differences between members from items that were only changing while they were read.

    `suspects` are the items, such as leases or users, on which the members disagreed in the reading `first`.
    It rereads them, and returns those that keep their first value at every member. Members that respond
    quickly are read for as long as the slowest one is.
    """
    now, random = asyncio.get_running_loop().time, Random(state.value)
    left, readings = set(suspects), dict.fromkeys(first, 0)

    async def follow(reader: StateReader) -> None:
        took, before = 0.0, first[reader.name]
        while left and min(readings.values()) < ROUNDS:
            await asyncio.sleep(random.uniform(0, max(_PAUSE_SECONDS, took)))
            began = now()
            items = await reader.read(state, left)
            took = now() - began
            left.difference_update([item for item in left if items.get(item) != before.get(item)])
            readings[reader.name] += 1

    await together(map(follow, readers))
    return left


def _values(reading: Reading, item: Hashable) -> dict[str, Any]:
    """Returns each member's value, which is None if it lacks the item."""
    return {name: items.get(item) for name, items in reading.items()}


def _differs(reading: Reading, item: Hashable) -> bool:
    values = set(_values(reading, item).values())
    if any(isinstance(value, frozenset) for value in values):  # rights, which were not read of every name
        values.discard(None)
    return len(values) > 1


def _outliers(values: Mapping[str, Hashable]) -> tuple[str, ...]:
    """Returns the members that differ from a majority, or all if there is none."""
    usual, count = Counter(values.values()).most_common(1)[0]
    if 2 * count <= len(values):
        return tuple(values)
    return tuple(name for name, value in values.items() if value != usual)


def _in_words(state: State, reading: Reading, items: Iterable[Any]) -> Iterator[Difference]:
    """Yields a `Difference` with a readable description for each item on which the members disagree.

    Leases, users and roles that differ in the same way share one.
    """
    alike: dict[tuple[tuple[str, ...], str], list[Any]] = {}
    for item in sorted(items, key=str):
        values = _values(reading, item)
        odd = _outliers(values)
        if state in _COUNTERS and len(odd) == len(values) > 2:  # as when they keep rising
            middle = median(values.values())
            odd = (max(values, key=lambda name: abs(values[name] - middle)),)
        if state in _NOUNS:
            alike.setdefault((odd, _verb(values, odd)), []).append(item)
        else:
            yield Difference(state, odd, _cause(state, item, values, odd))
    for (odd, verb), same in alike.items():
        what = counted(len(same), _NOUNS[state])
        if state is State.LEASES:
            what += f" ({same[0]:x}{', ...' if len(same) > 1 else ''})"
        yield Difference(state, odd, f"{' and '.join(odd)} {verb} {what}")


def _verb(values: Mapping[str, Any], odd: Sequence[str]) -> str:
    if len(odd) > 1:
        return "disagree about" if len(odd) == len(values) else "disagree with the others about"
    if values[odd[0]] is None:
        return "lacks"
    return "alone has" if values[odd[0]] is True else "has other rights for"


def _cause(state: State, item: Any, values: Mapping[str, Any], odd: Sequence[str]) -> str:
    """Returns a sentence that contrasts a deviating member's value for the item with another member's."""

    def says(name: str) -> str:
        value = values[name]
        if state is State.MEMBERS:
            return f"{name} lists {value}" if value else f"{name} does not list the member {item:x}"
        if state is State.ALARMS:
            return f"{name} {'has' if value else 'lacks'} the alarm {item[1]}"
        if item == ENABLED:
            return f"{name} has authentication {'on' if value else 'off'}"
        if item == ADMITS:
            return f"{name} {'serves' if value else 'refuses'} Gauntlet's user"
        return f"{name} is at {state} {value}"

    others = sorted(values, key=lambda name: (values[name] == values[odd[0]], name in odd))
    return f"{says(odd[0])}, but {says(others[0])}"


async def compare_keys(found: Comparison, members: Mapping[StateReader, EtcdClient], size: int) -> None:
    """Compares the hashes of the members' keys, and adds the result to `found`.

    `size` is the bytes in use of the largest database.
    """
    if size > MOST_HASHED:
        found.unread[State.KEYS] = (
            "a scan of more than 1 GiB stalls writes; `etcdctl endpoint hashkv` makes one"
        )
        return
    clients = {reader.name: client for reader, client in members.items()}
    hashes = await compare_hashes(clients, _HASH_SECONDS, others_compact=True)
    if hashes.equal is False:
        odd = _outliers({name: response.get("hash") for name, response in hashes.members.items()})
        cause = f"the keys of {' and '.join(odd)} differ at revision {hashes.revision}"
        found.differences.insert(0, Difference(State.KEYS, odd, cause))
    elif hashes.equal is None:
        await _explain_hashes(found, members, hashes)


async def _explain_hashes(found: Comparison, readers: Iterable[StateReader], hashes: Hashes) -> None:
    """Records in `found` why the members' key hashes could not be compared."""
    for name, response in hashes.members.items():
        if error := response.get("error"):
            failure = Unreadable.of(name, RpcError(Code[error.partition(": ")[0]], error.partition(": ")[2]))
            found.unread[State.KEYS], found.has_failed = str(failure), found.has_failed or failure.is_failure
            return
    compacted = {name: max(0, response["compact_revision"]) for name, response in hashes.members.items()}
    discarded = max(compacted.values()) - 1
    if discarded > 0 and any([await reader.can_read_at(discarded) for reader in readers]):
        odd = _outliers(compacted)
        found.differences.append(
            Difference(State.COMPACTION, odd, _cause(State.COMPACTION, None, compacted, odd))
        )
    found.unread[State.KEYS], found.has_failed = "the members were never at the same compaction", True
