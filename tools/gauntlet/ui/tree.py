"""Lists one level of the key tree for the web UI, a page at a time.

etcd has no folders. A listing reads keys in order, and when a batch ends inside a folder, the next read
starts after that folder. Every response has the count of keys in its range, so the difference between two
counts gives the number of skipped keys. A page takes a bounded number of reads, all at one revision.
"""

from __future__ import annotations

from collections import Counter

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ui.client import Client, Json
from gauntlet.ui.keys import NO_END, KeyRange, escape, unescape

PAGE = 100  # entries
BATCH = PAGE + 1  # keys of one read


async def children(client: Client, prefix: str, start: str = "") -> Json:
    """Returns a page of the keys with `prefix` from `start` on.

    Keys that share a further `/` form one folder. `entries` have a `key`, and folders a `count` of keys.
    `next` is the start of the next page, or None. `count` is the number of keys on this page and all later
    ones.
    """
    stem = unescape(prefix)
    wanted = KeyRange.of_prefix(stem).intersection(KeyRange(unescape(start), NO_END))
    counts: Counter[bytes] = Counter()  # keys by entry, in order
    revision = 0
    for readable in client.readable:
        rest = wanted.intersection(readable)
        last = None
        while not rest.empty:
            request = pb.RangeRequest(
                key=rest.start, range_end=rest.end, limit=BATCH, keys_only=True, revision=revision
            )
            answer = await client.call("KV/Range", request)
            revision = revision or answer.header.revision
            if last is not None:
                counts[last] -= answer.count
            counts.update(_entry(stem, kv.key) for kv in answer.kvs)
            if not answer.more:
                break
            # The last entry gets all unread keys, until the next answer says how many lie behind it.
            last = _entry(stem, answer.kvs[-1].key)
            counts[last] += answer.count - len(answer.kvs)
            if len(counts) > PAGE:
                break
            rest = KeyRange(
                KeyRange.of_prefix(last).end if _is_folder(stem, last) else last + b"\0", rest.end
            )
    names = list(counts)
    return {
        "entries": [
            {"key": escape(name), "count": counts[name] if _is_folder(stem, name) else None}
            for name in names[:PAGE]
        ],
        "next": escape(names[PAGE]) if len(names) > PAGE else None,
        "count": counts.total(),
    }


def _entry(prefix: bytes, key: bytes) -> bytes:
    slash = key.find(b"/", len(prefix))
    return key if slash < 0 else key[: slash + 1]


def _is_folder(prefix: bytes, entry: bytes) -> bool:
    return entry != prefix and entry.endswith(b"/")
