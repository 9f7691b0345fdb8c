"""Reads a client's `operations.json` from a report of etcd's robustness tests.

A file is one JSON object after another, each spread over many lines. What upstream's records leave out is not
recorded here either: create_revision, lease, `more`.

- A single put or delete that upstream wrapped in a txn without conditions is unwrapped. A get stays wrapped.
- After an error, a write has an unknown outcome and a read has failed. The exceptions are errors that are a
  definite response of the store, and errors returned before the store looked at the request.
- A request whose response was lost but that is in the servers' logs ("Persisted") took effect before its
  Return time, at the recorded revision if there is one.
- Defragmentation changes nothing and is left out.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.robustness import hash_text, int64, shown
from porcupine.history import HistoryError, Operation, Outcome
from porcupine.json_stream import JsonStream


def read(lines: Iterable[str]) -> list[Operation]:
    """Parses the operations of one `operations.json`, or of several concatenated, and returns them sorted by
    call time. Raises HistoryError with the line number of a malformed record.
    """
    operations = []
    stream = JsonStream(lines)
    for number in stream.objects():
        if stream.next() != "{":
            raise HistoryError("an operation is no object", number)
        record = stream.value()
        try:
            operation = _operation(record)
        except KeyError as error:
            raise HistoryError(f"the field {error.args[0]!r} is missing", number) from error
        except (TypeError, ValueError, AttributeError, OverflowError) as error:
            raise HistoryError(str(error), number) from error
        if operation is not None:
            operations.append(operation)
    operations.sort(key=lambda operation: operation.call_time_ns)
    for position, operation in enumerate(operations):
        operation.id = position
    return operations


def _operation(record: Mapping[str, Any]) -> Operation | None:
    given, output = record["Input"], record["Output"]
    client = record["ClientId"] if "ClientId" in record else record["ClientID"]
    called, returned = int64(record["Call"]), int64(record["Return"])
    call = _call(given)
    if call is None:
        return None
    if returned < called:
        raise ValueError("it returned before it was called")
    outcome, answer = _outcome(call, given, output)
    tags = {"error": {"message": output["Error"]}} if output.get("Error") else {}
    member = output.get("member-id")
    if member:
        tags["member"] = member
    return Operation(client, call, called, returned, outcome, answer, tags=tags)


def _outcome(
    call: c.Call, given: Mapping[str, Any], output: Mapping[str, Any]
) -> tuple[Outcome, c.Answer | None]:
    error = output.get("Error") or ""
    if error:
        refused = c.Refused(error)
        if refused in c.REFUSALS:
            return Outcome.OK, refused
        if refused in c.WITHOUT_EFFECT:
            return Outcome.FAILED, None
        changes = c.writes(call) or isinstance(call, (c.Grant, c.Compact))
        return Outcome.UNKNOWN if changes else Outcome.FAILED, None
    if output.get("ClientError"):
        return Outcome.OK, c.Refused(f"etcdserver: {output['ClientError']}")
    if output.get("Persisted"):
        return Outcome.OK, _persisted(call, int64(output.get("PersistedRevision") or 0) or None)
    return Outcome.OK, _answer(call, given, output)


def _persisted(call: c.Call, revision: int | None) -> c.Answer:
    """Builds a minimal response for a request that the servers' logs show as executed but whose real response
    was lost.
    """
    match call:
        case c.Put():
            return c.PutAnswer(revision)
        case c.Delete():
            return c.DeleteAnswer(revision)
        case c.Txn():
            return c.TxnAnswer(revision, None)
        case c.Range():
            return c.RangeAnswer(revision, None)
        case c.Grant():
            return c.GrantAnswer(revision, call.id)
        case c.Revoke():
            return c.RevokeAnswer(revision)
    return c.CompactAnswer(None)


def _call(given: Mapping[str, Any]) -> c.Call | None:
    kind = given["Type"]
    match kind:
        case "range":
            return _range(given["Range"])
        case "txn":
            txn = _txn(given["Txn"])
            bare = not txn.compare and not txn.failure and len(txn.success) == 1
            return txn.success[0] if bare and not isinstance(txn.success[0], c.Range) else txn
        case "leaseGrant":
            return c.Grant(int(given["LeaseGrant"]["LeaseID"]), 0)
        case "leaseRevoke":
            return c.Revoke(int(given["LeaseRevoke"]["LeaseID"]))
        case "compact":
            return c.Compact(int(given["Compact"]["Revision"]))
        case "defragment":
            return None
    raise ValueError(f"the request is of type {kind!r}, which is none of etcd's")


def _range(options: Mapping[str, Any]) -> c.Range:
    return c.Range(
        options["Start"].encode(),
        (options.get("End") or "").encode(),
        limit=int64(options.get("Limit") or 0),
        revision=int64(options.get("Revision") or 0),
        keys_only=bool(options.get("KeysOnly")),
    )


def _txn(txn: Mapping[str, Any]) -> c.Txn:
    return c.Txn(
        tuple(_condition(each) for each in txn.get("Conditions") or ()),
        tuple(_request(each) for each in txn.get("OperationsOnSuccess") or ()),
        tuple(_request(each) for each in txn.get("OperationsOnFailure") or ()),
    )


def _condition(condition: Mapping[str, Any]) -> c.Compare:
    key, version = condition["Key"].encode(), int64(condition.get("ExpectedVersion") or 0)
    if version > 0:
        return c.Compare(key, "version", "=", version)
    return c.Compare(key, "mod", "=", int64(condition.get("ExpectedRevision") or 0))


def _request(operation: Mapping[str, Any]) -> c.Request:
    kind = operation["Type"]
    match kind:
        case "range-operation":
            return _range(operation["Range"])
        case "put-operation":
            put = operation["Put"]
            return c.Put(put["Key"].encode(), _value(put["Value"]), int64(put.get("LeaseID") or 0))
        case "delete-operation":
            return c.Delete(operation["Delete"]["Key"].encode())
    raise ValueError(f"the operation is of type {kind!r}, which is none of a txn's")


def _answer(call: c.Call, given: Mapping[str, Any], output: Mapping[str, Any]) -> c.Answer:
    revision = int64(output.get("Revision") or 0) or None
    match call:
        case c.Range():
            return _seen(output["Range"], revision)
        case c.Grant():
            return c.GrantAnswer(revision, call.id)
        case c.Revoke():
            return c.RevokeAnswer(revision)
        case c.Compact():
            return c.CompactAnswer(None)
    results: list[dict[str, Any]] = output["Txn"].get("Results") or []
    if isinstance(call, c.Txn):
        succeeded = not output["Txn"].get("Failure")
        branch = call.success if succeeded else call.failure
        if len(results) != len(branch):
            raise ValueError(f"{len(results)} results of {len(branch)} operations")
        inner = (_result(each, result, None) for each, result in zip(branch, results, strict=True))
        return c.TxnAnswer(revision, succeeded, tuple(inner))
    if len(results) != 1:
        raise ValueError(f"{len(results)} results of one operation")
    return _result(call, results[0], revision)


def _result(call: c.Call, result: Mapping[str, Any], revision: int | None) -> c.Answer:
    if isinstance(call, c.Put):
        return c.PutAnswer(revision)
    if isinstance(call, c.Delete):
        return c.DeleteAnswer(revision, int64(result.get("Deleted") or 0))
    return _seen(result, revision)


def _seen(result: Mapping[str, Any], revision: int | None) -> c.RangeAnswer:
    kvs = tuple(
        c.KV(
            kv["Key"].encode(),
            _value(kv.get("Value") or {}),
            None,
            int64(kv.get("ModRevision") or 0),
            int64(kv.get("Version") or 0) or None,
            None,
        )
        for kv in result.get("KVs") or ()
    )
    return c.RangeAnswer(revision, kvs, None, int64(result.get("Count") or 0))


def _value(value: Mapping[str, Any]) -> bytes:
    hashed = value.get("Hash")
    return hash_text(int(hashed)) if hashed else shown((value.get("Value") or "").encode())
