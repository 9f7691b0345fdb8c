"""A valid run has evidence, and the checks look where a store can hide a bug. In simulated time."""

import asyncio
import itertools

import pytest
from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers import Check
from gauntlet.checkers.etcd.calls import Put
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults import Effect, known_faults
from gauntlet.harness.faults.kinds.process import Pause
from gauntlet.harness.records.schema import results_of
from gauntlet.harness.testing import Plan, Settings, run_once
from gauntlet.reference.auth.store import AuthStore
from gauntlet.reference.lease import Lessor
from gauntlet.reference.node import Node
from gauntlet.reference.server.storage import StableStorage
from gauntlet.reference.services.cluster import ClusterService
from gauntlet.reference.services.election import Observer
from gauntlet.reference.services.kv import KvService
from gauntlet.workloads import Workload, step
from gauntlet.workloads.register import Register

pytestmark = pytest.mark.integration

ONE_MEMBER_OR_THREE = pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.nightly)])


@pytest.fixture
def run(tmp_path):
    def run(workload, **changes):
        plan = Plan("simulated", faults="none", nodes=1, duration=2.0, rate=30.0, clients=3, seed=1)
        return run_once(Settings(plan.changed({"workload": workload, **changes})), tmp_path)

    return run


def codes(result):
    return {finding["code"] for check in result.record.checks for finding in check.findings}


def guarantee(result, check, name):
    return next(each for each in result.record.checks if each.name == check).details["guarantees"][name]


class OnlySetsUp(Workload):
    """Its set-up succeeds, and none of its steps."""

    async def begin(self):
        await self.etcd.put(self.a_key(), self.fresh())

    @step(1)
    async def read_the_future(self):
        await self.etcd.range(self.a_key(), revision=10**6)


class Reader(Register):
    """It takes other steps than the workload that it extends, and so has other needs."""

    write = swap = delete = None


class NeedyReader(Reader):
    """The same, but it says that it needs a write."""

    needs = ("KV/Put",)


class SetsUpByPuts(Workload):
    """It reads what its set-up wrote."""

    begin = OnlySetsUp.begin

    @step(1)
    async def read(self):
        await self.etcd.range(self.a_key())


class InTheBackground(Workload):
    """Its calls are made by a task that its set-up has started."""

    async def begin(self):
        self.asked = asyncio.Queue()
        self.worker = asyncio.create_task(self.work())

    async def work(self):
        await self.etcd.put(await self.asked.get(), self.fresh())

    @step(1)
    async def ask(self):
        self.asked.put_nowait(self.a_key())
        await self.worker


class Compacted(Register):
    """Its members compact by themselves."""

    @classmethod
    def flags(cls, swarm):
        return ["--auto-compaction-retention=1s"]

    @step(20)
    async def read_the_past(self):
        await self.etcd.range(self.a_key(), revision=2)


class OwnPuts(Check):
    """Every put of the workload is of one of its keys."""

    promises = ("own",)

    def judge(self, run, tally):
        assert len(run.of_workload().history) < len(run.history)
        for operation, call, _ in run.of_workload().answered(Put):
            tally.saw("own")
            if not call.key.startswith(b"/gauntlet/compacted/"):
                tally.accuse("own", "another key", "It is not the workload's.", operation)


@pytest.mark.parametrize(
    ("workload", "changes", "missing"),
    [
        (OnlySetsUp, {}, "no call succeeded in a step of the workload onlysetsup"),
        (OnlySetsUp, {"auth": True}, "no call succeeded in a step"),
        (NeedyReader, {}, "no KV/Put succeeded in a step of the workload needyreader"),
        (Reader, {}, ""),
        (InTheBackground, {}, ""),
        (SetsUpByPuts, {"calls": "KV/Range"}, ""),
        ("watch", {"calls": "KV/Put,Watch/Watch"}, ""),
        (Compacted, {"duration": 5, "unattended": True}, ""),
    ],
)
def test_a_workload_needs_its_own_steps_to_succeed(run, workload, changes, missing):
    result = run(workload, **changes)
    assert result.verdict == ("unknown" if missing else "valid"), result.describe()
    assert missing in result.describe()


def test_a_membership_run_that_changed_no_member_is_unknown(run, monkeypatch):
    monkeypatch.setattr(ClusterService, "member_add", lambda *given: given[3](errors.UNHEALTHY))
    monkeypatch.setattr("gauntlet.checkers.cluster.refusals.may_lack_connections", lambda *_: True)
    result = run("membership", flags=("--strict-reconfig-check=true",))
    assert result.verdict == "unknown", result.describe()
    assert "no Cluster/MemberAdd succeeded" in result.describe()
    assert "--rate" not in str(result.record.undecided.advice), "more calls would fail too"


def test_a_healthy_cluster_that_refuses_members_as_unhealthy_is_invalid(run, monkeypatch):
    monkeypatch.setattr(ClusterService, "member_add", lambda *given: given[3](errors.UNHEALTHY))
    result = run("membership")
    assert result.verdict == "invalid"
    assert "unhealthy cluster" in result.describe()


def test_a_users_check_can_select_the_workload_and_a_run_is_rechecked_without_its_class(run, monkeypatch):
    result = run(Compacted, faults="kill", checks=[OwnPuts])
    result.check()
    monkeypatch.delitem(globals(), "Compacted")
    assert judge(result.directory)["verdict"] == "valid"


def test_the_default_schedule_has_a_quiet_stretch(tmp_path):
    *_, last_faults, _ = prepare(Plan("simulated", seed=1), tmp_path).faults.phases
    assert last_faults.faults
    assert last_faults.quiet > 5


class LongerPause(Pause):
    """It might do anything."""


class Declared(Pause):
    """It says what it does."""

    causes = (Effect.PAUSE,)


@pytest.mark.parametrize(
    ("fault", "effects"), [("pause", ["pause"]), (LongerPause, None), (Declared, ["pause"])]
)
def test_a_fault_records_what_it_has_declared_itself(run, fault, effects):
    assert run("register", faults=fault).directory.faults()[0]["effects"] == effects


def test_every_fault_of_a_group_declares_its_effects():
    assert {kind.kind for kind in known_faults().values() if kind.causes is None} == {"disaster"}


# ---- where a bug can hide ----


class Backups(Register):
    """Backups are taken while keys change."""

    @step(20)
    async def back_up(self):
        await self.etcd.collect("Maintenance/Snapshot", pb.SnapshotRequest())


@ONE_MEMBER_OR_THREE
def test_a_backup_has_the_keys_of_the_store(run, nodes):
    result = run(Backups, duration=4, nodes=nodes)
    result.check()
    assert guarantee(result, "cluster", "backups")["judged"] > 5


@pytest.mark.parametrize(
    ("pending", "code"),
    [
        (lambda changes: {}, "backup-stale"),
        (
            lambda changes: {**changes, "key": dict(sorted(changes.get("key", {}).items())[-1:])},
            "backup-wrong-keys",
        ),
    ],
)
def test_a_backup_without_the_latest_writes(run, monkeypatch, pending, code):
    real = StableStorage.copy

    def copy(self, changes, then):
        real(self, pending(changes), then)
        self.commit(changes, lambda: None)

    monkeypatch.setattr(StableStorage, "copy", copy)
    assert code in codes(run(Backups, rate=100))


def test_a_revoked_permission_that_stays_cached(run, monkeypatch):
    real = AuthStore.revoke_permission

    def revoke(self, request):
        cached = dict(self._rights)
        real(self, request)
        self._rights.update(cached)

    monkeypatch.setattr(AuthStore, "revoke_permission", revoke)
    assert "served-without-permission" in codes(run("auth", duration=4))


@ONE_MEMBER_OR_THREE
def test_leases_that_a_restart_forgets(run, monkeypatch, nodes):
    real, by_expiry = Lessor.recover, Lessor.by_expiry

    def recover(self, backend):
        real(self, backend)
        self.recovered = set(self.ids())

    def listed(self):
        return [
            each for each in (yield from by_expiry(self)) if each.id not in getattr(self, "recovered", ())
        ]

    monkeypatch.setattr(Lessor, "recover", recover)
    monkeypatch.setattr(Lessor, "by_expiry", listed)
    assert "lease-not-listed" in codes(run("lease", faults="restart", duration=4, rate=100, nodes=nodes))


@ONE_MEMBER_OR_THREE
@pytest.mark.parametrize("method", ["put", "range", "txn"])
def test_a_member_that_stays_slow(run, monkeypatch, method, nodes):
    real, count = getattr(KvService, method), itertools.count()

    def slow(self, context, request, reply):
        late = b"/liveness/" in request.SerializeToString() and next(count) % 3
        asyncio.get_running_loop().call_later(0.8 * bool(late), real, self, context, request, reply)

    monkeypatch.setattr(KvService, method, slow)
    assert codes(run("register", faults="client-latency", nodes=nodes)) == {"member-stays-slow"}


def test_an_observer_that_goes_silent(run, monkeypatch):
    real = Observer._send

    def send(self, header, kv):
        self.sent = getattr(self, "sent", 0) + 1
        if self.sent < 15:
            real(self, header, kv)

    monkeypatch.setattr(Observer, "_send", send)
    assert codes(run("election,register", duration=20, rate=30, clients=6, keys=1)) == {"observer-stalled"}


@pytest.mark.parametrize("code", ["ABORTED", "RESOURCE_EXHAUSTED", "CANCELLED"])
def test_a_healthy_member_that_keeps_failing_under_a_transient_status(run, monkeypatch, code):
    real, count = Node.read, itertools.count(1)
    error = errors.RpcError(errors.Code[code], "nil pointer dereference")
    monkeypatch.setattr(
        Node, "read", lambda self, done: real(self, done) if next(count) % 10 else done(error)
    )
    assert "error-without-cause" in codes(run("register", duration=8, rate=50))


def test_a_long_run_adds_the_counts_of_its_epochs(run):
    result = run("lease", duration=4, epoch=2)
    epochs = [results_of(each).checks for each in result.directory.epochs()]
    judged = [
        check.details["guarantees"]["ttl"]["judged"]
        for checks in epochs
        for check in checks
        if check.name == "lease"
    ]
    assert guarantee(result, "lease", "ttl")["judged"] == sum(judged) > max(judged)
    assert "By guarantee" in result.report.read_text()


@pytest.mark.parametrize("wrong", [Effect.PAUSE, (Effect.PAUSE, "paws"), {Effect.PAUSE}])
def test_wrong_causes_are_refused(run, monkeypatch, wrong):
    monkeypatch.setattr(Declared, "causes", wrong)
    with pytest.raises(HarnessError, match="causes must be a tuple"):
        run("register", faults=Declared)


@pytest.mark.parametrize("wrong", ["KV/Put", ("KV/Putt",), ("KV/Put", "Range"), {"KV/Put"}])
def test_wrong_needs_are_refused(run, monkeypatch, wrong):
    monkeypatch.setattr(NeedyReader, "needs", wrong)
    with pytest.raises(HarnessError, match=r"needs (must|has)"):
        run(NeedyReader)


def test_errors_are_not_excused_by_another_members_fault(run, monkeypatch, tmp_path):
    real, count = Node.read, itertools.count(1)
    monkeypatch.setattr(
        Node, "read", lambda self, done: real(self, done) if next(count) % 6 else done(errors.LEADER_CHANGED)
    )
    phases = tmp_path / "plan.toml"
    fault = 'name = "client-latency"\nmembers = ["m1"]\nlatency_ms = 10\nseconds = 8'
    phases.write_text(f"[[phase]]\nquiet = 0\n[[phase.fault]]\n{fault}\n")
    result = run("register", phases=str(phases), nodes=2, duration=8, rate=60)
    assert guarantee(result, "liveness", "responds")["excused"]
    findings = [finding for check in result.record.checks for finding in check.findings]
    (first,) = [finding for finding in findings if finding["code"] == "error-without-cause"]
    (delayed,) = result.directory.faults()
    assert first["text"].startswith("m2 failed ")
    assert delayed["start_ns"] < first["at_ns"] < delayed["end_ns"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("has_run_out", "bugs_of", "verdict"),
    [(True, "3.7.4", "valid"), (False, "3.7.4", "invalid"), (True, "", "invalid")],
)
def test_a_deposed_leader_may_revoke_only_what_has_run_out_on_etcd(
    run, monkeypatch, has_run_out, bugs_of, verdict
):
    """As it steps down, it revokes either the leases that have run out on its clock, or all the others."""
    follow = Node._follow_leader

    def revoking(self, leader):
        has_woken = self.is_leader and not self.has_not_stalled
        leases = self.machine.lessor._leases.values()
        chosen = [lease.id for lease in leases if (lease.expiry <= self.now()) == has_run_out]
        follow(self, leader)
        for number in chosen if has_woken and not self.is_leader else ():
            request = pb.LeaseRevokeRequest(ID=number)
            asyncio.get_running_loop().call_soon(self.propose, "lease_revoke", request, lambda _: None)

    monkeypatch.setattr(Node, "_follow_leader", revoking)
    seed = 2  # with which a lease that was renewed at the new leader runs out at the old one
    result = run("lease", faults="pause", nodes=3, duration=6, rate=60, clients=6, bugs_of=bugs_of, seed=seed)
    assert result.verdict == verdict
    (check,) = [check for check in result.record.checks if check.name == "lease"]
    assert verdict == "invalid" or "revoked by a deposed leader" in check.known_bugs
