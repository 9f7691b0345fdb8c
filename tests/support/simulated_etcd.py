"""A small etcd that answers by the book, and clients whose history is written down. So the truth is known:
each call took effect at one moment between its call and its return.

Nothing here is shared with the checkers. Requests and answers are etcd's messages as they stand in a history
(`gauntlet.checkers.history`): fields with a zero value are left out.

Processes are generators that yield how many ns they wait, or CHANGE. Time runs in steps, so that many things
happen at equal times.
"""

from __future__ import annotations

import heapq
import os
import random
from bisect import bisect_right
from collections.abc import Generator, Iterator
from itertools import count, groupby
from typing import Any

Message = dict[str, Any]
Process = Generator[int, None, Any]

ALL = "\0"  # as a range's end: every key from the start on
HISTORIES = int(os.environ.get("GAUNTLET_HISTORIES", "50"))
FIRST = int(os.environ.get("GAUNTLET_FIRST_HISTORY", "0"))
SEEDS = range(FIRST, FIRST + HISTORIES)
"""Of the histories of each kind: some dozens in every run; GAUNTLET_HISTORIES makes more, and another
GAUNTLET_FIRST_HISTORY others."""

SECOND = 1_000_000_000
STEP = 1000  # ns
CHANGE = -1  # to wait for: the next revision, or that the clients are done

LEASE_NOT_FOUND = "etcdserver: requested lease not found"
LEASE_EXISTS = "etcdserver: lease already exists"
KEY_NOT_FOUND = "etcdserver: key not found"
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
FUTURE = "etcdserver: mvcc: required revision is a future revision"


def message(**fields: Any) -> Message:
    return {name: value for name, value in fields.items() if value}


def within(key: str, start: str, end: str) -> bool:
    return key == start if not end else key >= start and (end == ALL or key < end)


class Refused(Exception):
    """A definite error."""


class Etcd:
    """The store: one request at a time. `events`: (revision, its events), each with the pair before."""

    def __init__(self) -> None:
        self.revision = 1
        self.compacted = 0
        self.past: dict[str, list[tuple[int, Message | None]]] = {}
        self.leases: dict[int, set[str]] = {}
        self.events: list[tuple[int, list[tuple[Message, Message | None]]]] = []
        self._chosen = iter(range(1 << 20, 1 << 62))  # never twice; a `count` cannot be copied
        self._changes: list[tuple[Message, Message | None]] = []

    def get(self, key: str, revision: int) -> Message | None:
        versions = self.past.get(key, [])
        place = bisect_right(versions, revision, key=lambda version: version[0])
        return versions[place - 1][1] if place else None

    def held(self, start: str, end: str, revision: int) -> list[Message]:
        keys = sorted(key for key in self.past if within(key, start, end))
        return [kv for key in keys if (kv := self.get(key, revision)) is not None]

    # ---- requests ----

    def do(self, rpc: str, request: Message, seen: int | None = None) -> Message:
        """The answer. seen: the revision of the member that is asked, where its own past will do."""
        before = self.revision
        do = getattr(self, f"_{rpc.partition('/')[2].lower()}")
        leases = {number: set(keys) for number, keys in self.leases.items()} if rpc == "KV/Txn" else {}
        try:
            answer: Message = do(request, before if seen is None else seen)
        except Refused:
            for event, _ in self._changes:  # of a txn that was refused half way
                self.past[event["kv"]["key"]].pop()
                self.leases = leases
            self._changes = []
            raise
        if self._changes:
            self.revision += 1
            self.events.append((self.revision, self._changes))
            self._changes = []
        at = seen if seen is not None and self.revision == before else self.revision
        return {"header": {"revision": at}, **answer}

    def _range(self, request: Message, seen: int) -> Message:
        get = request.get
        at = get("revision", 0) or seen
        self._check_revision(request, seen)
        there = self.held(request["key"], get("range_end", ""), at)
        total = len(there)
        if get("count_only"):
            return message(count=total)
        for name in ("mod_revision", "create_revision"):
            least, most = get(f"min_{name}", 0), get(f"max_{name}", 0)
            there = [kv for kv in there if kv[name] >= least and (not most or kv[name] <= most)]
        field = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "VALUE": "value"}
        target, order = get("sort_target", "KEY"), get("sort_order", "NONE")
        if target != "KEY" or order == "DESCEND":
            there.sort(key=lambda kv: kv.get(field.get(target, "key"), ""), reverse=order == "DESCEND")
        limit = get("limit", 0)
        more = 0 < limit < len(there)
        there = there[:limit] if more else there
        if get("keys_only"):
            there = [{name: value for name, value in kv.items() if name != "value"} for kv in there]
        return message(kvs=there, more=more, count=total)

    def _check_revision(self, request: Message, seen: int) -> None:
        revision = request.get("revision", 0)
        if revision > seen:
            raise Refused(FUTURE)
        if 0 < revision < self.compacted:
            raise Refused(COMPACTED)

    def _set(self, key: str, kv: Message | None) -> Message | None:
        """The pair before. What the same request sets again replaces it."""
        revision = self.revision + 1
        before = self.get(key, revision)
        if before is not None and before.get("lease"):
            self.leases[before["lease"]].discard(key)
        if kv is not None and kv.get("lease"):
            self.leases[kv["lease"]].add(key)
        self.past.setdefault(key, []).append((revision, kv))
        gone = {"type": "DELETE", "kv": {"key": key, "mod_revision": revision}}
        event = gone if kv is None else {"kv": kv}
        self._changes.append((event, before))
        return before

    def _put(self, request: Message, _seen: int) -> Message:
        key, lease = request["key"], request.get("lease", 0)
        before = self.get(key, self.revision + 1)
        kept = {"value": "ignore_value", "lease": "ignore_lease"}
        if before is None and any(map(request.get, kept.values())):
            raise Refused(KEY_NOT_FOUND)
        if lease and lease not in self.leases:
            raise Refused(LEASE_NOT_FOUND)
        given = {name: (before or {}) if request.get(flag) else request for name, flag in kept.items()}
        kv = message(
            key=key,
            create_revision=self.revision + 1 if before is None else before["create_revision"],
            mod_revision=self.revision + 1,
            version=1 if before is None else before["version"] + 1,
            **{name: source.get(name) for name, source in given.items()},
        )
        self._set(key, kv)
        return message(prev_kv=before if request.get("prev_kv") else None)

    def _deleterange(self, request: Message, _seen: int) -> Message:
        gone = self.held(request["key"], request.get("range_end", ""), self.revision + 1)
        for kv in gone:
            self._set(kv["key"], None)
        return message(deleted=len(gone), prev_kvs=gone if request.get("prev_kv") else None)

    def _txn(self, request: Message, seen: int) -> Message:
        succeeded = all(map(self._holds, request.get("compare", ())))
        answers = []
        for each in request.get("success" if succeeded else "failure", ()):
            ((name, inner),) = each.items()
            kind = name.removeprefix("request_")
            do = getattr(self, f"_{kind.replace('_', '')}")
            answers.append({f"response_{kind}": do(inner, seen + bool(self._changes))})
        return message(succeeded=succeeded, responses=answers)

    def _holds(self, compare: Message) -> bool:
        target = compare.get("target", "VERSION")
        name = {"CREATE": "create_revision", "MOD": "mod_revision"}.get(target, target.lower())
        zero: Any = "" if target == "VALUE" else 0
        there = self.held(compare["key"], compare.get("range_end", ""), self.revision)
        if not there and target == "VALUE":
            return False
        wanted = compare.get(name, zero)
        related = {
            "EQUAL": lambda got: got == wanted,
            "NOT_EQUAL": lambda got: got != wanted,
            "GREATER": lambda got: got > wanted,
            "LESS": lambda got: got < wanted,
        }[compare.get("result", "EQUAL")]
        return all(related(kv.get(name, zero)) for kv in there or [{}])

    def _compact(self, request: Message, seen: int) -> Message:
        revision = request.get("revision", 0)
        if revision > self.revision:
            raise Refused(FUTURE)
        if revision <= self.compacted:
            raise Refused(COMPACTED)
        self.compacted = revision
        return {}

    def _leasegrant(self, request: Message, _seen: int) -> Message:
        number = request.get("ID") or next(self._chosen)
        if number in self.leases:
            raise Refused(LEASE_EXISTS)
        self.leases[number] = set()
        return {"ID": number, "TTL": request["TTL"]}

    def _leaserevoke(self, request: Message, _seen: int) -> Message:
        if request["ID"] not in self.leases:
            raise Refused(LEASE_NOT_FOUND)
        for key in sorted(self.leases[request["ID"]]):
            self._set(key, None)
        del self.leases[request["ID"]]
        return {}


RECIPES = ("Lock/Unlock", "Election/Leader", "Election/Resign", "Election/Proclaim")
READS = ("KV/Range", "Lease/LeaseTimeToLive", "Election/Leader")


class Simulation:
    """`lines` are the history, in the order in which things were written down.

    unknown: the share of writes whose answer is lost; they take effect soon, late or never. slow: the most
    steps that anything takes; step: ns.
    """

    def __init__(
        self, seed: object, members: int = 3, unknown: float = 0.0, slow: int = 40, step: int = STEP
    ) -> None:
        self.rng = random.Random(f"{seed}:simulated")
        self.etcd = Etcd()
        self.now = 0
        self.lines: list[Message] = []
        self.members = [f"m{number + 1}" for number in range(members)]
        self.unknown = unknown
        self.slow = slow
        self.step = step
        self.repeats = False  # are values written again?
        self.over = False  # clients are done: watchers tell the rest, and end
        self.ids, self.streams = count(), count(1)
        self._lag = {member: self.rng.choice([0, 0, 3, 30]) * step for member in self.members}
        self._times: list[tuple[int, int]] = [(0, 1)]  # (ns, revision) after each change
        self._waiting: list[tuple[int, int, Process]] = []
        self._ends: dict[int, tuple[int, int]] = {}  # lease: (its TTL in s, ns at which it runs out)
        self._order = count()

    # ---- time ----

    def start(self, process: Process, after: int = 0) -> None:
        heapq.heappush(self._waiting, (self.now + after, next(self._order), process))

    def run(self) -> None:
        """Until every process is over."""
        idle: list[Process] = []
        while self._waiting:
            self.now, _, process = heapq.heappop(self._waiting)
            before = self.etcd.revision, self.over
            pause = next(process, None)
            if pause == CHANGE:
                idle.append(process)
            elif pause is not None:
                self.start(process, pause)
            while idle and before != (self.etcd.revision, self.over):
                self.start(idle.pop())
        assert not idle

    def pause(self) -> int:
        return self.rng.randint(0, self.slow) * self.step

    def value(self, new: str) -> str:
        return self.rng.choice("xy") if self.repeats else new

    def left_behind(self, lease: int, key: str) -> None:
        """By somebody before the recording began: a key whose lease has some seconds."""
        self.do("Lease/LeaseGrant", {"ID": lease, "TTL": self.rng.randint(2, 9)})
        self.do("KV/Put", {"key": key, "value": self.value("old"), "lease": lease})

    def seen(self, member: str) -> int:
        """The revision that a member has come to."""
        place = bisect_right(self._times, (self.now - self._lag[member], 1 << 60))
        return max(self._times[place - 1][1] if place else 1, self.etcd.compacted)

    # ---- calls ----

    def write(self, line: Message) -> None:
        self.lines.append({"id": next(self.ids), **line})

    def do(self, rpc: str, request: Message, seen: int | None = None) -> Message:
        if rpc == "Lease/LeaseTimeToLive":
            return self._time_to_live(request)
        if rpc in RECIPES:
            return self._recipe(rpc, request)
        answer = self.etcd.do(rpc, request, seen)
        if rpc == "Lease/LeaseGrant":
            self._ends[answer["ID"]] = answer["TTL"], self.now + answer["TTL"] * SECOND
            self.start(self._expire(answer["ID"]))
        if self.etcd.revision != self._times[-1][1]:
            self._times.append((self.now, self.etcd.revision))
        return answer

    def call(self, client: object, rpc: str, request: Message, member: str | None = None) -> Process:
        """A call of a client, which gets the answer: None where it is lost or an error."""
        member = member or self.rng.choice(self.members)
        line = {"client": client, "member": member, "rpc": rpc, "request": request, "call_ns": self.now}
        lost = rpc not in READS and self.rng.random() < self.unknown
        answer = None
        if lost:
            late = self.rng.choice([0, 1, 1, 20, None])
            if late is not None:
                self.start(self.carry_out(rpc, request), late * self.pause())
        yield self.pause()
        if not lost:
            try:
                answer = self.do(rpc, request, self.seen(member) if request.get("serializable") else None)
                line |= {"outcome": "ok", "response": answer}
            except Refused as error:
                line |= {"outcome": "failed", "error": {"code": "FAILED_PRECONDITION", "message": str(error)}}
        else:
            line |= {"outcome": "unknown", "error": {"code": "UNAVAILABLE", "message": "no answer"}}
        yield self.pause()
        self.write(line | {"return_ns": self.now})
        return answer

    # ---- leases ----

    def _time_to_live(self, request: Message) -> Message:
        number = request["ID"]
        if number not in self.etcd.leases:
            return {"header": {"revision": self.etcd.revision}, "ID": number, "TTL": -1}
        granted, end = self._ends[number]
        keys = sorted(self.etcd.leases[number]) if request.get("keys") else None
        told = message(ID=number, TTL=int((end - self.now) / SECOND), grantedTTL=granted, keys=keys)
        return {"header": {"revision": self.etcd.revision}, **told}

    def _expire(self, number: int) -> Process:
        """The leader looks twice a second, and has other things to do."""
        while number in self.etcd.leases:
            left = self._ends[number][1] - self.now
            if left <= 0:
                self.do("Lease/LeaseRevoke", {"ID": number})
                return
            yield left + self.rng.randint(0, SECOND)

    def renew(self, client: object, number: int) -> Process:
        """One keep-alive, on a stream of its own. The answer tells the TTL, or nothing for a lease that is
        gone."""
        about = {"stream": next(self.streams), "client": client, "member": self.rng.choice(self.members)}
        about["rpc"] = "Lease/LeaseKeepAlive"
        self.write({**about, "at_ns": self.now, "request": {"ID": number}})
        yield self.pause()
        while number in self.etcd.leases and self._ends[number][1] <= self.now:
            yield SECOND // 100  # one that has run out is answered when it is revoked
        lives = number in self.etcd.leases
        lost = self.rng.random() < self.unknown
        if lives and not (lost and self.rng.random() < 0.5):
            ttl = self._ends[number][0]
            self._ends[number] = ttl, self.now + ttl * SECOND
        answer = {"header": {"revision": self.etcd.revision}, "ID": number}
        answer |= message(TTL=self._ends[number][0] if lives else 0)
        yield self.pause()
        if lost:
            self.write({**about, "at_ns": self.now, "ended": {"code": "UNAVAILABLE", "message": "cut"}})
            return None
        self.write({**about, "at_ns": self.now, "response": answer})
        self.write({**about, "at_ns": self.now, "closed": True})
        return answer

    # ---- locks and elections, as the lock and election services make them of keys ----

    def _recipe(self, rpc: str, request: Message) -> Message:
        if rpc == "Lock/Unlock":
            return {"header": self.do("KV/DeleteRange", {"key": request["key"]})["header"]}
        if rpc == "Election/Leader":
            leader = next(iter(self.queue(request["name"])), None)
            if leader is None:
                raise Refused("election: no leader")
            return {"header": {"revision": self.etcd.revision}, "kv": leader}
        key, token = request["leader"]["key"], request["leader"]["rev"]
        self._session(request["leader"]["lease"])
        there = (self.etcd.get(key, self.etcd.revision) or {}).get("create_revision") == token
        if rpc == "Election/Resign":  # of one that leads no more it is no error
            gone = (
                self.do("KV/DeleteRange", {"key": key})
                if there
                else {"header": {"revision": self.etcd.revision}}
            )
            return {"header": gone["header"]}
        if not there:
            raise Refused("election: not leader")
        return {
            "header": self.do("KV/Put", {"key": key, "value": request["value"], "ignore_lease": True})[
                "header"
            ]
        }

    def _session(self, lease: int) -> None:
        """The services begin with a session, which may renew its lease."""
        if lease in self.etcd.leases and self._ends[lease][1] > self.now and self.rng.random() < 0.5:
            self._ends[lease] = self._ends[lease][0], self.now + self._ends[lease][0] * SECOND

    def queue(self, name: str) -> list[Message]:
        """The keys of all who hold or wait, the holder first."""
        kvs = self.etcd.held(f"{name}/", f"{name}0", self.etcd.revision)
        return sorted(kvs, key=lambda kv: kv["create_revision"])

    def acquire(self, client: object, name: str, lease: int, value: str | None = None) -> Process:
        """Lock, or with a value campaign. The revision at which its key was made; None for an error: the
        lease ended while it waited, or the answer was lost."""
        member, key = self.rng.choice(self.members), f"{name}/{lease:x}"
        request = message(name=name, lease=lease, value=value)
        rpc = "Lock/Lock" if value is None else "Election/Campaign"
        line = {"client": client, "member": member, "rpc": rpc, "request": request, "call_ns": self.now}
        yield self.pause()
        self._session(lease)
        error, token, answer = None, 0, {}
        if lease in self.etcd.leases:
            if self.etcd.get(key, self.etcd.revision) is None:
                self.do("KV/Put", message(key=key, value=value, lease=lease))
            mine = self.etcd.get(key, self.etcd.revision) or {}
            if value is not None and mine["value"] != value:
                self.do("KV/Put", message(key=key, value=value, lease=lease))
            token, header = mine["create_revision"], {"revision": self.etcd.revision}
            while (first := self.queue(name)) and first[0]["create_revision"] < token:
                yield CHANGE
                yield self.rng.randint(0, 10) * self.step
            mine = self.etcd.get(key, self.etcd.revision) or {}
            if value is None and mine.get("create_revision") != token:
                error = "mutex: session is expired"  # a campaign does not look
            if value is None:
                answer = {"header": {"revision": self.etcd.revision}, "key": key}
            else:
                answer = {
                    "header": header,
                    "leader": {"name": name, "key": key, "rev": token, "lease": lease},
                }
        else:
            error = LEASE_NOT_FOUND
        yield self.pause()
        line |= {"return_ns": self.now}
        if self.rng.random() < self.unknown:
            self.write(
                line | {"outcome": "unknown", "error": {"code": "UNAVAILABLE", "message": "no answer"}}
            )
            return None
        if error is not None:
            outcome = "unknown" if token else "failed"  # a call that has put its key has had an effect
            self.write(line | {"outcome": outcome, "error": {"code": "UNKNOWN", "message": error}})
            return None
        self.write(line | {"outcome": "ok", "response": answer})
        return token

    def observe(self, client: object, name: str) -> Process:
        """To the end: the leader of the moment, its later values, and then the leader of that moment."""
        about = {"stream": next(self.streams), "client": client, "member": self.rng.choice(self.members)}
        about["rpc"] = "Election/Observe"
        self.write({**about, "at_ns": self.now, "request": {"name": name}})
        shown = None
        while not self.over:
            yield self.pause()
            news = []
            for revision, kv in self.etcd.past[shown["key"]] if shown else ():
                if shown and revision > shown["mod_revision"]:
                    shown = kv
                    news += filter(None, [kv])
            if shown is None and (shown := next(iter(self.queue(name)), None)):
                news.append(shown)
            for kv in news:
                answer = {"header": {"revision": self.etcd.revision}, "kv": kv}
                self.write({**about, "at_ns": self.now, "response": answer})
            if not self.over:
                yield CHANGE
        self.write({**about, "at_ns": self.now, "closed": True})

    def carry_out(self, rpc: str, request: Message) -> Process:
        yield 0
        try:
            self.do(rpc, request)
        except Refused:
            pass

    # ---- watches ----

    def watch(self, client: object, member: str, request: Message, cuts: float = 0.05) -> Process:
        """To the end, as clients do: after a cut it goes on behind the last revision that it was told of,
        after a compaction at the oldest that is left."""
        start = request.get("start_revision", 0)
        while True:
            about = {"stream": next(self.streams), "client": client, "member": member, "rpc": "Watch/Watch"}

            def told(kind: str, value: Any, about: Message = about) -> None:
                self.write({**about, "at_ns": self.now, kind: value})

            told("request", {"create_request": {**request, **message(start_revision=start)}})
            yield self.pause()
            here = self.seen(member)
            told("response", {"header": {"revision": here}, "created": True})
            start = start or here + 1
            alive = True
            while alive:
                yield self.pause()
                last, finished, compacted = self.seen(member), self.over, self.etcd.compacted
                if start < compacted:
                    ended = message(canceled=True, compact_revision=compacted, cancel_reason=COMPACTED)
                    told("response", {"header": {"revision": last}, **ended})
                    told("closed", True)
                    start = compacted
                    break
                for answer in self._answers(request, start, last):
                    told("response", answer)
                    if not answer.get("fragment"):
                        start = answer["events"][-1]["kv"]["mod_revision"] + 1
                    yield self.rng.choice([0, self.step])
                    if self.rng.random() < cuts:
                        alive = False
                        break
                else:
                    start = max(start, last + 1)
                    if finished and last == self.etcd.revision:
                        told("closed", True)
                        return
                    if request.get("progress_notify") and self.rng.random() < 0.2 and last + 1 >= start:
                        told("response", {"header": {"revision": last}})
                    alive = self.rng.random() >= cuts
                    if last == self.etcd.revision and not self.over and self.rng.random() < 0.5:
                        yield CHANGE
            else:
                told("ended", {"code": "UNAVAILABLE", "message": "cut"})
                yield self.pause()

    def _answers(self, request: Message, start: int, last: int) -> Iterator[Message]:
        """The events from `start` to `last`, some revisions in one answer; now and then in fragments. The
        pair before is there unless it was compacted."""
        asked, compacted = request.get("prev_kv"), self.etcd.compacted
        wanted = [
            (revision, {**event, "prev_kv": before} if asked and before and revision > compacted else event)
            for revision, events in self.etcd.events[max(0, start - 2) :]
            for event, before in events
            if start <= revision <= last
            and within(event["kv"]["key"], request["key"], request.get("range_end", ""))
            and ("NODELETE" if "type" in event else "NOPUT") not in request.get("filters", ())
        ]
        batch: list[Message] = []
        for _, group in groupby(wanted, key=lambda each: each[0]):
            events = [event for _, event in group]
            if batch and self.rng.random() < 0.4:
                yield self._answer(batch, last)
                batch = []
            if len(events) > 1 and request.get("fragment") and self.rng.random() < 0.5:
                yield self._answer([*batch, events[0]], last) | {"fragment": True}
                batch, events = [], events[1:]
            batch += events
        if batch:
            yield self._answer(batch, last)

    def _answer(self, events: list[Message], last: int) -> Message:
        return {"header": {"revision": last}, "events": events}
