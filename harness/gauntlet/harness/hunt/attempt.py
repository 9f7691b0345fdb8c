"""One run and its judgement: what became of a plan.

python -m gauntlet.harness.hunt.attempt PLAN DIRECTORY       the same in a process of its own, as JSON
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, Self

from gauntlet.harness.cli_errors import in_a_line
from gauntlet.harness.confinement import verdict as guard_verdict
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults import Command
from gauntlet.harness.hunt.symptoms import START, Symptom, alike, evidence, symptoms
from gauntlet.harness.judge import judge
from gauntlet.harness.observer import Observer, Stop
from gauntlet.harness.plan import SIMULATED, Plan
from gauntlet.harness.run import RunResult, record
from gauntlet.harness.rundir import RunDirectory, read_lines
from gauntlet.harness.runs import RunSummary, summary
from gauntlet.harness.targets.base import TargetError, TargetSpecError
from gauntlet.harness.tools.launcher import end_with
from porcupine.search import Verdict


@dataclass(frozen=True, slots=True)
class Outcome:
    """What became of a plan. `failed`: why the harness could not carry it out; then it says nothing of the
    cluster."""

    plan: Plan
    verdict: Verdict = Verdict.UNKNOWN
    symptoms: tuple[Symptom, ...] = ()
    reasons: tuple[str, ...] = ()  # a sentence for every check that did not pass
    failed: str = ""
    faults: tuple[str, ...] = ()  # the ids of those that began
    calls: tuple[str, ...] = ()  # the kinds of requests, where there are symptoms
    seconds: float = 0.0  # of virtual time
    digest: str = ""  # of a simulated run: the hash of everything that happened
    summary: RunSummary | None = None
    directory: Path | None = None  # where the run lies, if anything was kept of it
    written: int | None = None  # bytes of the write budget, where a confined run has accounted for them

    def __str__(self) -> str:
        said = self.failed or "; ".join(self.reasons) or self.verdict.value
        return f"seed {self.plan.seed}: {said}"

    def gone(self) -> Self:
        """The same after its directory was removed."""
        return replace(self, directory=None)

    def shows(self, symptom: Symptom) -> bool:
        return symptom in self.symptoms

    def to_json(self) -> dict[str, Any]:
        return {
            **asdict(self),
            "plan": self.plan.to_json(),
            "summary": None if self.summary is None else self.summary.to_json(),
            "directory": None if self.directory is None else str(self.directory),
        }

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        """The inverse of `to_json`."""
        told, kept = value["summary"], value["directory"]
        changed: dict[str, Any] = {
            "plan": Plan.from_json(value["plan"]),
            "verdict": Verdict(value["verdict"]),
            "symptoms": tuple(Symptom(**each) for each in value["symptoms"]),
            "summary": None if told is None else RunSummary(**{**told, "path": Path(told["path"])}),
            "directory": None if kept is None else Path(kept),
        }
        return cls(
            **{**value, **{name: tuple(value[name]) for name in ("reasons", "faults", "calls")}, **changed}
        )


class _Aloud(Observer):
    def announce(self, message: str) -> None:
        """The hunt has said it for all its runs."""

    def say(self, message: str) -> None:
        print(message, file=sys.stderr, flush=True)


async def _on_a_foreign_cluster(plan: Plan, path: Path, observer: Observer | None) -> RunDirectory:
    """It outlives the run, so SIGTERM ends this in good order. HarnessError when a command of the user's
    failed: that is nothing to hold against the cluster."""
    stop = Stop()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.ask)
    directory = await record(plan, path, observer or _Aloud(), stop)
    if stop.asked:
        raise HarnessError("the run was told to end")
    for fault in directory.faults():
        if fault["kind"] == Command.kind and "error" in fault["evidence"]:
            raise HarnessError(fault["evidence"]["error"])
    return directory


def attempt(plan: Plan, path: Path, observer: Observer | None = None) -> Outcome:
    """Runs the plan, and judges it with every known bug called by its name, whether it counts or not. A
    simulated cluster that does not come up is a finding; of a real one it is more likely the machine."""
    simulated = plan.target == SIMULATED.target
    try:
        directory = asyncio.run((_on_a_foreign_cluster if plan.foreign else record)(plan, path, observer))
    except HarnessError as error:
        if simulated and isinstance(error, TargetError) and not isinstance(error, TargetSpecError):
            return Outcome(plan, symptoms=(Symptom(START, alike(str(error))),), reasons=(f"start: {error}",))
        raise
    result = RunResult(directory, judge(directory, strict=False))
    shows = next(evidence(result.results), None) is not None
    rpcs = (
        {each["id"]: each["rpc"] for each in read_lines(directory.history_file) if "rpc" in each}
        if shows
        else {}
    )
    told = json.loads(directory.simulation_file.read_text(encoding="utf-8")) if simulated else {}
    return Outcome(
        plan,
        result.verdict,
        symptoms(result.results, rpcs),
        tuple(result.reasons),
        faults=tuple(each["id"] for each in directory.faults() if not each["evidence"].get("refused")),
        calls=tuple(sorted(set(rpcs.values()))),
        seconds=told.get("seconds", 0.0),
        digest=told.get("digest", ""),
        summary=summary(directory.path),
        directory=directory.path,
        written=directory.read_members().get(guard_verdict.NAME, {}).get("written"),
    )


def outcome_of(plan: Plan, path: Path) -> Outcome:
    """The same, where an error of the harness is an outcome too."""
    try:
        return attempt(plan, path)
    except Exception as error:
        return Outcome(plan, failed=in_a_line(error))


if __name__ == "__main__":
    end_with(os.getppid())
    print(json.dumps(outcome_of(Plan.from_json(json.loads(sys.argv[1])), Path(sys.argv[2])).to_json()))
