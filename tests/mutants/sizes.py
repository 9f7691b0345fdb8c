"""The node with a bug that only a certain size, content or state shows.

python sizes.py NAME simulate --workload ...
gauntlet run --target 'command:python sizes.py NAME {flags}'
"""

import sys

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.mvcc.watch import Events, WatchHub
from gauntlet.reference.services.kv import KvService
from gauntlet.reference.services.watch import WatchStream


def parts(message, kind):
    """All messages of a kind within one."""
    if isinstance(message, kind):
        yield message
    for field, value in message.ListFields():
        if field.message_type is not None:
            for inner in value if field.is_repeated else [value]:
                yield from parts(inner, kind)


def misread(owner, method, kind, field, change):
    """The method sees another value in a field of its request."""
    original = getattr(owner, method)

    def changed(self, *arguments):
        request = next(each for each in arguments if hasattr(each, "ListFields"))
        for part in parts(request, kind):
            setattr(part, field, change(part))
        return original(self, *arguments)

    return owner, method, changed


def values(method, change):
    return misread(KvService, method, pb.PutRequest, "value", lambda put: change(put.value))


def pages(method, size):
    return misread(KvService, method, pb.RangeRequest, "limit", lambda read: read.limit or size)


def watches(field, change):
    return misread(WatchStream, "_start", pb.WatchCreateRequest, field, change)


def deliveries(keep):
    original = WatchStream._deliver

    def deliver(self, watch_id, watcher, revision, events):
        kept = Events(keep(watch_id, events))
        return bool(events and not kept) or original(self, watch_id, watcher, revision, kept)

    return WatchStream, "_deliver", deliver


def skips_when_full(_hub, watcher, revision, events):
    watcher.sink(watcher, revision, events)


def empty_as_missing(compare):
    """A comparison with the empty value is taken as one with version 0."""
    if compare.target == compare.VALUE and compare.result == compare.EQUAL and not compare.value:
        return compare.VERSION
    return compare.target


MUTANTS = {
    "txn-trims-values": ("edges", values("txn", bytes.rstrip)),
    "txn-cuts-at-64k": ("edges", values("txn", lambda value: value[: 1 << 16])),
    "put-drops-nul": ("edges", values("put", lambda value: value.replace(b"\0", b""))),
    "missing-equals-empty": ("edges", misread(KvService, "txn", pb.Compare, "target", empty_as_missing)),
    "far-start-ignored": ("edges", watches("start_revision", lambda w: w.start_revision % 100_000)),
    "txn-cuts-at-2k": ("kubernetes", values("txn", lambda value: value[:2048])),
    "put-cuts-at-1m": ("bulk", values("put", lambda value: value[: 1 << 20])),
    "range-cuts-at-5000": ("bulk", pages("range", 5000)),
    "txn-range-cuts-at-1024": ("bulk", pages("txn", 1024)),
    "events-cut-at-4096": ("bulk", deliveries(lambda _id, events: events[:4096])),
    "only-128-on-a-stream": (
        "watchers",
        deliveries(lambda watch_id, events: events if watch_id < 128 else []),
    ),
    "full-stream-skipped": ("watchers", (WatchHub, "_offer", skips_when_full)),
}
"""By name: the workload that must find it, and the method that it replaces."""

if __name__ == "__main__":
    name = sys.argv.pop(1)
    if name != "control":
        setattr(*MUTANTS[name][1])
    if sys.argv[1] in ("run", "simulate"):
        from gauntlet.harness.cli import call

        sys.exit(call(sys.argv[1:]))
    from gauntlet.reference.server.main import main

    sys.exit(main())
