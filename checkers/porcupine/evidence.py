"""Summarizes the evidence for a verdict in a few numbers and a sentence."""

from __future__ import annotations

from typing import Any

from porcupine.checking import Result
from porcupine.search import Verdict


def summary(result: Result) -> dict[str, Any]:
    """Returns a summary of the evidence for the verdict and of the search's cost, with a sentence in
    ``text``.
    """
    if result.verdict is Verdict.VALID:
        count = sum(len(part.order) for part in result.parts)
        what: dict[str, Any] = {"kind": "order", "operations": count}
        text = f"an order of {count} operations, re-checked by the verifier"
    elif result.verdict is Verdict.INVALID:
        part = next((part for part in result.failed if part.shrunk is not None), result.failed[0])
        what = {"kind": "contradiction", "explained": len(part.found.order), "operations": None}
        text = f"stuck after {len(part.found.order)} of {len(part.operations)} operations"
        if part.found.frontier is not None:
            what["stuck"] = part.found.frontier.id
            text += f" at operation {part.found.frontier.id}"
        if part.shrunk is not None:
            what |= {"operations": len(part.shrunk.operations), "confirmed": part.shrunk.confirmed}
            text += (
                f"; a history of {len(part.shrunk.operations)} operations still fails"
                f" (rechecked: {part.shrunk.confirmed})"
            )
    else:
        proven = sum(len(part.order) for part in result.parts)
        what = {"kind": "none", "explained": proven}
        text = f"none: not decided; {proven} of {result.stats.operations} operations are explained"
    return what | {"text": text, **costs(result)}


def costs(result: Result) -> dict[str, Any]:
    stats = result.stats
    return {"kernel": result.kernel, "steps": stats.steps, "peak_bytes": stats.peak_bytes}
