"""The steps of a scenario, in order: the test's calls and watches, its faults, and what those sent."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import groupby
from typing import Final

from gauntlet.harness.errors import counted, printable
from gauntlet.harness.faults.resize import AddLearner, AddMember, PromoteMember, RemoveMember
from gauntlet.harness.faults.stop import KillMember, StopMember
from gauntlet.harness.records.schema import FaultRecord, ScenarioRecord
from gauntlet.harness.records.tests import Step
from gauntlet.harness.report.data import RunFiles
from gauntlet.harness.report.html import table, text
from gauntlet.harness.text.redaction import redact
from gauntlet.workloads.client import READS
from msgspec.structs import replace

MOST_STEPS: Final = 200  # on a page
_SLACK_NS: Final = 1000  # in simulated time, the history is a few ns ahead of the clock
_LONGEST: Final = 300  # characters of a call
_OF_READS: Final = frozenset(("range", *READS))
_LASTING: Final = tuple(kind.name() for kind in (AddMember, AddLearner, PromoteMember, RemoveMember))
_STOPS: Final = (StopMember.name(), KillMember.name())


def steps_of(run: RunFiles, until_ns: int | None = None) -> list[Step]:
    """Returns the last steps up to a time, or up to the error that ended the scenario."""
    if (scenario := run.members.scenario) is None:
        return []
    steps = [*_faults(run, scenario), *_calls(run, scenario), *_watches(run, scenario)]
    if scenario.raised_ns is not None and (until_ns is None or scenario.raised_ns < until_ns):
        until_ns = scenario.raised_ns + _SLACK_NS
        steps.append(Step(until_ns, f"the test raised {scenario.raised}"))
    steps = sorted(
        (step for step in steps if until_ns is None or step.at_ns <= until_ns), key=lambda step: step.at_ns
    )
    merged = []
    for _, same in groupby(steps, lambda step: (step.member, step.caller, step.text)):
        first, *repeats = same
        merged.append(replace(first, times=1 + len(repeats)))
    return [_in_context(run, step) for step in merged[-MOST_STEPS:]]


def calls_of_the_test(run: RunFiles) -> list[int]:
    """Returns their places in the history."""
    log, scenario = run.history, run.members.scenario
    if scenario is None:
        return []
    own = {place for client, place in log.clients.known.items() if _is_the_tests(run, scenario, client)}
    return [index for index, client in enumerate(log.client) if client in own]


def _is_the_tests(run: RunFiles, scenario: ScenarioRecord, client: Hashable) -> bool:
    """A keep-alive has the number of its stream after that of its client."""
    number = int(str(client).partition("/")[0])
    return number not in scenario.background and (
        number in scenario.clients or number in run.history.processes
    )


def _name_of(run: RunFiles, scenario: ScenarioRecord, client: Hashable) -> str:
    process = run.history.processes.get(client)
    return process.name if process and process.name != scenario.unnamed else ""


def _calls(run: RunFiles, scenario: ScenarioRecord) -> Iterator[Step]:
    """Of the writes that a fault sends between two calls of the test, it lists the last of each kind."""
    log, own = run.history, calls_of_the_test(run)
    for record in map(log.record, own):
        caller = _name_of(run, scenario, record["client"])
        yield Step(record["call_ns"], record["text"], record["member"] or "", caller)
    clients, kinds = log.clients.listed(), log.ops.listed()
    sent: dict[tuple[str, int, int], list[int]] = defaultdict(list)
    for index, client in enumerate(log.client):
        if (fault := scenario.of_faults.get(clients[client])) and kinds[log.op[index]] not in _OF_READS:
            sent[fault, log.op[index], bisect_left(own, index)].append(index)
    for (fault, _, _), indices in sent.items():
        record = log.record(indices[-1])
        caller = f"sent by {fault}" + (f", last of {len(indices)}" if len(indices) > 1 else "")
        yield Step(record["call_ns"], record["text"], record["member"] or "", caller)


def _watches(run: RunFiles, scenario: ScenarioRecord) -> Iterator[Step]:
    for watcher in run.history.watches:
        if not _is_the_tests(run, scenario, watcher.client):
            continue
        caller, is_created = _name_of(run, scenario, watcher.client), False
        for delivery in watcher.deliveries:
            is_created = is_created or delivery.kind == "created"
            if is_created and delivery.kind != "progress":
                result = counted(len(delivery.events), "event") if delivery.events else delivery.kind
                reason = f" ({delivery.reason})" if delivery.reason else ""
                yield Step(
                    delivery.at_ns, f"watch {watcher.request} -> {result}{reason}", watcher.member, caller
                )


def _faults(run: RunFiles, scenario: ScenarioRecord) -> Iterator[Step]:
    for fault in run.faults:
        member = _only_member(fault)
        if fault.evidence.refused:
            yield Step(fault.start_ns, f"{fault.name} was refused: {fault.evidence.refused}", member)
        elif fault.name in _LASTING:
            yield Step(fault.end_ns or fault.start_ns, fault.words, member)
        else:
            yield Step(fault.start_ns, f"fault: {fault.words}", member)
            is_last = all(other.start_ns <= fault.start_ns for other in run.faults if member in other.targets)
            stays = fault.name in _STOPS and member in scenario.left_down and is_last
            if fault.end_ns is not None and not (stays or fault.evidence.cut_short):
                yield Step(fault.end_ns, f"healed: {fault.words} ({fault.evidence.proof})", member)


def _only_member(fault: FaultRecord) -> str:
    members = fault.params.get("members")
    return str(members[0]) if isinstance(members, list) and len(members) == 1 else ""


def _in_context(run: RunFiles, step: Step) -> Step:
    in_force = (
        fault.words
        for fault in run.faults
        if fault.start_ns < step.at_ns < (fault.end_ns or run.end_ns) and fault.name not in _LASTING
    )
    return replace(
        step,
        text=printable(redact(step.text))[:_LONGEST],
        role=_role(run, step.member, step.at_ns) if step.member else "",
        faults=printable(", ".join(in_force)),
    )


def _role(run: RunFiles, member: str, at_ns: int) -> str:
    """Returns the member's role as it was last seen. The first look stands for the moment before it too."""
    own = [fault for fault in run.faults if member in fault.targets and fault.start_ns < at_ns]
    for fault in own:
        ends_it = (
            fault.name in (*_STOPS, "kill", "power", "lost-disk") or fault.params.get("rolling") is False
        )
        if ends_it and at_ns <= (fault.end_ns or run.end_ns):
            return "down"
    changes = [fault.name for fault in own if fault.name in _LASTING]
    if changes[-1:] == [AddLearner.name()]:
        return "learner"
    if changes[-1:] == [RemoveMember.name()]:
        return "removed"
    seen = [sample for sample in run.leaders if sample.get("at_ns", 0) <= at_ns] or run.leaders[:1]
    leader = seen[-1].get("member") if seen else None
    if not leader:
        return "no leader"
    return "leader" if leader == member else "follower"


def as_lines(steps: Sequence[Step], columns: int | None) -> list[str]:
    """Returns a line for each step, cut to so many columns. A heading names the faults that began earlier."""
    width = max(len(step.asked) for step in steps)
    lines = ["last steps" + (f", with {steps[0].faults}:" if steps[0].faults else ":")]
    lines += (f"{step.at_ns / 1e9:7.3f} s  {step.asked:{width}}  {step.words}" for step in steps)
    return [
        line if columns is None or len(line) <= columns else f"{line[: columns - 3]}..." for line in lines
    ]


def as_section(steps: Sequence[Step]) -> str:
    if not steps:
        return ""
    rows = (
        [
            f"{step.at_ns / 1e9:.3f}&nbsp;s",
            text(step.asked).replace(" ", "&nbsp;"),
            text(step.faults),
            text(step.words),
        ]
        for step in steps
    )
    heading = "The test's steps" if len(steps) < MOST_STEPS else f"The test's last {MOST_STEPS} steps"
    listed = table(["Time", "Member", "Faults in force", "Step and result"], rows)
    return f'<section id="steps"><h2>{heading}</h2>{listed}</section>'
