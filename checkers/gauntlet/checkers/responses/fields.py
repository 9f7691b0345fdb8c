"""Checks that the fields of responses agree with their request, with each other and with other responses.

A store may leave out what it does not have: kine's headers carry a revision and nothing else.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from operator import attrgetter
from typing import Any

from gauntlet.checkers.codes import Code
from gauntlet.checkers.decoding.messages import kv_of
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.watches import Delivery, order
from gauntlet.checkers.explain.story import describe
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.model.compare import agrees
from gauntlet.checkers.responses.conditions import Conditions, Wrong
from gauntlet.checkers.responses.raft import indexes, judge_terms, roles
from gauntlet.checkers.run import CARRIED
from gauntlet.checkers.timeline.known import Known, known_store
from gauntlet.checkers.timeline.presence import NEVER
from gauntlet.checkers.watch.single_watcher import report, told
from porcupine.history import Operation


def judge_fields(conditions: Conditions, tally: Tally) -> None:
    run = conditions.run
    tally.saw("fields", len(run.headers))
    judge_terms(conditions, tally)
    for rule in (_headers, _echoes, _leader_keys, roles, indexes, _members):
        for code, operation, what in rule(conditions):
            who = operation.tags.get("member") or "a member"
            brief = f"the response of {who} has {what}"
            text = f"{describe(operation)}: {brief}."
            tally.fail(Finding.of("fields", code, text, operation, brief=brief), operation)
    for watcher in run.watches:
        asked = bool(watcher.request.key)  # the reader makes a watcher without a key for an unknown ID
        confirmations = [each for each in watcher.deliveries if each.kind == "created"]
        for delivery in confirmations[1:] if asked else confirmations:
            text = f"{watcher} got a confirmation {told(delivery)} that no request had asked for."
            report(tally, "fields", Code.RESPONSE_CONTRADICTS_REQUEST, text, watcher, (delivery, None))
        for delivery in watcher.deliveries:
            for code, what in _events(delivery, known_store(run)) if delivery.events else ():
                text = f"{watcher} was sent {what} {told(delivery)}."
                report(tally, "fields", code, text, watcher, (delivery, None))


def _headers(conditions: Conditions) -> Wrong:
    """Yields a violation for each unary KV or lease response that lacks a header field that the same member
    fills in other such responses.
    """
    run = conditions.run
    headers = {each.id: each for each in run.headers}
    unary = [
        each
        for each in run.history
        if each.is_ok and not isinstance(each.call, (c.Other, c.KeepAlive))
        if not isinstance(each.response, c.Refused) and each.tags.keys().isdisjoint(("pieces", CARRIED))
    ]
    given = [headers[each.id] for each in unary if each.id in headers]
    with_term = {each.member_id: each.back for each in reversed(run.headers) if each.raft_term}

    def starting(operation: Operation) -> bool:
        """Returns whether the member may have just started, so that its header may lack a term. etcd reports
        the term of the last entry applied since the member started.
        """
        call, back = operation.call_time_ns, operation.return_time_ns or NEVER
        member = getattr(headers.get(operation.id), "member_id", 0)
        new = with_term.get(member, NEVER) > call and conditions.environment.windows(Effect).touches(0, back)
        return new or conditions.restarted(member, call, back)

    for name in ("cluster_id", "member_id", "raft_term", "revision"):
        filling = {each.member for each in given if each.cluster_id and getattr(each, name)}
        for each in unary:
            if getattr(headers.get(each.id), name, 0) or each.tags.get("member") not in filling:
                continue
            if name != "raft_term" or c.effective(c.answer_of(each)) or not starting(each):
                yield Code.INCOMPLETE_HEADER, each, f"no {name} in its header"


def _echoes(conditions: Conditions) -> Wrong:
    for operation in conditions.run.history:
        call: Any = operation.call
        answer: Any = operation.response
        if isinstance(answer, c.TxnAnswer) and answer.revision:
            before = answer.revision - c.effective(answer)
            for each in _inner(answer):
                before = answer.revision if c.effective(each) else before
                if each.revision and each.revision not in (before, answer.revision):
                    what = f"revision {each.revision} inside a txn of revision {answer.revision}"
                    yield Code.TXN_WRONG_INNER_REVISION, operation, what
        elif operation.is_ok:
            for name, got, due in _repeated(call, answer):
                if got != due:
                    yield Code.RESPONSE_CONTRADICTS_REQUEST, operation, f"{name} {got!r}, not {due!r}"


def _inner(answer: c.TxnAnswer) -> Iterator[c.Answer]:
    for each in answer.answers or ():
        yield from _inner(each) if isinstance(each, c.TxnAnswer) else (each,)


def _repeated(call: Any, answer: Any) -> Iterator[tuple[str, object, object]]:
    """Yields (field name, actual value, expected value) for the response fields that the request determines,
    such as a lease ID.
    """
    if isinstance(answer, c.GrantAnswer):
        yield "ID", answer.id, call.id or answer.id
        yield "TTL", answer.ttl or 0, max(call.ttl, answer.ttl or 0)
    elif isinstance(answer, (c.KeepAliveAnswer, c.TimeToLiveAnswer)):
        yield "ID", answer.id, call.id
        if isinstance(answer, c.TimeToLiveAnswer) and not call.keys:
            yield "keys", answer.keys or (), ()
    elif isinstance(call, c.Other) and call.rpc == "Maintenance/HashKV":
        asked, compacted = call.request.get("revision", 0), answer.get("compact_revision", 0)
        if asked > 0:  # releases before 3.6 have no hash_revision
            yield "hash_revision", answer.get("hash_revision", asked), asked
            yield "compact_revision", compacted, min(compacted, asked)
    elif isinstance(call, c.Other) and call.rpc == "Cluster/MemberAdd" and "member" in answer:
        yield "isLearner", bool(answer["member"].get("isLearner")), bool(call.request.get("isLearner"))
        urls = len(answer["member"].get("peerURLs", ()))  # the server may normalise them
        yield "a count of peer URLs of", urls, min(urls, len(call.request.get("peerURLs", ())))
    elif isinstance(call, c.Other) and call.rpc in ("Lock/Lock", "Election/Campaign"):
        name, lease = c.data(call.request.get("name", "")), call.request.get("lease")
        owner = answer.get("leader", answer)
        if lease:
            yield "key", c.data(owner.get("key", "")), b"%s/%x" % (name, lease)
        if lease and call.rpc == "Election/Campaign":
            yield "name", c.data(owner.get("name", "")), name
            yield "lease", owner.get("lease", 0), lease


def _leader_keys(conditions: Conditions) -> Wrong:
    """Yields a violation for each election response whose leader key does not match the store's contents.
    This must hold whatever other clients do to those keys.
    """
    run = conditions.run
    for operation, _, answer in run.answered("Election/Campaign"):
        leader, known = answer.get("leader", {}), known_store(run)
        key, created = c.data(leader.get("key", "")), leader.get("rev", 0)
        wrong = not 0 < created <= answer.get("header", {}).get("revision", created)
        if not wrong and known.tells(created, key):
            wrong = getattr(known.store.get(key, created), "create_revision", 0) not in (created, None)
        if wrong:
            yield Code.GRANTED_WITHOUT_KEY, operation, f"rev {created}, at which {key!r} was not created"
    for rpc in ("Election/Leader", "Election/Observe"):
        for operation, request, answer in run.answered(rpc):
            kv, known = kv_of(answer.get("kv", {})), known_store(run)
            if not kv.key.startswith(c.data(request.get("name", "")) + b"/"):
                yield Code.WRONG_LEADER, operation, f"the key {kv.key!r}, which is not of this election"
            elif (kv.mod_revision or 0) > (answer.get("header", {}).get("revision") or NEVER):
                yield Code.WRONG_LEADER_VALUE, operation, f"mod_revision {kv.mod_revision}, past its header"
            elif known.tells(revision := kv.mod_revision or 0, kv.key):
                due = known.store.get(kv.key, revision)
                if due is None or not agrees(kv, due):
                    yield (
                        Code.WRONG_LEADER_VALUE,
                        operation,
                        f"{kv.key!r} as it was not at revision {revision}",
                    )


def _members(conditions: Conditions) -> Wrong:
    """Yields a violation where a member's name or client URLs differ between member lists without a restart
    in between. A member publishes both when it starts.
    """
    run = conditions.run
    restarts = environment(run).windows({Effect.RESTART})
    last: dict[tuple[int, str], tuple[Any, int]] = {}
    for operation, member in conditions.listed if run.private else ():
        number = member.get("ID", 0)
        for name in ("name", "clientURLs"):
            if not (number and member.get(name)):
                continue
            value = member[name] if name == "name" else sorted(member[name])
            before, since = last.get((number, name), (value, 0))
            last[number, name] = value, operation.call_time_ns
            if before != value and not restarts.touches(since, operation.return_time_ns or NEVER):
                yield Code.MEMBER_CHANGED_BY_ITSELF, operation, f"{name} {value} for {number:x}, not {before}"


def _events(delivery: Delivery, known: Known) -> Iterator[tuple[Code, str]]:
    if 0 < delivery.revision < delivery.events[-1].mod_revision:
        yield Code.EVENT_AHEAD_OF_HEADER, f"{delivery.events[-1]} under header revision {delivery.revision}"
    for event in delivery.unusual:
        kv = kv_of(event.get("kv", {}))
        before = (kv.mod_revision or 0) - 1
        if "prev_kv" in event and (other := kv_of(event["prev_kv"]).key) != kv.key:
            yield Code.WRONG_PREV_KV, f"an event of {kv.key!r} with a previous value of {other!r}"
        elif known.tells(before) and (gone := known.store.get(kv.key, before)):
            # etcd sends only the key and the revision of a delete; kine repeats what was deleted.
            for name in ("value", "create_revision", "version", "lease"):
                if (got := getattr(kv, name)) and got != getattr(gone, name):
                    yield Code.WRONG_EVENT, f"a delete of {kv.key!r} with the {name} {got!r}"
    if len(delivery.events) < 2 or not known.watched:
        return
    for revision, events in groupby(delivery.events, attrgetter("mod_revision")):
        keys = [order(each.key) for each in events]
        sent = set(keys)
        due = [each.key for each in known.store.changes.get(revision, ()) if each.key in sent]
        if keys != due and sorted(keys) == sorted(due) and revision in known.inference.told:
            yield Code.EVENTS_OUT_OF_ORDER, f"the changes of revision {revision} in another order than others"
