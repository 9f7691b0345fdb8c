"""Reports the time, memory and search steps that a check used, as JSON fields and as text."""

from __future__ import annotations

from typing import Any

from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult

PYTHON = "python"  # the kernel of checks that search nothing


def cost(result: CheckResult, run: Run, seconds: float | None) -> dict[str, Any]:
    """Returns the resources that a check used, with the same fields for every check.

    A field is None if it was not measured; `steps` and `search_bytes` are None if there was no search.
    `steps` counts steps of the model. `search_bytes` estimates the search's peak memory. `peak_memory_bytes`
    is that of the whole process, up to the end of this check.
    """
    found = result.details.get("certificate") or {}
    return {
        "kernel": found.get("kernel", PYTHON),
        "operations": result.details.get("operations", len(run.history or run.objects)),
        "steps": found.get("steps"),
        "search_bytes": found.get("peak_bytes"),
        "peak_memory_bytes": run.memory() if run.memory is not None else None,
        "seconds": None if seconds is None else round(seconds, 3),
    }


def in_words(check: CheckResult) -> str:
    """Formats a check's cost as one line: its search kernel, operations, steps, time and memory."""
    spent = check.details.get("cost") or {}
    said = [f"{spent['kernel']} kernel"] if spent.get("kernel") else []
    if isinstance(spent.get("operations"), int):
        said.append(f"{spent['operations']:,} operations")
    if spent.get("steps") is not None:
        said.append(f"{spent['steps']:,} steps")
    if spent.get("search_bytes"):
        said.append(f"{spent['search_bytes'] / 1e6:.1f} MB of search")
    if isinstance(spent.get("seconds"), int | float):
        said.append(f"{spent['seconds']:.3f} s")
    if spent.get("peak_memory_bytes"):
        said.append(f"peak memory {spent['peak_memory_bytes'] / 1e6:.0f} MB")
    return ", ".join(said)
