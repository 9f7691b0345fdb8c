"""Makes all decisions about a run before it starts, and reports any error in its plan."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

from gauntlet.checkers.by_property import is_users_own
from gauntlet.checkers.codes import Code
from gauntlet.checkers.properties import APPLICATION, OTHER_NAMES, Property
from gauntlet.checkers.registry import CHECKERS, UnknownCheck
from gauntlet.checkers.registry import find as find_check
from gauntlet.checkers.txn.anomalies import NO_ORDER, STRICT_SERIALIZABLE, WRONG_REVISION, forbidden
from gauntlet.harness.application.readiness import Readiness
from gauntlet.harness.engine.planning.cluster_needs import (
    GROWN,
    UnmetNeed,
    needs_of_fault,
    needs_of_run,
    unmet_needs,
)
from gauntlet.harness.engine.planning.episode_validation import faults_named
from gauntlet.harness.engine.planning.epochs import count_epochs, has_own_classes, needs_new_clusters, plan_of
from gauntlet.harness.engine.planning.fault_choice import choose, named_faults, overtime_notice, possible
from gauntlet.harness.engine.planning.nemesis_choice import (
    NemesisKind,
    NemesisPlan,
    check_nemesis,
    choose_nemesis,
    needing_the_cluster,
)
from gauntlet.harness.engine.planning.unsuitable_faults import faults_in_vain, lacks_when_running
from gauntlet.harness.engine.progress import Observer
from gauntlet.harness.errors import unknown
from gauntlet.harness.faults import FaultPlan, parse_faults
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.kinds.application import NEXT
from gauntlet.harness.faults.planning.plan_generator import LONG, sharp_faults
from gauntlet.harness.known_bugs.table import SPOILING
from gauntlet.harness.plan import (
    DEFAULT,
    NO_WORKLOAD,
    NotPossible,
    Plan,
    PlanError,
    option_of,
)
from gauntlet.harness.settings.external_limits import DISPOSABLE, new_run_prefix
from gauntlet.harness.settings.option_declaration import Scope
from gauntlet.harness.settings.options import names_in
from gauntlet.harness.settings.store_profile import Profile, read_profile
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.local.etcd_proxies import LEASING
from gauntlet.harness.targets.needs import ALL_LINKS, Needs
from gauntlet.harness.targets.target_from_options import provide
from gauntlet.harness.text.redaction import REDACTED
from gauntlet.harness.tools.machine_load import require_posix
from gauntlet.workloads.client import PATHS
from gauntlet.workloads.registry import UnknownWorkload, checks
from gauntlet.workloads.workload import Workload
from porcupine.subclasses import as_meant

STANDING_SPARES = 2
SHORT_SIMULATED_LOG = ("--snapshot-count=40", "--snapshot-catchup-entries=5")


@dataclass(frozen=True)
class PreparedRun:
    """A run that is ready to start: its validated plan, target, workloads and fault schedule.

    `plan` has the run's own key prefix. `workloads` has one class per client. `faults` is the schedule for
    the first cluster. `epochs` is the planned number of epochs, and `epoch` the number of the first one on
    this cluster, in a long run. `absent` lists members of a running cluster that a test has taken down and
    that take no part.
    """

    plan: Plan
    target: Target
    workloads: Sequence[type[Workload]]
    faults: FaultPlan
    epochs: int = 1
    epoch: int = 0
    profile: Profile = field(default_factory=Profile)
    unmet: Sequence[UnmetNeed] = ()
    absent: Sequence[str] = ()

    @cached_property
    def nemesis(self) -> NemesisPlan:
        return choose_nemesis(self.plan)

    @cached_property
    def has_faults(self) -> bool:
        """Whether the run may inject any fault: from its schedule, from a script, or in the short experiments
        (episodes) that its plan lists.
        """
        scheduled = self.faults.faults or sharp_faults(*self.faults.phases)
        return bool(scheduled or faults_named(self.plan)) or self.nemesis.kind is NemesisKind.SCRIPT

    @property
    def overtime(self) -> str:
        """A notice that the named faults make the load last longer than requested, or "" if they do not."""
        return overtime_notice(self.plan, self.faults, self.epochs > 1 and needs_new_clusters(self.plan))

    @property
    def prefix(self) -> str:
        """The prefix of the run's keys."""
        return self.plan.prefix

    @property
    def has_long_lived(self) -> bool:
        """Whether the run gets an extra workload that keeps one lock and one watch from start to end.

        Only a long run gets this workload (`LongLived`), and not if the other workloads may touch its keys or
        see its calls.
        """
        plan = self.plan
        alone = plan.calls or self.profile != Profile() or needs_new_clusters(plan) or has_own_classes(plan)
        return plan.duration > LONG and bool(self.workloads) and self.target.whole and not alone

    def on_cluster(self, target: Target, number: int, done: float) -> PreparedRun:
        """Returns the share of a long run that is to be carried out on the cluster `target`.

        A long run is divided into parts (epochs), and may use several clusters in turn. This cluster starts
        with epoch `number`, after `done` seconds of load.
        """
        if self.epochs == 1:
            return self
        one = needs_new_clusters(self.plan)
        seconds = self.plan.duration / self.epochs if one else max(1.0, self.plan.duration - done)
        plan = plan_of(self.plan, number, seconds)
        plan, faults = (plan, self.faults) if number == 1 else choose(plan, target)
        epochs = 1 if one else self.epochs
        return PreparedRun(plan, target, plan.client_workloads(), faults, epochs, number, self.profile)


async def fitted(run: PreparedRun) -> PreparedRun:
    """Returns the run without the faults that turn out to be unable to affect its running cluster.

    They are added to `--left-out`, so the command that repeats the run generates the same schedule at once.
    """
    plan = run.plan
    if not run.faults.phases or plan.phases or plan.only or not run.nemesis.has_schedule:
        return run
    in_vain = faults_in_vain(plan, await lacks_when_running(run.target))
    reasons = {name: why for name, why in in_vain.items() if name not in run.faults.refused}
    if not reasons:
        return run
    left_out = ",".join([*(kind.name() for kind in parse_faults(plan.left_out or "none")), *reasons])
    plan = replace(plan, left_out=left_out)
    try:
        _, faults = choose(_plan_of_the_first_cluster(plan, run.epochs), run.target)
    except NotPossible as error:
        raise NotPossible(f"--faults {plan.faults}: {next(iter(reasons.values()))}") from error
    return replace(run, plan=plan, faults=replace(faults, refused={**faults.refused, **reasons}))


def _plan_of_the_first_cluster(plan: Plan, epochs: int) -> Plan:
    return plan_of(plan, 1, plan.duration / epochs if needs_new_clusters(plan) else plan.duration)


def prepare(plan: Plan, where: Path | Target, observer: Observer | None = None) -> PreparedRun:
    """Validates the plan, and chooses the run's target, workloads and faults. Starts and writes nothing.

    `where` is the folder for the members of a new cluster, or a cluster that is already running.
    """
    require_posix()
    features, is_running = plan.spec.features, isinstance(where, Target)
    if not features.managed and (not plan.disposable or plan.prefix == DEFAULT.prefix or is_running):
        plan = replace(plan, prefix=new_run_prefix(plan.prefix))  # keys that nobody has used
    profile = read_profile(plan.profile)
    plan = profile.applied_to(plan)
    _check_names(plan)
    check_nemesis(plan, is_running)
    check_options(plan)
    if (name := plan.lacks_secret) and not features.virtual_time:
        place = "the command" if name == "application" else option_of(name)
        raise PlanError(f"{place} has {REDACTED} in place of a secret, which was not saved: fill it in")
    workloads = plan.client_workloads()
    target = where if isinstance(where, Target) else provide(plan, directory=where)
    _check_confinable(plan, target)
    epochs = count_epochs(plan, replaceable=features.managed and not is_running)
    clusters = epochs if needs_new_clusters(plan) else 1
    first, faults = choose(_plan_of_the_first_cluster(plan, epochs), target)
    if clusters > 1 and plan.phases and sum(each.seconds for each in faults.phases) > first.duration:
        epochs = 1  # a cluster ends with everything healed
    if epochs == 1 and 0 < plan.epoch < plan.duration:
        raise PlanError(
            "--epoch cannot divide this run. A run has no epochs with --until or --only, or with a"
            " workload that needs a new cluster for each, if none can be started or a --plan outlasts one"
        )
    plan = replace(plan, left_out=first.left_out)
    ids = [fault.id for fault in (*faults.faults, *sharp_faults(*faults.phases))]
    if plan.only and not set(plan.only.split(",")) <= set(ids):
        raise PlanError(f"--only {plan.only}: the faults of this schedule are {','.join(ids) or 'none'}")
    _find_checks(name for planned in faults.faults for name in planned.fault.checks)
    for each in faults.faults:
        if declaration_of(each.fault).names_a_copy and each.params["copy"] not in (NEXT, *plan.copy_names):
            raise PlanError(
                f"{plan.phases}: {unknown('copy', each.params['copy'], (NEXT, *plan.copy_names))}"
            )
    all_workloads = plan.workloads() if epochs > 1 else workloads
    kinds = possible(plan, faults, more=epochs > 1)
    if not isinstance(where, Target):
        needs = needs_of_run(plan, all_workloads, kinds)
        for kind in possible(plan, faults, more=True):  # a schedule is extended until a fault takes effect
            needs |= Needs(links=needs_of_fault(kind).links)
        names = () if plan.phases else named_faults(plan)
        named = [kind for kind in set(kinds) if plan.phases or kind.name() in names]
        if faults.decisive or any(needs_of_fault(kind).short_log for kind in named):
            needs = _with_a_certain_short_log(plan, needs)
        target = _provide_for(plan, needs, where, observer or Observer())
    unmet = list(unmet_needs(plan, target, all_workloads, kinds))
    return PreparedRun(plan, target, workloads, faults.only(plan.only), epochs, profile=profile, unmet=unmet)


def standing_target(plan: Plan, members: Path) -> Target:
    """Returns a cluster for many runs, set up for all faults that the plan names, not only for one seed's."""
    require_posix()
    if plan.phases:
        faults = possible(plan, choose(plan, provide(plan))[1])
    else:
        faults = [*parse_faults(plan.faults), *faults_named(plan)]
    needs = needs_of_run(plan, plan.client_workloads(), faults) | Needs(links=ALL_LINKS)
    needs |= Needs(spares=max(STANDING_SPARES, GROWN - plan.nodes))  # a test may add members at any time
    return _provide_for(plan, _with_a_certain_short_log(plan, needs), members, Observer())


def _with_a_certain_short_log(plan: Plan, needs: Needs) -> Needs:
    """Returns `needs` with flags that force a short Raft log on the simulated node, if one is needed.

    Otherwise the node's seed may choose a long log, and a fault that needs a short one is refused.
    """
    features = plan.spec.features
    if needs.short_log and features.virtual_time and not features.controls_goroutines:
        return needs | Needs(flags=SHORT_SIMULATED_LOG)
    return needs


def _provide_for(plan: Plan, needs: Needs, members: Path, observer: Observer) -> Target:
    return provide(
        plan,
        needs,
        members,
        say=observer.say,
        story=observer.story,
        verbose=observer.verbose,
    )


def check_options(plan: Plan) -> None:
    """Raises PlanError if the plan has options that cannot be combined."""
    _check_application(plan)
    _check_instrumentation(plan)


def _check_names(plan: Plan) -> None:
    try:
        _find_checks((*checks(plan.workloads()), *plan.checks))
    except UnknownWorkload as error:
        raise PlanError(str(error)) from error
    for call in filter(None, plan.calls.split(",")):
        if call not in PATHS:
            raise PlanError(unknown("call", call, PATHS))
    if {*checks(plan.workloads()), *plan.checks} <= CHECKERS.keys():  # a user's check has any codes
        codes = {*(code.id for code in Code), *forbidden(STRICT_SERIALIZABLE), NO_ORDER, WRONG_REVISION}
        for code in {*plan.known} - codes:
            raise PlanError(unknown("code", code, sorted(codes), "gauntlet recheck -v FAILED_RUN"))
    check_required(plan)
    for bug in plan.avoid:
        if bug not in SPOILING:
            names = ", ".join(map(repr, SPOILING))
            raise PlanError(f"--avoid {bug!r}: known bugs that end clusters by a request are {names}")


def check_required(plan: Plan) -> None:
    """Raises PlanError if `--require` names something for which this run cannot give a result.

    It may name a property of the store, such as durability, a user's check, or the check of the user's
    application if the run has one.
    """
    if not plan.require:
        return
    names = [*map(str, Property), *filter(is_users_own, (*checks(plan.workloads()), *plan.checks))]
    if plan.relayed:
        names.append(APPLICATION)
    for name in plan.require:
        if name not in names:
            raise PlanError(unknown("property", name, names, meant=OTHER_NAMES))


def _check_instrumentation(plan: Plan) -> None:
    etcds = plan.spec.etcds
    for name, asked in (("--lock-delays", plan.delays_locks), ("--coverage", plan.coverage)):
        if asked and not etcds:
            raise PlanError(
                f"{name} needs a release or a checkout of etcd, as in --target simulated:etcd:3.7.4 or"
                " etcd:3.7.4"
            )
    if plan.coverage and len(etcds) > 1 and not plan.spec.begins_on:
        raise PlanError(f"--coverage measures one etcd, and {plan.target} has {len(etcds)}")
    if plan.interleaving and not plan.spec.features.controls_goroutines:
        raise PlanError("--interleaving is for --target simulated:etcd:...")


def _check_application(plan: Plan) -> None:
    unusable: tuple[str, ...] = ()
    if not plan.application:
        unusable = names_in(Scope.COMMAND) if plan.standing else names_in(Scope.COMMAND, Scope.RELAY)
    for name in unusable:
        if name == "locks" and choose_nemesis(plan).has_outside_calls:  # a test's own clients can hold them
            continue
        if getattr(plan, name) != getattr(DEFAULT, name):
            raise PlanError(f"{option_of(name)} needs a command: gauntlet run ... -- COMMAND")
    if not plan.relayed:
        if plan.workload == NO_WORKLOAD and not choose_nemesis(plan).has_outside_calls:
            raise PlanError(
                "--workload none needs other clients: gauntlet run ... -- COMMAND, or gauntlet up"
            )
        return
    if plan.standing and plan.application:
        raise PlanError("a standing cluster takes no command")
    if why := why_no_relay(plan):
        raise NotPossible(why)
    if whole := needing_the_cluster(plan):
        raise NotPossible(
            f"the workload {whole[0]} needs the whole cluster and cannot run beside an application"
        )
    Readiness(plan.ready)
    if any(re.search("[\0\ud800-\udfff]", word) for word in plan.application):
        raise PlanError("the command must be UTF-8 without NUL; put other bytes into a script")
    for program in plan.application[:1]:
        if not shutil.which(program.replace("{copy}", "1")):
            why = "it is not executable" if "/" in program and Path(program).exists() else "no such program"
            hint = "; for a shell command use sh -c" if " " in program else ""
            raise PlanError(f"cannot start {program!r}: {why}{hint}")


def why_no_relay(plan: Plan) -> str:
    """Returns why a user's application cannot reach the plan's cluster through the proxy that records its
    traffic (the relay), or "" if it can.
    """
    features = plan.spec.features
    if features.virtual_time:
        return "an application cannot connect to a simulated cluster; use --target reference"
    if plan.confined:
        return (
            "an application cannot be confined to a key prefix; if this cluster and its data may be"
            f" destroyed, add {DISPOSABLE}"
        )
    if features.behind_proxy and not features.local_processes:
        return "with an application, proxy: needs members that are local processes"
    return ""


def _check_confinable(plan: Plan, target: Target) -> None:
    """Raises NotPossible if a run that is confined to a key prefix has a workload or flag that needs more."""
    if not plan.confined:
        return
    beyond = [f"--flag={flag}" for flag in plan.flags if flag.startswith(LEASING)]
    for kind in plan.workloads():
        if as_meant(kind).needs_whole_cluster() or (kind.needs_auth and not target.user):
            beyond.append(f"--workload {plan.workload}")
    if beyond:
        raise NotPossible(
            f"{beyond[0]} cannot be confined to a key prefix; if this cluster and its data may be destroyed,"
            f" add {DISPOSABLE}"
        )


def _find_checks(names: Iterable[str]) -> None:
    try:
        for name in names:
            find_check(name)
    except UnknownCheck as error:
        raise PlanError(str(error)) from error
