"""An oddity is a known bug only of the releases that have it, and only in a run with its precondition."""

from __future__ import annotations

import json

import pytest
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.known_bugs.harmless_bugs import ENDLESS_TTL
from gauntlet.harness.known_bugs.logged_process_activity import Lives
from gauntlet.harness.known_bugs.matching import affecting, recognise
from support.history_lines import SECOND, Line, answer, call, fault, run_of

GRANT = call("Lease/LeaseGrant", 1, {"ID": 7, "TTL": 20}, answer(1, ID=7, TTL=20))
MEMBER_CHANGE = call("Cluster/MemberAdd", 15, {"peerURLs": ["http://4"]}, took=1)


def time_to_live(at: float, ttl: int) -> Line:
    return call("Lease/LeaseTimeToLive", at, {"ID": 7}, answer(1, ID=7, TTL=ttl, grantedTTL=20))


def checked(version: str | None, *lines: Line, elections: tuple[int, ...] = ()) -> CheckResult:
    """version: None for a store that is not etcd."""
    run = run_of(GRANT, call("KV/Put", 16, {"key": "a"}, answer(2)), *lines)
    run.direct, run.flags = True, ()
    run.leader_changes = [at * SECOND for at in (-10, *elections)]
    if MEMBER_CHANGE in lines:
        run.faults = [fault("membership", "m4", 15, 16)]
    run.known = recognise(affecting([version] if version else []), run)
    return by_name("lease")(run)


@pytest.mark.parametrize(
    ("version", "bug"),
    [
        ("3.4.31", "etcd#17642"),
        ("3.5.13", "etcd#17642"),
        ("3.5.14", "TTL during a takeover"),
        ("3.7.4", "TTL during a takeover"),
    ],
)
def test_an_endless_ttl_needs_etcd_and_a_change_of_the_leader(version: str, bug: str) -> None:
    endless = time_to_live(12, ENDLESS_TTL)
    result = checked(version, endless, elections=(12,))
    assert (result.verdict, list(result.known_bugs)) == ("valid", [bug])
    assert checked(None, endless, elections=(12,)).verdict == "invalid"
    assert checked(version, endless).verdict == "invalid"
    assert checked(version, endless, elections=(3,)).verdict == "invalid"
    assert checked(version, time_to_live(12, ENDLESS_TTL + 1), elections=(12,)).verdict == "invalid"


@pytest.mark.parametrize(
    ("renewed", "elections"),
    [(time_to_live(17, 19), ()), (call("Lease/LeaseLeases", 54, {}, answer(1, leases=[{"ID": 7}])), (35,))],
)
def test_only_etcd_may_renew_leases_at_a_change_of_members(renewed: Line, elections: tuple[int, ...]) -> None:
    result = checked("3.7.4", MEMBER_CHANGE, renewed, elections=elections)
    assert (result.verdict, list(result.known_bugs)) == ("valid", ["lease renewed by members"])
    assert checked(None, MEMBER_CHANGE, renewed, elections=elections).verdict == "invalid"
    assert checked("3.7.4", renewed, elections=elections).verdict == "invalid"


def test_a_change_of_members_renews_a_lease_only_once() -> None:
    listed = call("Lease/LeaseLeases", 100, {}, answer(1, leases=[{"ID": 7}]))
    assert checked("3.7.4", MEMBER_CHANGE, listed).verdict == "invalid"


@pytest.mark.parametrize(
    ("link", "error", "bug"),
    [
        ("pipeline", "etcdserver: unhealthy cluster", "etcd#14523"),
        ("stream Message", "etcdserver: unhealthy cluster", None),
        ("pipeline", "etcdserver: too many requests", None),
    ],
)
def test_a_peer_stays_inactive_only_after_a_request_beside_the_streams(tmp_path, link, error, bug) -> None:
    inactive = {
        "level": "warn",
        "msg": "peer became inactive",
        "error": f"failed to write 2 on {link} (reset)",
    }
    lines = [{"level": "info", "msg": "starting an etcd server"}, inactive]
    (tmp_path / "m1.log").write_text(
        "".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines)
    )
    trial = {"service": "Cluster/MemberAdd request", "error": f"UNAVAILABLE: {error}"}
    finding = Finding("serves", Code.SERVICE_UNAVAILABLE, "", [trial], part="m1")
    assert recognise(affecting(["3.7.4"]), run_of(GRANT), lives=Lives(tmp_path))(finding, ()) == bug


@pytest.mark.parametrize(
    ("version", "name", "member", "read_at", "link", "bug"),
    [
        ("3.7.4", "power", "m1", 10, "pipeline", "ignored read timeout"),
        ("3.4.23", "power", "m1", 10, "pipeline", None),
        ("3.7.4", "kill", "m1", 10, "pipeline", None),
        ("3.7.4", "power", "m2", 10, "pipeline", None),
        ("3.7.4", "power", "m1", 1, "pipeline", None),
        ("3.7.4", "power", "m1", 39, "pipeline", None),
        ("3.7.4", "power", "m1", 10, "streamMsg", None),
    ],
)
def test_responses_are_lost_by_a_bug_only_without_a_stream_after_a_power_loss(
    tmp_path, version, name, member, read_at, link, bug
):
    dropped = {"msg": "dropped internal Raft message since sending buffer is full", "remote-peer-name": link}
    lines = [{"level": "info", "msg": "starting an etcd server"}, {"level": "warn", **dropped}]
    (tmp_path / "m1.log").write_text(
        "".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines)
    )
    run = run_of(call("KV/Put", read_at, {"key": "a"}))
    run.direct, run.faults = True, [fault(name, member, 2, 3) | {"effects": ["restart"]}]
    finding = Finding.of("responds", Code.RESPONSES_LOST, "", *run.history)
    assert recognise(affecting([version]), run, lives=Lives(tmp_path))(finding, run.history) == bug
