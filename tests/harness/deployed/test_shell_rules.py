"""What is decided about faults through a shell without any machine."""

import asyncio
import itertools
from ipaddress import ip_address
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.analysis.caveats import reservations
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.faults import FaultContext, FaultSpecError, Refused, quorum_guard
from gauntlet.harness.faults.fault import RunContext, as_meant
from gauntlet.harness.faults.kinds.process import Pause
from gauntlet.harness.faults.quorum_guard import Roll
from gauntlet.harness.faults.registry import GROUPS
from gauntlet.harness.faults.shell.faults import ShellFault
from gauntlet.harness.faults.shell.find_member_process import Wanted, peer_urls, read_survey
from gauntlet.harness.faults.shell.placeholders import fill_shell
from gauntlet.harness.hunt.draw import commanded, drawn
from gauntlet.harness.plan import NotPossible, Plan
from gauntlet.harness.records.external_cluster_status import Examination, ListedMember
from gauntlet.harness.records.schema import FaultRecord, Members
from gauntlet.harness.targets import TargetError
from gauntlet.harness.targets.external.examination import query_member
from gauntlet.harness.targets.metrics import Metrics
from gauntlet.workloads.suites import test_suites

THREE, FIVE = (f"endpoints:{','.join(f'127.0.0.1:{port}' for port in range(1, size + 1))}" for size in (3, 5))
FOUR = "kill,pause,isolate,cut"


def schedule(**values):
    return prepare(Plan(**{"target": THREE, "shell": "ssh {host} sh", **values}), Path()).faults


@pytest.mark.parametrize("group", sorted(GROUPS.keys() - {"none", "traffic"}))
def test_no_group_has_a_fault_through_the_shell(group):
    faults = schedule(faults=f"{group},client-cut", duration=100.0).faults
    assert faults
    assert not [fault for fault in faults if issubclass(fault.fault, ShellFault)]


def test_no_hunt_chooses_one():
    plans = [drawn(seed, THREE, {"shell": "ssh {host} sh"}, []) for seed in range(40)]
    assert not [plan.faults for plan in plans if commanded(plan.faults, plan.shell)]
    assert commanded("client,kill", "ssh {host} sh")


def test_a_ready_made_suite_has_no_shell():
    (mark,) = test_suites._test(faults="isolate").marks
    assert mark.kwargs["shell"] == ""


@pytest.mark.parametrize(("target", "minority"), [(THREE, 1), (FIVE, 2)])
def test_each_named_fault_gets_a_turn_and_a_minority_at_most(target, minority):
    for seed, duration in itertools.product(range(10), (1.0, 20.0)):
        plan = schedule(target=target, faults=FOUR, seed=seed, duration=duration)
        assert {fault.name for fault in plan.faults} == set(FOUR.split(","))
        assert len({fault.id for fault in plan.faults}) == len(plan.faults)
        for phase in plan.phases:
            taken = [1 if fault.name == "cut" else len(fault.params["members"]) for fault in phase.faults]
            assert sum(taken) <= minority


def test_a_named_fault_asks_for_the_shell():
    with pytest.raises(NotPossible, match="kill needs members that Gauntlet starts, or --shell"):
        schedule(faults="kill", shell="")


def write(tmp_path, fault):
    (tmp_path / "plan.toml").write_text(f"[[phase]]\n[[phase.fault]]\n{fault}")
    return str(tmp_path / "plan.toml")


def test_a_plan_may_ask_for_a_majority(tmp_path):
    (fault,) = schedule(phases=write(tmp_path, "name = 'pause'\nmembers = ['m1', 'm2']")).faults
    assert (issubclass(fault.fault, ShellFault), fault.params) == (True, {"members": ["m1", "m2"]})


@pytest.mark.parametrize(
    ("effects", "declared", "takes_down"),
    [
        ("", None, True),
        ("effects = ['restart', 'damage']", (Effect.RESTART, Effect.DAMAGE), True),
        ("effects = ['lag']", (Effect.LAG,), False),
    ],
)
def test_a_plan_declares_the_effects_of_its_commands(tmp_path, effects, declared, takes_down):
    plan = Plan(THREE, phases=write(tmp_path, f"name = 'mine'\ndo = 'a'\nundo = 'b'\n{effects}"))
    prepared = prepare(plan, tmp_path)
    (planned,) = prepared.faults.faults
    fault = planned.fault("f1", planned.params, FaultContext(prepared.target))
    assert (as_meant(fault).declared(), fault.takes_down) == (declared, takes_down)


@pytest.mark.parametrize(
    ("fault", "said"),
    [
        ("name = 'mine'\ndo = 'a'\nundo = 'b'\neffects = ['paws']", "pause"),
        ("name = 'mine'\ndo = 'a'\nundo = 'b'\neffects = 'pause'", "not a list"),
        ("name = 'mine'\ndo = 'a'\nundo = 'b'\neffects = []", "not a list"),
        ("name = 'kill'\neffects = ['pause']", "value of kill"),
    ],
)
def test_wrong_effects_are_refused(tmp_path, fault, said):
    with pytest.raises(FaultSpecError, match=said):
        schedule(phases=write(tmp_path, fault))


HOSTILE = ("-oProxyCommand=x", "a b", "a;b", "$(a)", "`a`", "a'b", "a\nb", "", "a@b", "*", "a\n", "../a")


@pytest.mark.parametrize("name", HOSTILE)
def test_a_name_from_the_cluster_is_never_shell_text(name):
    with pytest.raises(Refused, match="not safe"):
        fill_shell("ssh {name} sh", {"name": name})
    assert fill_shell("ssh {host} {{.Id}}", {"name": name, "host": "fd00::1"}) == "ssh fd00::1 {{.Id}}"


@pytest.mark.parametrize(
    "url", ["http://$(a):1", "http://-a:1", "http://a;b:1", "unix://a:1", "http://a", "http://[:1"]
)
def test_nor_is_a_peer_url(url):
    with pytest.raises(Refused):
        peer_urls(ListedMember(1, "cp1", peer_urls=[url]))


CP1 = ListedMember(0x8E9E05C52164694D, "cp1", peer_urls=["https://cp1.example:2380"])
HERE = ["user 0", "address 2: eth0 inet 10.0.0.1/24 scope global", "host cp1.example 10.0.0.1 STREAM cp1"]
UNRESOLVED = HERE[:2]
ITS_LOG = f"wal 7 2000{pb.Metadata(NodeID=CP1.id, ClusterID=1).SerializeToString().hex()}00"
ANOTHER_LOG = f"wal 7 2000{pb.Metadata(NodeID=CP1.id + 1, ClusterID=1).SerializeToString().hex()}00"
ITS_START, ANOTHER_START = "started 7 900 10030", "started 7 900 10400"


def listener(address, pid):
    return f'socket LISTEN 0 4096 {address}:2380 *:* users:(("etcd",pid={pid},fd=3))'


def surveyed(lines, started=1000, others=()):
    urls = [url for member in (CP1, *others) for url in peer_urls(member)]
    return read_survey(["Welcome!", "", *lines], Wanted("m1", CP1, started), urls)


@pytest.mark.parametrize(
    ("lines", "started"),
    [
        ([*HERE, listener("10.0.0.1", 7), ITS_LOG, ITS_START], 1000),
        ([*HERE, listener("[::ffff:10.0.0.1]", 7), ITS_LOG, ANOTHER_START], 0),
        ([*HERE, listener("*", 7), ITS_START], 1000),
        ([*UNRESOLVED, listener("*", 7), ITS_LOG, ITS_START], 1000),
        ([*HERE, listener("10.0.0.2", 8), "started 8 900 10030", listener("10.0.0.1", 7), ITS_START], 1000),
    ],
)
def test_the_members_process_is_found(lines, started):
    assert surveyed(lines, started).pid == 7


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        (HERE, "nothing listens"),
        ([*HERE, "lacks nft"], "lacks nft"),
        ([*HERE, listener("*", 7)], "another program"),
        ([*HERE, listener("*", 7), ITS_LOG, ANOTHER_START], "another program"),
        ([*HERE, listener("*", 7), ANOTHER_LOG, ITS_START], "another program"),
        ([*UNRESOLVED, listener("*", 7), ITS_LOG], "another program"),
        ([*UNRESOLVED, listener("*", 7), ITS_START], "another program"),
        ([*HERE, listener("*", 1), "started 1 900 10030"], "process 1"),
        (["user 1000", "socket LISTEN 0 4096 *:2380 *:*"], "sudo"),
    ],
)
def test_no_other_process_is_taken_for_it(lines, said):
    with pytest.raises(TargetError, match=said):
        surveyed(lines)


@pytest.mark.parametrize(
    ("address", "listeners", "is_here", "routes"),
    [
        ("10.0.0.2", [], False, {(ip_address("10.0.0.2"), 2380)}),
        ("127.0.0.2", [], False, set()),
        ("127.0.0.2", [listener("127.0.0.2", 8)], True, set()),
    ],
)
def test_a_peer_shares_the_machine_only_if_it_listens_there(address, listeners, is_here, routes):
    peer = ListedMember(2, "cp2", peer_urls=["http://cp2:2380"])
    lines = [*HERE, f"host cp2 {address} STREAM", listener("10.0.0.1", 7), ITS_LOG, *listeners]
    machine = surveyed(lines, others=[peer])
    assert (machine.also_runs(peer), machine.routes_to(peer)) == (is_here, routes)


def subsets(items):
    return [set(chosen) for size in range(len(items) + 1) for chosen in itertools.combinations(items, size)]


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5])
def test_a_fault_is_refused_exactly_if_only_a_missing_member_costs_the_quorum(size, monkeypatch):
    ids = {f"m{id}": id for id in range(1, size + 1)}
    members = [ListedMember(id, name) for name, id in ids.items()] + [ListedMember(9, "new", learner=True)]
    monkeypatch.setattr(quorum_guard, "PATIENCE_SECONDS", 0)

    def has_quorum(without):
        return any(2 * len(group) > size and not group & without for group in subsets(ids))

    async def is_refused(taken, down):
        async def call_roll(_context):
            return Roll(members, ids, set(), {ids[name] for name in ids.keys() - down}, set())

        monkeypatch.setattr(quorum_guard, "call_roll", call_roll)
        fault = Pause("f1", {}, FaultContext(Mock()))
        try:
            await quorum_guard.protect_quorum(fault, list(taken), trust_unseen=False)
        except Refused:
            return True
        return False

    async def main():
        for taken, down in itertools.product(subsets(ids)[1:], subsets(ids)):
            assert await is_refused(taken, down) == (has_quorum(taken) and not has_quorum(taken | down))

    asyncio.run(main())


@pytest.mark.parametrize("by_command", [False, True])
@pytest.mark.parametrize("metric", ["connected", "disconnected", "absent"])
@pytest.mark.parametrize(("size", "listed"), [(3, 1), (3, 2), (3, 3), (5, 3), (5, 4)])
def test_a_voter_without_an_endpoint_never_counts_as_up(size, listed, metric, by_command, monkeypatch):
    voters = [ListedMember(id, f"m{id}") for id in range(1, size + 1)]
    seen = {voter.name: Mock(header=pb.ResponseHeader(member_id=voter.id)) for voter in voters[:listed]}
    connected = {"connected": size, "disconnected": listed, "absent": 0}[metric]
    page = b"".join(
        b'etcd_network_active_peers{Local="1",Remote="%d"} %d\n' % (id, id <= connected)
        for id in range(2, size + 1)
        if connected
    )
    observer = Mock(view=Mock(calls=seen, look=AsyncMock(return_value=seen)))
    monkeypatch.setattr(quorum_guard, "PATIENCE_SECONDS", 0)
    monkeypatch.setattr(quorum_guard, "listed_members", AsyncMock(return_value=voters))
    monkeypatch.setattr(quorum_guard, "examination_of", lambda _target: Examination())
    monkeypatch.setattr(query_member, "metrics_if_any", AsyncMock(return_value=Metrics(page.decode())))
    target = Mock(members=seen)
    fault = Pause("f1", {}, RunContext(target, observer=observer, await_quorum=None))
    protecting = quorum_guard.protect_quorum(fault, ["m1"], trust_unseen=by_command)

    depends_on_others = listed - 1 <= size // 2
    if depends_on_others and (metric == "disconnected" or not by_command):
        with pytest.raises(Refused, match="is missing" if metric == "disconnected" else "cannot be seen"):
            asyncio.run(protecting)
    else:
        asyncio.run(protecting)
        assert fault.target.options.say.called == depends_on_others
        said = reservations(Members(examination=Examination()), [FaultRecord(measured=fault.measured)])
        assert ("the quorum depended on a voter" in "".join(said)) == depends_on_others
