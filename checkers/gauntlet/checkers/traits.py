"""Ways in which a store may differ from etcd. Each relaxes the checks of one field or call, and no other.

A trait is applied to the history: what the store leaves open becomes a field that was not recorded, which
agrees with anything.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterator
from dataclasses import replace
from enum import StrEnum
from typing import Any, Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.etcd.watches import Event, KeyValue, order
from gauntlet.checkers.run import Run
from porcupine.history import Operation, Outcome


class Trait(StrEnum):
    NO_KEY_VERSIONS = "no-key-versions"
    PREVIOUS_VALUES_ALWAYS = "previous-values-always"
    LEASES_ARE_TTLS = "leases-are-ttls"
    LATE_COMPACTION = "late-compaction"
    INEXACT_CONFLICTS = "inexact-conflicts"
    SKIPPED_REVISIONS = "skipped-revisions"
    BARE_KEY_LISTS = "bare-key-lists"


MEANINGS: Final = {
    Trait.NO_KEY_VERSIONS: "the field `version` of a pair may be anything",
    Trait.PREVIOUS_VALUES_ALWAYS: "an event may have its previous value unasked, which must then be right",
    Trait.LEASES_ARE_TTLS: "a key expires by the TTL of its last write; leases may share an ID, and a"
    " previous value may name any",
    Trait.LATE_COMPACTION: "a compaction may keep older revisions, which must then be served correctly",
    Trait.INEXACT_CONFLICTS: "a txn that fails may compare and read at any two revisions during the call",
    Trait.SKIPPED_REVISIONS: "revisions rise, and may skip numbers",
    Trait.BARE_KEY_LISTS: "in a `keys_only` list, the other fields of a pair may be anything",
}
BESIDE_THE_KEY: Final = c.KV._fields[1:]
_LONGEST_TTL: Final = 7200  # seconds; the events of Kubernetes last about an hour
_OWN_LEASES: Final = 1 << 61  # where the IDs of one lease for each write begin


def apply_traits(run: Run, traits: Collection[str]) -> None:
    run.traits = traits
    if Trait.LEASES_ARE_TTLS in traits:
        _a_lease_for_each_write(run)
    if Trait.LATE_COMPACTION in traits:
        run.others_compact = True
        run.history = [
            replace(each, outcome=Outcome.UNKNOWN, response=None)
            if isinstance(each.response, c.CompactAnswer)
            else each
            for each in run.history
        ]
    if Trait.NO_KEY_VERSIONS in traits:
        _change_pairs(run, lambda _key, _value, _lease: {"version": None})
    if Trait.BARE_KEY_LISTS in traits:
        run.history = [
            replace(operation, response=without_fields(operation.response, BESIDE_THE_KEY))
            if isinstance(operation.call, c.Range) and operation.call.keys_only
            else operation
            for operation in run.history
        ]
    for watcher in run.watches if Trait.PREVIOUS_VALUES_ALWAYS in traits else ():
        watcher.may_have_previous = True


def without_fields(response: Any, names: Collection[str]) -> Any:
    """Returns the response with the named fields of all its key-value pairs set to None (not recorded)."""
    return _with_pairs(response, lambda _key, _value, _lease: dict.fromkeys(names))


def _with_pairs(value: Any, fields: Any) -> Any:
    """Returns a copy of a request or response in which each key-value pair and each put has its fields
    replaced by `fields(key, value, lease)`.
    """
    if isinstance(value, (c.KV, c.Put)):
        changed = fields(value.key, value.value, value.lease)
        return value._replace(**{name: changed[name] for name in changed if name in value._fields})
    if not isinstance(value, tuple) or isinstance(value, c.Other):
        return value
    parts = (_with_pairs(each, fields) for each in value)
    return value._make(parts) if hasattr(value, "_make") else tuple(parts)


def _change_pairs(run: Run, fields: Any) -> None:
    def changed(key: str, pair: Any) -> Any:
        if pair is None or pair.value is None:
            return pair
        assert isinstance(pair, (Event, KeyValue))
        return pair._replace(**fields(order(key), order(pair.value or ""), pair.lease))

    run.history = [
        replace(each, call=_with_pairs(each.call, fields), response=_with_pairs(each.response, fields))
        for each in run.history
    ]
    for delivery in (each for watcher in run.watches for each in watcher.deliveries):
        delivery.prev = [
            changed(event.key, kv) for event, kv in zip(delivery.events, delivery.prev, strict=True)
        ]
        delivery.events = [changed(event.key, event) for event in delivery.events]
        delivery.unusual = ()  # a delete that repeats its pair: those fields may have changed


def _a_lease_for_each_write(run: Run) -> None:
    """Rewrites the history of a store that returns one lease ID for several grants, so that it can be
    checked.

    Each write with such an ID gets a lease of its own, granted at some moment between the real grant and the
    end of the write. A key-value pair that is returned with another lease than its write's is still wrong
    afterwards.
    """
    ids = Counter(each.response.id for each in run.history if isinstance(each.response, c.GrantAnswer))
    shared = {lease for lease, times in ids.items() if times > 1}
    if run.continued:  # an ID that is a TTL may be shared with the grants of earlier epochs
        shared.update(range(1, _LONGEST_TTL + 1))
    written = {(put.key, put.value) for operation in run.history for put in puts(operation.call)}
    own: dict[tuple[bytes, bytes | None, int | None], int] = {}
    granted: dict[tuple[Hashable, int], Operation] = {}  # the last, by client and ID
    history: list[Operation] = []
    for operation in run.history:
        if isinstance(operation.response, c.GrantAnswer) and operation.response.id in shared:
            granted[operation.client, operation.response.id] = operation
            continue
        history.append(operation)
        for put in (each for each in puts(operation.call) if each.lease in shared):
            lease = own.setdefault((put.key, put.value, put.lease), _OWN_LEASES + len(own))
            history += _regranted(granted.pop((operation.client, put.lease), None), lease, operation)
    run.history = sorted(history, key=lambda each: each.call_time_ns)

    def fields(key: bytes, value: bytes | None, lease: int | None) -> dict[str, int | None]:
        """Returns `{"lease": ID}` for a key-value pair, with a lease ID that several grants share replaced.

        The replacement is the unique ID made up for the write of that pair. It is None (unknown) for a pair
        with a shared lease and no value, as in a keys-only list, because such a pair does not identify its
        write.
        """
        if run.continued and value and lease in shared and (key, value) not in written:
            own.setdefault((key, value, lease), _OWN_LEASES + len(own))
        return {"lease": own.get((key, value, lease), None if lease in shared and not value else lease)}

    _change_pairs(run, fields)
    for delivery in (each for watcher in run.watches for each in watcher.deliveries):
        delivery.prev = [kv and kv._replace(lease=None) for kv in delivery.prev]


def _regranted(grant: Operation | None, lease: int, write: Operation) -> Iterator[Operation]:
    if grant is not None and isinstance(grant.response, c.GrantAnswer):
        response = grant.response._replace(id=lease)
        yield replace(grant, response=response, return_time_ns=write.return_time_ns or write.call_time_ns)
