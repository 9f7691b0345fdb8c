"""Why a run proves nothing, in one sentence, and what to try instead."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from gauntlet.checkers.check import FAILED
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.confinement import verdict as guard_verdict
from gauntlet.harness.confinement.terms import DISPOSABLE
from gauntlet.harness.plan import SIMULATED, Plan
from porcupine.search import Verdict

# What hides the rest comes first: where a member ended by itself, few operations succeed.
ORDER = ("members", "faults", "stats", "hashes")
BUSY = 1.5  # load average for each core from which on the machine may be the reason


def why_undecided(
    checks: Iterable[CheckResult], plan: Plan, interrupted: bool, machine: Mapping[str, Any]
) -> dict[str, Any]:
    """`reason`: a sentence without its end; `advice`: what to try, the most likely first.

    machine: as in members.json.
    """
    if interrupted:
        return {"reason": "the run was interrupted", "advice": ["let it run to its end"]}
    unknown = {check.name: check for check in checks if check.verdict is Verdict.UNKNOWN}
    if (guard := unknown.get(guard_verdict.NAME)) is not None:
        advice = [
            "a workload that keeps to self.prefix, to its own leases and to --write-budget",
            f"{DISPOSABLE}, if this cluster and its data may be destroyed",
        ]
        return {"reason": guard.summary, "advice": [] if guard.details["trouble"] else advice}
    searched = [name for name in unknown if name not in ORDER]
    first = next((name for name in (*ORDER[:3], *searched, *ORDER[3:]) if name in unknown), None)
    if first is None:
        return {"reason": "nothing was checked", "advice": []}
    reason = unknown[first].summary
    if FAILED in unknown[first].details:
        return {"reason": f"{first}: {reason}", "advice": ["mend it; `gauntlet recheck DIR` judges again"]}
    if first in searched and not unknown[first].exercised:
        advice = ["a workload whose calls it judges", f"a longer run: --duration {_round(plan.duration * 2)}"]
        return {"reason": f"{first}: {reason}", "advice": advice}
    if first in searched:
        advice = [f"a shorter run: --duration {_round(plan.duration / 2)}", "fewer clients on more keys"]
        return {"reason": f"{first}: {reason}", "advice": advice}
    if first == "members" and unknown[first].details.get("died"):
        return {"reason": reason, "advice": ["its log tells more than another run"]}
    advice = [
        f"a longer run: --duration {_round(plan.duration * 2)}",
        f"fewer operations a second: --rate {_round(plan.rate / 2)}",
    ]
    seen = machine.get("end") or machine.get("begin")
    if seen and plan.target != SIMULATED.target and seen["load"][0] > BUSY * seen["cores"]:
        busy = f"its load average was {seen['load'][0]:.1f} on {seen['cores']} cores"
        advice.insert(0, f"a quieter machine: {busy}")
    return {"reason": reason, "advice": advice}


def _round(value: float) -> str:
    return f"{value:.0f}" if value >= 1 else f"{value:g}"
