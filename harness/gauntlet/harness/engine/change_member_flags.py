"""Changes a member's flags during a run, and records the change for the checks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from gauntlet.checkers.facts import add_later_settings
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.recording.facts_before_load import facts_of_member, save_facts
from gauntlet.harness.targets.base import Member, Target
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.targets.member_parts import ConfigurableProcess


def takes_other_flags(target: Target, member: Member) -> bool:
    return isinstance(member.process, ConfigurableProcess) and target.spec.features.takes_flags


def give_flags(target: Target, member: Member, flags: Sequence[str]) -> None:
    """Sets the member's own flags, which take effect at its next start.

    They are stored in `target.options.member_flags`, which all code that starts or describes a member shares.
    """
    assert isinstance(member.process, ConfigurableProcess)
    assert isinstance(target.options.member_flags, dict)
    target.options.member_flags[member.name] = tuple(flags)
    member.process.reconfigure()


def note_change(live: LiveRun, member: Member) -> None:
    """Records the member's current settings and version for the checks.

    The checks allow for all settings that a member has had during the run.
    """
    target = live.run.target
    settings = facts_of_member(target, member.name)
    add_later_settings(live.facts, member.name, settings)
    if member.name in target.members:
        target.versions[member.name] = member.version
    state = state_of(target)
    if settings.election_timeout and state.election_timeout:
        state.election_timeout = max(state.election_timeout, settings.election_timeout / 1000)
    versions = tuple(sorted({*live.facts.etcd_versions, *target.etcd_versions}))
    save_facts(live.journal.epochs.root, replace(live.facts, etcd_versions=versions), target)
