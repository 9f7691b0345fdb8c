"""Feeds the requests of a service's copies to `Habits` and `Debts`, in virtual time."""

import itertools

from gauntlet.api.messages import mvccpb
from gauntlet.checkers.application.guards import Guard
from gauntlet.harness.application.learned_activities import Habits
from gauntlet.harness.application.recovery_rules import Debts, Gravity

LOST = {"code": "UNAVAILABLE", "message": "the connection to the member was lost"}
A, B = "app1", "app2"


class Service:
    def __init__(self, copies=(A, B)):
        self.seconds, self.lives, self.pending = 1.0, dict.fromkeys(copies, 0), {}
        self.numbers, self.created = itertools.count(1), {}
        guards = [Guard(b"/leader", b"/jobs/"), Guard(b"/locks/*", b"/shards/*/")]
        self.habits = Habits(
            guards, lambda: self.lives, lambda: int(self.seconds * 1e9), self.pending.values()
        )
        self.debts = Debts(self.habits)

    def line(self, copy, rpc, **fields):
        self.seconds += 0.001
        self.habits.take({"process": copy, "rpc": rpc, **fields})

    def watch(self, copy, key="/cfg/", start=0):
        """Gives a function that adds to its stream."""
        stream, end = next(self.numbers), f"{key[:-1]}0" * key.endswith("/")

        def add(**fields):
            self.line(copy, "Watch/Watch", stream=stream, **fields)

        add(request={"create_request": {"key": key, "range_end": end, "start_revision": start}})
        add(response={"created": True})
        return add

    def compacted(self, copy):
        self.watch(copy, start=7)(response={"canceled": True, "compact_revision": 9})

    def change(self, key, lease=0, deleted=False):
        revision = next(self.numbers)
        created = self.created.pop(key) if deleted else self.created.setdefault(key, revision)
        kv = {"key": key.encode(), "mod_revision": revision, "create_revision": created, "lease": lease}
        self.habits.changed([mvccpb.Event(kv=kv)])

    def register(self, copy, key, renewed=True):
        lease = next(self.numbers)
        self.line(copy, "Lease/LeaseGrant", outcome="ok", request={}, response={"ID": lease, "TTL": 2})
        self.change(key, lease)
        if renewed:
            self.line(copy, "Lease/LeaseKeepAlive", response={"ID": lease, "TTL": 2})
        return lease

    def expire(self, key):
        self.seconds += 2
        self.change(key, deleted=True)

    def call(self, copy, key, times=1, rpc="KV/Put", every=0.2, **more):
        for _ in range(times):
            self.seconds += every
            self.line(copy, rpc, outcome="ok", request={"key": key, **more}, response={})

    def fail(self, copy, message=LOST["message"], **request):
        self.line(copy, "KV/Put", outcome="failed", request=request, error={"message": message})

    def __enter__(self):
        self.debts.before_fault()

    def __exit__(self, *_):
        self.seconds += 0.5
        self.debts.after_fault()

    def owed(self, after=1):
        self.seconds += after
        self.texts = " ".join(each.lapse.text for each in self.debts.owed())
        grave = [each for each in self.debts.owed() if each.gravity]
        return [each.lapse.code if each.gravity is Gravity.VIOLATION else "note" for each in grave]
