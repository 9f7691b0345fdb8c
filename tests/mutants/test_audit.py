"""What only the audit shows, because it uses a member's state. In simulated time."""

import asyncio
import json
from unittest.mock import AsyncMock

import pytest
from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.engine.audit.audit import Audit
from gauntlet.harness.engine.liveness.admin_rpc_probes import HARMLESS
from gauntlet.harness.testing import Plan, Settings, run_once
from gauntlet.reference.apply import StateMachine
from gauntlet.reference.auth.store import AuthStore
from gauntlet.reference.backend import AUTH_ROLES
from gauntlet.reference.mvcc.compaction import CompactionJob
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.services.kv import KvService
from mutants.every_call import keep_refusing
from mutants.forgetful import KEY, Forgetful

pytestmark = pytest.mark.integration

WORKLOAD = "mutants.forgetful:Forgetful"


@pytest.fixture
def run(tmp_path):
    def run(workload, **changes):
        plan = Plan("simulated", workload=workload, faults="none", duration=2.0, rate=30, clients=2, seed=1)
        return run_once(Settings(plan.changed(changes)), tmp_path)

    return run


def members_json(result):
    return json.loads((result.directory.path / "members.json").read_text())


def trials(result):
    return members_json(result)["trials"]


@pytest.mark.parametrize("flags", [(), ("--compaction-batch-limit=10",)])
def test_a_compaction_has_to_free_space(run, monkeypatch, flags):
    def compacted():
        return run("register", nodes=1, faults="compact", duration=3, flags=flags)

    healthy = compacted()
    healthy.check()
    assert trials(healthy)[-1]["service"] == "compaction that frees space"
    advance = CompactionJob._advance

    def one_batch(self, limit):
        advance(self, limit)
        self._start = self._end

    monkeypatch.setattr(CompactionJob, "_advance", one_batch)
    result = compacted()
    assert result.verdict == "invalid"
    assert "KiB of deleted keys are still in use" in result.record.explanation["headline"]


def test_a_right_that_only_a_cache_still_has(run, monkeypatch):
    delete_role = AuthStore.delete_role

    def keep_the_rights(self, name):
        rights = {user: self._rights_of(user) for user in self.users()}
        delete_role(self, name)
        self._rights.update(rights)

    monkeypatch.setattr(AuthStore, "delete_role", keep_the_rights)
    monkeypatch.setattr(Forgetful, "change", "deletion of a role")
    result = run(WORKLOAD, nodes=1, clients=1, unattended=True)
    assert result.verdict == "invalid"
    assert result.diagnosis.finding["code"] == "served-without-permission"
    assert KEY.decode() in result.diagnosis.finding["text"]


def test_a_follower_that_has_lost_the_keys_of_its_leases(run, monkeypatch):
    """The leader responds to every question about a lease, so only its revocation shows that."""
    open_store = StateMachine.open

    def without_attachments(self, store):
        store.leases_at_start.clear()
        open_store(self, store)

    monkeypatch.setattr(StateMachine, "open", without_attachments)
    monkeypatch.setattr(Forgetful, "change", "key of a lease")
    monkeypatch.setattr(
        "gauntlet.harness.engine.audit.member_state_queries.has_own_classes", lambda _plan: False
    )
    result = run(WORKLOAD, clients=1, unattended=True, episodes=("restart,at=follower",))
    assert result.verdict == "invalid"
    assert result.diagnosis.member == members_json(result)["episodes"][0]["member"]


def test_an_alarm_that_the_workload_leaves_is_disarmed_and_no_excuse(run, monkeypatch):
    monkeypatch.setattr(Forgetful, "change", "alarm")
    healthy = run(WORKLOAD, nodes=1, clients=1, unattended=True)
    healthy.check()
    assert all(trial["served"] for trial in trials(healthy))

    put = KvService.put

    def refuse_for_ever(self, context, request, reply):
        self.was_full = getattr(self, "was_full", False) or bool(self.node.machine.alarms.up)
        if self.was_full:
            reply(errors.NO_SPACE)
        else:
            put(self, context, request, reply)

    monkeypatch.setattr(KvService, "put", refuse_for_ever)
    result = run(WORKLOAD, nodes=1, clients=1, unattended=True)
    assert result.verdict == "invalid"
    assert "database space exceeded" in trials(result)[-1]["error"]


def test_an_episode_whose_audit_keeps_failing_ends_the_run_before_a_restart_can_cure_it(run, monkeypatch):
    keep_refusing(monkeypatch, "Cluster/MemberList", errors.REQUEST_TOO_MANY_REQUESTS)
    restarts = tuple(f"restart,at={role}" for role in ("leader", "follower", "other") * 4)
    result = run("kv", episodes=restarts)
    played = members_json(result)["episodes"]
    assert [episode["member"] for episode in played].index("m2") == len(played) - 1
    assert result.verdict == "invalid"
    assert result.record.explanation["headline"].startswith("m2 served no list of members")


def test_a_member_that_outlives_a_failing_disk_is_read_before_it_is_restarted(run, monkeypatch):
    glance, looked_at = Audit.glance, []

    async def noting(self, member):
        await glance(self, member)
        looked_at.append(member)

    monkeypatch.setattr(Audit, "glance", noting)
    result = run(WORKLOAD, clients=1, unattended=True, episodes=("failing-disk,at=follower",))
    assert result.verdict != "invalid"
    (fault,) = result.directory.faults()
    assert looked_at == fault["targets"]


@pytest.mark.gauntlet(target="simulated", auth=True, seed=1)
def test_a_scenario_is_audited_for_the_roles_that_its_test_has_made(gauntlet_cluster, monkeypatch):
    recover = AuthStore.recover

    def without_the_role(self, backend):
        backend.delete(AUTH_ROLES, b"reader")
        recover(self, backend)

    def add_a_role_and_restart():
        with gauntlet_cluster.scenario() as cluster:
            cluster.client().call("Auth/RoleAdd", name="reader")
            cluster.client("m2").get("k")  # so it has the role before it stops, and does not replay that
            with cluster.fault("restart", "m2"):
                pass

    monkeypatch.setattr(AuthStore, "recover", without_the_role)
    with pytest.raises(AssertionError, match="m2"):
        add_a_role_and_restart()


def test_a_member_that_refuses_only_puts_with_a_lease(run, monkeypatch):
    put = KvService.put

    def refuse_leases(self, context, request, reply):
        if request.lease and not self.node.is_leader:
            reply(errors.REQUEST_TOO_MANY_REQUESTS)
        else:
            put(self, context, request, reply)

    monkeypatch.setattr(KvService, "put", refuse_leases)
    result = run("lease", clients=3)
    assert result.verdict == "invalid"
    assert [trial["service"] for trial in trials(result) if not trial["served"]] == [
        "repeat of a failed KV/Put"
    ]


@pytest.mark.gauntlet(target="simulated", auth=True, seed=1)
def test_a_scenario_may_leave_anything_behind_and_the_next_finds_it(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster:
        etcd = cluster.client()
        etcd.put("k", "1")
        etcd.call("Auth/RoleAdd", name="reader")
        etcd.call("Auth/UserAdd", name="ann", options={"no_password": True})
        etcd.call("Auth/UserChangePassword", name="ann", password="secret")
        cluster.sleep(6)
        etcd.call("Cluster/MemberAdd", peerURLs=["http://127.0.0.1:1"], isLearner=True)
        with cluster.fault("restart", "m2"):
            pass
        etcd.call("Maintenance/Alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
    with gauntlet_cluster.scenario() as cluster:
        etcd = cluster.client()
        assert etcd.call("Maintenance/Alarm", action="DEACTIVATE", memberID=1, alarm="NOSPACE").alarms
        etcd.call("Auth/UserGrantRole", user="ann", role="reader")
        etcd.put("k", "2")


@pytest.mark.parametrize(
    ("listed", "sent"),
    [
        (["", "http://a:1"], ["http://a:1"]),
        (["http://a:1", "no URL", "https://b:2"], ["http://a:1", "https://b:2"]),
        (["http://[::1]:2380"], ["http://[::1]:2380"]),
    ],
)
def test_the_audit_does_not_repeat_an_invalid_url_that_a_member_was_given(listed, sent):
    etcd = AsyncMock()
    etcd.call.side_effect = [pb.MemberListResponse(members=[{"peerURLs": listed}]), errors.PEER_URL_EXIST]
    asyncio.run(HARMLESS["Cluster/MemberAdd"].ask("Cluster/MemberAdd", etcd))
    etcd.call.assert_awaited_with("Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=sent, isLearner=True))


def test_the_hash_at_the_last_compaction_has_to_be_served(run, monkeypatch):
    def compacted():
        return run("register", nodes=1, faults="compact", duration=3)

    healthy = compacted()
    healthy.check()
    assert "hash at the last compaction" in [trial["service"] for trial in trials(healthy)]
    hash_kv = Store.hash_kv

    def off_by_one(store, at=0):
        if 0 < at <= store.compact_revision:
            raise errors.COMPACTED
        return (yield from hash_kv(store, at))

    monkeypatch.setattr(Store, "hash_kv", off_by_one)
    assert "it names no compacted revision" in compacted().record.explanation["headline"]
