"""The steps of a scenario that stop a member, and start it again with other flags or another version."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final

from gauntlet.harness.engine.change_member_flags import give_flags, note_change, takes_other_flags
from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.faults.kinds.process import until_it_serves
from gauntlet.harness.faults.kinds.scenario_stop_member import KillMember, StopMember
from gauntlet.harness.faults.planning.resolve_requested_fault import FaultRequest
from gauntlet.harness.scenario.fault_context_manager import begin, end
from gauntlet.harness.scenario.member_logs_metrics import log_of
from gauntlet.harness.scenario.underlying_run import Session
from gauntlet.harness.targets.base import PROCESS, Member, Target
from gauntlet.harness.targets.current_members import member_or_spare
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.errors import TargetSpecError
from gauntlet.harness.targets.local.cluster import LocalCluster
from gauntlet.harness.targets.member_parts import ConfigurableProcess
from gauntlet.harness.text.member_log_parser import NEW_SETTINGS, START_OVER
from gauntlet.harness.text.redaction import redact, redact_arguments, remember_arguments

_REFUSAL_SECONDS: Final = 2.0  # in which a member that cannot serve yet may still refuse its flags
_LOG_LINES: Final = 3
_LONGEST_LINE: Final = 400


async def stop(session: Session, member: str, kill: bool) -> str:
    name = (await _own_member(session, member)).name
    if name in session.blocks.stopped:
        raise ScenarioError(f"{name} is stopped already")
    await begin(session, FaultRequest(KillMember if kill else StopMember, {"members": [name]}))
    return name


async def restart(session: Session, name: str, flags: Sequence[str] | None, version: str | None) -> str:
    """Restarts a member, optionally with other flags or another version, and returns its name.

    A member that refuses to start with the change stays stopped, with its earlier flags and version.
    """
    target, member = session.target, await _own_member(session, name)
    if flags is not None:
        _check_flags(target, member, flags)
    if version is not None:
        await _find_program(target, version)
    if member.name not in session.blocks.stopped:
        await stop(session, member.name, kill=False)
    await member.leave()  # the test may have paused or started it through the target
    with ExitStack() as undo:
        if version is not None:
            earlier = member.program
            member.install(version)
            undo.callback(member.install, earlier)
        if flags is not None:
            undo.callback(give_flags, target, member, target.options.member_flags.get(member.name, ()))
            give_flags(target, member, flags)
        await _start(session, member, is_changed=flags is not None or version is not None)
        undo.pop_all()
    fault, words = session.blocks.stopped[member.name], f"{member.name} restarted"
    if version is not None:
        words += f" as {version}"
    if flags is not None:
        words += f" with {' '.join(redact_arguments(flags)) or 'no flags of its own'}"
    fault.proof.append(words)
    if flags is not None or version is not None:
        note_change(session.live, member)
    await end(session, fault)
    return member.name


async def _own_member(session: Session, member: str) -> Member:
    target = session.target
    if not target.can(PROCESS):
        raise ScenarioError(
            f"Gauntlet does not start or stop the members of {target.spec.short}: use a fault"
        )
    target.check()  # or a restart would hide a crash
    (name,) = await session.members.present(member)
    return member_or_spare(target, name)


def _check_flags(target: Target, member: Member, flags: object) -> None:
    if not (isinstance(flags, list | tuple) and all(isinstance(flag, str) for flag in flags)):
        raise ScenarioError(f'flags are a list such as ["--snapshot-count=10"], not {flags!r}')
    if not takes_other_flags(target, member):
        raise ScenarioError(f"the members of {target.spec.short} cannot be given other flags")
    remember_arguments(flags)


async def _find_program(target: Target, version: object) -> None:
    if not isinstance(version, str):
        raise ScenarioError(f'a version is a text such as "3.7.4", not {version!r}')
    if isinstance(target, LocalCluster) and not target.spec.features.any_program:
        try:
            await asyncio.to_thread(target.offer, version)
        except TargetSpecError as error:
            raise ScenarioError(str(error.__cause__ or error)) from error
    if version not in target.programs:
        raise ScenarioError(
            f"{target.spec.short} cannot run {version}: use the target etcd:VERSION, or name the version"
            " after those of the members, as in simulated:etcd:3.6.17,3.6.17,3.6.17,3.7.4"
        )


async def _start(session: Session, member: Member, is_changed: bool) -> None:
    """Starts the member and waits until it serves. The wait is brief if faults may keep it from serving.

    `is_changed` means that it has other flags or another version than before, and so may refuse to start.
    """
    process, blocks = member.process, session.blocks
    logged = len(log_of(session.target, member) or "")
    with ExitStack() as stack:
        if is_changed and isinstance(process, ConfigurableProcess):
            stack.enter_context(process.may_refuse_to_start())
        await member.restart()
        others = (fault for fault in blocks.in_force if fault not in blocks.stopped.values())
        is_hit = any(member.name in fault.members or not fault.members for fault in others)
        may_serve = blocks.has_a_running_quorum and not is_hit
        await until_it_serves(member, deadlines_of(session.target).restart if may_serve else _REFUSAL_SECONDS)
    if member.pid is None and not member.crashed_at():
        said = redact("\n".join(_last_words(session.target, member, logged)))
        what = f"{member.name} ended as it started: {redact(member.program)} exited before it served."
        raise ScenarioError(f"{what} Its log says:\n{said}")


def _last_words(target: Target, member: Member, since: int) -> list[str]:
    """Returns the first and last few lines of the member's log after the offset `since`.

    The first lines are included because that is where a wrong flag is reported.
    """
    lines = (log_of(target, member) or "")[since:].strip().splitlines()
    lines = [line for line in lines if line not in (NEW_SETTINGS, START_OVER)]
    lines = lines[:_LOG_LINES] + lines[_LOG_LINES:][-_LOG_LINES:]
    return [line[:_LONGEST_LINE] for line in lines]
