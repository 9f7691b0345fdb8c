"""Formats the result of `gauntlet conformance --for` as text, with the verdict last, or as JSON."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any, Final

from gauntlet.harness.analysis.many_runs_verdict import brief_caveats
from gauntlet.harness.conformance.stages.replay_on_base import SetAside
from gauntlet.harness.conformance.stages.result import Stage
from gauntlet.harness.conformance.stages.runner import Stages
from gauntlet.harness.errors import counted
from gauntlet.harness.hunt.summary import titled
from gauntlet.harness.hunt.try_other_etcd import Has
from gauntlet.harness.text.target_names import for_people
from porcupine.search import Verdict

_MOST_UNDECIDED: Final = 3  # that are shown of one stage
_LONGEST_SYMPTOM: Final = 200  # characters; that of a case can have a whole response


def stages_as_text(stages: Stages, passed_over: Sequence[str]) -> str:
    lines = [*_rows(stages.done)]
    if stages.verdict is not Verdict.INVALID and stages.pairs_played.played:
        lines += ["", str(stages.pairs_played)]
    lines += [f"left out: {what}" for what in stages.omissions]
    lines += [f"known bug: {titled(reference)}" for reference in sorted(stages.known_bugs)]
    for stage in stages.done:
        lines += [f"undecided: {reason}" for reason in stage.undecided[:_MOST_UNDECIDED]]
    if changed := _changed_lines(stages):
        lines += ["", *changed]
    if stages.base and (set_aside := _set_aside(stages)):
        lines += ["", f"not from the patch, since the base {stages.base.commit[:12]} fails too:"]
        lines += [line for entry in set_aside for line in _described(entry)]
    if (last := stages.done[-1]).failure:
        lines += ["", *filter(None, [last.blame, last.failure])]
    targets = " and ".join(for_people(target) for target in (stages.real, stages.simulated) if target)
    verdict = "; ".join([_last_line(stages), *_of_the_base(stages), *brief_caveats(stages.caveats)])
    return "\n".join([*lines, "", f"target: {targets}", *passed_over, verdict])


def stages_as_json(stages: Stages) -> dict[str, Any]:
    return {
        "verdict": stages.verdict,
        "ok": stages.verdict is Verdict.VALID,
        "target": stages.real,
        "simulated": stages.simulated or None,
        "seed": stages.setup.seed,
        "seconds": round(stages.seconds, 1),
        "further_seconds": round(stages.further_seconds, 1),
        "stages": [{**asdict(stage), "verdict": stage.verdict} for stage in stages.done],
        "pairs": stages.pairs_played._asdict(),
        "left_out": list(stages.omissions),
        "base": stages.base and stages.base.commit,
        "not_from_the_patch": [asdict(entry) for entry in _set_aside(stages)],
        "known_bugs": sorted(stages.known_bugs),
        "caveats": dict(stages.caveats.most_common()),
        "coverage": _changed_lines(stages),
    }


def _rows(stages: Sequence[Stage]) -> Iterator[str]:
    width = max(len(stage.name) for stage in stages)
    for stage in stages:
        text = f"{counted(stage.judged, stage.unit)} in {stage.seconds:.0f} s"
        if stage.undecided:
            text += f", {len(stage.undecided)} more undecided"
        if stage.set_aside:
            text += f", {stage.set_aside} with findings of the base"
        if stage.failure:
            text += ": failed"
        elif stage.is_interrupted:
            text += ": interrupted"
        elif stage.is_cut_short:
            text += ": the time ran out"
        yield f"{stage.name:<{width}}  {text}"


def _set_aside(stages: Stages) -> list[SetAside]:
    return list(stages.base.set_aside.values()) if stages.base else []


def _described(entry: SetAside) -> Iterator[str]:
    if len(entry.symptom) > _LONGEST_SYMPTOM:
        yield f"  {entry.symptom[:_LONGEST_SYMPTOM]}..."
    else:
        yield f"  {entry.symptom}"
    seen = f"    {counted(entry.times, 'time')}, first in the stage `{entry.stage}`"
    if not entry.confirmed:
        yield f"{seen}; not seen on the base, but it followed a crash or damage that was"
    elif entry.confirmed < entry.times:
        yield f"{seen}; confirmed on the base {counted(entry.confirmed, 'time')}"
    else:
        yield seen
    yield f"    repeat: {entry.repeat}"


def _of_the_base(stages: Stages) -> Iterator[str]:
    """Yields the verdict line's clauses on whether failures also occur on the base commit, without the
    patch.
    """
    if has := stages.done[-1].base:
        yield (
            "the patch causes the failure" if has is Has.LACKS else "cannot tell whether the base has it too"
        )
    if set_aside := _set_aside(stages):
        yield f"set aside as not from the patch: {counted(len(set_aside), 'symptom')}"
    mostly = [f"`{stage.name}`" for stage in stages.done if 2 * stage.set_aside > stage.judged]
    if mostly and stages.verdict is not Verdict.INVALID:
        yield f"those may hide others in most of {', '.join(mostly)}"


def _changed_lines(stages: Stages) -> list[str]:
    """Returns the coverage report for the lines that the patch changed.

    It is empty after a failure: the later stages have not run, and a member that panics saves no coverage.
    """
    if stages.patch is None or stages.verdict is Verdict.INVALID:
        return []
    if not stages.coverage.profile.reached:
        return ["no coverage was recorded, because no work was finished"]
    return list(stages.patch.report(stages.coverage.profile))


def _last_line(stages: Stages) -> str:
    extent = f"{stages.seconds:.0f} s"
    if _set_aside(stages) or stages.done[-1].base:
        extent += f" of tests and {stages.further_seconds:.0f} s of builds and replays"
    extent += f", seed {stages.setup.seed}"
    if stages.verdict is Verdict.VALID:
        return f"PASSED: {counted(len(stages.done), 'stage')} in {extent}"
    stage = next(stage for stage in stages.done if stage.verdict is stages.verdict)
    if stages.verdict is Verdict.INVALID:
        return f"FAILED: in the stage `{stage.name}`, after {extent}"
    if stage.is_interrupted:
        why = "it was interrupted"
    elif stage.is_unrecovered:
        why = "a member did not serve again"
    elif stage.undecided and not stage.is_cut_short:
        why = "too much was undecided"
    else:
        why = "the time ran out, so give a longer --for"
    return f"UNKNOWN: in the stage `{stage.name}`, {why}; {extent}"
