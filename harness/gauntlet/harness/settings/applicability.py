"""Finds options that conflict with a target, or that have no effect on it or beside other options."""

from __future__ import annotations

from gauntlet.harness.errors import unknown
from gauntlet.harness.settings.option_declaration import Scope
from gauntlet.harness.settings.options import MUTANTS, Options, names_in
from gauntlet.harness.settings.target_spec import Kind, TargetSpec

ONLY_EXTERNAL = "it is for --target endpoints:..."
_OF_A_SCHEDULE = ("faults", "phases", "episodes", "only", "left_out", "allow_missing_faults", "fault_scale")
_OF_A_LENGTH = ("duration", "until", "epoch")
OF_A_WORKLOAD = ("rate", "clients", "keys", "calls")


def conflict(options: Options) -> str | None:
    """Returns a sentence about an option that cannot go with the target, or None."""
    spec = TargetSpec.parse(options.target)
    if options.credentials and not spec.external:
        return "--credentials is for --target endpoints:..., whose members are not ours"
    if (options.tls or options.auth) and spec.external:
        return f"--{'tls' if options.tls else 'auth'} is for members that Gauntlet starts"
    if options.tls and spec.simulated:
        return "--tls is for members that are processes, not for --target simulated"
    if options.tls and spec.own_class and not spec.features.takes_tls:
        return f"--tls: {why_unused(options, 'tls')}"
    if options.failpoints and (options.mutant or not spec.local):
        return "--failpoints is for --target reference, etcd:... and command:..., without a mutant"
    if options.mutant and options.mutant not in MUTANTS:
        return unknown("mutant", options.mutant, MUTANTS)
    if options.mutant and (spec.kind not in (Kind.REFERENCE, Kind.SIMULATED) or spec.etcds):
        return "--mutant is for Gauntlet's own node: --target reference or simulated"
    return None


def why_unused(options: Options, name: str) -> str:
    """Returns why the option `name` has no effect given the other options, or "" if it has an effect."""
    spec = TargetSpec.parse(options.target)
    if name == "flags" and spec.proxy:  # some are the proxy's own
        return ""
    if reason := why_target_ignores(spec, name):
        return reason
    if options.scripted:
        if name in _OF_A_SCHEDULE:
            return "a scenario has only the faults of its blocks"
        if name in _OF_A_LENGTH:
            return "a scenario lasts as long as its block"
        if name in names_in(Scope.COMMAND) or name in ("application", "standing", "default_duration"):
            return "a scenario takes no command"
        if name in OF_A_WORKLOAD and options.workload == "none":
            return "the scenario has no workload"
    if options.episodes:
        has_built_in_faults = options.faults != "none" and ":" not in options.faults
        of_a_schedule = name in ("duration", "left_out", "allow_missing_faults", "fault_scale")
        if of_a_schedule or (name == "faults" and has_built_in_faults):
            return "--episode decides about the faults and the time"
    if options.phases and name in ("faults", "left_out", "allow_missing_faults"):
        return "--plan says what the faults are"
    return ""


def why_superfluous(options: Options, name: str) -> str:
    """Returns why the option `name` has no effect, such as "the run has no faults", or "" if it has one.

    It assumes that `options` are final. Unlike the reasons of `why_unused`, these may cease to apply when a
    test adds more options later.
    """
    if name == "avoid" and not options.strict:
        return "without --strict, a run avoids all of these bugs"
    if name in ("clients", "keys") and options.workload == "none":
        return "the run has no workload"
    has_faults = options.faults != "none" or options.phases or options.episodes
    if name in ("allow_missing_faults", "fault_scale", "shell", "allow_quorum_loss") and not has_faults:
        return "the run has no faults"
    if name in ("write_budget", "allow_used_prefix") and options.disposable:
        return "--disposable lifts that limit"
    return ""


def why_target_ignores(spec: TargetSpec, name: str) -> str:
    """Returns why the members of this target cannot be given the option, or an empty text if they can."""
    features = spec.features
    if spec.external:
        return "Gauntlet does not start these members" if name in ("nodes", "flags", "env", "tls") else ""
    if name in names_in(Scope.LIMIT, Scope.PERMISSION) and name != "prefix":
        return ONLY_EXTERNAL
    if spec.own_class:
        accepted = {"flags": features.takes_flags, "env": features.takes_env, "tls": features.takes_tls}
        return "" if accepted.get(name, True) else f"{spec.own_class} does not list {name} in `accepts`"
    if name == "flags" and not features.takes_flags:
        return "the command has no {flags}"
    if name == "nodes" and spec.is_one_member:
        return "a command is one member without {cluster}, {advertised}, {link:HOST:PORT}, {run} or {flags}"
    if name == "toxiproxy" and spec.simulated:
        return "the simulator has a network of its own"
    return ""
