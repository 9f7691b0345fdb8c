"""A finding for those who maintain the store: what was promised, what happened, how to see it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from gauntlet.checkers.history import error_of
from gauntlet.checkers.story import in_words, tell
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.script import SCRIPT
from gauntlet.harness.hunt.symptoms import FINDINGS, Symptom, evidence
from gauntlet.harness.judge import judge, read_run
from gauntlet.harness.member_logs import NAME as LOGS
from gauntlet.harness.plan import SIMULATED, Plan
from gauntlet.harness.promises import promised
from gauntlet.harness.report import write_report as write_page
from gauntlet.harness.rundir import RunDirectory, write_lines
from gauntlet.harness.versions import gauntlet_version
from porcupine.history import Operation

REPORT: Final = "report.md"
LAST_CALLS: Final = 15  # that are told of a member that ended
ISSUES: Final = "https://github.com/etcd-io/etcd/issues/"


def write_report(finding: Finding, folder: Path) -> None:
    """report.md in the folder of the finding, and the page of the run that shows it, which begins with it."""
    example = finding.example
    about: Mapping[str, Any] = {"check": finding.symptom.check, "text": "; ".join(example.reasons)}
    versions: Mapping[str, str] = {}
    if example.directory is not None:
        directory = RunDirectory(example.directory)
        about = _explanation(directory, finding.symptom)
        versions = directory.read_plan()["versions"].get("members") or {}
        write_page(directory.path)
    script = folder / SCRIPT
    lines = markdown(finding, about, versions, script.read_text(encoding="utf-8") if script.exists() else "")
    write_lines(folder / REPORT, (f"{line}\n" for line in lines))


def _explanation(directory: RunDirectory, symptom: Symptom) -> Mapping[str, Any]:
    """What the run tells of it. From then on results.json is what `gauntlet recheck` would write, but for the
    explanation that comes first."""
    results = directory.read_results()
    if FINDINGS not in results:
        found = _told(directory, results)
        results = {**judge(directory), FINDINGS: found}
    about: Mapping[str, Any] = results[FINDINGS][symptom.bare]
    if results["explanation"] is not None:
        results["explanation"] = about
    directory.write_results(results)
    return about


def _told(directory: RunDirectory, results: Mapping[str, Any]) -> dict[str, Any]:
    """The explanation of everything that the run shows, by symptom: that with the most operations, for one
    alone convinces nobody."""
    found: dict[str, dict[str, Any]] = {}
    for symptom, about in evidence(results):
        before = found.get(symptom.bare)
        if before is None or len(about.get("operations") or ()) > len(before.get("operations") or ()):
            found[symptom.bare] = about
    run = read_run(directory)
    died = next(iter(directory.read_members().get("died") or ()), None)
    for about in found.values():
        if about["check"] == LOGS and about.get("part"):
            about["headline"] = f"{about['label']}: {about['part']} said it"
            about["operations"] = _last_calls(run.history, about["part"], died["at_ns"]) if died else []
        tell(about, run)
    return found


def _last_calls(history: Sequence[Operation], member: str, found_dead_ns: int) -> list[int]:
    """Of all clients, before the first one noticed that the member was gone."""
    its = [each for each in history if each.tags.get("member") == member]
    alive = max(
        (each.call_time_ns for each in its if each.is_ok and each.call_time_ns < found_dead_ns), default=0
    )
    lost = (each.return_time_ns or 0 for each in its if error_of(each).get("code") == "UNAVAILABLE")
    gone = min((at for at in lost if at > alive), default=found_dead_ns)
    before = sorted(
        (each for each in history if each.call_time_ns < gone), key=lambda each: each.call_time_ns
    )
    return [each.id for each in before[-LAST_CALLS:]]


def markdown(
    finding: Finding, about: Mapping[str, Any], versions: Mapping[str, str], script: str = ""
) -> Iterator[str]:
    """The lines of the report. about: the explanation, told, with the name of its `check`. script: that shows
    the finding, by requests alone."""
    plan = finding.example.plan
    promise = promised(str(about["check"]), str(about.get("guarantee") or ""))
    head, *rest = in_words(about)
    yield f"# {head}"
    yield ""
    yield f"{_cluster(plan, versions)}. Found by Gauntlet {gauntlet_version()}."
    if finding.symptom.known:
        _, of_etcd, number = finding.symptom.label.partition("etcd#")
        yield f"Known as {finding.title}{f' ({ISSUES}{number})' if of_etcd else ''}."
    yield from ("", f"**Promised:** {promise.words} ({promise.source})")
    yield from ("", f"**What happened:** {about['text']}", "")
    if about["check"] == LOGS and about.get("story"):
        yield from ("These calls were the last before it ended; one of them may be the cause.", "")
    yield from (f"    {line}".rstrip() for line in rest[1:] if line != about["text"])
    yield from ("", "**How to see it:**", "")
    if script:
        yield f"Start a single fresh member and run the script below: `python {SCRIPT} 127.0.0.1:2379`."
        yield f"It showed this {_rate(finding)}. The run that found it:"
    else:
        yield f"This run showed it {_rate(finding)}:"
    yield ""
    kind, _, version = plan.target.partition(":")
    if kind == "etcd" and version[:1].isdigit():
        yield f"    gauntlet tools install etcd@{version}"
    # A known bug makes a run invalid only where all of them count.
    yield f"    {replace(plan, strict=plan.strict or finding.symptom.known).command()}"
    if script:
        yield from ("", "```python", script.rstrip(), "```")
    if finding.besides:
        yield from ("", "**The same runs showed,** maybe for the same reason:", "")
        yield from (f"- {symptom}, {times} times" for symptom, times in finding.besides.most_common(10))


def _cluster(plan: Plan, versions: Mapping[str, str]) -> str:
    known = ", ".join(sorted(set(versions.values())))
    members = "a single member" if plan.nodes == 1 else f"{plan.nodes} members"
    name = "etcd" if plan.target.startswith("etcd:") else plan.target
    return f"{name} {known}, {members}".replace(" ,", ",")


def _rate(finding: Finding) -> str:
    if finding.example.plan.target == SIMULATED.target:
        return "each time"
    return (
        f"in {finding.showed} of {finding.tries} tries" if finding.tries else "once; nobody has tried again"
    )
