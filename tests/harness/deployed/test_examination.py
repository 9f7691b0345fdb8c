"""The examination, the clean-up and the verdict's reservations, on simulated members or without any."""

import asyncio
import json
from contextlib import aclosing
from unittest.mock import AsyncMock, Mock

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.analysis.caveats import reservations
from gauntlet.harness.bench.results import Results
from gauntlet.harness.confinement import delete_keys_and_leases
from gauntlet.harness.confinement.run_marker_key import unmarked_runs
from gauntlet.harness.records.external_cluster_status import Endpoint, Examination, ListedMember, Responder
from gauntlet.harness.records.schema import Hashes, Members
from gauntlet.harness.settings.external_limits import Terms
from gauntlet.harness.targets import Member, TargetOptions, create_target
from gauntlet.harness.targets.external.examination import table
from gauntlet.harness.targets.external.examination.examine_cluster import examine
from gauntlet.harness.targets.external.examination.wait_until_usable import examine_until_serving
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.harness.targets.target_from_options import attach
from gauntlet.harness.tools.spawn import spawn
from support import free_port
from support.bystander import real_etcd
from support.needs import need

RUN = "/gauntlet/run-0123456789ab"


def on_simulated_members(tmp_path, work, nodes=3):
    async def main():
        async with create_target("simulated", TargetOptions(tmp_path, nodes, verbose=False)) as target:
            return await work(target)

    return asyncio.run(main())


def test_a_healthy_cluster_has_a_row_for_each_member_and_no_problem(tmp_path):
    found = on_simulated_members(tmp_path, examine)
    assert (found.problems, found.has_distinct_members) == ([], True)
    assert sorted(row[2] for row in table.rows(found)) == ["leader", "voter", "voter"]
    assert table.lines(found)[4:] == ["3 of 3 voters serving: the cluster can lose 1"]


def test_the_same_member_twice_and_an_alarm_are_warnings(tmp_path):
    async def work(target):
        async with target.connect(target.members["m1"].direct, 5.0) as client:
            member_id = (await client.status()).header.member_id
            await client.alarm(pb.AlarmRequest.ACTIVATE, pb.NOSPACE, member_id)
        target.members["again"] = Member("again", target.members["m1"].direct)
        try:
            return await examine(target)
        finally:
            del target.members["again"]

    found = on_simulated_members(tmp_path, work, nodes=1)
    assert [problem.cause for problem in found.problems] == [
        "the alarm NOSPACE is raised for m1",
        "m1 and again are the same member, m1",
    ]
    assert not found.has_distinct_members


def test_keys_without_a_marker_are_named(tmp_path):
    async def work(target):
        async with aclosing(Session(target)) as session:
            marked = "/gauntlet/run-ba9876543210"
            for key in (f"{RUN}/a", f"{RUN}/b/c", marked, f"{marked}/a", "/gauntlet/run-of-mine/a"):
                await session.call("KV/Put", pb.PutRequest(key=key.encode()))
            return [await unmarked_runs(session, prefix) for prefix in ("/gauntlet", RUN, marked)]

    assert on_simulated_members(tmp_path, work, nodes=1) == [[RUN], [RUN], []]


def test_keys_that_an_endpoint_still_has_are_not_reported_as_removed(monkeypatch):
    async def call_at(client, _rpc, _request):
        return pb.RangeResponse(kvs=[{"key": b"k"}] if client.endpoint == "b:1" else [])

    monkeypatch.setattr(delete_keys_and_leases, "_LOOK_AGAIN", 0)
    deletion = AsyncMock(return_value=pb.DeleteRangeResponse())
    session = Mock(call=deletion, call_at=call_at, clients=[Mock(endpoint="a:1"), Mock(endpoint="b:1")])
    with pytest.raises(delete_keys_and_leases.KeysRemain, match=r"^b:1 still has keys"):
        asyncio.run(delete_keys_and_leases.remove(session, RUN, ()))
    assert RUN.encode() not in [call.args[1].key for call in deletion.call_args_list]  # the marker stays


def three_members(*endpoints):
    """Each endpoint is given by the IDs of the members that respond there."""
    return Examination(
        [
            Endpoint(f"m{number}", f"host:{number}", [Responder(id, 1) for id in ids], serves=True)
            for number, ids in enumerate(endpoints, 1)
        ],
        [ListedMember(id, f"cp{id}\x1b", client_urls=[f"https://cp{id}:2379"]) for id in (1, 2, 3)],
    )


@pytest.mark.parametrize(
    ("ids", "by_keys", "said"),
    [
        ((1, 2, 3), False, []),
        ((1, 2), False, ["not examined: cp3"]),
        ((2,), False, ["no members were compared: cp1"]),
        ((1, 1, 1), False, ["no members were compared: cp2"]),
        (
            (1, 2, 3),
            True,
            ["members were compared only by the run's keys, because HashKV needs the role root"],
        ),
    ],
)
def test_the_verdict_says_what_was_not_compared(ids, by_keys, said):
    responses = {f"m{n}": {"member_id": id} | ({"keys": 1} if by_keys else {}) for n, id in enumerate(ids, 1)}
    members = Members(
        examination=three_members(*([id] for id in ids)), hashes=Hashes(1, responses, True, by_keys)
    )
    clauses = reservations(members, [])
    assert [clause[: len(start)] for clause, start in zip(clauses, said, strict=True)] == said
    assert all(clause.isprintable() for clause in clauses)
    assert json.dumps(members.to_json())


@pytest.mark.parametrize(
    ("endpoints", "is_offered"), [([[1], [2], [3]], False), ([[1], [2]], True), ([[1, 2, 3]], True)]
)
def test_the_advertised_addresses_are_offered_unless_each_member_has_an_endpoint(endpoints, is_offered):
    lines = table.lines(three_members(*endpoints))
    assert lines[-1].endswith("endpoints:https://cp1:2379,https://cp2:2379,https://cp3:2379") == is_offered
    assert all(line.isprintable() for line in lines)


def test_a_benchmark_gives_a_running_cluster_its_own_size():
    about = {"members": {"running": 3}}
    assert Results(about, ["running"], []).size(1) == "3 members"
    assert Results(about, ["running", "reference"], []).size(1) == "3 members and 1 member"
    assert Results({}, ["reference"], []).size(5) == "5 members"


@pytest.mark.integration
def test_a_grpc_proxy_is_no_cluster_of_its_own(tmp_path):
    address = f"127.0.0.1:{free_port()}"

    async def main():
        async with create_target(real_etcd(), TargetOptions(tmp_path, 1, proxied=False)) as cluster:
            flags = (f"--listen-addr={address}", f"--endpoints={cluster.members['m1'].direct}")
            proxy = spawn([str(need("etcd")), "grpc-proxy", "start", *flags], tmp_path / "log", cwd=tmp_path)
            try:
                return await examine_until_serving(attach(f"endpoints:{address}", Terms()))
            finally:
                await proxy.stop(0.0)

    found = asyncio.run(main())
    assert (found.problems, found.members, found.has_distinct_members) == ([], [], False)
