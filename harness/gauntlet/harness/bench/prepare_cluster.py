"""Prepares the cluster for one part of a benchmark: starts it or claims a key prefix on it, sets up its user,
and writes its keys.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.harness.bench.background_activities import Scene
from gauntlet.harness.bench.background_fault import FaultActivity
from gauntlet.harness.bench.background_loads_option import activities_of, companions_of
from gauntlet.harness.bench.etcd_connections import Dialer, User
from gauntlet.harness.bench.load_generator_pool import BenchError
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.bench.preloaded_keys import fill_mib, key_sets, keys_below
from gauntlet.harness.bench.resource_meter import Cost, cost
from gauntlet.harness.bench.setting_combinations import Part, parts_of
from gauntlet.harness.bench.time_admin_operations import TIMED
from gauntlet.harness.bench.unmeasured_requests import find_leader, write_keys
from gauntlet.harness.confinement.claim import Claim, claim_cluster
from gauntlet.harness.engine.clients.pool import turn_auth_on_unrecorded
from gauntlet.harness.engine.planning.cluster_needs import GROWN
from gauntlet.harness.errors import counted
from gauntlet.harness.faults.fault import ROOT
from gauntlet.harness.records.external_cluster_status import Examination, Severity, in_a_line
from gauntlet.harness.settings.external_limits import PREFIX, new_run_prefix
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets import NETWORK, Member, Target, TargetSpecError
from gauntlet.harness.targets.base import examination_of
from gauntlet.harness.targets.links import Toxic, with_spares
from gauntlet.harness.targets.needs import ALL_LINKS, Needs
from gauntlet.harness.targets.target_from_options import lacks, provide
from gauntlet.harness.text.target_names import for_people
from gauntlet.harness.toxiproxy.toxic_schema import DOWNSTREAM, UPSTREAM
from gauntlet.harness.transport.load_credentials import Credentials

Say = Callable[[str], None]


def needs_of(plan: BenchPlan, part: Part) -> Needs:
    needs = Needs(links=ALL_LINKS if plan.delay else frozenset())
    if part.load in TIMED:
        needs |= Needs(spares=TIMED[part.load].spares)
    for activity in activities_of(part.beside):
        needs |= activity.needs
        if activity.needs.spares:
            needs |= Needs(spares=GROWN - part.nodes)
    return needs


def provide_for(plan: BenchPlan, given: str, part: Part, **manner: Any) -> Target:
    """Returns the cluster for one part of a benchmark, not yet started. `manner` is passed on to `provide`.

    Raises TargetSpecError if the target does not support --delay or one of the background activities.
    """
    needs, activities = needs_of(plan, part), activities_of(part.beside)
    options = plan.cluster(given, part.nodes)
    if any(activity.needs_failpoints for activity in activities) and TargetSpec.parse(given).local:
        options = replace(options, failpoints=True)
    target = provide(options, needs, proxied=bool(needs.links), **manner)
    if plan.delay and not target.can(NETWORK):
        raise TargetSpecError(f"--delay needs links that Gauntlet can slow down, and {target.name} has none")
    for activity in activities:
        if why := activity.refusal(target) or lacks(target, activity.needs):
            raise TargetSpecError(f"--beside {activity.name()} on {target.name}: {why}")
        if plan.delay and issubclass(activity, FaultActivity):
            raise TargetSpecError(f"--beside {activity.name()}: a fault needs plain links, without --delay")
    return target


def writing_cells(plan: BenchPlan, part: Part) -> int:
    """Returns how many measurements in this part of a benchmark write data, which is all of them or none.

    They share the limit on how much may be written to an external cluster.
    """
    return part.count_cells(plan) if part.writes else 0


class BenchCluster:
    """The cluster on which one part of a benchmark is measured. An instance is used only once.

    `start` sets `target`. On an external cluster it also limits `dialer` to the claimed key prefix, and moves
    the keys of `sizes` below that prefix.
    """

    def __init__(self, plan: BenchPlan, part: Part, name: str, directory: Path, say: Say) -> None:
        self.version = ""
        self.caveats: list[str] = []
        self.examination = Examination()
        self.dialer = Dialer()
        self.sizes = part.sizes
        self._plan = plan
        self._part = part
        self._name = name
        self._directory = directory
        self._say = say
        self._claim: Claim | None = None
        self._stack = AsyncExitStack()

    @property
    def members(self) -> list[Member]:
        return list(self.target.members.values())

    @property
    def _has_costs(self) -> bool:
        """Whether the endpoints' resource metrics add up to those of the cluster. They do not behind a load
        balancer, which returns the metrics of an arbitrary member.
        """
        found = self.examination
        if found.voters:
            return found.has_an_endpoint_for_each_voter
        return not any(endpoint.leads_to_several for endpoint in found.endpoints)

    async def cost(self, *, before: bool) -> Cost:
        """Returns the total resource usage of all members, read either `before` a load or after it.

        The values are None unless each member has exactly one endpoint.
        """
        return await cost(self.members, before=before) if self._has_costs else Cost(None, None, None, None)

    async def start(self, quietly: bool) -> bool:
        """Starts the cluster, or claims a prefix on an external one, and writes the keys. `quietly`
        suppresses the start-up messages.

        Returns False, with nothing started, if this part of the benchmark cannot be measured on the target.
        """
        plan, part = self._plan, self._part
        say = (lambda _line: None) if quietly else self._say
        target = self.target = provide_for(
            plan, plan.names[self._name], part, directory=self._directory, say=say
        )
        if part.load in TIMED and (why := self._why_not_timed()):
            self._say(f"{for_people(self._name)}, {part.load}: {why}")
            return False
        self._stack.callback(shutil.rmtree, self._directory, ignore_errors=True)
        await self._stack.enter_async_context(target)
        self._stack.push_async_callback(self._kill_members)
        if plan.delay:
            slow = [Toxic("latency", way, {"latency": plan.delay}) for way in (UPSTREAM, DOWNSTREAM)]
            await target.links.poison("delay", with_spares(target.links), slow)
        self.version = ", ".join(dict.fromkeys(target.versions.values()))
        self.examination = examination_of(target)
        warnings = self.examination.problems_of(Severity.WARNING)
        self.caveats += (f"{target.name}: {in_a_line([problem.cause])}." for problem in warnings)
        if not self._has_costs:
            self.caveats.append(
                f"{target.name}: CPU, memory and syncs are unknown, because they need exactly one endpoint"
                " for each member."
            )
        await self._claim_cluster()
        await self._set_up_user()
        await self._fill()
        return True

    async def stop(self) -> None:
        """Stops the cluster, or releases the claimed prefix on an external one. Raises BenchError if
        something went wrong with that claim.
        """
        await self._stack.aclose()
        if self._claim is not None and self._claim.trouble:
            raise BenchError(self._claim.trouble)

    async def scene(self, stack: AsyncExitStack) -> Scene:
        """Returns the context for one measurement, including the current leader. `stack` is closed when that
        measurement ends.
        """
        prefix = f"{self._run_prefix}/".encode() if ":" in self._part.load else self.sizes.prefix
        leader = await find_leader(self.members, self.dialer)
        return Scene(self.target, leader, self.dialer, self.sizes, prefix, self._plan.seconds, stack)

    def _why_not_timed(self) -> str | None:
        needed = TIMED[self._part.load].members
        if len(self.target.member_names) < needed:
            return f"needs --nodes {needed}"
        return lacks(self.target, needs_of(self._plan, self._part))

    async def _kill_members(self) -> None:
        """Kills the local members instead of stopping them gracefully: a leader would wait for a successor,
        and the data is deleted anyway.
        """
        features = self.target.spec.features
        if features.local_processes and not features.any_program:
            for member in self.members:
                if member.running:
                    await member.kill()

    async def _claim_cluster(self) -> None:
        """Claims a key prefix and a write budget if the cluster is external.

        This part of the benchmark gets room for its keys, and a share of the remaining budget in proportion
        to its number of measurements.
        """
        plan, parts = self._plan, parts_of(self._plan)
        spare = plan.write_budget / plan.rounds - sum(fill_mib(plan, part) for part in parts)
        shares = sum(writing_cells(plan, part) or 1 for part in parts)
        budget = fill_mib(plan, self._part) + spare * (writing_cells(plan, self._part) or 1) / shares
        terms = replace(plan.terms, prefix=new_run_prefix(plan.prefix), write_budget=budget)
        claim = await self._stack.enter_async_context(
            claim_cluster(self.target, terms, self._load_in_words(), self._say)
        )
        if claim is None:
            return
        self._claim, self.dialer.guard = claim, claim.guard
        self.sizes = replace(self.sizes, prefix=keys_below(claim.guard.prefix))
        if claim.warning:
            self.caveats.append(f"{claim.warning}.")
        if 0 < self.sizes.key_size < (length := len(self.sizes.key(0))):
            self.caveats.append(
                f"With the prefix, keys on {self._name} have {length} bytes: more than --key-size."
            )

    def _load_in_words(self) -> str:
        plan, part = self._plan, self._part
        words = part.cell().words()
        if part.is_filled(plan) or part.filled_classes:
            words = f"{counted(part.sizes.keys, 'key')} are written, then {words}"
        if part.load in TIMED:
            return words
        if not plan.in_flight:
            companions = companions_of(part.beside)
            words += f"{', each' if companions else ''} at up to {max(plan.given_rates):,.10g} a second"
            unpaced = [companion.name for companion in companions if companion.callers]
            return f"{words}, but {' and '.join(unpaced)} as fast as it responds" if unpaced else words
        return (
            f"{words} as fast as it responds, up to {plan.most_callers:,} in flight"
            " (for fixed rates alone: --in-flight none --rates N)"
        )

    @property
    def _run_prefix(self) -> str:
        return self.dialer.guard.prefix if self.dialer.guard else PREFIX

    async def _set_up_user(self) -> None:
        if not self.target.spec.features.managed:
            credentials = Credentials.read(self._plan.credentials)
            if credentials.user:
                self.dialer.user = User(credentials.user, credentials.password)
            return
        if self._plan.auth:
            await turn_auth_on_unrecorded(self.target)
        if self._plan.auth or any(activity.switches_auth for activity in activities_of(self._part.beside)):
            self.dialer.user = User(ROOT, ROOT)

    async def _fill(self) -> None:
        """Writes the keys that loads read and change."""
        member = self.members[0]
        try:
            for key in key_sets(self._plan, self._part, self.sizes, self._run_prefix):
                async with AsyncExitStack() as stack:
                    channel = await self.dialer.connect(stack, member.direct, member.tls)
                    await write_keys(channel, self.sizes, key)
        except (RpcError, TimeoutError) as error:
            raise BenchError(f"{self._name} does not take the keys of the load: {error}") from error
