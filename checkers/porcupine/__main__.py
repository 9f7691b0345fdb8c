"""``python -m porcupine FILE [--model NAME]``: the verdict on a file of operations.

Exit: 0 valid, 1 invalid, 2 unknown, 3 the file could not be judged (one line on stderr says why).
"""

from __future__ import annotations

import argparse
import json
import sys
import time
import traceback
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from pathlib import Path
from typing import Any, NoReturn

from porcupine import certificate, loading
from porcupine.checking import Result
from porcupine.escape import printable
from porcupine.evidence import summary
from porcupine.files import read_lines, refuse_overwrite
from porcupine.formats.detect import FORMATS
from porcupine.history import History, HistoryError
from porcupine.jsonl import VERSION_FIELD, read_records
from porcupine.kernel import KernelError
from porcupine.model import Model
from porcupine.models import MODELS, by_name
from porcupine.models.keyed import Keyed, On
from porcupine.names import where
from porcupine.progress import OUT_OF_MEMORY, progress
from porcupine.search import Budget, Verdict
from porcupine.verify import CertificateError
from porcupine.words import table

EXIT_CODES = {Verdict.VALID: 0, Verdict.INVALID: 1, Verdict.UNKNOWN: 2}
FAILED = 3
FORMAT = 1  # of --json
MEANING = {
    Verdict.VALID: "an order explains every response",
    Verdict.INVALID: "no order explains the responses",
    Verdict.UNKNOWN: "not decided",
}


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.exit(FAILED, f"porcupine: {message} (see --help)\n")


def parser() -> argparse.ArgumentParser:
    made = _Parser(prog="python -m porcupine", description=__doc__)
    made.add_argument("file", help="the history, a directory of Jepsen, or - for standard input")
    made.add_argument(
        "--model", help=f"{', '.join(sorted(MODELS))}, or one of yours: my.module:Bank; inferred if not given"
    )
    made.add_argument("--format", default="auto", help=f"auto, {', '.join(FORMATS)}")
    made.add_argument("--initial", metavar="VALUE", help="what registers hold at the start, in EDN")
    made.add_argument("--total-amount", metavar="N", type=int, help="the sum of a bank's balances")
    made.add_argument("--allow-negative-balances", action="store_true", help="a bank allows overdrafts")
    made.add_argument("--budget", type=float, help="seconds, then the verdict is unknown")
    made.add_argument("--jobs", type=int, default=1, help="processes, one for a partition at a time")
    made.add_argument("--kernel", help="python or native; the best one when not given")
    made.add_argument("--json", action="store_true", help="print JSON")
    made.add_argument("--html", metavar="FILE", help="write a page that shows the history and the order")
    made.add_argument("--certificate", metavar="FILE", help="write the evidence for the verdict")
    made.add_argument("--verify-certificate", metavar="FILE", help="verify such a file against the history")
    return made


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the command line, and returns the exit code."""
    asked = parser().parse_args(arguments)
    try:
        return _run(asked)
    except MemoryError:
        pass  # reported below, once the traceback no longer holds the memory
    except HistoryError as error:
        return _fail(f"{asked.file}: {error}")
    except CertificateError as error:
        return _fail(f"{asked.verify_certificate or asked.file}: {error}")
    except OSError as error:
        return _fail(f"cannot open {error.filename}: {error.strerror}")
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # a model may raise anything, and Python's exit code 1 would say "invalid"
        place = where(error, (asked.model or "").partition(":")[0])
        if not place and not isinstance(error, (TypeError, ValueError, KernelError)):
            place = f" ({traceback.format_exc()})"
        return _fail(f"{type(error).__name__}: {error}{place}" if place else str(error))
    result = Result(Verdict.UNKNOWN, [], reason=OUT_OF_MEMORY)
    print(json.dumps(as_json(result) | {"file": asked.file}, indent=2) if asked.json else result)
    return EXIT_CODES[result.verdict]


def load(path: str, format: str, model: str) -> tuple[str, History]:
    """Reads a history file for the given model, and returns the name of its format and the history.

    Raises HistoryError or ValueError with a one-line message if it cannot.
    """
    loaded = loading.load(loading.Source(_file(Path(path))), format, model, loading.Options())
    if loaded.name != model:
        raise HistoryError(f"this history needs the model {loaded.name}")
    return loaded.format, loaded.history


def _file(path: Path) -> Path:
    file = loading.history_in(path) if path.is_dir() else path
    if file is None:
        raise HistoryError(f"the directory has none of {', '.join(loading.STORE_FILES)}")
    return file


def model_for(name: str, history: Sequence[Any]) -> Model[Any]:
    """Returns the model with this name, wrapped in `Keyed` if the history's calls have keys."""
    one = by_name(name)
    return Keyed(one) if isinstance(history[0].call, On) else one


def _run(asked: argparse.Namespace) -> int:
    if asked.model not in (None, loading.TXN, *loading.ALIASES):
        by_name(asked.model)
    begun = time.monotonic()
    options = loading.Options(None, asked.initial, asked.total_amount, asked.allow_negative_balances)
    file = _file(Path(asked.file))
    refuse_overwrite(file, asked.html, asked.certificate)
    loaded = loading.load(loading.Source(file), asked.format, asked.model, options)
    model = loaded.searched()
    read_in = time.monotonic() - begun
    if asked.verify_certificate:
        return _verify(asked.verify_certificate, loaded)
    begun = time.monotonic()
    with ProcessPoolExecutor(asked.jobs) if asked.jobs > 1 else nullcontext() as pool:
        if pool is not None:
            pool.submit(int).result()  # forks the workers before there is a second thread
        with progress(len(loaded.history), asked.budget):
            budget = Budget(seconds=asked.budget)
            result = loaded.check(budget=budget, clock=time.monotonic, kernel=asked.kernel, executor=pool)
    seconds = time.monotonic() - begun
    if asked.certificate and result.verdict is Verdict.UNKNOWN:
        print("no certificate: nothing is proven", file=sys.stderr)
    elif asked.certificate:
        lines = (json.dumps(line, default=repr) + "\n" for line in certificate.lines(result, model.name))
        Path(asked.certificate).write_text("".join(lines), encoding="utf-8")
    about = {
        "file": asked.file,
        "format": loaded.format,
        "model": model.name or asked.model,
        "operations": len(loaded.history),
        "assumptions": loaded.assumptions,
        "valid_with": loaded.valid_with or None,
    }
    about |= {"read_seconds": round(read_in, 3), "seconds": round(seconds, 3)}
    if asked.html:
        Path(asked.html).write_text(result.to_html(asked.file), "utf-8", "backslashreplace")
    if asked.json:
        print(json.dumps(as_json(result) | about, indent=2, default=repr))
    else:
        verdict, _, rest = "\n".join(in_words(result, about)).partition(": ")
        print(f"{verdict}: {loaded.headline(rest)}")
    return EXIT_CODES[result.verdict]


def _verify(path: str, loaded: loading.Loaded) -> int:
    try:
        verdict, how = loaded.recheck(record for _, record in read_records(read_lines(path)))
    except HistoryError as error:
        raise CertificateError(str(error)) from error
    print(f"{verdict.value.upper()}: {how}")
    return EXIT_CODES[verdict]


def as_json(result: Result) -> dict[str, Any]:
    explanation = result.explanation
    return {
        VERSION_FIELD: FORMAT,
        "verdict": result.verdict.value,
        "reason": result.reason,
        "certificate": summary(result),
        "parts": len(result.parts),
        "explanation": None
        if explanation is None
        else {
            "label": explanation.label,
            "text": explanation.text,
            "operations": [operation.id for operation in explanation.operations],
            "shrunk": [operation.id for operation in explanation.shrunk],
            "expectations": [
                {"operation": e.operation.id, "reason": e.reason, "expected": e.expected, "got": e.got}
                for e in explanation.expectations
            ],
        },
    }


def in_words(result: Result, about: dict[str, Any]) -> list[str]:
    """Returns the lines of the text report: the verdict, its reason, the evidence and the search's cost."""
    proof = summary(result)
    said = [
        "",
        f"history    {about['operations']} operations from {about['file']}, {FORMATS[about['format']]}",
        f"model      {about['model']}; {len(result.parts)} partitions",
        *(f"assumed    {each}" for each in about.get("assumptions", ())),
        f"evidence   {proof['text']}",
        f"kernel     {proof['kernel']}; {proof['steps']} steps, {proof['peak_bytes'] / 1e6:.1f} MB of search,"
        f" {about['seconds']} s (reading: {about['read_seconds']} s)",
    ]
    explanation = result.explanation
    if explanation is not None:
        if 1 < len(explanation.shrunk) <= 20:
            said += ["", "a smaller history that still fails:"]
            said += table(explanation.shrunk, result.failed[0], result.parts)
        for each in explanation.expectations[:5]:
            said.append(f"  {each.description}: {each.reason}; expected {each.expected}, got {each.got}")
    part = next((part for part in result.parts if part.verdict is Verdict.UNKNOWN), None)
    if result.verdict is Verdict.UNKNOWN and part is not None:
        crowd = part.found.crowded[:10]
        if crowd:
            said += ["", "most alternatives lay among these concurrent operations:"]
            said += table(crowd, part, result.parts)
    return [str(result), *map(printable, said)]


def _fail(message: str) -> int:
    print(f"porcupine: {printable(' '.join(message.split()))}", file=sys.stderr)
    return FAILED


if __name__ == "__main__":
    sys.exit(main())
