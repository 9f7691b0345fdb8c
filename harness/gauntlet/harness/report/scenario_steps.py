"""Lists the steps of a scenario test in time order: its calls, watches and faults, and the writes that its
faults sent.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import groupby
from typing import Final

from gauntlet.harness.errors import counted, printable
from gauntlet.harness.faults.kinds.permanent_membership_changes import (
    AddLearner,
    AddMember,
    PromoteMember,
    RemoveMember,
)
from gauntlet.harness.faults.kinds.scenario_stop_member import KillMember, StopMember
from gauntlet.harness.records.pytest_attempts import Step
from gauntlet.harness.records.schema import FaultRecord, ScenarioRecord
from gauntlet.harness.report.chart_data import RunFiles
from gauntlet.harness.report.html_elements import table, text
from gauntlet.harness.text.redaction import redact
from gauntlet.workloads.client import READS
from msgspec.structs import replace

MOST_STEPS: Final = 200  # on a page
_LONGEST: Final = 300  # characters of a step
_OF_READS: Final = frozenset(("range", *READS))
_LASTING: Final = tuple(kind.name() for kind in (AddMember, AddLearner, PromoteMember, RemoveMember))
_KEEP_DOWN: Final = ("kill", "kill-all", "power", "crash-at", "lost-disk", "bit-flip")
_STOPS: Final = (StopMember.name(), KillMember.name())


def steps_of(run: RunFiles, until_ns: int | None = None) -> list[Step]:
    """Returns a scenario's last steps up to `until_ns`, or up to the exception that ended the scenario."""
    if (scenario := run.members.scenario) is None:
        return []
    steps = [*_faults(run, scenario), *_calls(run, scenario), *_watches(run, scenario)]
    if scenario.follows_a_restore:
        steps.append(Step(0, "the cluster was restored; the run before has the earlier steps"))
    if scenario.raised and (until_ns is None or scenario.raised_ns < until_ns):
        until_ns = scenario.raised_ns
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
    """Returns the history indices of the calls that a scenario's test made itself, or [] if the run is not a
    scenario.
    """
    log, scenario = run.history, run.members.scenario
    if scenario is None:
        return []
    own = {place for client, place in log.clients.known.items() if _is_the_tests(run, scenario, client)}
    return [index for index, client in enumerate(log.client) if client in own]


def _is_the_tests(run: RunFiles, scenario: ScenarioRecord, client: Hashable) -> bool:
    """Returns whether the client is one of the test's own, rather than a background or harness client.

    The client of a keep-alive is named `CLIENT/STREAM`, and only the first number counts.
    """
    number = int(str(client).partition("/")[0])
    return number not in scenario.background and (
        number in scenario.clients or number in run.history.processes
    )


def _name_of(run: RunFiles, scenario: ScenarioRecord, client: Hashable) -> str:
    process = run.history.processes.get(client)
    return process.name if process and process.name != scenario.unnamed else ""


def _calls(run: RunFiles, scenario: ScenarioRecord) -> Iterator[Step]:
    """Yields the calls of the test, and the writes that its faults have sent.

    A fault may send many writes between two calls of the test, so only the last of each kind is a step.
    """
    log, own = run.history, calls_of_the_test(run)
    clients, kinds, errors = log.clients.listed(), log.ops.listed(), log.errors.listed()

    def step(index: int, caller: str) -> Step:
        record, error = log.record(index), errors[log.error[index]].partition(": ")[2]
        words = record["text"] if error in record["text"] else f"{record['text']}: {error}"
        return Step(record["call_ns"], words, record["member"] or "", caller)

    for index in own:
        yield step(index, _name_of(run, scenario, clients[log.client[index]]))
    sent: dict[tuple[str, int, int], list[int]] = defaultdict(list)
    for index, client in enumerate(log.client):
        if (fault := scenario.of_faults.get(str(clients[client]))) and kinds[log.op[index]] not in _OF_READS:
            sent[fault, log.op[index], bisect_left(own, index)].append(index)
    for (fault, _, _), indices in sent.items():
        caller = f"sent by {fault}" + (f", last of {len(indices)}" if len(indices) > 1 else "")
        yield step(indices[-1], caller)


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
        elif fault.name in _LASTING and fault.evidence.error:
            yield Step(fault.end_ns or fault.start_ns, f"{fault.name} failed: {fault.evidence.error}", member)
        elif fault.name in _LASTING:
            yield Step(fault.end_ns or fault.start_ns, fault.words, member)
        else:
            yield Step(fault.start_ns, f"fault: {fault.words}", member)
            if (
                fault.end_ns is None
                or fault.evidence.cut_short
                or (scenario.raised and fault.id in scenario.raised_under)
            ):
                continue
            if fault.name not in _STOPS:
                yield Step(fault.end_ns, f"healed: {fault.words} ({fault.evidence.proof})")
            elif restart := fault.evidence.proof.partition("; ")[2]:
                yield Step(fault.end_ns, restart)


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
        text=_shortened(printable(redact(step.text)), _LONGEST),
        role=_role(run, step.member, step.at_ns) if step.member else "",
        faults=printable(", ".join(in_force)),
    )


def _role(run: RunFiles, member: str, at_ns: int) -> str:
    """Returns the member's last observed role at `at_ns`, such as "leader", "follower" or "down".

    The first observation of the leader also counts for the time before it.
    """
    own = [fault for fault in run.faults if member in fault.targets and fault.start_ns < at_ns]
    for fault in own:
        is_killed = member in fault.evidence.crashed and fault.name in _KEEP_DOWN
        is_stopped = fault.name in _STOPS or fault.params.get("rolling") is False
        if (is_killed or is_stopped) and fault.since_ns <= at_ns <= (fault.end_ns or run.end_ns):
            return "down"
    changes = [fault.name for fault in own if fault.name in _LASTING and fault.evidence.took_effect]
    if changes[-1:] == [AddLearner.name()]:
        return "learner"
    if changes[-1:] == [RemoveMember.name()]:
        return "removed"
    seen = [sample for sample in run.leaders if sample.get("at_ns", 0) <= at_ns] or run.leaders[:1]
    leader = seen[-1].get("member") if seen else None
    if not leader:
        return "no leader"
    return "leader" if leader == member else "follower"


def as_lines(steps: Sequence[Step]) -> list[str]:
    """Formats a scenario's steps with one line for each, below a heading that names the faults that began
    earlier.
    """
    width = max(len(step.asked) for step in steps)
    lines = ["last steps" + (f", with {steps[0].faults}:" if steps[0].faults else ":")]
    for step in steps:
        lines.append(f"{step.at_ns / 1e9:7.3f} s  {step.asked:{width}}  {_shortened(step.words, _LONGEST)}")
    return lines


def _shortened(words: str, room: int) -> str:
    """Truncates `call -> result` to `room` characters, cutting each part separately so that both keep their
    beginning.
    """

    def cut(part: str, length: int) -> str:
        return part if len(part) <= length else f"{part[: length - 3]}..."

    call, arrow, result = words.partition(" -> ")
    call = cut(call, max(2 * room // 3, room - len(arrow) - len(result)))
    return cut(call + arrow + result, room)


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
