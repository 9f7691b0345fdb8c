"""Random calls, and the same calls as etcd's own messages."""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import Any

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import NO_REQUEST


@dataclass
class RandomCalls:
    """Calls on few keys, so that they meet; every option now and then, mistakes as well."""

    rng: random.Random
    keys: tuple[bytes, ...] = (b"a", b"b", b"c", b"\xff")
    leases: tuple[int, ...] = (1, 2, 3)
    revision: int = 1
    written: int = field(default=0)

    def key(self) -> bytes:
        return self.rng.choice(self.keys)

    def span(self) -> tuple[bytes, bytes]:
        key = self.key()
        return key, self.rng.choice([b"", b"", b"", key + b"\x00", b"c", b"z", b"\x00"])

    def some_revision(self) -> int:
        return self.rng.choice([0, 0, 0, 0, self.rng.randint(1, self.revision + 1)])

    def range(self) -> c.Range:
        rng = self.rng
        key, end = self.span()
        if rng.random() < 0.4:
            return c.Range(key, revision=self.some_revision())
        bound = [rng.choice([0, 0, 0, rng.randint(1, self.revision + 1)]) for _ in range(4)]
        return c.Range(
            key,
            end,
            limit=rng.choice([0, 0, 1, 2]),
            revision=self.some_revision(),
            sort_order=rng.choice(c.SORT_ORDERS),
            sort_target=rng.choice(c.SORT_TARGETS),
            keys_only=rng.random() < 0.2,
            count_only=rng.random() < 0.2,
            min_mod_revision=bound[0],
            max_mod_revision=bound[1],
            min_create_revision=bound[2],
            max_create_revision=bound[3],
        )

    def put(self) -> c.Put:
        rng = self.rng
        self.written += 1
        keeps = rng.random() < 0.1
        return c.Put(
            self.key() if rng.random() > 0.01 else b"",
            b"" if keeps and rng.random() < 0.8 else b"v%d" % rng.choice([self.written, self.written % 3]),
            lease=rng.choice([0, 0, 0, *self.leases]),
            prev_kv=rng.random() < 0.3,
            ignore_value=keeps,
            ignore_lease=rng.random() < 0.1,
        )

    def delete(self) -> c.Delete:
        key, end = self.span()
        return c.Delete(key, end, self.rng.random() < 0.3)

    def compare(self) -> c.Compare:
        rng = self.rng
        key, end = self.span()
        target = rng.choice(c.COMPARE_TARGETS)
        value: int | bytes = b"v%d" % rng.randint(0, 2)
        if target == "lease":
            value = rng.choice([0, *self.leases])
        elif target != "value":
            value = rng.choice([0, 1, 2, rng.randint(1, self.revision + 1)])
        return c.Compare(key, target, rng.choice(c.COMPARE_RESULTS), value, rng.choice([b"", b"", end]))

    def txn(self, depth: int = 0) -> c.Txn:
        def branch() -> tuple[c.Request, ...]:
            makers: list[Any] = [self.range, self.put, self.put, self.delete]
            if depth < 2:
                makers.append(lambda: self.txn(depth + 1))
            return tuple(self.rng.choice(makers)() for _ in range(self.rng.randint(0, 3)))

        compares = tuple(self.compare() for _ in range(self.rng.choice([0, 1, 1, 2])))
        return c.Txn(compares, branch(), branch())

    def next(self) -> c.Call:
        draw = self.rng.random()
        lease = self.rng.choice(self.leases)
        if draw < 0.25:
            return self.range()
        if draw < 0.5:
            return self.put()
        if draw < 0.6:
            return self.delete()
        if draw < 0.82:
            return self.txn()
        if draw < 0.9:
            return c.Grant(lease, self.rng.choice([5, 60, 60, 10**10]))
        if draw < 0.95:
            return c.Revoke(lease)
        return c.Compact(self.rng.randint(0, self.revision + 1))


class ArbitraryCalls(RandomCalls):
    """With every kind of call and of invalid request. Meant for limits of 6 operations and 2,000 bytes."""

    def rarely(self, usual, *unusual, share=0.02):
        return self.rng.choice(unusual) if self.rng.random() < share else usual

    def key(self):
        return self.rarely(self.rarely(super().key(), b"", share=0.004), b"\0", b"a\0", b"ab", share=0.1)

    def span(self):
        key, end = super().span()
        return key, self.rarely(end, key, b"a", share=0.05)

    def some_revision(self):
        return self.rarely(
            super().some_revision(), -1, -2, *range(self.revision - 2, self.revision + 2), share=0.15
        )

    def range(self):
        call = super().range()
        return call._replace(
            limit=self.rarely(call.limit, -1, 3, 2**63 - 1),
            sort_order=self.rarely(call.sort_order, "7", share=0.005),
            sort_target=self.rarely(call.sort_target, "7", share=0.005),
            max_mod_revision=self.rarely(call.max_mod_revision, -1),
            min_create_revision=self.rarely(call.min_create_revision, -1),
            serializable=self.rng.random() < 0.15,
        )

    def put(self):
        call = super().put()
        value = self.rarely(self.rarely(call.value, b"", b"\0\xff"), b"x" * 2100, share=0.005)
        return call._replace(value=value, lease=self.rarely(call.lease, -1, 99))

    def compare(self):
        compare = super().compare()
        compare = self.rarely(compare, compare._replace(target="7", value=0), compare._replace(result="7"))
        return compare._replace(value=b"") if compare.value == b"v0" else compare

    def txn(self, depth=0):
        txn = super().txn(depth)
        many = txn._replace(compare=(self.compare(),) * self.rng.randint(3, 7))
        deep = c.Txn((), (c.Txn((), (txn,)),))
        siblings = c.Txn((), tuple(c.Txn((), (self.rng.choice([self.put, self.delete])(),)) for _ in "ab"))
        return self.rarely(
            txn, many, deep, siblings, txn._replace(failure=(*txn.failure, NO_REQUEST)), share=0.08
        )

    def next(self):
        lease = self.rng.choice([*self.leases, *self.leases, 0, -1])
        ttl = self.rng.choice([600, 600, 600, 9_000_000_000, 9_000_000_001, 1, 0, -1])
        of_leases = c.Grant(lease, ttl), c.TimeToLive(lease, self.rng.random() < 0.5), c.KeepAlive(lease)
        if self.rng.random() < 0.25:  # so that ranges have something to sort
            return c.Put(self.rng.choice([*self.keys, b"d", b"e"]), b"v%d" % self.rng.randint(0, 9))
        call = super().next()
        if isinstance(call, c.Grant):
            return of_leases[0]
        compaction = c.Compact(self.some_revision(), True)
        return self.rarely(call, *of_leases, c.Leases(), c.Revoke(lease), compaction, share=0.1)


def _number(names: tuple[str, ...], name: str) -> int:
    return int(name) if name.isdigit() else names.index(name)


PATHS = {
    c.Range: "/etcdserverpb.KV/Range",
    c.Put: "/etcdserverpb.KV/Put",
    c.Delete: "/etcdserverpb.KV/DeleteRange",
    c.Txn: "/etcdserverpb.KV/Txn",
    c.Compact: "/etcdserverpb.KV/Compact",
    **{kind: f"/etcdserverpb.Lease/Lease{kind.__name__}" for kind in (c.Grant, c.Revoke, c.TimeToLive)},
    **{kind: f"/etcdserverpb.Lease/Lease{kind.__name__}" for kind in (c.KeepAlive, c.Leases)},
}


class Wire:
    """Calls as etcd's requests, responses as answers."""

    def request(self, call: c.Call) -> Any:
        match call:
            case c.Range():
                fields = call._asdict()
                fields["range_end"] = fields.pop("end")
                fields["sort_order"] = _number(c.SORT_ORDERS, call.sort_order)
                fields["sort_target"] = _number(c.SORT_TARGETS, call.sort_target)
                return pb.RangeRequest(**fields)
            case c.Put():
                return pb.PutRequest(**call._asdict())
            case c.Delete():
                return pb.DeleteRangeRequest(key=call.key, range_end=call.end, prev_kv=call.prev_kv)
            case c.Txn():
                return pb.TxnRequest(
                    compare=[self._compare(each) for each in call.compare],
                    success=[self._op(each) for each in call.success],
                    failure=[self._op(each) for each in call.failure],
                )
            case c.Grant():
                return pb.LeaseGrantRequest(ID=call.id, TTL=call.ttl)
            case c.Revoke():
                return pb.LeaseRevokeRequest(ID=call.id)
            case c.TimeToLive():
                return pb.LeaseTimeToLiveRequest(ID=call.id, keys=call.keys)
            case c.KeepAlive():
                return pb.LeaseKeepAliveRequest(ID=call.id)
            case c.Leases():
                return pb.LeaseLeasesRequest()
            case c.Compact():
                return pb.CompactionRequest(revision=call.revision, physical=call.physical)
        raise ValueError(call)

    def _compare(self, compare: c.Compare) -> Any:
        field = {"create": "create_revision", "mod": "mod_revision"}.get(compare.target, compare.target)
        operand: dict[str, Any] = {} if field.isdigit() else {field: compare.value}
        return pb.Compare(
            key=compare.key,
            range_end=compare.end,
            target=_number(c.COMPARE_TARGETS, compare.target),
            result=_number(("=", ">", "<", "!="), compare.result),
            **operand,
        )

    def _op(self, request: c.Request) -> Any:
        if request is NO_REQUEST:
            return pb.RequestOp()
        name = {c.Range: "range", c.Put: "put", c.Delete: "delete_range", c.Txn: "txn"}[type(request)]
        fields: dict[str, Any] = {f"request_{name}": self.request(request)}
        return pb.RequestOp(**fields)

    def answer(self, call: c.Call, response: Any) -> c.Answer:
        at = response.header.revision
        match call:
            case c.Range():
                return c.RangeAnswer(at, tuple(map(self.kv, response.kvs)), response.more, response.count)
            case c.Put():
                return c.PutAnswer(at, self.kv(response.prev_kv) if response.HasField("prev_kv") else None)
            case c.Delete():
                return c.DeleteAnswer(at, response.deleted, tuple(map(self.kv, response.prev_kvs)))
            case c.Txn():
                branch = call.success if response.succeeded else call.failure
                inner = [
                    self.answer(each, getattr(got, got.WhichOneof("response")))
                    for each, got in zip(branch, response.responses, strict=True)
                ]
                return c.TxnAnswer(at, response.succeeded, tuple(inner))
            case c.Grant():
                return c.GrantAnswer(at, response.ID, response.TTL)
            case c.Revoke():
                return c.RevokeAnswer(at)
            case c.TimeToLive():
                return c.TimeToLiveAnswer(
                    at, response.ID, response.TTL, response.grantedTTL, tuple(sorted(response.keys))
                )
            case c.KeepAlive():
                return c.KeepAliveAnswer(at, response.ID, response.TTL)
            case c.Leases():
                return c.LeasesAnswer(at, tuple(sorted(lease.ID for lease in response.leases)))
            case c.Compact():
                return c.CompactAnswer(at)
        raise ValueError(call)

    def kv(self, kv: Any) -> c.KV:
        return c.KV(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)
