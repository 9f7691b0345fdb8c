"""Validates the arguments of a scenario's `with` block for a fault, and turns them into a `FaultRequest`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, cast

from gauntlet.checkers.registry import find as find_check
from gauntlet.harness.engine.planning.cluster_needs import needs_of_fault
from gauntlet.harness.errors import ScenarioError, unknown
from gauntlet.harness.faults.declaration import Declaration, declaration_of, is_built_in
from gauntlet.harness.faults.fault import APPLICATION, Fault, Refused, RunContext
from gauntlet.harness.faults.kinds.application import AppCut, NamedClientCut
from gauntlet.harness.faults.kinds.failpoint_arming import Failpoint, PanicFailpoint, Terms
from gauntlet.harness.faults.kinds.network import LinkFault
from gauntlet.harness.faults.kinds.require_leader_streams import Leaderless
from gauntlet.harness.faults.kinds.toxic import ClientToxic, PeerToxic
from gauntlet.harness.faults.planning.resolve_requested_fault import FaultRequest, allowed_kind, request
from gauntlet.harness.faults.registry import known_faults
from gauntlet.harness.scenario.underlying_run import Session
from gauntlet.harness.targets.base import FAILPOINTS
from gauntlet.harness.targets.target_from_options import lacks
from gauntlet.harness.toxiproxy.toxic_schema import (
    InvalidToxic,
    check_attributes,
    check_stream,
    check_toxicity,
)


async def choose_fault(
    session: Session,
    fault: str | type[Fault],
    members: Sequence[str],
    given: Mapping[str, Any],
    random: Random,
) -> FaultRequest:
    """Returns the fault that a test has named, and draws the parameters that it has left out."""
    if given.keys() & {"seconds", "start"}:
        raise ScenarioError("a fault lasts as long as its block: call `sleep` in it")
    if fault in (AppCut, AppCut.name()):
        return _cut_of_a_client(session, members, given)
    if fault in ("restart", "kill") and given.keys() & {"flags", "version"}:
        raise ScenarioError(
            "a block leaves a member as it was: use restart_member(member, flags=..., version=...)"
        )
    target, kind = session.target, _ready_for(session, fault, given)
    names = list(target.members)
    if members:
        given = {**given, "members": await session.members.resolve(*members)}
        learners = [name for name in session.members.learners if name in given["members"]]
        if learners and (kind.takes_down or kind is Leaderless or not issubclass(kind, LinkFault)):
            raise ScenarioError(
                f"{learners[0]} is a learner: use a fault of links, failpoint() or stop_member()"
            )
        names += learners
    declared = declaration_of(kind) if is_built_in(kind) else Declaration()
    asked = request(kind, given, names, target.capabilities, random)
    if declared.in_a_block:
        asked.params.update({**declared.in_a_block, **given})
    if declared.when_idle.keys() - given.keys() and not await session.may_get_writes():
        asked.params.update({**declared.when_idle, **given})
    return asked


def _cut_of_a_client(session: Session, names: Sequence[str], given: Mapping[str, Any]) -> FaultRequest:
    """Returns the request for the fault `app-cut`, which cuts one named client off from the cluster.

    The client's name is given in place of a member, or as the parameter `copy`, as in the fault catalog.
    """
    gates, context = session.names.gates, session.live.context
    names = [*names, *given.values()]
    if len(names) != 1 or given.keys() - {"copy"} or not gates:
        raise ScenarioError(
            'app-cut takes the name of one client, as fault("app-cut", "worker-a") after'
            ' endpoints_of("worker-a") or client(name="worker-a")'
        )
    if names[0] not in list(gates):
        raise ScenarioError(unknown("client", str(names[0]), gates))
    assert isinstance(context, RunContext)
    context.named_clients.update(gates)
    return FaultRequest(NamedClientCut, {"copy": names[0]})


async def choose_failpoint(session: Session, members: Sequence[str], point: str, terms: str) -> FaultRequest:
    """Returns the request for a fault that arms the failpoint `point` with gofail's `terms` at these
    members.
    """
    if not session.target.spec.features.local_processes:
        raise ScenarioError(
            f"{session.target.spec.short} has no failpoints: use the target etcd:VERSION or reference,"
            " with failpoints=True in the test's mark"
        )
    if not session.target.can(FAILPOINTS):
        raise ScenarioError(
            "the cluster was started without failpoints: add failpoints=True to the test's mark"
        )
    if not (members and point and all(isinstance(cast(object, word), str) for word in (point, terms))):
        raise ScenarioError('a failpoint is armed as failpoint("m1", point="raftBeforeSave", terms="panic")')
    try:
        kind = PanicFailpoint if Terms.parse(terms, point).may_panic else Failpoint
    except Refused as refusal:
        raise ScenarioError(str(refusal)) from refusal
    names = list(dict.fromkeys(await session.members.present(*members)))
    return FaultRequest(kind, {"members": names, "point": point, "terms": terms})


async def choose_toxic(
    session: Session,
    members: Sequence[str],
    type: str,
    attributes: Mapping[str, int],
    stream: str,
    toxicity: float,
) -> FaultRequest:
    """Returns the request for a fault that puts a Toxiproxy toxic on the client link of one member, or on the
    link between two members.
    """
    if len(members) not in (1, 2):
        raise ScenarioError(
            "a toxic takes one member, for the link of its clients, or two for one between them"
        )
    kind = _ready_for(session, ClientToxic if len(members) == 1 else PeerToxic, {})
    names = await session.members.resolve(*members)
    if len(set(names)) < len(names):
        raise ScenarioError(f"there is no link from {names[0]} to itself")
    try:
        params = {
            "members": names,
            "type": type,
            "attributes": check_attributes(type, attributes),
            "stream": check_stream(stream),
            "toxicity": check_toxicity(toxicity),
        }
    except InvalidToxic as error:
        raise ScenarioError(str(error)) from error
    return FaultRequest(kind, params)


def _ready_for(session: Session, fault: str | type[Fault], given: Mapping[str, Any]) -> type[Fault]:
    """Returns the fault's class. Raises an error unless the cluster supports the fault, and was started with
    everything that the fault needs.
    """
    target = session.target
    if (
        isinstance(fault, str)
        and "do" not in given
        and fault in known_faults()
        and known_faults()[fault].needs == APPLICATION
    ):
        raise ScenarioError(f"{fault} is for a service that Gauntlet starts; a scenario has only app-cut")
    kind = allowed_kind(fault, given, [*target.members, *session.members.learners], target.capabilities)
    if lacking := lacks(target, needs_of_fault(kind)):
        raise ScenarioError(f"{kind.name()} {lacking}; name it among the `faults` of the test's mark")
    for name in kind.checks:
        find_check(name)
    return kind
