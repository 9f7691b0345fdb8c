"""The verdict on an external cluster follows from its voters, however their addresses were written.

Each state of a cluster, and each change during a run, is crossed with each way to reach it. The members are
simulated, and Gauntlet meets them as an `endpoints:` target. test_voters_on_etcd.py has real ones.
"""

import asyncio
import socket
from contextlib import aclosing, asynccontextmanager
from itertools import product
from random import Random

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.analysis.examine_command_verdict import examine_alone, verdict_of
from gauntlet.harness.engine.progress import Observer
from gauntlet.harness.engine.steps import final_checks
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.external_cluster_status import (
    Comparison,
    Endpoint,
    Examination,
    ListedMember,
    Responder,
    Severity,
    VoterState,
)
from gauntlet.harness.run import conclude, record, summary_of
from gauntlet.harness.settings.external_limits import Terms
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.authenticated_connection import UserConnection
from gauntlet.harness.targets.base import wait_for_members
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.external.examination import table
from gauntlet.harness.targets.external.examination.query_member import Lookout
from gauntlet.harness.targets.external.examination.voter_states import missing_voters
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.targets.target_from_options import attach
from gauntlet.harness.transport import channel, http

BY_POD, SERVICE, READY_PODS, NO_METRICS, FORWARD = WAYS = (
    "by pod",
    "by a Service of all pods",
    "by a Service of the ready pods",
    "by a Service without metrics",
    "by a forwarded port",
)
FORWARDED, VICTIM = "m1", "m2"
FEW_HEARTBEATS = "--heartbeat-interval=200"  # they take most of the CPU of these idle clusters
NOTICE_SECONDS = 7  # for an election, and for the peers to notice a change


class Pods:
    """Simulated members, the addresses `service:2379` and `forward:2379`, and what can happen to them."""

    def __init__(self, cluster, way):
        self.cluster, self.members, self.way = cluster, cluster.members, way
        self.unready, self.forwarded = set(), [FORWARDED]
        self.given = list(self.members)
        loop, random = asyncio.get_running_loop(), Random(1)
        connect = loop.create_connection

        async def route(protocol, host, port, **options):
            if host in ("service", "forward"):
                if not (behind := self._behind(host)):
                    raise ConnectionRefusedError
                host, _, port = self.members[random.choice(behind)].direct.rpartition(":")
            elif not cluster.cluster.network.knows(host):
                raise socket.gaierror("no such name")
            return await connect(protocol, host, int(port), **options)

        loop.create_connection = route

    def _behind(self, host):
        if host == "forward":
            return self.forwarded
        listening = [name for name, member in self.members.items() if member.pid is not None]
        return [name for name in listening if self.way == SERVICE or name not in self.unready]

    @property
    def target(self):
        if self.way == BY_POD:
            return "endpoints:" + ",".join(self.members[name].direct for name in self.given)
        return "endpoints:forward:2379" if self.way == FORWARD else "endpoints:service:2379"

    async def call(self, rpc, request):
        """etcd refuses changes of the members during its first seconds."""
        async with aclosing(Session(self.cluster)) as session, asyncio.timeout(60):
            while True:
                try:
                    return await session.call(rpc, request)
                except RpcError:
                    await asyncio.sleep(1)

    async def id_of(self, name):
        listed = await self.call("Cluster/MemberList", pb.MemberListRequest())
        return next(member.ID for member in listed.members if member.name == name)

    async def stay(self):
        pass

    async def add_a_learner_that_never_starts(self):
        await self.call(
            "Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=["http://new:2380"], isLearner=True)
        )

    async def add_a_voter_that_never_starts(self):
        await self.call("Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=["http://new:2380"]))

    async def remove_a_member(self):
        request = pb.MemberRemoveRequest(ID=await self.id_of(VICTIM))
        await self.members[VICTIM].terminate(10)
        await self.call("Cluster/MemberRemove", request)

    async def kill_a_member(self):
        await self.members[VICTIM].kill()

    async def freeze_a_member(self):
        self.unready.add(VICTIM)
        await self.members[VICTIM].pause()

    async def cut_a_member_off(self):
        self.unready.add(VICTIM)
        for other in self.members.keys() - {VICTIM}:
            await self.cluster.links.cut("test", VICTIM, other)

    async def kill_all_but_one(self):
        for name in sorted(self.members.keys() - {FORWARDED}):
            await self.members[name].kill()

    async def raise_no_space(self, action=pb.AlarmRequest.ACTIVATE):
        request = pb.AlarmRequest(action=action, alarm=pb.NOSPACE, memberID=await self.id_of(VICTIM))
        await self.call("Maintenance/Alarm", request)

    async def refuse_writes_for_a_while(self):
        await self.raise_no_space()
        await asyncio.sleep(8)
        await self.raise_no_space(pb.AlarmRequest.DEACTIVATE)

    async def lose_the_quorum_for_a_while(self):
        await self.kill_all_but_one()
        await asyncio.sleep(8)
        for name in sorted(self.members.keys() - {FORWARDED}):
            await self.members[name].restart()

    async def restart_one_by_one(self):
        for name, member in self.members.items():
            self.unready.add(name)
            await member.terminate(10)
            self.forwarded = [other for other in self.forwarded if other != name]
            await asyncio.sleep(1)
            await member.restart()
            await wait_for_members(self.cluster, [name], 30)
            self.unready.remove(name)


@pytest.fixture
def pods_of(tmp_path, monkeypatch):
    monkeypatch.setattr(final_checks, "_LOOK_AGAIN", 3.0)  # while it waits 30 s for a voter that stays away
    request = http.request

    @asynccontextmanager
    async def pods_of(size, way):
        monkeypatch.setattr(channel, "GrpcChannel", channel.wire_channel)  # grpcio cannot be simulated
        options = TargetOptions(tmp_path, size, flags=[FEW_HEARTBEATS], verbose=False, seed=1)
        async with create_target("simulated", options) as cluster:
            pods = Pods(cluster, way)

            async def request_by_the_way(address, method, path, *arguments, **options):
                if pods.way == NO_METRICS and path == "/metrics":
                    raise ConnectionRefusedError
                return await request(address, method, path, *arguments, **options)

            monkeypatch.setattr(http, "request", request_by_the_way)
            yield pods

    return pods_of


# ---- examine ----

# How many voters fail in each state. None stands for all.
HEALTHY = {Pods.stay: 0, Pods.add_a_learner_that_never_starts: 0}
SICK = {
    Pods.kill_a_member: 1,
    Pods.freeze_a_member: 1,
    Pods.cut_a_member_off: 1,
    Pods.add_a_voter_that_never_starts: 1,
    Pods.raise_no_space: 0,
    Pods.kill_all_but_one: None,
}


EXAMINED = {}  # by size, way and state


def examined(pods_of, size, way, state):
    """One cluster is brought into the state, and examined by every way."""

    async def main():
        async with pods_of(size, BY_POD) as pods:
            await state(pods)
            await asyncio.sleep(NOTICE_SECONDS)
            for each in WAYS:
                pods.way = each
                EXAMINED[size, each, state] = (await examine_alone(attach(pods.target, Terms())))[0]

    if (size, way, state) not in EXAMINED:
        asyncio.run(main())
    return EXAMINED[size, way, state]


@pytest.mark.parametrize("size", [3, pytest.param(5, marks=pytest.mark.nightly)])
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("state", [*HEALTHY, *SICK])
def test_examine_passes_no_sick_cluster_and_overstates_no_margin(pods_of, size, way, state):
    found = examined(pods_of, size, way, state)
    verdict, sentence = verdict_of(found)
    assert verdict == ("valid" if state in HEALTHY and way != FORWARD else "unknown"), sentence

    failing, voters = (HEALTHY | SICK)[state], len(found.voters)
    serving = len(found.voters_that(VoterState.SERVES))
    if failing is None:
        assert (serving, found.can_lose) == (0, None)
        return
    assert serving == (1 if way == FORWARD else voters - failing)
    assert found.can_lose == max(0, serving - voters // 2 - 1)
    if way != NO_METRICS:
        assert len(found.voters_that(VoterState.DOES_NOT_SERVE)) == failing
    if failing and state is not Pods.add_a_voter_that_never_starts:
        assert sentence.startswith(f"{VICTIM} ")
    named = {row[1] for row in table.rows(found)}
    assert named >= {found.name_of(member.id) for member in found.members}


@pytest.mark.parametrize(
    ("state", "said"),
    [
        (Pods.add_a_learner_that_never_starts, "at http://new:2380 has never started"),
        (Pods.add_a_voter_that_never_starts, "at http://new:2380 has never started"),
        (Pods.raise_no_space, "UNKNOWN: the cluster refuses writes"),
    ],
)
def test_examine_says_what_is_wrong(pods_of, state, said):
    found = examined(pods_of, 3, BY_POD, state)
    verdict, sentence = verdict_of(found)
    assert said in "\n".join([*table.lines(found), f"{verdict.upper()}: {sentence}"])


@pytest.mark.parametrize(("state", "verdict"), [(Pods.stay, "valid"), (Pods.kill_a_member, "unknown")])
def test_a_voter_that_was_left_out_is_named_and_fails_only_if_it_is_down(pods_of, state, verdict):
    async def main():
        async with pods_of(3, BY_POD) as pods:
            await state(pods)
            await asyncio.sleep(NOTICE_SECONDS)
            pods.given.remove(VICTIM)
            return verdict_of((await examine_alone(attach(pods.target, Terms())))[0])

    actual, sentence = asyncio.run(main())
    assert (actual, VICTIM in sentence) == (verdict, True)


def test_a_name_that_the_cluster_advertises_is_not_called_misspelled(pods_of, monkeypatch):
    async def list_members(*_arguments):
        return [ListedMember(7, "gone", client_urls=["http://gone:2379"])]

    async def main():
        async with pods_of(1, BY_POD) as pods:
            target = attach(f"{pods.target},gone:2379,typo:2379", Terms())
            return (await examine_alone(target))[0]

    monkeypatch.setattr(Lookout, "list_members", list_members)
    gone, typo = asyncio.run(main()).problems_of(Severity.TEMPORARY)
    assert gone.remedy.startswith("the cluster advertises that name")
    assert typo.remedy == "check its spelling"


@pytest.mark.parametrize(("size", "verdict"), [(99, "valid"), (100, "unknown")])
def test_a_full_database_is_no_pass_although_its_alarm_was_disarmed(size, verdict):
    endpoint = Endpoint("m1", "a:1", [Responder(1, 1, size_bytes=size, quota_bytes=100)], serves=True)
    found = Examination([endpoint], [ListedMember(1, "a")], comparison=Comparison([1]))
    assert verdict_of(found)[0] == verdict


@pytest.mark.parametrize(("host", "seconds"), [("pod", 2), ("10.255.0.1", 10)])
def test_a_dial_of_a_name_ends_early_because_its_address_may_have_changed(pods_of, host, seconds):
    async def hang(*_arguments, **_options):
        await asyncio.Event().wait()

    async def main():
        async with pods_of(1, BY_POD):
            loop, target = asyncio.get_running_loop(), attach(f"endpoints:{host}:2379", Terms())
            loop.create_connection, began = hang, loop.time()
            async with target.connect(f"{host}:2379", 60) as client:
                with pytest.raises(RpcError):
                    await client.status()
            return loop.time() - began

    assert asyncio.run(main()) == pytest.approx(seconds, abs=0.1)


# ---- run ----


class Changing(Observer):
    """Makes its change once the load has begun."""

    def __init__(self, change):
        self._change, self.task = change, None

    def announce(self, _message):
        self.task = self.task or asyncio.ensure_future(self._later())

    async def _later(self):
        await asyncio.sleep(1)
        await self._change()


def run_beside(pods_of, folder, size, way, change, before=None, duration=12):
    async def main():
        async with pods_of(size, way) as pods:
            if before is not None:
                await before(pods)
            observer = Changing(lambda: change(pods))
            light = {"workload": "register", "clients": 3, "rate": 5, "seed": 1}
            plan = Plan(target=pods.target, faults="none", duration=duration, max_outage=6, **light)
            directory = await record(plan, folder / "run", observer)
            await observer.task
            return directory

    return conclude(asyncio.run(main()))


# The verdict through all members, and through a forwarded port.
CHANGES = {
    Pods.stay: ("valid", "valid"),
    Pods.restart_one_by_one: ("valid", "unknown"),
    Pods.remove_a_member: ("valid", "valid"),
    Pods.kill_a_member: ("unknown", "unknown"),
    Pods.freeze_a_member: ("unknown", "unknown"),
    Pods.cut_a_member_off: ("unknown", "unknown"),
    Pods.add_a_voter_that_never_starts: ("unknown", "unknown"),
    Pods.lose_the_quorum_for_a_while: ("invalid", "unknown"),
    Pods.refuse_writes_for_a_while: ("invalid", "invalid"),
}


# The first tier has these, with three members.
QUICK = {
    (Pods.restart_one_by_one, BY_POD),
    (Pods.restart_one_by_one, FORWARD),
    (Pods.kill_a_member, NO_METRICS),
    (Pods.cut_a_member_off, SERVICE),
    (Pods.lose_the_quorum_for_a_while, READY_PODS),
    (Pods.lose_the_quorum_for_a_while, FORWARD),
    (Pods.refuse_writes_for_a_while, FORWARD),
}


@pytest.mark.parametrize(
    ("change", "way", "size"),
    [
        pytest.param(
            change, way, size, marks=() if size == 3 and (change, way) in QUICK else pytest.mark.nightly
        )
        for change, way, size in product(CHANGES, WAYS, (3, 5))
    ],
)
def test_a_run_judges_a_change_alike_by_every_way(pods_of, tmp_path, monkeypatch, change, way, size):
    # A voter that stays away is awaited for 9 s, not 30.
    monkeypatch.setattr(
        final_checks, "deadlines_of", lambda target: deadlines_of(target)._replace(recovery=9.0)
    )
    result = run_beside(pods_of, tmp_path, size, way, change)
    assert result.verdict == CHANGES[change][way == FORWARD], result.headline
    if change is Pods.restart_one_by_one and way != FORWARD:
        assert len(result.record.went_through.longest_absence_seconds) == (size if way == BY_POD else 0)


def test_a_removal_passes_and_shows_what_it_has_cost(pods_of, tmp_path):
    summary = summary_of(run_beside(pods_of, tmp_path, 3, READY_PODS, Pods.remove_a_member, duration=8))
    assert summary.setting[-2:] == [
        ("margin", "before, 3 of 3 voters serving: the cluster can lose 1"),
        ("", "after, 2 of 2 voters serving: the cluster can lose none"),
    ]
    assert summary.word == "VALID"
    assert "the cluster could lose 1 voter before, and now none" in summary.caveats


@pytest.mark.nightly
@pytest.mark.parametrize("way", WAYS[1:])
def test_a_voter_that_was_down_from_the_start_is_no_pass(pods_of, tmp_path, way):
    async def kill_a_member(pods):
        await pods.kill_a_member()
        await asyncio.sleep(NOTICE_SECONDS)

    result = run_beside(pods_of, tmp_path, 3, way, Pods.stay, before=kill_a_member)
    assert (result.verdict, f"after a wait of 30 s, {VICTIM} " in result.headline) == ("unknown", True)


@pytest.mark.parametrize(("size", "verdict"), [(3, "invalid"), (5, "unknown")])
def test_silence_is_an_outage_only_if_the_other_voters_are_no_quorum(pods_of, tmp_path, size, verdict):
    async def give_two(pods):
        del pods.given[2:]

    async def restart_both(pods):
        for name in pods.given:
            await pods.members[name].kill()
        await asyncio.sleep(8)
        for name in pods.given:
            await pods.members[name].restart()

    result = run_beside(pods_of, tmp_path, size, BY_POD, restart_both, before=give_two)
    assert result.verdict == verdict, result.headline
    assert ("lead to only 2 of 5 voters" in result.headline) == (size == 5)


@pytest.mark.parametrize(("seen_by_peers", "missing"), [([1], []), ([], ["a"])])
def test_an_address_may_move_on_if_the_peers_still_see_its_first_member(seen_by_peers, missing):
    def leading_to(member_id, **more):
        endpoint = Endpoint("m1", "virtual:2379", [Responder(member_id, 1)], serves=True)
        return Examination([endpoint], [ListedMember(id, name) for id, name in enumerate("abc", 1)], **more)

    assert list(missing_voters(leading_to(2, seen_by_peers=seen_by_peers), leading_to(1))) == missing


@pytest.mark.parametrize("returns", [True, False])
def test_a_departed_endpoint_is_examined_if_a_voter_serves_there_at_the_end(
    pods_of, tmp_path, monkeypatch, returns
):
    """The follower of departures looks only now and then, and may miss the last change."""

    async def depart(target, _observer, _load):
        state_of(target).departed = frozenset([VICTIM])

    monkeypatch.setattr("gauntlet.harness.engine.steps.connect.follow_departures", depart)
    change = Pods.stay if returns else Pods.remove_a_member
    result = run_beside(pods_of, tmp_path, 3, BY_POD, change, duration=6)
    hashes = next(check for check in result.record.checks if check.name == "hashes")
    assert (result.verdict, VICTIM in hashes.details["members"]) == ("valid", returns)


def test_an_absence_ends_when_the_member_is_back_although_old_connections_stay_silent(
    pods_of, tmp_path, monkeypatch
):
    status, silent = UserConnection.status, set()

    async def status_unless_silent(witness, *, timeout):
        if witness.user.member in silent:
            await asyncio.sleep(timeout)
            raise RpcError(Code.DEADLINE_EXCEEDED, "no response")
        return await status(witness, timeout=timeout)

    async def lose_a_machine(pods):
        silent.add(VICTIM)
        await pods.members[VICTIM].kill()
        await asyncio.sleep(4)
        await pods.members[VICTIM].restart()
        await asyncio.sleep(6)
        silent.clear()

    monkeypatch.setattr(UserConnection, "status", status_unless_silent)
    result = run_beside(pods_of, tmp_path, 3, BY_POD, lose_a_machine)
    assert 4 <= result.record.went_through.longest_absence_seconds[VICTIM] <= 7
