"""The examination sends only requests that are known to be harmless to the releases that it has found."""

import asyncio
import subprocess
import sys
from contextlib import aclosing
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner
from gauntlet.api.errors import PERMISSION_DENIED, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness import cli
from gauntlet.harness.analysis import examine_command_verdict
from gauntlet.harness.cli.commands import examine as command
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.conformance import clusters
from gauntlet.harness.conformance import profile_draft as drafting
from gauntlet.harness.conformance.case import Case
from gauntlet.harness.known_bugs.table import GRAVE, KNOWN_BUGS, LISTED_ON
from gauntlet.harness.records.external_cluster_status import (
    Comparison,
    Endpoint,
    Examination,
    Responder,
    State,
)
from gauntlet.harness.settings.store_profile import read_profile
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.external.examination.replicated_state_reader import DENIED
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.harness.transport import http
from support import free_port
from support.needs import need
from support.released_etcd import Member, built

# Before you add a request here, read how each release from 3.4 on handles it: whether it enters the Raft log,
# whether every older member can apply it, and whether it moves the consistent index, also when it is denied.
# Then add it to "What it sends" in docs/reference/external-clusters.md.
OUTSIDE_THE_LOG = {"Status", "Range", "MemberList", "LeaseLeases", "HashKV", "GET /metrics", "GET /version"}
RIGHTS = {"UserList", "UserGet", "RoleList", "RoleGet"}
IN_THE_LOG = {"Authenticate", "AuthStatus", *RIGHTS}
AUTH = {State.AUTHENTICATION, State.AUTH_REVISION}


@pytest.fixture
def examined(tmp_path, monkeypatch):
    """Returns the comparison and the requests of an examination of simulated members with these versions."""

    def examine(versions, unreached=(), last_member_fails=None):
        sent, call = set(), EtcdClient.call

        async def main():
            async with create_target(
                "simulated", TargetOptions(tmp_path, 3, verbose=False, seed=1)
            ) as target:
                async with aclosing(Session(target)) as session:
                    await session.call("Auth/RoleAdd", pb.AuthRoleAddRequest(name="role"))
                    user = pb.AuthUserAddRequest(name="user", options={"no_password": True})
                    await session.call("Auth/UserAdd", user)
                names = {endpoint: name for name, endpoint in target.direct_endpoints.items()}
                told = dict(zip(target.members, versions.split(), strict=True))

                async def recorded(client, path, request, **options):
                    rpc, member = path.rpartition("/")[2], names[client.endpoint]
                    sent.add(rpc)
                    if member == "m3" and rpc in (last_member_fails or {}):
                        raise last_member_fails[rpc].fresh()
                    response = await call(client, path, request, **options)
                    if rpc == "Status":
                        response.version = told[member]
                    return response

                async def no_page(_address, method, path, **_options):
                    sent.add(f"{method} {path}")
                    raise ConnectionRefusedError

                monkeypatch.setattr(EtcdClient, "call", recorded)
                monkeypatch.setattr(http, "request", no_page)
                away = {name: target.members.pop(name) for name in unreached}
                try:
                    return (await examine_command_verdict.examine_alone(target))[0].comparison
                finally:
                    target.members |= away

        comparison = asyncio.run(main())
        assert {"Status", "GET /metrics"} <= sent <= OUTSIDE_THE_LOG | IN_THE_LOG
        return comparison, sent

    return examine


@pytest.mark.parametrize(
    ("versions", "unreached", "reason"),
    [
        ("3.7.4 3.7.5 3.8.0-alpha.0", [], ""),
        ("3.5.0 3.5.2 3.5.5", [], ""),
        ("3.6.17 3.5.36 3.5.36", ["m3"], ""),
        ("3.5.36 3.5.36 3.4.23", [], "not every member is known to run 3.5"),
        ("3.5.36 3.5.36 3.5.36", ["m3"], "not every member is known to run 3.5"),
        ("3.5.3 3.5.36 3.5.36", [], "etcd 3.5.3 from starting again"),
        ("3.6.17 3.6.17 3.5.4-vendor.1", [], "etcd 3.5.4-vendor.1 from starting again"),
        ("3.6.17 3.6.17 3.6.0-alpha.0", [], "etcd 3.6.0-alpha.0 from starting again"),
        ("3.6.17 3.6.17 custom", [], "m3 has not told its release"),
    ],
)
def test_auth_status_is_left_out_where_it_can_harm_and_that_is_said(examined, versions, unreached, reason):
    comparison, sent = examined(versions, unreached)
    assert (comparison.differences, comparison.has_failed) == ([], False)
    if reason:
        assert (sent & IN_THE_LOG, set(comparison.unread)) == (RIGHTS, AUTH)
        assert reason in comparison.gaps[0]
    else:
        assert (sent & IN_THE_LOG, comparison.unread) == ({"AuthStatus", *RIGHTS}, {})


def test_a_member_that_denies_its_status_is_newer_than_the_bug(examined):
    _, sent = examined("3.6.17 3.6.17 3.6.8", last_member_fails={"Status": PERMISSION_DENIED})
    assert "AuthStatus" in sent


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (RpcError(Code.UNKNOWN, "auth: permission denied"), DENIED),
        (RpcError(Code.UNAVAILABLE, "gone"), "m3 failed: gone"),
    ],
)
def test_no_entry_is_sent_that_a_member_might_deny(examined, error, reason):
    comparison, sent = examined("3.5.3 3.5.3 3.5.3", last_member_fails={"HashKV": error})
    assert sent <= OUTSIDE_THE_LOG
    assert comparison.unread[State.USERS] == comparison.unread[State.ROLES] == reason


def test_users_of_a_store_without_hashes_are_compared(examined):
    _, sent = examined("3.7.4 3.7.4 3.7.4", last_member_fails={"HashKV": RpcError(Code.UNIMPLEMENTED, "no")})
    assert sent >= RIGHTS


@pytest.mark.nightly
def test_etcd_3_5_4_starts_again_after_an_examination(tmp_path):
    etcd, peer = [str(built("etcd", "3.5.4", "etcd"))], f"http://127.0.0.1:{free_port()}"

    def index(member):
        member.call("KV/Range", pb.RangeRequest(key=b"a"), pb.RangeResponse)
        return member.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse).raftIndex

    with Member(etcd, peer, tmp_path / "data", ["--snapshot-count=5"]) as member:
        member.call("KV/Put", pb.PutRequest(key=b"a"), pb.PutResponse)
        examine = [
            sys.executable,
            "-m",
            "gauntlet.harness",
            "examine",
            f"--target=endpoints:{member.endpoint}",
        ]
        before = index(member)
        printed = subprocess.check_output(examine, cwd=tmp_path, text=True)
        assert "(fixed in 3.5.5)\n    https://github.com/etcd-io/etcd/issues/14429\n" in printed
        assert index(member) == before
    with Member(etcd, peer, tmp_path / "data", []) as member:
        assert member.call("KV/Range", pb.RangeRequest(key=b"a"), pb.RangeResponse).count == 1


@pytest.fixture
def sent(monkeypatch):
    """The names of the calls that Gauntlet's clients make."""
    names, call = set(), EtcdClient.call

    async def recorded(client, path, request, **options):
        names.add(path.rpartition("/")[2])
        return await call(client, path, request, **options)

    monkeypatch.setattr(EtcdClient, "call", recorded)
    return names


@pytest.fixture
def draft(tmp_path, monkeypatch):
    """Returns a function that drafts a profile from two probed calls, and gives those that it lacks."""
    monkeypatch.setattr(drafting, "Trait", ())
    monkeypatch.setattr(drafting, "PROBED_CALLS", ("Lease/LeaseLeases", "Auth/AuthStatus"))

    def draft(*options):
        file = str(tmp_path / "draft.toml")
        assert (
            cli.call(["conformance", "--no-config", "--case=create_and_get", f"--draft={file}", *options])
            == 0
        )
        return read_profile(file).lacks

    return draft


@pytest.mark.integration
def test_a_draft_takes_etcd_3_4_to_lack_auth_status(draft, sent):
    assert draft(f"--target=etcd:{need('etcd 3.4')}") == ("Auth/AuthStatus",)
    assert "LeaseLeases" in sent
    assert "AuthStatus" not in sent


@pytest.mark.integration
@pytest.mark.parametrize(("version", "is_asked"), [("3.5.4", False), ("3.5.21", True)])
def test_a_draft_asks_for_auth_status_only_where_that_is_harmless(
    version, is_asked, draft, sent, monkeypatch
):
    monkeypatch.setattr(clusters, "identified_versions", AsyncMock(return_value=[version]))
    assert draft("--target=reference") == ()
    assert "LeaseLeases" in sent
    assert ("AuthStatus" in sent) is is_asked


@pytest.mark.integration
def test_a_draft_spares_an_external_cluster_that_only_seems_to_be_of_3_5(draft, sent, tmp_path, monkeypatch):
    """The cases are chosen by the release of the first member, and the examination knows of the others."""
    monkeypatch.setattr(Case, "offered_by", lambda _case, _version: True)
    with Member([str(need("etcd 3.4"))], f"http://127.0.0.1:{free_port()}", tmp_path / "data", []) as member:
        assert draft(f"--target=endpoints:{member.endpoint}", "--disposable") == ()
    assert "LeaseLeases" in sent
    assert "AuthStatus" not in sent


@pytest.mark.integration
def test_conformance_takes_from_the_examination_whether_authentication_is_on(tmp_path, sent):
    with Member([str(need("etcd 3.4"))], f"http://127.0.0.1:{free_port()}", tmp_path / "data", []) as member:
        case = "lock.a_contender_that_gives_up_leaves_no_key"
        assert cli.call(["conformance", f"--target=endpoints:{member.endpoint}", f"--case={case}"]) == 0
    assert "Status" in sent
    assert "AuthStatus" not in sent


def printed_for(version, monkeypatch):
    async def examine_alone(_target):
        endpoint = Endpoint("m1", "127.0.0.1:1", [Responder(1, 1, version=version)], serves=True)
        return Examination([endpoint], comparison=Comparison([1])), [version]

    monkeypatch.setattr(examine_command_verdict, "examine_alone", examine_alone)
    monkeypatch.setattr(command, "attach_to", lambda *_: None)
    return CliRunner().invoke(command.examine, ["--no-config"], catch_exceptions=False).output


@pytest.mark.parametrize(
    ("version", "is_covered"),
    [("3.4.45", True), ("3.6.17", True), ("3.7.5", True), ("3.6.99", False), ("3.99.0", False)],
)
def test_the_list_of_bugs_has_a_date_and_names_final_releases(monkeypatch, version, is_covered):
    printed = printed_for(version, monkeypatch)
    assert f"grave known bugs of etcd {version}, as of {LISTED_ON}" in printed
    assert ("does not cover this release" not in printed) is is_covered
    assert not any(words in printed for words in ("not fixed", "-rc", "-beta"))


def test_each_bug_has_a_title_and_a_place_to_read_more_and_is_not_said_to_be_seen(monkeypatch):
    *lines, caveat, verdict = printed_for("3.6.4", monkeypatch).splitlines()
    bugs = examine_command_verdict.grave_bugs(["3.6.4"])
    assert {bool(bug.url) for bug in bugs} == {True, False}
    listed = lines[-2 * len(bugs) :]
    for bug, title, link in zip(bugs, listed[::2], listed[1::2], strict=True):
        assert bug.title in title
        assert (bug.url or '"Findings" in the manual') in link
    assert "bugs of the release, and were not seen in this cluster" in caveat
    assert verdict.startswith(("VALID: ", "UNKNOWN: "))


@pytest.mark.parametrize(
    ("reference", "last_with_it", "fixed_in"),
    [
        ("lost rename of a defragmentation", "3.7.4", "3.7.5"),
        ("lost rename of a defragmentation", "3.6.17", "3.6.18"),
        ("empty range end", "3.5.36", "3.5.37"),
        ("etcd#11613", "3.4.3", "3.4.4"),
        ("etcd#11652", "3.4.7", "3.4.8"),
        ("etcd#20995", "3.5.25", "3.5.26"),
        ("GHSA-3wh4-j44w-pg92", "3.6.12", "3.6.13"),
        ("CVE-2021-28235", "3.5.7", "3.5.8"),
    ],
)
def test_a_bug_that_is_only_listed_cannot_explain_a_finding(reference, last_with_it, fixed_in):
    listed = [
        bug
        for bug in examine_command_verdict.grave_bugs([last_with_it, fixed_in])
        if bug.reference == reference
    ]
    assert [(bug.version, bug.fixed_in) for bug in listed] == [(last_with_it, fixed_in)]
    assert reference in {bug.reference for bug in GRAVE} - {bug.reference for bug in KNOWN_BUGS}
