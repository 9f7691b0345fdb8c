"""One data directory for etcd, its tools and the node: each goes on where another left off."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness import cli
from support import DEADLINE, wait_until
from support.released_etcd import Etcd, Member, fill, sound

pytestmark = pytest.mark.nightly


def put(member: Member, key: bytes) -> None:
    member.call("KV/Put", pb.PutRequest(key=key, value=b"v" * 500), pb.PutResponse)


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL])
def test_members_take_turns_on_a_directory(etcd: Etcd, how: signal.Signals, tmp_path: Path) -> None:
    """Whoever starts has everything, and the same hash, after a clean stop and after a kill."""
    data = etcd.copy(tmp_path)
    with etcd.start(data) as member:
        member.how = how
        # An alarm from before is still up, and refuses more until somebody lowers it.
        alarm = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=5, alarm=pb.NOSPACE)
        member.call("Maintenance/Alarm", alarm, pb.AlarmResponse)
        for number in range(20):  # only in the log, after a kill
            put(member, b"first %d" % number)
        wanted, hashed = member.everything(), member.hash_kv().hash
    for turn in range(4 if etcd.version.startswith("3.7") else 1):  # older ones refuse what a newer one had
        with etcd.start(data) if turn % 2 else etcd.start_ours(data, "--snapshot-count=30") as member:
            member.how = how
            assert member.everything() == wanted, f"turn {turn}"
            assert member.hash_kv().hash == hashed, f"turn {turn}"
            for number in range(50):
                put(member, b"turn %d %d" % (turn, number % 20))
            compact = pb.CompactionRequest(revision=member.hash_kv().header.revision - 10, physical=True)
            member.call("KV/Compact", compact, pb.CompactionResponse)
            wanted, hashed = member.everything(), member.hash_kv().hash
        sound(data / "member/snap/db")
        if etcd.version.startswith("3.7"):
            assert etcd.utl("snapshot", "status", data / "member/snap/db").returncode == 0


def test_a_directory_of_ours_is_etcds(etcd: Etcd, tmp_path: Path) -> None:
    """Made by the node, with something in every bucket."""
    data = tmp_path / "ours"
    with etcd.start_ours(data, "--snapshot-count=100") as member:
        fill(member)
        wanted, hashed = member.everything(), member.hash_kv()
    sound(data / "member/snap/db")
    if etcd.version.startswith("3.7"):  # older ones refuse the cluster's version
        said = etcd.utl("hashkv", data / "member/snap/db")
        assert said.stdout == f"{hashed.hash}, {hashed.hash_revision}, {hashed.compact_revision}\n"
        with etcd.start(data) as member:
            assert member.everything() == wanted
            assert member.hash_kv().hash == hashed.hash
            leases = member.call("Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse)
            assert [lease.ID for lease in leases.leases] == [77]
            users = member.call("Auth/UserList", pb.AuthUserListRequest(), pb.AuthUserListResponse)
            assert list(users.users) == ["eve"]


def test_a_snapshot_of_ours_restores_into_etcd_and_the_reverse(etcd: Etcd, tmp_path: Path) -> None:
    data, saved = tmp_path / "ours", tmp_path / "saved"
    flags = (
        "--name",
        "m",
        "--initial-cluster",
        f"m={etcd.peer}",
        "--initial-advertise-peer-urls",
        etcd.peer,
    )

    def save(member: Member, file: object) -> None:
        command = [
            str(etcd.programs / "etcdctl"),
            "--endpoints",
            member.endpoint,
            "snapshot",
            "save",
            str(file),
        ]
        subprocess.run(command, check=True, timeout=DEADLINE, capture_output=True)

    with etcd.start_ours(data) as member:
        fill(member)
        if etcd.version.startswith("3.6"):  # refuses a store of 3.7, whoever made it
            downgrade(member, "3.6.0")
        save(member, saved)
        wanted, hashed = member.everything(), member.hash_kv().hash
    theirs, ours = tmp_path / "theirs", tmp_path / "again"
    done = etcd.utl("snapshot", "restore", saved, "--data-dir", theirs, *flags)
    assert done.returncode == 0, done.stderr
    with etcd.start(theirs) as member:
        assert (member.everything(), member.hash_kv().hash) == (wanted, hashed)
        assert cli.call(["utl", "snapshot", "save", f"{saved}2", "--endpoints", member.endpoint]) == 0
        save(member, f"{saved}3")
    assert cli.call(["utl", "snapshot", "restore", f"{saved}2", "--data-dir", f"{ours}2", *flags]) == 0
    assert etcd.utl("snapshot", "restore", f"{saved}3", "--data-dir", f"{ours}3", *flags).returncode == 0
    for restored in (f"{ours}2", f"{ours}3"):  # by our tools, and by etcd's
        with etcd.start_ours(Path(restored)) as member:
            assert (member.everything(), member.hash_kv().hash) == (wanted, hashed)


@pytest.mark.parametrize("version", ["3.7.4", "3.6.17", "3.5.36"])
def test_etcdutl_works_on_a_directory_of_ours(
    version: str, ours: Etcd, releases: Callable[[str], Etcd], tmp_path: Path
) -> None:
    data, utl = ours.copy(tmp_path), releases(version).utl
    database = data / "member/snap/db"
    with ours.start_ours(data) as member:
        # hashkv of 3.6.17 panics on a key with a lease, also in etcd's own files.
        member.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=77), pb.LeaseRevokeResponse)
        hashed = member.hash_kv()
    assert (
        json.loads(utl("snapshot", "status", database, "-w", "json").stdout)["revision"]
        == hashed.header.revision
    )
    commands = [["defrag"]]
    if version != "3.5.36":  # which has neither
        assert utl("hashkv", database).stdout.startswith(f"{hashed.hash}, ")
        # 3.6 does not know the version that it would have to start from.
        commands.append(["migrate", "--target-version", "3.6", *["--force"] * (version != "3.7.4")])
    for words in commands:
        done = utl(*words, "--data-dir", data)
        assert done.returncode == 0, done.stderr
        sound(database)
        with ours.start_ours(data) as member:
            assert member.hash_kv().hash == hashed.hash


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL])
def test_older_releases_start_on_a_directory_of_ours_after_a_downgrade(
    ours: Etcd, releases: Callable[[str], Etcd], how: signal.Signals, tmp_path: Path
) -> None:
    """One release at a time, as with a directory of etcd 3.7."""
    data = ours.copy(tmp_path)
    middle, oldest = releases("3.6.17"), releases("3.5.36")
    seen = []
    for start, version in ((ours.start_ours, "3.6.0"), (middle.start, "3.5.0"), (oldest.start, "")):
        with start(data) as member:
            seen.append((member.everything(), member.hash_kv().hash))
            if version:
                downgrade(member, version)
            if start == ours.start_ours:
                member.how = how
    assert seen[0] == seen[1] == seen[2]


def downgrade(member: Member, version: str) -> None:
    """Returns when the member says that it may be stopped."""

    def status() -> pb.StatusResponse:
        return member.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse)

    wait_until(lambda: not status().downgradeInfo.enabled, "the last downgrade to end")
    request = pb.DowngradeRequest(action=pb.DowngradeRequest.ENABLE, version=version)
    member.call("Maintenance/Downgrade", request, pb.DowngradeResponse)
    wait_until(lambda: status().storageVersion == version, f"a store for {version}")
