"""Loads a user's history file, chooses its model and checks it.

`python -m porcupine` and `gauntlet check` both use this module, so that they agree.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from pathlib import Path
from typing import Any, Final

from porcupine.certificate import recheck_lines
from porcupine.checking import Result, check
from porcupine.escape import printable
from porcupine.files import lines_of, plain_or_gzip, read_blocks
from porcupine.formats import detect, edn, failures, signatures
from porcupine.formats.independent import Exchange, is_transaction
from porcupine.formats.jepsen import Event, has_versions
from porcupine.gc_paused import gc_paused
from porcupine.history import History, HistoryError, Operation, as_invoked, failure_of
from porcupine.jsonl import Record, frozen, read_operations
from porcupine.labels import FUTURE_READ, GARBAGE_READ, describe_fully, moment
from porcupine.model import Model
from porcupine.models import Bank, MultiRegister, Register, by_name
from porcupine.models.bank import total_of
from porcupine.models.keyed import Keyed, On
from porcupine.models.multi_register import micro_operations
from porcupine.names import unknown
from porcupine.provenance import failed_writes_seen, initial_values
from porcupine.search import Budget, Verdict
from porcupine.verify import CertificateError

TXN: Final = "txn"
OBJECTS: Final = ("set", "counter", "queue")  # in JSON lines, the field "key" tells them apart
ALIASES: Final = {"list-append": TXN, "rw-register": TXN, "long-fork": TXN, "set-full": "set"}  # elle-cli's
_INITIALS_TRIED: Final = 3
_RETRY_CONFIGURATIONS: Final = 200_000  # of a search with another initial value, and more for each operation
_RETRY_PER_OPERATION: Final = 20
STORE_FILES: Final = ("history.edn", "history.json", "history.txt", "jepsen.log")


@dataclass(frozen=True, slots=True)
class Options:
    """Facts about the system that its history does not contain. Each field is a command-line flag."""

    isolation: str | None = None
    initial: str | None = None  # in EDN
    total_amount: int | None = None
    allow_negative_balances: bool = False

    def require_fit(self, *models: str) -> None:
        """Raises ValueError if an option was given that none of these models uses."""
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
        self._rest = read_blocks(path)
        self._head: list[list[str]] = []
        if not any(line.strip() for line in islice(self.peek(), detect.LOOKED_AT)) and not self._is_long():
            raise HistoryError("the file is empty")

    def _is_long(self) -> bool:
        """Returns whether the file has more lines than format detection examines."""
        return next(islice(self.peek(), detect.LOOKED_AT, None), None) is not None

    def peek(self) -> Iterator[str]:
        yield from chain.from_iterable(self._head)
        for block in self._rest:
            self._head.append(block)
            yield from block

    def lines(self, strict: bool = True) -> Iterator[str]:
        """Returns an iterator over all lines of the file. It can be used only once."""
        blocks, self._head = chain(self._head, self._rest), []
        return lines_of(blocks, strict)

    def format(self, given: str) -> str:
        """Returns the file's format, one of `detect.FORMATS`: `given`, or the detected one if that is
        "auto".
        """
        if given not in ("auto", *detect.FORMATS):
            raise ValueError(unknown("format", given, ["auto", *detect.FORMATS]))
        found = detect.detect(self.peek()) if given == "auto" else given
        if found is None and self._is_long():
            raise HistoryError(
                f"no operation was recognised within the limit of {detect.LOOKED_AT:,} lines: if one follows,"
                f" give --format ({', '.join(detect.FORMATS)})"
            )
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
    """The name of the history's model, after inferring it and resolving aliases."""
    history: History
    model: Model[Any] | None = None
    """The model to check the history against. None for histories that only Gauntlet's checks can judge:
    Elle's transactions, and queues with drains.
    """
    assumptions: list[str] = field(default_factory=list)
    """Notes for the user on what the verdict assumes beyond the file and the options."""
    options: Options = field(default_factory=Options)
    as_invoked: History | None = None
    """The original history, before `failures.observe` turned failed operations into reads. None if that
    changed nothing.
    """
    valid_with: str = ""
    """A command-line option, such as ``--initial 0``, with which a history that failed the check would pass.
    Empty if none is known.
    """

    @property
    def missing_evidence(self) -> str:
        """The reason why a linearization would prove nothing, such as "no read succeeded", or else ""."""
        history = self.as_invoked or self.history  # errors alone do not show that a system works
        # In JSON lines, other operations of a set can show its state too.
        needs_read = (Bank.name,) if self.format == detect.JSONL else (Bank.name, "set")
        if self.name in needs_read and not any(_successful_reads(history)):
            return "no read succeeded"
        if self.name not in OBJECTS and _all_failed(history):
            return ""  # no outcome is in doubt; Knossos calls this valid too
        return "" if any(each.is_ok for each in history) else "no operation succeeded"

    def searched(self) -> Model[Any]:
        """Returns the model with which to search the history. Raises ValueError if porcupine has none for
        it.
        """
        if self.model is None:
            what = "Elle's transactions" if self.name == TXN else "queues with drains"
            raise ValueError(f"porcupine has no model for {what}: use `gauntlet check`")
        return self.model

    def check(self, **options: Any) -> Result:
        """Checks the history with `porcupine.check` and these options.

        A valid result becomes unknown if it proves nothing, as when no operation succeeded.
        """
        clock, budget = options.get("clock"), options.get("budget") or Budget()
        deadline = clock() + budget.seconds if clock and budget.seconds is not None else None
        result = check(self.history, self.searched(), **options)
        if result and (reason := self.missing_evidence):
            result.verdict, result.reason = Verdict.UNKNOWN, reason

        def verdict_of(other: Loaded) -> Verdict:
            most = _RETRY_CONFIGURATIONS + _RETRY_PER_OPERATION * len(self.history)
            seconds = max(0.0, deadline - clock()) if clock and deadline is not None else None
            left = replace(budget, configurations=budget.configurations or most, seconds=seconds)
            brief: dict[str, Any] = options | {"budget": left, "explained": False, "first_failure": True}
            return check(other.history, other.searched(), **brief).verdict

        if result.verdict is Verdict.INVALID:
            self.assumptions += _suspected_writes(result)
            values = _other_initials(result)
            self.try_initials(values, verdict_of)
            if values and _reads_unwritten_value(result):
                self.doubt_initial(values[0])
        return result

    def try_initials(self, values: Iterable[Hashable], verdict_of: Callable[[Loaded], Verdict]) -> None:
        """Finds out whether a history failed its check only because the wrong initial value was assumed.

        It tries each of `values` with `verdict_of`, and stores the first that passes in `self.valid_with`, as
        a hint such as ``--initial 0``. Does nothing if the user gave an initial value.
        """
        if self.options.initial is not None:
            return
        for text in map(edn.write, values):
            other = replace(self, options=replace(self.options, initial=text), assumptions=[])
            _configure(other)
            if verdict_of(other) is Verdict.VALID:
                self.valid_with = f"--initial {shlex.quote(text)}"
                return

    def doubt_initial(self, value: Hashable) -> None:
        """Adds a note that a wrong initial value may cause the reported violation, and suggests `value`
        instead.

        Such a violation may hide the real one.
        """
        if self.options.initial is None and not self.valid_with:
            self.assumptions.append(
                "registers start at nil, which no read returned:"
                f" try --initial {shlex.quote(edn.write(value))}, which may show another violation"
            )

    def headline(self, violation: str) -> str:
        """Returns the text that follows "INVALID: " on the report's first line."""
        return f"valid with {self.valid_with}; without it, {violation}" if self.valid_with else violation

    def recheck(self, certificate: Iterable[Record]) -> tuple[Verdict, str]:
        """Verifies a certificate against the history. Returns the verdict that it proves and a sentence on
        how.

        Raises CertificateError if it proves nothing.
        """
        records, model = list(certificate), self.searched()
        return self.certified(
            lambda history: recheck_lines(iter(records), history, model),
            lambda: check(self.history, model, explained=False).verdict,
        )

    def certified(
        self, verify: Callable[[History], tuple[Verdict, str]], check_again: Callable[[], Verdict]
    ) -> tuple[Verdict, str]:
        """Verifies a certificate (saved evidence for a verdict) by calling `verify` on the history. Returns
        the verdict that it proves and a sentence on how.

        A certificate from an earlier release ignores what errors such as "key not found" reveal about the
        state. It is accepted only if `check_again`, a fresh check of the history, gives the same verdict.
        """
        reason = self.missing_evidence
        if reason and (self.as_invoked is None or check_again() is not Verdict.INVALID):
            raise CertificateError(f"it is inconclusive: {reason}")
        try:
            return verify(self.history)
        except CertificateError:
            if self.as_invoked is None:
                raise
        verdict, how = verify(self.as_invoked)
        if check_again() is not verdict:
            raise CertificateError("it leaves out the errors of failed operations, which change the verdict")
        return verdict, f"{how}; it leaves out the errors of failed operations, so the check ran again"


def _suspected_writes(result: Result) -> Iterator[str]:
    """Yields at most one hint for a non-linearizable history: the operation at which the search got stuck saw
    the value of a write that was recorded as failed.

    It applies only if other operations wrote that value too.
    """
    part = result.failed[0]
    if part.found.frontier is None:
        return
    for seen in failed_writes_seen(part.found.frontier, part.operations, part.model):
        if not seen.only_source:
            writer, reader = (describe_fully(each, part.model) for each in (seen.writer, seen.reader))
            yield printable(f"the failed {writer} had no effect, although {reader} saw its value")
            return


def _reads_unwritten_value(result: Result) -> bool:
    """Returns whether a violation may only mean that the register started with another value than was
    assumed.

    That is so if a read saw a value that had not been written, before any write had succeeded, and no read
    that early saw nil.
    """
    found, part = result.explanation, result.failed[0]
    if (
        found is None
        or found.label not in (GARBAGE_READ, FUTURE_READ)
        or not isinstance(part.model, Register)
    ):
        return False
    early = set(initial_values(part.operations, part.model))
    return None not in early and part.model.reads(found.operations[0]) in early


def _other_initials(result: Result) -> list[Hashable]:
    """Returns the likeliest initial values of the registers that failed, besides the assumed one."""
    votes: Counter[Hashable] = Counter()
    for part in result.failed:
        if isinstance(part.model, Register | MultiRegister):
            votes.update(initial_values(part.operations, part.model))
            del votes[part.model.initial]
    return [value for value, _ in votes.most_common(_INITIALS_TRIED)]


def history_in(directory: Path) -> Path | None:
    """Returns the path of the history in a Jepsen test's directory or a store's `latest` test, or None."""
    for folder in (directory, directory / "latest"):
        for name in STORE_FILES:
            if path := plain_or_gzip(folder / name):
                return path
        if (folder / "test.jepsen").exists():
            raise HistoryError("Jepsen's binary test.jepsen cannot be read: export its history as EDN")
    return None


def load(source: Source, format: str, model: str | None, options: Options) -> Loaded:
    """Reads the whole history from `source`, and sets up its model.

    If `model` is None, it is inferred from the operations. Raises ValueError if the history cannot be loaded.
    """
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
    loaded = Loaded(format, name, history, options=options)
    if name != ALIASES.get(model or "", model):
        loaded.assumptions.append(f"the model is {name}, from the operations")
    observed, unchecked = failures.observe(history, exchanges, name)
    if observed is not history:
        loaded.history, loaded.as_invoked = observed, history
    if unchecked:
        loaded.assumptions.append(
            f"errors that the model cannot check are right: {len(unchecked):,}, the first of the operation at"
            f" {moment(unchecked[0], unchecked[0].call_time_ns)}"
        )
    if _all_failed(observed):
        loaded.assumptions.append("every operation failed and had no effect, so nothing was tested")
    if name.endswith("mutex") and any(each.invocation.value is not None for each in exchanges):
        loaded.assumptions.append("the values do not name locks: for several locks, use [name nil]")
    if isinstance(history[0].call, On):
        loaded.assumptions.append("the operations have keys, and each key is an independent object")
    _configure(loaded)
    return loaded


def _configure(loaded: Loaded) -> None:
    """Applies `loaded.options` in place: to the history if it has transactions, otherwise to a new model."""
    history, initial = loaded.history, loaded.options.initial
    if loaded.name == TXN:
        if initial is not None:
            loaded.history = _starting_at(history, initial)
            loaded.as_invoked = loaded.as_invoked and _starting_at(loaded.as_invoked, initial)
    elif not (loaded.name == "queue" and any(_function(each.call) == "drain" for each in history)):
        one = _configured(loaded, loaded.options)
        loaded.model = Keyed(one) if isinstance(history[0].call, On) else one


def keys_as_tags(operations: Iterable[Operation]) -> list[Operation]:
    """Returns the operations with each object's key moved from the call into the tags, as in a JSON lines
    history.

    The call ``On("x", ("read",))`` becomes ``("read",)`` with the tag ``{"key": "x"}``.
    """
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
    return (
        each for each in history if each.is_ok and _function(each.call) == "read" and not failure_of(each)
    )


def _objects(history: History, name: str) -> History:
    """Returns the operations of a JSON lines history on objects of kind `name`, as calls of that model."""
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
    """Returns the name of the model for a Jepsen history: `name`, or one inferred from the operations.

    If the values require a variant of that model, such as versioned-register, the variant is returned.
    """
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


def _register_values(history: History) -> tuple[set[Hashable], set[Hashable]]:
    """Returns the values that transactions tried to write, and those read from a key without such a write."""
    written, read = set(), set()
    for operation in history:
        invoked = signatures.micros_of((as_invoked(operation).call,))
        written |= {(key, value) for f, key, value in invoked if f == "w"}
        if not failure_of(operation):
            read |= {(key, value) for f, key, value in signatures.micros_of(operation.response) if f == "r"}
    return {value for _, value in written}, {value for _, value in read - written}


def initials_of_transactions(history: History) -> list[Hashable]:
    """Returns the one value other than nil at which the transactions' registers may have started.

    The value is in a list, which is empty if there is no single such value.
    """
    written, unwritten = _register_values(history)
    if len(unwritten) != 1:
        return []
    return [value for value in unwritten - written if not isinstance(value, tuple | None)]


def _starting_at(history: History, text: str) -> History:
    """Returns the transactions with each read of the initial value (`text`, in EDN) changed to read nil.

    The transaction check expects registers to start at nil.
    """
    initial, (written, unwritten) = _initial(text), _register_values(history)
    if initial is not None and (None in unwritten or initial in written):
        raise ValueError(f"with --initial {text}, no transaction may write that value or read nil")

    def with_nil(operation: Operation) -> Operation:
        if not (micros := signatures.micros_of(operation.response)):
            return operation
        done = tuple((f, key, None if (f, value) == ("r", initial) else value) for f, key, value in micros)
        fields: Any = operation.response
        return replace(
            operation, response=tuple((name, done if name == "txn" else held) for name, held in fields)
        )

    return History(map(with_nil, history))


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
