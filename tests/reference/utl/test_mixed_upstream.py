"""A cluster of both kinds of members, which send each other snapshots."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness import cli
from support import REFERENCE, free_port, wait_until
from support.released_etcd import Etcd, Member

pytestmark = pytest.mark.nightly

# So slow that a busy machine elects nobody else.
CALM = ("--heartbeat-interval=1000", "--election-timeout=10000")
SHORT_LOG = ("--snapshot-count=20", "--snapshot-catchup-entries=5")


def status(member: Member) -> pb.StatusResponse:
    return member.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse)


def lead(members: dict[str, Member], name: str) -> None:
    """Gives the member the lead."""
    wanted = status(members[name]).header.member_id
    leader = next(
        member for member in members.values() if status(member).leader == status(member).header.member_id
    )
    if leader is not members[name]:
        leader.call("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=wanted), pb.MoveLeaderResponse)
    wait_until(lambda: status(members[name]).leader == wanted, f"{name} to lead")


def write(member: Member, count: int) -> None:
    for number in range(count):
        member.call("KV/Put", pb.PutRequest(key=b"%d" % (number % 50), value=b"v" * 300), pb.PutResponse)


def agree(members: dict[str, Member]) -> None:
    """All have the same history, once they have caught up."""
    revision = max(status(member).header.revision for member in members.values())
    for member in members.values():
        wait_until(lambda member=member: status(member).header.revision >= revision, "a member to catch up")
    request = pb.HashKVRequest(revision=revision)
    hashes = {
        name: member.call("Maintenance/HashKV", request, pb.HashKVResponse).hash
        for name, member in members.items()
    }
    assert len(set(hashes.values())) == 1, hashes


@pytest.mark.parametrize("version", ["3.7.4", "3.6.17"])
def test_snapshots_go_both_ways(version: str, releases: Callable[[str], Etcd], tmp_path: Path) -> None:
    theirs = [str(releases(version).programs / "etcd")]
    programs = {"ours": REFERENCE, "one": theirs, "two": theirs}
    peers = {name: f"http://127.0.0.1:{free_port()}" for name in programs}
    cluster = ",".join(f"{name}={peer}" for name, peer in peers.items())

    def start(name: str) -> Member:
        options = (*CALM, *SHORT_LOG)
        return Member(programs[name], peers[name], tmp_path / name, options, name=name, cluster=cluster)

    with ExitStack() as running:
        members = {name: start(name) for name in programs}
        for member in members.values():
            running.enter_context(member)
        # etcd drops its log in memory after a hundred entries, whatever the flags say.
        for leader, away in (("ours", "one"), ("two", "ours")):
            lead(members, leader)
            lease = members[away].call(
                "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600), pb.LeaseGrantResponse
            )
            asked = pb.LeaseTimeToLiveRequest(ID=lease.ID)  # which is passed on to the leader
            assert members[away].call("Lease/LeaseTimeToLive", asked, pb.LeaseTimeToLiveResponse).TTL > 0
            members.pop(away).__exit__()
            write(members[leader], 260)
            members[away] = running.enter_context(start(away))
            agree(members)
            assert "restored snapshot" in (tmp_path / f"{away}.log").read_text()


def test_a_rolling_replacement_and_back(releases: Callable[[str], Etcd], tmp_path: Path) -> None:
    """One member is removed and joins with an empty disk; the others go on in their directories."""
    theirs = [str(releases("3.7.4").programs / "etcd")]
    peers = {name: f"http://127.0.0.1:{free_port()}" for name in "abc"}
    cluster = ",".join(f"{name}={peer}" for name, peer in peers.items())

    def start(program: Sequence[str], name: str, state: str) -> Member:
        options = (
            *SHORT_LOG,
            "--election-timeout=3000",
            "--strict-reconfig-check=false",
            f"--initial-cluster-state={state}",
        )
        return Member(program, peers[name], tmp_path / name, options, name=name, cluster=cluster)

    with ExitStack() as running:
        members = {name: start(theirs, name, "new") for name in peers}
        for member in members.values():
            running.enter_context(member)
        for program, (name, other) in product((REFERENCE, theirs), ("ab", "bc", "ca")):
            lead(members, other)
            leaving = status(members[name]).header.member_id
            members.pop(name).__exit__()
            if name == "a":
                call = members[other].call
                call("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=leaving), pb.MemberRemoveResponse)
                call("Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=[peers[name]]), pb.MemberAddResponse)
                shutil.rmtree(tmp_path / name)
            write(members[other], 30)
            members[name] = running.enter_context(start(program, name, "existing"))
            write(members[name], 30)
            agree(members)
        assert status(members["a"]).header.revision == 1 + 6 * 60


@pytest.mark.parametrize("seed", range(1, 21))
def test_three_programs_under_all_faults(seed: int, releases: Callable[[str], Etcd], tmp_path: Path) -> None:
    programs = ["reference", releases("3.7.4").version, releases("3.6.17").version]
    target = "etcd:" + ",".join(programs[seed % 3 :] + programs[: seed % 3])
    load = ("--faults", "all", "--duration", "15", "--rate", "100", "--seed", str(seed))
    assert cli.call(["run", "--target", target, *load, "--out", str(tmp_path / "run")]) == 0
    checks = json.loads((tmp_path / "run" / "results.json").read_text())["checks"]
    assert [each["verdict"] for each in checks if each["name"] == "hashes"] == ["valid"]
