"""Formats the detailed figures of a checked run, which the summary shows only with `-v`, and the HTML report
in its lower part.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from gauntlet.checkers.by_property import violations
from gauntlet.checkers.explain.diagnosis import SYMPTOMS, Diagnosis
from gauntlet.harness.errors import counted
from gauntlet.harness.faults.kinds.traffic_triggered import NEVER_AROSE
from gauntlet.harness.records.schema import FaultRecord, Members, Results
from gauntlet.harness.settings.instrumented_etcd_environment import instrumentation
from porcupine.search import Verdict

Row = tuple[str, str]
FAILURES: Final = "Operations may fail during faults. What counts is that no response is wrong."
_COARSE: Final = 0.5  # seconds; a finer resolution of an outage is not worth its words


def details(
    plan: Mapping[str, Any],
    results: Results,
    members: Members,
    faults: Sequence[FaultRecord],
    diagnosis: Diagnosis | None,
) -> Iterator[Row]:
    if diagnosis:
        yield from ((label, text) for label, text in diagnosis.rows() if label == SYMPTOMS)
    if codes := sorted({code for check in results.checks for code in violations(check)} - {""}):
        yield "codes", ", ".join(codes)
    yield from _operations(results)
    yield from _faults(results)
    if results.verdict is Verdict.INVALID and (downtime := downtime_words(results)):
        yield "downtime", downtime
    if results.went_through:
        yield "went through", str(results.went_through)
    if results.resolution:
        yield "probes", str(results.resolution)
    yield from (("weakened", str(rule)) for rule in results.weakened)
    names = {fault.id: fault.name for fault in faults}
    times = [
        f"{'+'.join(names.get(fault, fault) for fault in recovered.faults)} {recovered.seconds:.1f} s"
        for recovered in members.recovered
        if recovered.habits and recovered.seconds is not None
    ]
    if times:
        yield "recovery", ", ".join(times)
    if "instrumented" in results.versions:
        yield "instrumented", instrumentation(plan)


def check_rows(results: Results) -> Iterator[Row]:
    for check in results.checks:
        yield check.name, f"{check.verdict if check.exercised else 'not exercised'}: {check.summary}"


def _operations(results: Results) -> Iterator[Row]:
    by_kind: Mapping[str, Mapping[str, int]] = results.stats.get("counts", {})
    outcomes = sum((Counter(counts) for counts in by_kind.values()), Counter[str]())
    said = ", ".join(f"{outcomes[outcome]:,} {outcome}" for outcome in ("ok", "failed", "unknown"))
    probes = results.stats.get("probes")
    yield "operations", f"{said}; and {probes:,} probes" if probes else said
    if outcomes["failed"] and results.verdict is Verdict.VALID:
        yield "", FAILURES
    if totals := Counter({kind: sum(counts.values()) for kind, counts in by_kind.items()}):
        yield "by kind", ", ".join(f"{kind} {count:,}" for kind, count in totals.most_common())


def _faults(results: Results) -> Iterator[Row]:
    faults = results.faults
    if by_name := faults.get("by_name"):
        injected = ", ".join(f"{name} {count}" for name, count in by_name.items())
        yield "injected", f"{injected}; {faults.get('took_effect')} of {faults.get('total')} took effect"
    refused = (fault["name"] for fault in faults.get("refused", ()) if NEVER_AROSE not in fault["reason"])
    if names := dict.fromkeys(refused):
        yield "refused", ", ".join(names)
    if unplanned := faults.get("unplanned"):
        yield "unplanned", ", ".join(unplanned)
    if results.left_out:
        yield "not possible", ", ".join(results.left_out)


def downtime_words(results: Results) -> str:
    """Returns a text on the run's downtime: how long the cluster accepted no write, how long failovers took,
    and how long members were absent.

    For a run without an outage, the text says "none" only if the run had a fault, or a limit for outages.
    """
    service, went_through = results.stats.get("service") or {}, results.went_through
    said = []
    if longest := service.get("longest_outage_seconds"):
        total, resolution = service["outage_seconds"], service.get("outage_resolution_seconds", 0)
        words = f"{total:.1f} s in all, the longest {longest:.1f} s"
        if f"{total:.1f}" == f"{longest:.1f}":
            words = f"{total:.1f} s"
        said.append(f"{words} (measured to {resolution:.1f} s)" if resolution >= _COARSE else words)
    elif results.faults.get("took_effect") or any("max_outage" in check.details for check in results.checks):
        said.append("none")
    if went_through is None:
        return "; ".join(said)
    if went_through.failovers:
        seconds = f"{went_through.longest_failover_seconds or 0:.1f} s"
        took = f"took {seconds}" if went_through.failovers == 1 else f"took up to {seconds}"
        said.append(f"{counted(went_through.failovers, 'failover')} {took}")
    if absences := went_through.longest_absence_seconds:
        away = ", ".join(f"{member} {seconds:.1f} s" for member, seconds in absences.items())
        said.append(f"longest absence: {away}")
    if went_through.stalled:
        said.append(f"stalled without a fault: {', '.join(went_through.stalled)}")
    return "; ".join(said)


def epoch_words(results: Results) -> str:
    """Returns a line about a long run's epochs: how many were valid, their seconds of load, and which decided
    the verdict.
    """
    epochs, deciding = results.epochs, results.deciding_epoch
    valid = sum(epoch.verdict == "valid" for epoch in epochs)
    said = f"{valid:,} of {len(epochs):,} valid, with {sum(epoch.seconds for epoch in epochs):,.0f} s of load"
    if others := sum(not epoch.counts for epoch in epochs):
        said += f"; {others:,} not counted (too few calls or faults, or data damaged by a known bug)"
    if results.saw_epochs:
        said += f"; {', '.join(results.saw_epochs)} saw one epoch at a time"
    return said + (f"; epoch {deciding.number} is {deciding.verdict}" if deciding else "")
