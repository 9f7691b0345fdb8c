"""A fault on links between members took effect only if the members themselves were using those links."""

import asyncio
from types import SimpleNamespace

import pytest
from gauntlet.harness.cli import call as gauntlet
from gauntlet.harness.faults import known_faults
from gauntlet.harness.faults.kinds.network import LinkFault
from gauntlet.harness.faults.link_traffic_check import RECENT_SECONDS, UNUSED, LinkUse
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.targets.links import PEER, Links
from gauntlet.harness.targets.local.container_traffic_counts import ContainerLinks
from gauntlet.harness.targets.metrics import Metrics
from gauntlet.harness.targets.network.peer_switchboard_client import LinkCount
from gauntlet.harness.testing import ClusterUnderTest, RunFailed, Settings
from gauntlet.simulation.net import Network
from gauntlet.simulation.target import SimulatedTarget

WARNING = "no member has used the links between members"
BETWEEN_THREE_MEMBERS = [
    name
    for name, fault in known_faults().items()
    if issubclass(fault, LinkFault) and fault.kind == "network" and fault.least_members <= 3
]


def bypass_links(monkeypatch):
    """Makes simulated members dial each other directly from now on."""

    def link_for(network, _machine, address):
        return next((link for link in network.links.values() if address == link.listen), None)

    monkeypatch.setattr(Network, "link_for", link_for)


@pytest.fixture
def unlinked(monkeypatch):
    bypass_links(monkeypatch)


@pytest.fixture
def linked_only_to_join(monkeypatch):
    start = SimulatedTarget.start

    async def start_and_leave_the_links(target):
        await start(target)
        bypass_links(monkeypatch)
        await target.links.bounce("joined", target.links.all(PEER))
        await target.wait_healthy(30)

    monkeypatch.setattr(SimulatedTarget, "start", start_and_leave_the_links)


@pytest.fixture
def deaf_to_probes(monkeypatch):
    async def probe(*_arguments):
        return {"result": "closed", "ms": 0.0}

    monkeypatch.setattr(Links, "probe", probe)


def run(folder, *options):
    light = ["--workload=register", "--rate=5", "--clients=3", "--duration=1", "--seed=1"]
    return gauntlet(["run", "--target=simulated", *light, f"--out={folder / 'run'}", *options])


def evidence_of(folder, *faults, in_turn=False):
    """Runs these faults, which are inline tables of TOML, in one phase or each in a phase of its own."""
    phases = faults if in_turn else [", ".join(faults)]
    (folder / "plan.toml").write_text(
        "".join(f"[[phase]]\nquiet = 0.1\nfault = [{each}]\n" for each in phases)
    )
    run(folder, f"--plan={folder / 'plan.toml'}")
    records = sorted(RunDirectory(folder / "run").faults(), key=lambda record: record["id"])
    return [record["evidence"] for record in records]


@pytest.mark.parametrize("store", ["unlinked", "linked_only_to_join"])
def test_a_partition_of_unused_links_does_not_pass_stale_reads(request, store, tmp_path, capsys):
    request.getfixturevalue(store)
    assert run(tmp_path, "--faults=isolate", "--mutant=stale-reads", "--rate=1", "--clients=1") == 2
    printed = capsys.readouterr()
    assert WARNING in printed.out + printed.err
    assert UNUSED in " ".join(printed.out.partition("UNKNOWN")[2].split())


def test_a_partition_counts_although_no_member_responds_to_us(deaf_to_probes, tmp_path, capsys):
    assert run(tmp_path, "--faults=isolate") == 0
    assert WARNING not in "".join(capsys.readouterr())


def test_a_run_without_such_faults_gets_no_warning(unlinked, tmp_path, capsys):
    assert run(tmp_path, "--faults=client-cut") == 0
    assert WARNING not in "".join(capsys.readouterr())


IN_CI = ("mute", "latency", "bandwidth", "reset", "flap", "stale-leader")  # one for each kind of proof


@pytest.mark.parametrize(
    "names",
    [
        pytest.param(IN_CI, id="in turn"),
        *(
            pytest.param([name], id=name, marks=pytest.mark.nightly)
            for name in BETWEEN_THREE_MEMBERS
            if name not in IN_CI
        ),
    ],
)
def test_no_fault_takes_effect_on_unused_links(unlinked, names, tmp_path):
    faults = (f"{{ name = '{name}', seconds = 0.1 }}" for name in names)
    for name, evidence in zip(names, evidence_of(tmp_path, *faults, in_turn=True), strict=True):
        assert evidence["applied"], name
        assert not evidence["took_effect"], name
        assert UNUSED in evidence["proof"], name


@pytest.mark.parametrize("name", ["cut", "mute", "late"])
def test_a_brief_fault_between_followers_takes_effect(deaf_to_probes, name, tmp_path):
    fault = f"{{ name = '{name}', members = ['follower', 'follower'], seconds = 0.1 }}"
    assert evidence_of(tmp_path, fault)[0]["took_effect"]


@pytest.mark.parametrize(("seconds", "took_effect"), [(0.2, False), (1.5, True)])
def test_a_cut_under_another_counts_only_if_it_outlasts_that(seconds, took_effect, tmp_path):
    cover = "{ name = 'isolate', members = ['m1'], seconds = 1 }"
    cut = f"{{ name = 'cut', members = ['m1', 'm2'], start = 0.4, seconds = {seconds} }}"
    assert [evidence["took_effect"] for evidence in evidence_of(tmp_path, cover, cut)] == [True, took_effect]


def test_a_cut_between_killed_members_has_no_effect(tmp_path):
    kill = "{ name = 'kill', members = ['m1', 'm2'], seconds = 1 }"
    cut = "{ name = 'cut', members = ['m1', 'm2'], start = 0.2, seconds = 0.2 }"
    assert not evidence_of(tmp_path, kill, cut)[1]["took_effect"]


def write_under_a_toxic(folder, type, attributes):
    with (
        ClusterUnderTest(Settings.of({"target": "simulated", "seed": 1}), folder) as running,
        running.scenario() as cluster,
        cluster.toxic("m1", "m2", type=type, attributes=attributes),
    ):
        cluster.client().put("k", "1")


@pytest.mark.parametrize(("type", "attributes"), [("timeout", {"timeout": 0}), ("bandwidth", {"rate": 100})])
def test_a_scenarios_toxic_on_an_unused_link_has_no_effect(unlinked, type, attributes, tmp_path):
    with pytest.raises(RunFailed, match=UNUSED):
        write_under_a_toxic(tmp_path, type, attributes)


def test_a_latency_of_zero_has_no_effect_on_a_used_link(tmp_path):
    with pytest.raises(RunFailed, match="it changed nothing"):
        write_under_a_toxic(tmp_path, "latency", {"latency": 0})


@pytest.mark.parametrize(
    ("before", "during", "is_shown"),
    [
        (LinkCount(1, 1, 0, 9, 9, RECENT_SECONDS - 1), LinkCount(1, 0, 0, 9, 9), True),
        (LinkCount(1, 1, 0, 9, 9, RECENT_SECONDS + 1), LinkCount(1, 0, 0, 9, 9), False),
        (LinkCount(1, 1, 0, 9, 9), LinkCount(1, 0, 0, 9, 10), True),
        (LinkCount(1, 1, 0, 9, 9), LinkCount(1, 0, 5, 9, 9), False),
        (LinkCount(1, 0, 0, 9, 9), LinkCount(1, 0, 1, 9, 9), True),
    ],
    ids=[
        "recent bytes",
        "old bytes",
        "bytes meanwhile",
        "an idle connection again",
        "a new connection",
    ],
)
def test_what_counts_as_use(before, during, is_shown, tmp_path, monkeypatch):
    async def observe(target):
        link, counts = target.links.peer("m1", "m2"), {("m1", "m2"): before}
        monkeypatch.setattr(target.links, "counts", lambda: asyncio.sleep(0, counts))
        await asyncio.sleep(RECENT_SECONDS + 2)
        use = await LinkUse.before_a_fault(target, "f1", [link])
        await target.links.block("f1", [link])
        counts["m1", "m2"] = during
        try:
            return await use.is_shown()
        finally:
            await target.links.release("f1")

    with ClusterUnderTest(Settings.of({"target": "simulated", "seed": 1}), tmp_path) as running:
        assert running.call(observe(running.target)) is is_shown


def test_containers_are_counted_by_their_metrics(monkeypatch):
    members = {name: SimpleNamespace(name=name, running=True, sent=100) for name in ("m1", "m2")}
    has_metrics = False

    async def metrics_of(member):
        own, other = ("a", "b") if member.name == "m1" else ("b", "a")
        page = f'etcd_server_id{{server_id="{own}"}} 1\n'
        page += f'etcd_network_peer_sent_bytes_total{{To="{other}"}} {member.sent}\n'
        return Metrics(page if has_metrics else "")

    async def sent(links):
        counts = await links.counts()
        return {ends: count.down for ends, count in counts.items() if count.silent < RECENT_SECONDS}

    async def main():
        nonlocal has_metrics
        assert await ContainerLinks(None, members, None).counts() == {}
        has_metrics, links = True, ContainerLinks(None, members, None)
        assert await sent(links) == await sent(links) == {}  # what they sent to join
        members["m1"].sent, members["m2"].sent = 130, 0  # m2 has restarted
        assert await sent(links) == {("m2", "m1"): 30}

    monkeypatch.setattr("gauntlet.harness.targets.local.container_traffic_counts.read_metrics", metrics_of)
    asyncio.run(main())
