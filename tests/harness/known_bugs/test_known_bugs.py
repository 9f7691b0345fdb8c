"""Known bugs: by version, by the request that meets them, by the finding that shows them."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.cluster.check import check_cluster
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.history import Run
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.known_bugs.matching import affecting, avoided, meets, recognise
from gauntlet.harness.plan import Plan, PlanError
from gauntlet.workloads.client import delete, get, put, txn
from porcupine.history import Operation
from support.history_lines import SECOND, answer, call, fault, run_of, stream


def test_a_bug_belongs_to_versions() -> None:
    new, old = ({bug.reference for bug in affecting([version])} for version in ("3.7.4", "3.6.17"))
    assert new - old == {"etcd#14758", "etcd#22209", "refused update"}
    assert old - new == {"etcd#18667", "txn refused for its reads"}
    older = {bug.reference for bug in affecting(["3.6.8"])}
    assert older - old == {
        "etcd#21667",
        "CVE-2026-33343",
        "CVE-2026-33413",
        "etcd#20418",
        "etcd#21681",
        "etcd#21694",
        "etcd#22140",
        "GHSA-xg4h-6gfc-h4m8",
    }
    assert affecting(["2.3.0", "nonsense"]) == []


@pytest.mark.parametrize(
    ("rpc", "request_", "met"),
    [
        ("KV/Txn", pb.TxnRequest(success=[delete("a", "\0"), put("b")]), True),
        ("KV/Txn", pb.TxnRequest(success=[delete("c", "\0"), put("b")]), False),
        ("KV/Txn", pb.TxnRequest(success=[delete("a", "c"), put("b")]), False),
        ("KV/Txn", pb.TxnRequest(success=[txn((), [put("a")]), txn((), [delete("a")])]), True),
        ("KV/Txn", pb.TxnRequest(success=[txn((), [put("a")]), txn((), [delete("b")])]), False),
        ("KV/Txn", pb.TxnRequest(success=[txn((), [put("a")], [delete("a")])]), False),
        ("Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=1), True),
        ("Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=1, peerURLs=["http://127.0.0.1:1"]), False),
        ("Auth/RoleAdd", pb.AuthRoleAddRequest(name="n" * 40_000), True),
        ("Auth/RoleAdd", pb.AuthRoleAddRequest(name="n"), False),
        ("Maintenance/Alarm", pb.AlarmRequest(action=3), True),  # type: ignore[arg-type]  # has no name
        ("Maintenance/Alarm", pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE), False),
    ],
)
def test_requests_that_would_end_a_cluster(rpc: str, request_: Any, met: bool) -> None:
    assert meets(affecting(["3.7.4"]))(rpc, request_, "") is met
    assert not meets([])(rpc, request_, "")


def test_a_request_is_kept_from_the_versions_that_have_the_bug() -> None:
    past = pb.TxnRequest(success=[put("a"), get("b", revision=3)])
    assert meets(affecting(["3.6.17"]))("KV/Txn", past, "")
    assert not meets(affecting(["3.7.4"]))("KV/Txn", past, "")
    assert not meets(affecting(["3.6.17"]))("KV/Txn", pb.TxnRequest(success=[get("b", revision=3)]), "")


@pytest.mark.parametrize(
    ("version", "action", "alarm", "met"),
    [
        ("3.5.36", "ACTIVATE", "CORRUPT", True),
        ("3.5.36", "DEACTIVATE", "CORRUPT", False),
        ("3.5.36", "ACTIVATE", "NOSPACE", False),
        ("3.6.17", "ACTIVATE", "CORRUPT", False),
    ],
)
def test_one_alarm_is_not_raised_where_two_make_members_differ(
    version: str, action: str, alarm: str, met: bool
) -> None:
    request = pb.AlarmRequest(action=action, alarm=alarm)
    assert meets(affecting([version]))("Maintenance/Alarm", request, "") is met


def test_some_requests_are_kept_only_from_users() -> None:
    """Who may read everything is not refused for a read."""
    both = pb.TxnRequest(success=[put("a")], failure=[get("b")])
    avoid = meets(affecting(["3.6.17"]))
    assert [avoid("KV/Txn", both, user) for user in ("", "root", "ann")] == [False, False, True]
    assert not avoid("KV/Txn", pb.TxnRequest(success=[put("a")]), "ann")
    assert not meets(affecting(["3.7.4"]))("KV/Txn", both, "ann")


def test_two_ways_to_change_a_key_twice() -> None:
    name = recognise(affecting(["3.7.4"]))
    finding = Finding("writes", Code.TXN_CHANGED_KEY_TWICE, "")
    plain = c.Txn((), (c.Delete(b"a", b"\0"), c.Put(b"b", b"")), ())
    inner = c.Txn((), (c.Txn((), (c.Put(b"a", b""),), ()), c.Txn((), (c.Delete(b"a", b""),), ())), ())
    assert name(finding, [Operation(1, plain, 0)]) == "etcd#22395"
    assert name(finding, [Operation(1, inner, 0)]) == "etcd#16380"
    assert name(finding, [Operation(1, c.Txn((), (inner.success[0],) * 2), 0)]) is None


@pytest.mark.parametrize(
    ("said", "reference"),
    [
        ("panic: index out of range [0] (in txn.put < txn.executeTxn < txn.txn)", "etcd#22395"),
        ("panic: range failed to find revision pair (in mvcc.(*storeTxnCommon).rangeKeys)", "etcd#22376"),
        ("panic: failed NewURLs (in rafthttp.(*Transport).UpdatePeer < etcdserver.apply)", "etcd#9173"),
        ("panic: nil pointer (in v3rpc.(*maintenanceServer).Alarm < v3rpc.Server)", "alarm action"),
        ("failed to write to a bucket: key too large (in backend.unsafePut)", "name above"),
        ("panic: nil pointer (in lease.(*lessor).Grant)", ""),
        (
            "nil pointer dereference (in backend.(*baseReadTx).UnsafeRange < schema.unsafeGetUser)",
            "users read",
        ),
        ("etcdserver.verifySnapshotIndex < etcdserver.createMergedSnapshotMessage", "etcd#20426"),
        ("etcdserver.verifySnapshotIndex < etcdserver.applySnapshot", ""),
        ("nil pointer processInternalRaftRequestOnce < s.Compact < v3compactor.Run", "compaction before"),
        ("nil pointer processInternalRaftRequestOnce < s.Compact < v3rpc.Compact", ""),
    ],
)
def test_panics_are_told_apart_by_where_they_began(said: str, reference: str) -> None:
    crash = Finding("logs", Code.CRASH_IN_LOG, "", [{"message": said, "frames": []}])
    alike = (bug for bug in affecting(["3.7.4"]) if bug.shows and not bug.spoils and bug.shows(crash, []))
    found = next((bug.reference for bug in alike), "")
    assert found.startswith(reference)
    assert bool(found) == bool(reference)
    assert recognise(affecting(["3.7.4"]))(crash, []) is None  # no text is enough


def test_a_strict_run_avoids_only_the_bugs_that_it_is_told() -> None:
    def sends(**asked: Any) -> list[bool]:
        meet = meets(avoided(Plan(target="etcd:3.7.4", **asked), ["3.7.4"]))
        update, role = pb.MemberUpdateRequest(ID=1), pb.AuthRoleAddRequest(name="n" * 40_000)
        return [not meet("Cluster/MemberUpdate", update, ""), not meet("Auth/RoleAdd", role, "")]

    assert sends() == [False, False]
    assert sends(strict=True) == [True, True]
    assert sends(strict=True, avoid=("etcd#9173",)) == [False, True]
    with pytest.raises(PlanError, match="'etcd#9173'"):
        prepare(Plan(avoid=("9173",)), Path())


def test_a_leader_that_is_behind_excuses_only_its_own_answers_and_not_for_long() -> None:
    old, new = (recognise(affecting([version])) for version in ("3.5.0", "3.7.4"))
    granted, renewed, refused = (
        Operation(1, each, 0, 1) for each in (c.Grant(7, 5), c.KeepAlive(7), c.Put(b"a"))
    )
    revoked, much_later = Operation(1, c.Revoke(7), 0, 1), Operation(1, c.KeepAlive(7), 30 * 10**9)
    early = Finding("lives", Code.LEASE_ENDED_EARLY, "")
    assert old(early, [granted, renewed]) == "etcd#13932"
    assert old(early, [granted, refused]) is old(early, [renewed, renewed]) is None
    assert new(early, [granted, renewed]) is None
    back = Finding("final", Code.LEASE_CAME_BACK, "")
    assert new(back, [revoked, renewed]) == "etcd#14758"
    assert new(back, [revoked, much_later]) is old(early, [granted, much_later]) is None
    later = Operation(1, c.KeepAlive(7), 5 * 10**9)
    assert new(back, [revoked, later]) is None
    for leader, start, bug in (("m1", 0, "etcd#14758"), ("m2", 0, None), ("m1", 20, None)):
        run = Run(faults=[fault("lag", "m1", start, start + 5)], leaders=[(-SECOND, leader)], direct=True)
        assert recognise(affecting(["3.7.4"]), run)(back, [revoked, later]) == bug


@pytest.mark.parametrize(
    ("rpc", "prefix", "known"),
    [
        ("Lock/Lock", "rpc error: code = Unauthenticated desc = ", True),
        ("Lock/Lock", "", False),
        ("Lock/Unlock", "rpc error: ", False),
    ],
)
def test_only_a_waiters_watch_can_have_another_token(rpc, prefix, known):
    run = run_of(waiter(0, 0.5), call(rpc, 1, {"name": "a"}, error=f"{prefix}etcdserver: invalid auth token"))
    finding = Finding("tokens", Code.TOKEN_REFUSED_THEN_ACCEPTED, "")
    assert bool(recognise(affecting(["3.7.4"]), run)(finding, run.history[1:])) is known


def waiter(at, took, **more):
    return call("Lock/Lock", at, {"name": "a"}, took=took, error=more.pop("error", None)) | more


def observer(at):
    return stream("Election/Observe", (0, "request", {"name": "a"}), (at, "response", answer(2)))


ENABLE = call("Auth/AuthEnable", 2, {}, answer(1))
DENIED = [ENABLE, waiter(3, 0.1, user="root", error="etcdserver: user name is empty")]


@pytest.mark.parametrize(
    ("lines", "restart", "trial", "known"),
    [
        (DENIED, 0, {}, True),
        (DENIED, 0, {"service": "lock for the next waiter"}, True),
        ([waiter(1, 3), ENABLE, waiter(3, 9, user="root")], 0, {}, True),
        (
            [waiter(1, 9), ENABLE, waiter(3, 9, user="root"), call("Auth/AuthDisable", 5, {}, answer(1))],
            0,
            {},
            False,
        ),
        ([ENABLE, observer(3)], 0, {}, True),
        ([ENABLE, observer(1)], 0, {}, False),
        ([ENABLE], 0, {}, False),
        ([ENABLE, DENIED[1] | {"member": "m2"}], 0, {}, False),
        (DENIED, 9, {}, False),
        (DENIED, 0, {"service": "event on a new watch"}, False),
        (DENIED, 0, {"error": "ABORTED: the stream was ended"}, False),
        (DENIED, 0, {"helped": True}, False),
    ],
)
def test_a_denied_watch_explains_only_a_hang_of_locks_and_elections(lines, restart, trial, known):
    records = [{"service": "observation of an election", "error": "no response", "helped": False} | trial]
    finding = Finding("serves", Code.SERVICE_UNAVAILABLE, "", records, part="m1")
    run = replace(run_of(*lines), faults=[fault("restart", "m1", restart, restart + 0.5)], direct=True)
    assert recognise(affecting(["3.7.4"]), run)(finding, []) == (
        "hang after a denied watch" if known else None
    )


@pytest.mark.parametrize(
    ("code", "at", "known"),
    [
        (Code.STALE_RESPONSE, 6, True),
        (Code.STALE_RESPONSE, 4, False),
        (Code.SNAPSHOT_WRONG_DIGEST, 6, False),
        (Code.WRITE_UNDER_LOST_LOCK, 6, False),
        ("a user's own label", 6, False),
    ],
)
def test_a_log_that_was_cut_explains_only_what_lost_entries_can(code, at, known):
    name = recognise(affecting(["3.7.4"]), cuts=[("m1", 5 * SECOND)])
    assert bool(name(Finding("", code, "", at_ns=at * SECOND), [])) is known


@pytest.mark.parametrize(("version", "bug"), [("3.5.15", "etcd#18089"), ("3.5.16", "etcd#19179")])
def test_a_delete_that_is_lost_at_the_compaction_is_one_bug_or_another(version: str, bug: str) -> None:
    lost = Finding("reliable", Code.LOST_DELETE_AT_COMPACTION, "")
    run = Run(faults=[fault("restart", "m1", 0, 1)])
    assert recognise(affecting([version]), run)(lost, []) == bug


@pytest.mark.parametrize(
    ("name", "member", "start", "excused"),
    [
        ("stalled-disk", "m1", 0, True),
        ("stalled-disk", "m2", 0, False),
        ("stalled-disk", "m1", 20, False),
        ("isolate", "m1", 0, False),
    ],
)
def test_only_its_own_disk_excuses_a_leader_that_stays(
    name: str, member: str, start: int, excused: bool
) -> None:
    run = Run(
        rivals=[{"at_ns": step * 10**8, "terms": {"m1": 2, "m2": 3}} for step in range(10, 80)],
        faults=[
            {"name": name, "targets": [member], "start_ns": start * 10**9, "end_ns": (start + 8) * 10**9}
        ],
        election_ms=1000,
        known=recognise(affecting(["3.7.4"])),
    )
    found = check_cluster(run).details
    assert ([*found["known_bugs"]], len(found["findings"])) == ((["etcd#13527"], 0) if excused else ([], 1))


@pytest.mark.parametrize(
    ("leader", "faults", "bug"),
    [("m1", [], None), ("m2", [], "etcd#14758"), ("m1", [fault("restart", "m1", 0, 1)], "etcd#14758")],
)
def test_a_leader_does_not_lag_behind_what_it_has_acknowledged(leader, faults, bug):
    revoked = Operation(1, c.Revoke(7), 0, 1, response=c.RevokeAnswer(1), tags={"member": "m1"})
    run = Run(faults=faults, leaders=[(-SECOND, leader)], leader_changes=[-SECOND], direct=True)
    known = recognise(affecting(["3.7.4"]), run)
    renewed = Operation(1, c.KeepAlive(7), SECOND, SECOND + 1)
    assert known(Finding("final", Code.LEASE_CAME_BACK, ""), [revoked, renewed]) == bug


@pytest.mark.parametrize(
    ("shown_term", "later_leaders", "is_suppressed"),
    [(3, [], False), (2, [], True), (3, [(4 * SECOND, "m3")], True)],
)
def test_under_a_fault_the_terms_show_that_no_other_leader_can_have_lagged(
    shown_term, later_leaders, is_suppressed
):
    def put_at(member, at, term):
        return call("KV/Put", at, {"key": "a"}, {"header": {"revision": at, "raft_term": term}}) | {
            "member": member
        }

    run = run_of(put_at("m2", 1, shown_term), put_at("m1", 4, 3))
    run.direct, run.faults = True, [fault("partition", "m1>m2", 1.5, 5)]
    run.leaders = [(0, "m1"), *later_leaders]
    run.leader_changes = [at for at, _ in run.leaders]
    revoked = Operation(
        1, c.Revoke(7), 2 * SECOND, 2 * SECOND + 1, response=c.RevokeAnswer(1), tags={"member": "m1"}
    )
    renewed = Operation(1, c.KeepAlive(7), 3 * SECOND, 3 * SECOND + 1, tags={"member": "m2"})
    bug = recognise(affecting(["3.7.4"]), run)(Finding("final", Code.LEASE_CAME_BACK, ""), [revoked, renewed])
    assert bug == ("etcd#14758" if is_suppressed else None)
