"""From a user's file to a history, its model and the verdict. `python -m porcupine` and `gauntlet check`
both go through here, so that they agree."""

from __future__ import annotations

import json
import shlex
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from pathlib import Path
from typing import Any, Final

from porcupine.certificate import recheck_lines
from porcupine.checking import Result, check
from porcupine.files import only_utf8, plain_or_gzip, read_lines
from porcupine.formats import detect, edn, signatures
from porcupine.formats.independent import Exchange, is_transaction
from porcupine.formats.jepsen import Event, has_versions
from porcupine.gc_paused import gc_paused
from porcupine.history import History, HistoryError, Operation
from porcupine.jsonl import Record, frozen, read_operations
from porcupine.labels import FUTURE_READ, GARBAGE_READ
from porcupine.model import Model
from porcupine.models import Bank, MultiRegister, Register, by_name
from porcupine.models.bank import total_of
from porcupine.models.keyed import Keyed, On
from porcupine.models.multi_register import micro_operations
from porcupine.names import unknown
from porcupine.search import Verdict
from porcupine.verify import CertificateError

TXN: Final = "txn"
OBJECTS: Final = ("set", "counter", "queue")  # in JSON lines, the field "key" tells them apart
ALIASES: Final = {"list-append": TXN, "rw-register": TXN, "long-fork": TXN, "set-full": "set"}  # elle-cli's
_TRY_INITIAL: Final = "registers start at nil, which no read returned: try --initial {}"
STORE_FILES: Final = ("history.edn", "history.json", "history.txt", "jepsen.log")


@dataclass(frozen=True, slots=True)
class Options:
    """What a history does not say about its system. Each field is a flag of the same name."""

    isolation: str | None = None
    initial: str | None = None  # in EDN
    total_amount: int | None = None
    allow_negative_balances: bool = False

    def require_fit(self, *models: str) -> None:
        """ValueError for an option that these models would ignore."""
        for flag, given, users in (
            ("--isolation", self.isolation is not None, [TXN]),
            ("--initial", self.initial is not None, ["register", "cas-register", "multi-register", TXN]),
            ("--total-amount", self.total_amount is not None, ["bank"]),
            ("--allow-negative-balances", self.allow_negative_balances, ["bank"]),
        ):
            if given and set(users).isdisjoint(models):
                raise ValueError(f"{flag} is for {', '.join(users)}, not for {', '.join(models)}")


class Source:
    """A file whose beginning can be examined several times, although it is read only once."""

    def __init__(self, path: Path) -> None:
        self._rest = read_lines(path, strict=False)
        self._head: list[str] = []
        if not any(line.strip() for line in islice(self.peek(), detect.LOOKED_AT)):
            raise HistoryError("the file is empty")

    def peek(self) -> Iterator[str]:
        yield from self._head
        for line in self._rest:
            self._head.append(line)
            yield line

    def lines(self, strict: bool = True) -> Iterator[str]:
        """All lines, once."""
        lines, self._head = chain(self._head, self._rest), []
        return only_utf8(lines) if strict else lines

    def format(self, given: str) -> str:
        """One of `detect.FORMATS`: the given one, or for "auto" the one that the content has."""
        if given not in ("auto", *detect.FORMATS):
            raise ValueError(unknown("format", given, ["auto", *detect.FORMATS]))
        found = detect.detect(self.peek()) if given == "auto" else given
        if found is None:
            start = next(line.strip()[:60] for line in self.peek() if line.strip())
            raise HistoryError(
                f"this is none of the known formats ({', '.join(detect.FORMATS)}), or it has no operations:"
                f" it begins with {start!r}"
            )
        return found


@dataclass(slots=True)
class Loaded:
    format: str
    name: str
    """Of the model, after inference and aliases."""
    history: History
    model: Model[Any] | None = None
    """None for what only Gauntlet's checks can judge: Elle's transactions, and queues with drains."""
    assumptions: list[str] = field(default_factory=list)
    """For people: what the verdict rests on besides the file and the options."""

    @property
    def missing_evidence(self) -> str:
        """Why an order of this history would prove nothing; empty if it would."""
        # In JSON lines, other operations of a set can show its state too.
        needs_read = (Bank.name,) if self.format == detect.JSONL else (Bank.name, "set")
        if self.name in needs_read and not any(_successful_reads(self.history)):
            return "no read succeeded"
        if self.name not in OBJECTS and _all_failed(self.history):
            return ""  # no outcome is in doubt; Knossos calls this valid too
        return "" if any(each.is_ok for each in self.history) else "no operation succeeded"

    def searched(self) -> Model[Any]:
        """The model. ValueError if there is none."""
        if self.model is None:
            what = "Elle's transactions" if self.name == TXN else "queues with drains"
            raise ValueError(f"porcupine has no model for {what}: use `gauntlet check`")
        return self.model

    def check(self, **options: Any) -> Result:
        """`porcupine.check` with these options, but unknown where evidence is missing."""
        result = check(self.history, self.searched(), **options)
        if result and (reason := self.missing_evidence):
            result.verdict, result.reason = Verdict.UNKNOWN, reason
        if initial := _other_initial(result):
            self.assumptions.append(_TRY_INITIAL.format(initial))
        return result

    def recheck(self, certificate: Iterable[Record]) -> tuple[Verdict, str]:
        """(the verdict that the certificate proves, how). CertificateError if it proves nothing."""
        if self.missing_evidence:
            raise CertificateError(f"it is inconclusive: {self.missing_evidence}")
        return recheck_lines(iter(certificate), self.history, self.searched())


def _other_initial(result: Result) -> str:
    """As an argument: a value that was read before anybody wrote it, in registers that never showed nil."""
    found = result.explanation
    if found is None or found.label not in (GARBAGE_READ, FUTURE_READ):
        return ""
    model, operations = result.failed[0].model, result.failed[0].operations
    if not isinstance(model, Register) or model.initial is not None:
        return ""
    if any(each.is_ok and model.reads(each) is None for each in operations):
        return ""
    value = model.reads(found.operations[0])
    if isinstance(value, edn.Keyword):
        return f":{value}"
    return shlex.quote(json.dumps(value)) if isinstance(value, int | float | str) else "VALUE"


def history_in(directory: Path) -> Path | None:
    """The history in a Jepsen test's directory, or in the `latest` test of a store."""
    for folder in (directory, directory / "latest"):
        for name in STORE_FILES:
            if path := plain_or_gzip(folder / name):
                return path
        if (folder / "test.jepsen").exists():
            raise HistoryError("Jepsen's binary test.jepsen cannot be read: export its history as EDN")
    return None


def load(source: Source, format: str, model: str | None, options: Options) -> Loaded:
    """Reads all of the source. Without a model, the operations decide it. ValueError says why not."""
    format = source.format(format)
    lines = source.lines(strict=format != detect.LOG)
    name = ALIASES.get(model or "", model)
    exchanges = []
    with gc_paused():
        if format == detect.JSONL:
            history = History(read_operations(lines))
            name = name or signatures.infer((_function(each.call), each.response) for each in history)
            if name in OBJECTS:
                history = _objects(history, name)
        else:
            exchanges = detect.read_exchanges(lines, format)
            name = _jepsen_model(exchanges, name, options)
            history = detect.translate(exchanges, format, name)
    if not history:
        raise HistoryError("there is no operation in it")
    options.require_fit(name)
    if name in signatures.ARGUMENTS:
        signatures.require_fit(history, name)
    loaded = Loaded(format, name, history)
    if name != ALIASES.get(model or "", model):
        loaded.assumptions.append(f"the model is {name}, from the operations")
    if _all_failed(history):
        loaded.assumptions.append("every operation failed and had no effect, so nothing was tested")
    if name.endswith("mutex") and any(each.invocation.value is not None for each in exchanges):
        loaded.assumptions.append("the values do not name locks: for several locks, use [name nil]")
    if name == TXN:
        _start_registers(loaded, options)
    keyed = isinstance(history[0].call, On)
    if keyed:
        loaded.assumptions.append("the operations have keys, and each key is an independent object")
    if name != TXN and not (name == "queue" and any(_function(each.call) == "drain" for each in history)):
        one = _configured(loaded, options)
        loaded.model = Keyed(one) if keyed else one
    return loaded


def keys_as_tags(operations: Iterable[Operation]) -> list[Operation]:
    """Without `On`: the key is in the tag "key", as in JSON lines."""
    return [
        replace(each, call=each.call.call, tags={**each.tags, "key": each.call.key})
        if isinstance(each.call, On)
        else each
        for each in operations
    ]


def _function(call: Hashable) -> str:
    if isinstance(call, On):
        call = call.call
    return str(call[0] if isinstance(call, tuple) and call else call)


def _all_failed(history: History) -> bool:
    return not any(each.is_ok or each.is_unknown for each in history)


def _successful_reads(history: History) -> Iterator[Operation]:
    return (each for each in history if each.is_ok and _function(each.call) == "read")


def _objects(history: History, name: str) -> History:
    """The JSON lines about objects of that kind, as calls of its model."""
    operations = [each for each in history if each.tags.get("object", name) == name]
    keys = [frozen(each.tags.get("key")) for each in operations]
    keyed = len(set(keys)) > 1
    for each, key in zip(operations, keys, strict=True):
        call = ("get",) if name == "counter" and each.call == ("read",) else each.call
        each.call = On(key, call) if keyed else call
    return History(operations)


def _jepsen_function(event: Event) -> str:
    nested = type(value := event.value) is tuple and value and type(value[0]) is tuple
    return TXN if nested and is_transaction(value) else event.function


def _jepsen_model(exchanges: list[Exchange], name: str | None, options: Options) -> str:
    """The model, or the variant of it that the values call for."""
    name = name or signatures.infer((_jepsen_function(each.invocation), each.result) for each in exchanges)
    if name in ("register", "cas-register") and has_versions(exchanges):
        return "versioned-register"
    values = (each.invocation.value for each in exchanges)
    knossos = (
        is_transaction(txn) and all(each[0].lower() in ("read", "write") for each in txn) for txn in values
    )
    if name == TXN and options.isolation is None and all(knossos):
        return MultiRegister.name
    return name


def _initial(text: str) -> Hashable:
    try:
        return edn.read(text)
    except edn.EdnError as error:
        raise ValueError(f"--initial is not an EDN value: {error}") from error


def _start_registers(loaded: Loaded, options: Options) -> None:
    """The check of transactions takes nil for the initial value, and refuses what is no transaction."""
    calls: list[Any] = [each.call for each in loaded.history]
    if not all(type(call) is tuple and is_transaction(call[1]) for call in calls):
        return
    written = {micro[1:] for call in calls for micro in call[1] if micro[0] == "w"}
    if options.initial is None and not written:
        return
    answered = {each: micros for each in loaded.history if (micros := signatures.micros_of(each.response))}
    read = {micro[1:] for micros in answered.values() for micro in micros if micro[0] == "r"}
    unwritten = {value for _, value in read - written}
    if options.initial is None:
        if len(unwritten) == 1 and isinstance(value := unwritten.pop(), int):
            loaded.assumptions.append(_TRY_INITIAL.format(value))
        return
    initial = _initial(options.initial)
    if initial is not None and (None in unwritten or any(initial in each[1:] for each in written)):
        raise ValueError(f"with --initial {options.initial}, no transaction may write that value or read nil")
    for each, micros in answered.items():
        done = tuple((f, key, None if (f, value) == ("r", initial) else value) for f, key, value in micros)
        fields: Any = each.response
        each.response = tuple((name, done if name == "txn" else held) for name, held in fields)


def _configured(loaded: Loaded, options: Options) -> Model[Any]:
    model = by_name(loaded.name)
    if isinstance(model, Register | MultiRegister) and options.initial is not None:
        model.initial = _initial(options.initial)
    elif type(model) is MultiRegister:
        done = (micro for each in loaded.history if each.is_ok for micro in micro_operations(each))
        if all(value is not None for _, _, value in done):
            model.initial = 0
            loaded.assumptions.append("registers start at 0, as no read returned nil (see --initial)")
    elif type(model) is Bank:
        model.allow_negative = options.allow_negative_balances
        loaded.assumptions.append("reads may be stale: balances are checked, transfers are not replayed")
        if options.total_amount is not None:
            model.total = options.total_amount
        elif first := next(_successful_reads(loaded.history), None):
            if not any(each.response for each in _successful_reads(loaded.history)):
                raise ValueError("no read returned an account, so the total is unknown: give --total-amount")
            model.total = total_of(first)
            loaded.assumptions.append(
                f"the total is {model.total}, as in the first read (see --total-amount)"
            )
    return model
