"""Conformance cases for keys that a database's LIKE or collation would treat as equal.

Such keys must stay distinct and sort by byte. Every case is registered once for each family of keys. The
cases of the area `kubernetes` use only requests that an API server sends.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.case import case
from gauntlet.harness.conformance.case_client import Talk
from gauntlet.harness.conformance.cases.kubernetes import create, current, objects, remove, update
from gauntlet.harness.conformance.expect import expect, expect_keys, expect_values
from gauntlet.harness.conformance.range_stream_comparison import listed

Names = Sequence[str]
Body = Callable[[Talk, Names], Awaitable[None]]

FAMILIES: Final = {
    "underscore": ("axb", "a_b", "a-b", "a__"),
    "percent": ("axyb", "a%b", "ab", "a%", "a%25b"),
    "backslash": ("ab", "a\\b", "a\\\\b", "a\\", "a\\_", "a_"),
    "letter_case": ("ab", "Ab", "aB", "B", "Z"),
    "trailing_space": ("a ", "a", "a  ", "a\t"),
    "accents": ("\u00e9", "e", "e\u0301", "\u00c9", "f", "\u00df", "ss"),
    "punctuation": ("ab", "a-c", "a.b", "a:b", "a*", "a?", "a[b]", "a'b", "a^b", "a!b"),
    # Numbers, full width, an ignorable character, and what UTF-16 or three-byte UTF-8 cannot order.
    "collation": ("9", "10", "09", "\uff19", "9\u200b", "\U0001f601", "\U0001f600"),
}


def for_each_family(area: str) -> Callable[[Body], None]:
    def enter(body: Body) -> None:
        for family, names in FAMILIES.items():

            async def with_names(t: Talk, names: Names = names) -> None:
                await body(t, names)

            with_names.__name__ = f"{body.__name__}_keys_that_differ_in_{family}"
            case(area)(with_names)

    return enter


@for_each_family("kubernetes")
async def objects_with(t: Talk, names: Names) -> None:
    """Checks that objects with similar names are created, updated and deleted independently.

    Each name must be absent before its creation and after its deletion. For every other name, one of these
    two reads happens while that other name exists.
    """
    revisions = {}
    for name in names:
        expect_keys(await t.get(name))
        created = await create(t, name)
        expect(f"creation of {name!r} succeeded", created.succeeded, True)
        revisions[name] = created.header.revision
    for name, other in zip(names, [*names[1:], names[0]], strict=True):
        expect_keys(current(await update(t, name, b"stale", revisions[other])), t.k(name))
        updated = await update(t, name, name.encode(), revisions[name])
        expect(f"update of {name!r} succeeded", updated.succeeded, True)
        revisions[name] = updated.header.revision
    for name in names:
        expect_values(await t.get(name), name.encode())
        expect(f"deletion of {name!r} succeeded", (await remove(t, name, revisions[name])).succeeded, True)
        expect_keys(await t.get(name))


@for_each_family("kubernetes")
async def lists_of(t: Talk, names: Names) -> None:
    paths = [*names, *(f"{name}/x" for name in names)]
    revision = (await objects(t, *paths))[-1]
    for name in names:
        expect_keys(await listed(t, t.range(f"{name}/", f"{name}0")), t.k(f"{name}/x"))
        expect(f"count below {name!r}", (await t.get(f"{name}/", f"{name}0", count_only=True)).count, 1)
    left, start = sorted(map(t.k, paths)), t.prefix
    expect_keys(await listed(t, t.all()), *left)
    while left:
        page = await listed(t, t.range(start, t.after, limit=1, revision=revision))
        expect_keys(page, left[0])
        expect("more and count", (page.more, page.count), (len(left) > 1, len(left)))
        start = left.pop(0) + b"\0"


@for_each_family("kubernetes")
async def watches_of(t: Talk, names: Names) -> None:
    """Checks that watches on similar keys and prefixes each get only their own events.

    A store finds past events with a database query and new ones with a filter, so the case writes both before
    and after it creates the watches.
    """
    ranges = {name: (name, "") for name in names} | {f"{name}/x": (f"{name}/", f"{name}0") for name in names}
    created = await objects(t, *ranges)
    watchers = [await t.watch(*each, start_revision=created[0], prev_kv=True) for each in ranges.values()]
    history = {path: [revision] for path, revision in zip(ranges, created, strict=True)}
    for path, revisions in history.items():
        revisions.append((await update(t, path, b"2", revisions[-1])).header.revision)
    for path, revisions in history.items():
        revisions.append((await remove(t, path, revisions[-1])).header.revision)
    for watcher, (path, revisions) in zip(watchers, history.items(), strict=True):
        events = [(each.kv.key, each.kv.mod_revision) for each in await watcher.events(3)]
        expect(f"events of {path!r}", events, [(t.k(path), revision) for revision in revisions])


@for_each_family("kv")
async def ranges_of(t: Talk, names: Names) -> None:
    for name in names:
        await t.put(name, name)
    keys = sorted(map(t.k, names))
    for at, key in enumerate(keys):
        expect_keys(await t.get(t.prefix, key), *keys[:at])
        expect_keys(await t.get(key, t.after), *keys[at:])
        expect(f"count of {key!r}", (await t.get(key, count_only=True)).count, 1)
    for target in (pb.RangeRequest.KEY, pb.RangeRequest.VALUE):
        expect_keys(await t.call(t.all(sort_target=target, sort_order=pb.RangeRequest.DESCEND)), *keys[::-1])


@for_each_family("kv")
async def deletes_of(t: Talk, names: Names) -> None:
    for name in names:
        await t.put(name)
        await t.put(f"{name}/x")
    for name in names:
        for path, (start, end) in {name: (name, ""), f"{name}/x": (f"{name}/", f"{name}0")}.items():
            deleted = await t.delete(start, end, prev_kv=True)
            expect("deleted keys", [kv.key for kv in deleted.prev_kvs], [t.k(path)])
            expect(f"deleted without {path!r}", (await t.delete(start, end)).deleted, 0)
            await t.put(path)
            expect("count", (await t.call(t.all(count_only=True))).count, 2 * len(names))


@for_each_family("txn")
async def compares_of(t: Talk, names: Names) -> None:
    for name in names:
        await t.put(name, name)
        for other in names:
            exists = pb.Compare(key=t.k(other), target=pb.Compare.CREATE, result=pb.Compare.GREATER)
            expect(f"{other!r} exists beside {name!r}", (await t.txn([exists])).succeeded, other == name)
            equal = pb.Compare(key=t.k(name), target=pb.Compare.VALUE, value=other.encode())
            expect(f"the value {name!r} equals {other!r}", (await t.txn([equal])).succeeded, other == name)
        await t.delete(name)
