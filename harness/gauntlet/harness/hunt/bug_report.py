"""Writes a finding's bug report for the store's maintainers: the guarantee, what happened, how to reproduce
it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from textwrap import shorten
from typing import Any, Final

from gauntlet.checkers.explain.diagnosis import Diagnosis, diagnose_finding
from gauntlet.checkers.explain.story import in_words, tell
from gauntlet.checkers.run import error_of
from gauntlet.checkers.verdict import Explanation
from gauntlet.harness.analysis.diagnosis import DIAGNOSIS, Crash, crash_of, diagnosis_in
from gauntlet.harness.analysis.load_run_directory import read_run
from gauntlet.harness.analysis.log_lines_on_timeline import read_logs
from gauntlet.harness.analysis.member_logs import NAME as LOGS
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.analysis.run_checks import find_check
from gauntlet.harness.errors import counted, printable
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.describe_faults_for_report import circumstances
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.reproducer_writer import SCRIPT
from gauntlet.harness.hunt.symptoms import DAMAGE, FINDINGS, KNOWN, START, Symptom, evidence
from gauntlet.harness.known_bugs.table import SPOILS_THE_RUN
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.harness_versions import gauntlet_version
from gauntlet.harness.records.rundir import RunDirectory, read_lines, write_lines
from gauntlet.harness.records.schema import members_of
from gauntlet.harness.report import write_report as write_page
from gauntlet.harness.report.markdown_escaping import as_block, as_code, as_text
from gauntlet.harness.run import RunResult
from gauntlet.harness.targets.local.member_programs import releases_used
from gauntlet.harness.text.target_names import OWN_NODE, for_people
from msgspec import to_builtins
from porcupine.history import Operation

REPORT: Final = "report.md"
ETCD_GUARANTEES: Final = "https://etcd.io/docs/v3.6/learning/api_guarantees/"
LONGEST_TITLE: Final = 100
MOST_SITES: Final = 10  # that are listed
LAST_CALLS: Final = 15  # that are told of a member that ended


def write_report(finding: Finding, folder: Path) -> None:
    """Writes report.md into the finding's folder, and the HTML page of the example run, led by this
    finding.
    """
    example = finding.example
    about: Explanation = {"check": finding.sign.check, "text": "; ".join(example.reasons)}
    programs: Mapping[str, Any] = {}
    told: Sequence[str] = ()
    if example.directory is not None:
        directory = RunDirectory(example.directory)
        about, diagnosis = _explanation(directory, finding)
        told = [*_circumstances(directory, finding, diagnosis), *_hints(directory, finding)]
        programs = directory.read_plan()["versions"]
        write_page(directory.path)
    script = folder / SCRIPT
    code = script.read_text(encoding="utf-8") if script.exists() else ""
    lines = markdown(
        finding, about, programs.get("members") or {}, code, programs.get("instrumented", ""), told
    )
    write_lines(folder / REPORT, (f"{line}\n" for line in lines))


def _circumstances(run: RunDirectory, finding: Finding, diagnosis: Diagnosis) -> list[str]:
    """Returns a bug report's lines on what led up to the failure: injected faults, or breakpoints that paused
    etcd's code.

    There are none for a soak run, a run of the user's service, or a failure that requests alone show, which
    gets a script instead.
    """
    plan = finding.example.plan
    if run.is_long or plan.application or not (finding.example.faults or plan.episodes):
        return []
    lines = list(read_lines(run.history_file))
    version = releases_used(plan.spec)[0] if len(plan.spec.releases) == 1 else ""
    return [*circumstances(run, diagnosis, lines, version)]


def _hints(run: RunDirectory, finding: Finding) -> Iterator[str]:
    """Yields the run's hints as Markdown lines, unless the finding is a known bug.

    A hint may name known bugs that could be behind a finding which fits none of them alone.
    """
    if finding.bug:
        return
    for hint in run.read_results().get("hints", ()):
        yield from ("", f"**Hint:** {as_text(hint)}.")


def _explanation(directory: RunDirectory, finding: Finding) -> tuple[Explanation, Diagnosis]:
    """Returns the explanation and diagnosis for the bug report of `finding`, a failure that a search over
    many runs has found. They come from the run in `directory`, which shows the failure.

    It also rewrites that run's results.json as `gauntlet recheck` would, except that this finding comes first
    if it fails the run and the run's diagnosis is about something else.
    """
    results, symptom = directory.read_results(), finding.sign
    is_told = FINDINGS in results
    found = results[FINDINGS] if is_told else _told(directory)
    if is_told or directory.read_plan().get("strict"):  # otherwise `_told` has just judged it in this way
        judge(directory)
    results = {**directory.read_results(), FINDINGS: found}
    about, diagnosis = symptom.among(found), diagnosis_in(results)
    shows_damage = symptom.check == DAMAGE or "hashes" in str(symptom) or symptom.label in SPOILS_THE_RUN
    if diagnosis and diagnosis.harm and shows_damage:
        about = about if symptom.known else diagnosis.finding
    else:
        diagnosis = diagnose_finding(read_run(directory), about, members_of(directory).versions)
        if destroyed := diagnosis.finding.get("destroyed"):
            about = about | {"destroyed": destroyed}
        if results["explanation"] is not None and finding.counts:
            results |= {"explanation": diagnosis.finding, DIAGNOSIS: to_builtins(diagnosis)}
    directory.write_results(results)
    return about, diagnosis


def _told(directory: RunDirectory) -> dict[str, Explanation]:
    """Checks a saved run, and returns an explanation for each kind of violation in it. The keys are the kinds
    as text, without the type of request (`Symptom.bare`).

    Of several for one kind it takes the one with the most operations, since a single operation is weak
    evidence.
    """
    found: dict[str, Explanation] = {}
    result = RunResult(directory, judge(directory, strict=False))
    for symptom, about in evidence(result.record.checks):
        before = found.get(symptom.bare)
        if before is None or len(about.get("operations") or ()) > len(before.get("operations") or ()):
            found[symptom.bare] = about
    if result.diagnosis and (damage := Symptom.of_damage(result.diagnosis, members_of(directory))):
        found[damage.bare] = result.diagnosis.finding
    run = read_run(directory)
    members = members_of(directory)
    for about in found.values():
        if about["check"] == LOGS and about.get("part"):
            crash = crash_of(about, read_logs(directory.path, members), members)
            about["at_ns"] = crash.at_ns
            about["operations"] = _last_calls(run.history, str(about["part"]), crash)
        tell(about, run)
    return found


def _last_calls(history: Sequence[Operation], member: str, crash: Crash) -> list[int]:
    """Returns the IDs of the last operations of all clients before any of them noticed the member's crash.

    There are none for a process that crashed before it had served a request.
    """
    its = [each for each in history if each.tags.get("member") == member]
    served = [each.call_time_ns for each in its if each.is_ok]
    alive = max((called for called in served if crash.started_ns <= called < crash.at_ns), default=None)
    if alive is None and (crash.started_ns or not crash.at_ns):
        return []
    lost = (each.return_time_ns or 0 for each in its if error_of(each).get("code") == "UNAVAILABLE")
    gone = min((at for at in lost if (alive or 0) < at < crash.at_ns), default=crash.at_ns)
    before = sorted(
        (each for each in history if each.call_time_ns < gone), key=lambda each: each.call_time_ns
    )
    return [each.id for each in before[-LAST_CALLS:]]


def markdown(
    finding: Finding,
    about: Explanation,
    versions: Mapping[str, str],
    script: str = "",
    built: str = "",
    told: Sequence[str] = (),
) -> Iterator[str]:
    """Yields the lines of a finding's bug report in Markdown.

    `about` is the finding's explanation, including the name of its `check`. `script` is the code of a script
    that shows the finding by requests alone. `built` names the instrumented binaries. `told` are further
    lines on the circumstances.
    """
    plan = finding.example.plan.redacted()
    head, *rest = in_words(about)
    title = _title(finding, head)
    if (destroyed := about.get("destroyed")) and destroyed not in title:
        title += f"; {destroyed}"
    yield f"# {as_text(title)}"
    yield ""
    yield f"{as_text(_cluster(plan, versions))}. Found by Gauntlet {gauntlet_version()}."
    if bug := finding.bug:
        fixes = filter(None, map(bug.fixed_in, versions.values()))
        fix = next(fixes, finding.fixed_in)
        yield f"Known as {as_text(bug.reference)}{bug.url and f' ({bug.url})'}."
        yield f"It is fixed in {fix}." if fix else "No release is known to fix it."
    yield from ("", f"**Guarantee:** {as_text(_promised(about))}")
    yield from ("", f"**What happened:** {as_text(about['text'])}", "")
    if about["check"] == LOGS and about.get("story"):
        yield from ("These calls were the last before it crashed.", "")
    yield from (f"    {printable(line)}".rstrip() for line in rest[1:] if line != about["text"])
    yield from told
    if plan.spec.features.controls_goroutines or plan.delays_locks or plan.coverage:
        yield from _instrumented(finding.example, built)
    yield from ("", "**To reproduce:**", "")
    if script:
        yield f"Start a single fresh member and run the script below: `python {SCRIPT} 127.0.0.1:2379`."
        yield f"It showed this {_rate(finding)}. The run that found it:"
    else:
        yield f"This run showed it {_rate(finding)}:"
    yield ""
    if not plan.spec.features.virtual_time:
        yield from (f"    gauntlet tools install etcd@{version}" for version in releases_used(plan.spec))
    # A known bug makes a run invalid only where all of them count.
    command = replace(plan, strict=plan.strict or finding.symptom.known).command()
    yield from (f"    {line}" for line in command.splitlines())
    if plan.spec.features.controls_goroutines and (run := finding.example.directory):
        yield ""
        yield f"Its hash is {finding.example.digest}. In the hunt's folder, `gauntlet replay runs/{run.name}`"
        yield "checks that, and `--dump-at SECONDS` saves all goroutines at any time of the run."
    if script:
        yield from ("", as_block(script, "python"))
    if besides := [pair for pair in finding.besides.most_common() if pair[0] != finding.sign]:
        yield from ("", "**The same runs showed,** maybe for the same reason:", "")
        yield from (f"- {as_text(str(symptom))}, {counted(times, 'time')}" for symptom, times in besides[:10])


def _title(finding: Finding, head: str) -> str:
    """Returns the report's title. `head`, the explanation's first line, is used if it fits and nothing is
    better.
    """
    label = finding.symptom.label
    if finding.bug:
        return f"{finding.symptom}: {finding.bug.title}"
    if finding.symptom.check == LOGS and finding.symptom.promise == LOGS:
        return label
    if finding.symptom.check == DAMAGE:
        return label.capitalize() + (f" ({finding.symptom.call})" if finding.symptom.call else "")
    return head if len(head) <= LONGEST_TITLE else shorten(label, LONGEST_TITLE, placeholder=" ...")


def _instrumented(outcome: Outcome, built: str) -> Iterator[str]:
    where = "simulated time" if outcome.plan.spec.features.virtual_time else "real time"
    yield ""
    binary = as_text(built) or "etcd"
    yield f"**The binary was instrumented:** {binary} ran in {where}, with hooks in Go's library."
    if len(outcome.sites) > MOST_SITES:
        yield f"Goroutines were delayed before they took the locks at {len(outcome.sites)} lines."
    elif outcome.sites:
        yield from ("Goroutines were delayed before they took the locks at these lines:", "")
        yield from (f"- {as_code(site)}" for site in outcome.sites)
    elif not outcome.plan.episodes:
        yield "No lock was delayed."


def _promised(about: Explanation) -> str:
    check = find_check("members" if about["check"] in (KNOWN, START) else about["check"])
    text, quote = check.guarantee(about.get("guarantee", ""))
    if quote:
        return f"""{text.removesuffix(".")}; in etcd's words, "{quote}" ({ETCD_GUARANTEES})"""
    source = check.name if check.module else 'see "Guarantees" in the manual of Gauntlet'
    return f"{text} ({source})"


def _cluster(plan: Plan, versions: Mapping[str, str]) -> str:
    known = ", ".join(sorted(set(versions.values())))
    members = "a single member" if plan.nodes == 1 else f"{plan.nodes} members"
    if for_people(plan.target).startswith(OWN_NODE):
        return f"{for_people(plan.target)}{plan.mutant and f' with the mutant {plan.mutant}'}, {members}"
    members += plan.mutant and f", mutant {plan.mutant}"
    name = (
        "etcd"
        if plan.spec.releases == plan.spec.programs != [] and not plan.spec.features.behind_proxy
        else plan.target
    )
    return f"{name} {known}, {members}".replace(" ,", ",")


def _rate(finding: Finding) -> str:
    if finding.example.plan.spec.features.virtual_time and finding.showed == finding.tries == 1:
        return "again when it was repeated"
    return (
        f"in {finding.showed} of {finding.tries} tries" if finding.tries else "once, and was not tried again"
    )
