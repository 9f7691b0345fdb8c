"""Formats etcd's calls and responses as short text for reports."""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.checkers.etcd.calls import (
    FROM_KEY,
    KV,
    Call,
    Compact,
    Compare,
    Delete,
    DeleteAnswer,
    Expire,
    Grant,
    GrantAnswer,
    KeepAlive,
    KeepAliveAnswer,
    Leases,
    LeasesAnswer,
    Put,
    PutAnswer,
    Range,
    RangeAnswer,
    Refused,
    Revoke,
    TimeToLive,
    TimeToLiveAnswer,
    Txn,
    TxnAnswer,
    call_of,
)
from gauntlet.checkers.etcd.requests import NO_REQUEST
from porcupine.history import Operation

# Labels of findings for which `headline` has a sentence.

SHOWN = 3  # pairs of a range, operations of a txn
LONG = 60  # characters of a key or value


def text(value: bytes | None) -> str:
    if value is None:
        return "?"
    try:
        words = value.decode()
    except UnicodeDecodeError:
        words = value.hex()
    if not words.isprintable():  # a terminal would swallow it, and an editor take the report for binary
        words = repr(words)[1:-1]
    return words if len(words) <= LONG else f"{words[: LONG // 2]}... ({len(value)} bytes)"


def call_words(call: Call) -> str:
    match call:
        case Range():
            options = [
                f"{name} {value}"
                for name, value in (
                    ("limit", call.limit),
                    ("at revision", call.revision),
                    ("sort by", "" if call.sort_target == "key" else call.sort_target),
                    ("order", "" if call.sort_order == "none" else call.sort_order),
                    ("min_mod_revision", call.min_mod_revision),
                    ("max_mod_revision", call.max_mod_revision),
                    ("min_create_revision", call.min_create_revision),
                    ("max_create_revision", call.max_create_revision),
                )
                if value
            ]
            options += [word for word in ("keys_only", "count_only", "serializable") if getattr(call, word)]
            name = "range" if call.end else "get"
            return f"{name}({', '.join([_span(call.key, call.end), *options])})"
        case Put():
            extra = [f"lease {call.lease:x}"] if call.lease else []
            extra += [word for word in ("prev_kv", "ignore_value", "ignore_lease") if getattr(call, word)]
            return f"put({', '.join([text(call.key), repr(text(call.value)), *extra])})"
        case Delete():
            return f"delete({_span(call.key, call.end)}{', prev_kv' if call.prev_kv else ''})"
        case Txn() if call is NO_REQUEST:
            return "an operation without a request"
        case Txn():
            compares = " and ".join(_compare(compare) for compare in call.compare[:SHOWN]) or "true"
            if len(call.compare) > SHOWN:
                compares += f" and {len(call.compare) - SHOWN} more"
            then = _several([call_words(each) for each in call.success])
            otherwise = (
                f" else {_several([call_words(each) for each in call.failure])}" if call.failure else ""
            )
            return f"txn(if {compares} then {then}{otherwise})"
        case Grant():
            return f"lease_grant({call.id:x}, {call.ttl} s)"
        case Revoke():
            return f"lease_revoke({call.id:x})"
        case Expire():
            return f"lease {call.id:x} expires"
        case KeepAlive():
            return f"lease_keep_alive({call.id:x})"
        case TimeToLive():
            return f"lease_time_to_live({call.id:x}{', keys' if call.keys else ''})"
        case Leases():
            return "lease_leases"
        case Compact():
            return f"compact({call.revision}{', physical' if call.physical else ''})"


def answer_words(answer: object) -> str:
    match answer:
        case RangeAnswer(kvs=(), count=int(count)) if count:
            return f"count {count}{_at(answer.revision)}"
        case RangeAnswer():
            return f"{pairs(answer.kvs)}{_at(answer.revision)}"
        case PutAnswer():
            previous = "" if answer.prev_kv is None else f"before: {pair(answer.prev_kv)}"
            return f"{previous or 'ok'}{_at(answer.revision)}"
        case DeleteAnswer():
            return f"deleted {'?' if answer.deleted is None else answer.deleted}{_at(answer.revision)}"
        case TxnAnswer():
            branch = "then" if answer.succeeded else "else"
            at = _at(answer.revision)
            inner = _several([answer_words(each).removesuffix(at) for each in answer.answers or ()])
            return f"{branch}: {inner}{at}"
        case GrantAnswer():
            return f"lease {answer.id:x}{_at(answer.revision)}"
        case KeepAliveAnswer() | TimeToLiveAnswer():
            return f"{answer.ttl} s" if answer.ttl > 0 else "no such lease"
        case LeasesAnswer():
            return f"leases {' '.join(f'{number:x}' for number in answer.ids)}".rstrip()
        case Refused():
            return f"refused: {answer.message}"
    revision = getattr(answer, "revision", None)
    return f"ok{_at(revision)}"


def operation_words(operation: Operation) -> str:
    call = call_words(call_of(operation))
    if isinstance(operation.call, Expire):
        return call
    return f"{call} -> {answer_words(operation.response) if operation.is_ok else operation.outcome.value}"


def pair(kv: KV) -> str:
    at = "?" if kv.mod_revision is None else kv.mod_revision
    return f"{text(kv.key)}={text(kv.value)!r} at mod_revision {at}"


def pairs(kvs: Sequence[KV] | None) -> str:
    if kvs is None:
        return "?"
    if not kvs:
        return "nothing"
    more = f" and {len(kvs) - SHOWN} more" if len(kvs) > SHOWN else ""
    return ", ".join(pair(kv) for kv in kvs[:SHOWN]) + more


def _at(revision: int | None) -> str:
    return "" if revision is None else f" (revision {revision})"


def _span(key: bytes, end: bytes) -> str:
    if not end:
        return text(key)
    return f"{text(key)}.." if end == FROM_KEY else f"{text(key)}..{text(end)}"


def _compare(compare: Compare) -> str:
    value = compare.value
    shown = repr(text(value)) if isinstance(value, bytes) else str(value)
    return f"{compare.target} of {_span(compare.key, compare.end)} {compare.result} {shown}"


def _several(words: Sequence[str]) -> str:
    more = f"; and {len(words) - SHOWN} more" if len(words) > SHOWN else ""
    return "; ".join(words[:SHOWN]) + more if words else "nothing"


def gap(ns: int, word: str = "after") -> str:
    """Formats a time difference for a sentence, such as ``2.7 s after``, ``3 ms after`` or ``just after``."""
    if ns >= 99_500_000:
        return f"{ns / 1e9:.1f} s {word}"
    return f"{ns / 1e6:.2g} ms {word}" if ns >= 100_000 else f"just {word}"
