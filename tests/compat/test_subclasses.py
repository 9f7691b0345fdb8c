"""A user's subclass may have, for a purpose of its own, any name that its base class got in a later release.

The names are computed: those of today's class, less those of each release. A release's interface.json has
them for the public classes. built_in_classes.json has them for the built-in workloads and faults, private
names too, at the release in which each first appeared and without those of `Workload` or `Fault`.
`porcupine.subclasses` says what to do when a new name fails here.
"""

from __future__ import annotations

import ast
import asyncio
import inspect
import json
import sys
import time
from functools import cache
from pathlib import Path
from pkgutil import resolve_name
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from gauntlet.checkers import Check
from gauntlet.checkers.check import of_class
from gauntlet.harness.engine.planning.epochs import count_epochs, needing_the_whole_run
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.faults import (
    Effect,
    Fault,
    FaultContext,
    FaultPlan,
    Phase,
    PlannedFault,
    Schedule,
    make_plan,
)
from gauntlet.harness.faults.kinds.process import Kill, Restart
from gauntlet.harness.faults.planning.plan_file import read_plan
from gauntlet.harness.testing import Plan, Settings, run_once
from gauntlet.workloads import Workload, step
from gauntlet.workloads.auth import Auth
from gauntlet.workloads.kubernetes import Kubernetes
from gauntlet.workloads.leases import Lease
from gauntlet.workloads.workload import declared_needs
from porcupine import Model, Operation, Rejected, Shortcut, check, checking, subclasses
from porcupine.history import with_call
from porcupine.models import Queue
from porcupine.models.keyed import Keyed, On
from porcupine.subclasses import as_meant

HERE = Path(__file__).resolve().parent
MEMBERS = ["m1", "m2", "m3"]
OWN = ("oom", "deploy")
FORMS = ["class attribute", "set before init", "set after init", "method", "async method", "property"]


def our_bases(kind):
    return [base for base in kind.__mro__ if base.__module__.startswith(("gauntlet.", "porcupine."))]


@cache
def uses_on_self(kind):
    """Returns each `self.NAME` and `cls.NAME` in the source of the class."""
    (definition,) = (node for node in syntax(kind.__module__) if getattr(node, "name", "") == kind.__name__)
    attributes = (node for node in ast.walk(definition) if isinstance(node, ast.Attribute))
    return [node for node in attributes if getattr(node.value, "id", "") in ("self", "cls")]


@cache
def syntax(module):
    return ast.parse(inspect.getsource(sys.modules[module])).body


def names_today(kind):
    names = set()
    for base in our_bases(kind):
        names.update(vars(base), inspect.get_annotations(base))
        names.update(node.attr for node in uses_on_self(base) if isinstance(node.ctx, ast.Store))
    return {name for name in names if "__" not in name and not name.startswith(("_abc", "_gauntlet"))}


@cache
def added_names():
    """Returns, by class, the names that it lacked in some release."""
    added = {}
    for path in HERE.glob("releases/*/interface.json"):
        recorded = json.loads(path.read_text())["python"]
        for name in (name for name in recorded if "." not in name.partition(":")[2]):
            kind = resolve_name(name)
            # The faults of 00ec67c were another class, and 8aec900 stands.
            bases = (Model,) if path.parent.name == "00ec67c" else (Model, Workload, Fault, Check)
            if inspect.isclass(kind) and issubclass(kind, bases):
                public = {member for member in names_today(kind) if not member.startswith("_")}
                new = {member for member in public if f"{name}.{member}" not in recorded}
                added.setdefault(kind, set()).update(new)
    for classes in json.loads((HERE / "built_in_classes.json").read_text()).values():
        first = {resolve_name(name): names.split() for name, names in classes.items()}
        for kind, names in first.items():
            inherited = first[Fault if issubclass(kind, Fault) else Workload]
            added.setdefault(kind, set()).update(names_today(kind) - {*names, *inherited})
    return added


def test_the_added_names_are_found():
    added = added_names()
    assert {"needs", "by_epochs", "fresh_lease"} <= added[Workload] < added[Kubernetes]
    assert {"causes", "spans", "overhead", "declared"} <= added[Fault] <= added[Kill]
    assert "by_epochs" in added[Check]
    assert {"shortcut", "puts"} <= added[Queue]


def test_no_class_uses_an_added_name_without_the_view():
    used = {
        f"{base.__name__}.{node.attr}"
        for kind, names in added_names().items()
        for base in our_bases(kind)
        for node in uses_on_self(base)
        if node.attr in names
    }
    assert not used


@pytest.fixture
def subclass(monkeypatch):
    """Makes a class that `module:Class` can name."""

    def subclass(base, **attributes):
        made = type(f"Users{base.__name__}", (base,), {"__module__": __name__, **attributes})
        monkeypatch.setitem(globals(), made.__name__, made)
        return made

    return subclass


def set_all(instance, names):
    for name in names:
        setattr(instance, name, OWN)


@pytest.fixture(params=FORMS)
def colliding(request, subclass):
    """Makes a subclass that has every added name in one form. `verify` asserts that they are intact."""
    form, instances = request.param, []

    async def coroutine(self, *arguments):
        return "mine"

    value = {
        "method": lambda self, *arguments: "mine",
        "async method": coroutine,
        "property": property(lambda self: OWN),
    }.get(form, OWN)

    def colliding(base):
        names = added_names()[our_bases(base)[0]]

        def __init__(self, *arguments):
            if form == "set before init":
                set_all(self, names)
            base.__init__(self, *arguments)
            if form == "set after init":
                set_all(self, names)
            instances.append((self, names))

        attributes = {} if form.startswith("set") else dict.fromkeys(names, value)
        return subclass(base, __init__=__init__, **attributes)

    def verify():
        assert instances
        for instance, names in instances:
            assert [name for name in names if inspect.getattr_static(instance, name) is not value] == []

    colliding.verify = verify
    return colliding


class Writes(Workload):
    """Clients write."""

    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), self.fresh())


class Idle(Fault):
    """Nothing happens."""

    kind, needs, seconds = "process", "process", (0.1, 0.2)

    async def took_effect(self):
        return True

    async def heal(self):
        pass

    def words(self):
        return "idle"


class Content(Check):
    """All is well."""

    promises = ("well",)

    def judge(self, run, tally):
        tally.saw("well")


def named(*kinds):
    return ",".join(f"{kind.__module__}:{kind.__name__}" for kind in kinds)


def run(folder, **changes):
    plan = Plan("simulated", nodes=1, faults="none", duration=1.5, rate=15.0, clients=3, seed=1)
    result = run_once(Settings(plan.changed(changes)), folder)
    result.check()
    return [json.loads(line) for line in result.directory.faults_file.read_text().splitlines()]


def test_a_run_is_valid_and_the_users_attributes_stay(colliding, tmp_path):
    faults = [colliding(Idle), colliding(Restart)]
    (plan := tmp_path / "plan.toml").write_text(
        "[[phase]]\nquiet = 1\n"
        + "".join(f"[[phase.fault]]\nname = '{named(fault)}'\nseconds = 0.1\n" for fault in faults)
    )
    workloads = named(*map(colliding, (Writes, Kubernetes, Lease)))
    checks = (named(colliding(Content)),)
    records = run(tmp_path, workload=workloads, phases=str(plan), checks=checks)
    colliding.verify()
    assert [(record["effects"], record["measured"], record["files"]) for record in records] == [
        (None, {}, []),
        (None, {}, []),
    ]


@pytest.mark.parametrize("colliding", ["set after init"], indirect=True)
def test_so_is_a_run_that_needs_a_cluster_of_its_own(colliding, tmp_path):
    run(tmp_path, workload=colliding(Auth), faults=colliding(Idle))
    colliding.verify()


def test_the_same_faults_are_planned(colliding, subclass, tmp_path):
    def planned(kind):
        return make_plan([kind, Kill], MEMBERS, "7", 60.0).as_json()

    assert planned(colliding(Idle)) == planned(subclass(Idle))
    (plan := tmp_path / "plan.toml").write_text(
        "[[phase]]\n" + f"[[phase.fault]]\nname = '{named(colliding(Idle))}'\n" * 2
    )
    assert len(read_plan(plan, MEMBERS, "7", ["process"]).faults) == 2


def test_a_long_run_stays_whole(colliding):
    plan = Plan(
        workload=named(colliding(Writes)), checks=(named(colliding(Content)),), duration=600.0, rate=10
    )
    assert len(needing_the_whole_run(plan)) == 2
    assert count_epochs(plan, replaceable=True) == 1
    assert count_epochs(plan.changed({"rate": 10**6}), replaceable=True) == 10


def queue_history(taken):
    calls = [(("enqueue", 1), None), (("enqueue", 2), None), (("dequeue",), taken)]
    return [
        Operation(
            client=1, call=call, call_time_ns=10 * place, return_time_ns=10 * place + 5, response=response
        )
        for place, (call, response) in enumerate(calls)
    ]


@pytest.mark.parametrize(("taken", "verdict"), [(1, "valid"), (2, "invalid")])
def test_a_model_gives_the_same_verdict(colliding, monkeypatch, taken, verdict):
    monkeypatch.setattr(checking, "BRIEF", 1)  # so that a shortcut is asked for
    model, history = colliding(Queue)(), queue_history(taken)
    assert check(history, model).verdict == verdict
    by_key = [with_call(operation, On("a", operation.call)) for operation in history]
    assert check(by_key, Keyed(model)).verdict == verdict


def test_the_view_costs_a_step_the_same_whatever_the_length_of_the_queue(subclass, monkeypatch):
    model = subclass(Queue, with_it=lambda self, state, element: (*state, element)[-500:])()
    put, _, take = queue_history(0)
    model.step((), put)
    monkeypatch.setattr(subclasses, "_fits", fits := Mock(wraps=subclasses._fits))
    assert len(model.step(model.step(tuple(range(500)), take), put)) == 500
    assert fits.call_count <= 3


@pytest.mark.parametrize(
    ("base", "name", "value"),
    [
        (Writes, "by_epochs", True),
        (Writes, "epoch_seconds", 5),
        (Idle, "alone", 1),
        (Idle, "overhead", 2.5),
        (Idle, "causes", ()),
        (Idle, "causes", [Effect.PAUSE, "lag"]),
        (Kill, "causes", None),
    ],
)
def test_a_value_of_the_declared_type_is_used(subclass, base, name, value):
    assert getattr(as_meant(subclass(base, **{name: value})), name) is value


@pytest.mark.parametrize("value", [3, "oom", {"a": 1}, ["redis", "gpu"], [["pause"]], None, len])
def test_other_values_declare_nothing(subclass, value):
    workload = subclass(Writes, needs=value, by_epochs=value)
    assert (workload.mistake(), declared_needs(workload), as_meant(workload).by_epochs) == (None, (), False)
    assert subclass(Kill, causes=value)("f1", {}, FaultContext(None)).declared() is None
    assert not of_class("content", subclass(Content, by_epochs=value)).by_epochs


def test_what_a_fault_reports_as_meant_is_recorded(subclass, tmp_path):
    async def start(self):
        self.measured["height"] = 3
        self.files = ["db"]
        self.spans["m1"] = (0.0, None)

    fault = subclass(Idle, start=start, declared=lambda self: (Effect.LAG,))
    record = run(tmp_path, workload=Writes, faults=fault)[0]
    assert (record["effects"], record["measured"], record["files"]) == (["lag"], {"height": 3}, ["db"])
    assert list(record["spans"]) == ["m1"]


def test_a_method_of_the_same_kind_replaces_ours(subclass):
    workload = subclass(Writes, needs_whole_cluster=classmethod(lambda cls: True))
    assert as_meant(workload).needs_whole_cluster()
    model = subclass(Queue, shortcut=lambda self, operations: Shortcut(operations))()
    assert as_meant(model).has_shortcut
    assert not as_meant(subclass(Queue, has_shortcut=property(lambda self: False))()).has_shortcut
    assert as_meant(model).shortcut([]) == Shortcut([])


def test_a_users_schedule_runs_on_links_without_toxiproxy():
    class OwnSchedule(Schedule):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            self.not_undone = self.keep_undoing = self.load_goes_on = OWN

    links = SimpleNamespace(unclean=AsyncMock(return_value=[]))
    target = SimpleNamespace(has_links=True, links=links, wait_healthy=AsyncMock(), members={}, programs=())
    plan = FaultPlan((Phase(0, (PlannedFault("f1", Idle, 0, 0, {}),)),))
    schedule = OwnSchedule(plan, FaultContext(target), Mock())
    asyncio.run(schedule.run(RunClock(time.monotonic)))
    assert [record["id"] for record in schedule.records] == ["f1"]


def test_a_fault_may_set_its_causes_as_a_set():
    class Mine(Fault):
        causes = ()

        def __init__(self):
            self.causes = {Effect.PAUSE}

        heal = took_effect = words = None

    assert Mine().declared() == (Effect.PAUSE,)


def test_a_queue_may_reject_an_element():
    class Bounded(Queue):
        def with_it(self, state, element):
            return Rejected("it is full") if state else (element,)

    puts = [Operation(1, ("enqueue", number), 2 * number, 2 * number + 1) for number in (1, 2)]
    assert [check(puts[:count], Bounded()).verdict for count in (1, 2)] == ["valid", "invalid"]
