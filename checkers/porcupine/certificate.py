"""Writes and verifies certificates: files of JSON lines with the evidence for a verdict.

The first line says what follows: ``{"certificate": "order", "model": ..., "operations": N}`` for a history
that is valid, ``"contradiction"`` for one that is not. Then, for

- an order: ``{"part": KEY, "order": [ids]}``, an order of every partition in pieces one after the other;
- a contradiction: ``{"part": KEY, "operation": id, "as": AS}``, the operations that contradict each other. AS
  is "recorded"; "unknown" for one whose end came after the end of the contradiction; "weaker" for the
  operation that `LastWriter.weaker` gives for it, and ``{"response": ...}`` for a response without what was
  left out. Then ``{"part": KEY, "explained": n, "stuck": id}``: how many operations of the part were placed,
  and which one then could not be.

`recheck` replays an order with `porcupine.verify`. Of a contradiction it tries all orders with
`porcupine.exhaustive`, or searches without reductions where they are too many. It then checks the whole
partition: a read alone has no order either, once a forger leaves out the write that it saw.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from porcupine.checking import Part, Result, check
from porcupine.evidence import costs, summary
from porcupine.exhaustive import has_order
from porcupine.history import History, Operation, Outcome
from porcupine.jsonl import VERSION_FIELD, check_version, frozen, read_records
from porcupine.model import LastWriter, Model
from porcupine.models.keyed import Keyed
from porcupine.models.sets import Set
from porcupine.search import Budget, Verdict, search
from porcupine.shrink import UNREDUCED
from porcupine.verify import CertificateError, verify

__all__ = ["costs", "lines", "recheck", "recheck_lines", "summary"]

FORMAT = 1
Line = dict[str, Any]
PIECE = 1000  # ids on a line


def lines(result: Result, model: str) -> Iterator[Line]:
    """Yields the JSON records of the certificate for `result`. Raises ValueError if the verdict is
    unknown.
    """
    if result.verdict is Verdict.UNKNOWN:
        raise ValueError("there is no certificate of an unknown verdict")
    valid = result.verdict is Verdict.VALID
    head = {"model": model, "operations": result.stats.operations, "parts": len(result.parts)}
    yield {"certificate": "order" if valid else "contradiction", **head, VERSION_FIELD: FORMAT}
    for part in result.parts if valid else result.failed[:1]:
        key = _shown(part.key)
        if valid:
            ids = [operation.id for operation in part.order]
            for start in range(0, len(ids), PIECE):
                yield {"part": key, "order": ids[start : start + PIECE]}
        else:
            yield from _contradiction(part, key)


def _contradiction(part: Part, key: str) -> Iterator[Line]:
    shrunk = part.shrunk
    kept = shrunk.checked if shrunk is not None else part.operations
    for operation in kept:
        recorded = shrunk.recorded.get(id(operation), operation) if shrunk is not None else operation
        yield {"part": key, "operation": recorded.id, "as": _how(operation, recorded)}
    frontier = part.found.frontier
    stuck = None if frontier is None else frontier.id
    yield {"part": key, "explained": len(part.found.order), "stuck": stuck}


def _how(operation: Operation, recorded: Operation) -> Any:
    if operation is recorded:
        return "recorded"
    if operation.is_unknown:
        return "unknown"
    if operation.call == recorded.call and operation.response != recorded.response:
        return {"response": _plain(operation.response)}
    return "weaker"


def _plain(value: Any) -> Any:
    return {"set": sorted(value, key=repr)} if isinstance(value, frozenset) else value


def _shown(key: Hashable) -> str:
    return "" if key is None else str(key)


def recheck(text: Iterable[str], history: History, model: Model[Any]) -> tuple[Verdict, str]:
    """Verifies a certificate's text against the history. Returns the verdict proven and a sentence on how.

    Raises CertificateError if it proves nothing about this history, and HistoryError for a malformed line.
    """
    return recheck_lines((record for _, record in read_records(text)), history, model)


def recheck_lines(
    given: Iterator[Mapping[str, Any]], history: Iterable[Operation], model: Model[Any]
) -> tuple[Verdict, str]:
    """Verifies a certificate, given as parsed JSON lines, against the history.

    Returns the verdict that it proves and a sentence on how. Raises CertificateError if it proves nothing.
    """
    head = next(given, {})
    check_version(head, "certificate", FORMAT)
    kind = head.get("certificate")
    if kind not in ("order", "contradiction"):
        raise CertificateError("the file is not a certificate: its first line does not say so")
    if head.get("model") != model.name:
        raise CertificateError(f"the certificate is for the model {head.get('model')}, not {model.name}")
    body, operations = list(given), list(history)
    whole = isinstance(model, Set) and VERSION_FIELD not in head  # such files do not split a set by element
    partitions: Mapping[Hashable, Sequence[Operation]]
    partitions = {None: operations} if whole else model.partition(operations)
    parts = {_shown(key): list(part) for key, part in partitions.items()}
    if len(parts) != len(partitions):
        raise CertificateError("two parts of the history have the same name")
    try:
        if kind == "order":
            return Verdict.VALID, _check_orders(body, parts, model)
        return Verdict.INVALID, _check_contradiction(body, parts, model)
    except (KeyError, TypeError) as error:
        raise CertificateError(f"the certificate is malformed: {error!r}") from error


def _check_orders(
    given: Iterable[Mapping[str, Any]], parts: Mapping[str, Sequence[Operation]], model: Model[Any]
) -> str:
    orders: dict[str, list[int]] = {}
    for record in given:
        orders.setdefault(str(record.get("part")), []).extend(record.get("order") or ())
    if not orders.keys() <= parts.keys():
        raise CertificateError("it orders a part that the history does not have")
    count = 0
    for key, operations in parts.items():
        verify(operations, _found(orders.get(key, []), operations), model.plain(operations))
        count += len(orders.get(key, []))
    return f"the verifier accepts the order of {count} operations"


def _found(ids: Iterable[object], operations: Iterable[Operation]) -> list[Operation]:
    by_id = {operation.id: operation for operation in operations}
    try:
        return [by_id[number] for number in ids]  # type: ignore[index]  # whatever the file holds is looked up
    except (KeyError, TypeError) as error:
        raise CertificateError(f"the history has no operation {error.args[0]!r} there") from error


def _check_contradiction(
    given: Iterable[Mapping[str, Any]], parts: Mapping[str, Sequence[Operation]], model: Model[Any]
) -> str:
    named: dict[str, list[tuple[object, Any]]] = {}
    for record in given:
        if "operation" in record:
            named.setdefault(str(record.get("part")), []).append((record["operation"], record.get("as")))
    if len(named) != 1 or not named.keys() <= parts.keys():
        raise CertificateError("it does not name operations of one part of the history")
    ((key, each),) = named.items()
    whole = model.for_part(parts[key])
    recorded = _found((number for number, _ in each), parts[key])
    kept = [_as(operation, how, whole) for operation, (_, how) in zip(recorded, each, strict=True)]
    own = model.for_part(kept)
    tried = has_order(kept, own)
    how = "every order tried"
    if tried is None:
        verdict = search(kept, own, UNREDUCED, Budget(configurations=1_000_000)).verdict
        if verdict is Verdict.UNKNOWN:
            raise CertificateError("not decided: too many orders are possible")
        tried, how = verdict is Verdict.VALID, "search without reductions"
    if tried:
        raise CertificateError("the operations that it names do not contradict each other")
    if (
        check(parts[key], model.one if isinstance(model, Keyed) else model, explained=False).verdict
        is not Verdict.INVALID
    ):
        raise CertificateError("the operations that it leaves out may explain those that it names")
    return f"the {len(kept)} operations that it names have no order ({how})"


def _as(operation: Operation, how: Any, model: Model[Any]) -> Operation:
    if how == "unknown":
        return replace(operation, outcome=Outcome.UNKNOWN, response=None)
    if how == "weaker" and isinstance(model, LastWriter):
        weaker = model.weaker(operation)
        if weaker is not None:
            return weaker
    if isinstance(how, dict) and "response" in how:
        response = how["response"]
        if isinstance(response, dict):
            response = frozenset(frozen(element) for element in response["set"])
        return replace(operation, response=frozen(response) if isinstance(response, list) else response)
    if how != "recorded":
        raise CertificateError(f"operation {operation.id} cannot be taken as {how!r}")
    return operation
