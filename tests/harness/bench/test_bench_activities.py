"""Every activity does what it says, and runs beside every load."""

import asyncio
import json
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness import cli
from gauntlet.harness.bench.background_activities import ACTIVITIES, OLD_VERSIONS, Scene
from gauntlet.harness.bench.background_loads_option import NAMED_LOADS, run_activities
from gauntlet.harness.bench.etcd_connections import Dialer, User
from gauntlet.harness.bench.loads import LOADS, RANGE, Sizes
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.bench.results import NEVER_MS, Results
from gauntlet.harness.bench.setting_combinations import SIZES, Cell, parts_of, why_unused
from gauntlet.harness.bench.time_admin_operations import TIMED
from gauntlet.harness.bench.unmeasured_requests import current_revision, write_keys
from gauntlet.harness.faults.fault import APPLICATION
from gauntlet.harness.faults.registry import BUILT_IN, known_faults
from support.one_member import alone, run_member

SMALL = Sizes(keys=20, value_size=10, watchers=3, leases=4)
REVISIONS = {"catch-up": OLD_VERSIONS, "compaction": OLD_VERSIONS, "expiry": 2 * SMALL.leases}
CLASS = "gauntlet.workloads.register:Register"
SHORT = "--keys 20 --watchers 3 --leases 4 --in-flight 3 --rounds 1 --save saved"


@pytest.mark.parametrize("name", ACTIVITIES)
def test_an_activity_on_a_member(name, tmp_path):
    client, peer = support.free_ports(2)
    member = SimpleNamespace(direct=f"127.0.0.1:{client}", tls=None)

    async def work(_member):
        async with AsyncExitStack() as stack:
            target = SimpleNamespace(members={"m1": member})
            scene = Scene(target, member, Dialer(), SMALL, SMALL.prefix, 0.01, stack)
            channel = await scene.connect()
            await write_keys(channel, SMALL)
            first = await current_revision(channel, SMALL)
            activity = ACTIVITIES[name](scene)
            await activity.prepare()
            progress = await run_activities([activity], 0.01)
            assert [span.label for span in progress.spans] == [name]
            assert (progress.seconds is not None) is activity.is_timed
            assert await current_revision(channel, SMALL) - first == REVISIONS.get(name, 0)
            read = channel.unary(RANGE, pb.RangeRequest(key=SMALL.key(0), revision=first).SerializeToString())
            (outcome,) = await asyncio.gather(read, return_exceptions=True)
            assert isinstance(outcome, RpcError) is (name == "compaction")

    run_member(alone(tmp_path, client, peer), work)


def test_a_load_logs_in_again_when_its_token_is_revoked(tmp_path):
    client, peer = support.free_ports(2)
    read = pb.RangeRequest(key=b"k").SerializeToString()

    async def work(_member):
        async with AsyncExitStack() as stack:
            channel = await Dialer(user=User("root", "pw")).connect(stack, f"127.0.0.1:{client}", None)

            async def administer(rpc, request):
                await channel.unary(f"/etcdserverpb.Auth/{rpc}", request.SerializeToString())

            async def is_served():
                response = asyncio.get_running_loop().create_future()
                channel.call(RANGE, read, response.set_result)
                return isinstance(await response, bytes)

            await administer("UserAdd", pb.AuthUserAddRequest(name="root", password="pw"))
            await administer("UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
            for rpc, request in (
                ("AuthEnable", pb.AuthEnableRequest()),
                ("UserChangePassword", pb.AuthUserChangePasswordRequest(name="root", password="pw")),
            ):
                token = channel.token
                await administer(rpc, request)
                assert not await is_served()
                while not await is_served():
                    pass
                assert channel.token not in ("", token)

    run_member(alone(tmp_path, client, peer, "--bcrypt-cost=4"), work)


def test_no_activity_hides_a_fault():
    names = [*ACTIVITIES, *LOADS, *NAMED_LOADS, *known_faults()]
    assert len(set(names)) == len(names)


@pytest.mark.parametrize("size", SIZES)
def test_a_size_makes_cells_or_is_named_as_unused(size):
    besides = ("none", "kill", *ACTIVITIES, *NAMED_LOADS, *LOADS, CLASS)
    pairs = [(load, beside) for load in (*LOADS, "mine:Mine") for beside in besides]
    for load, beside in pairs + [(load, "none") for load in TIMED]:
        plan = BenchPlan(loads=(load,), beside=(beside,), **{size: (20, 30)})
        cells = {part.cell() for part in parts_of(plan)}
        why = why_unused(plan, size)
        assert len(cells) == (1 if why else 2), (load, beside)
        assert {
            Cell.from_json(json.loads(json.dumps(cell.to_json(), sort_keys=True))) for cell in cells
        } == cells


def test_keys_have_the_size_that_was_asked_for():
    sizes = Sizes(keys=5, key_size=200)
    _, request = next(LOADS["put"](sizes).operation())
    assert pb.PutRequest.FromString(request).key in map(sizes.key, range(5))
    assert len(sizes.key(4)) == 200


def measured(options, folder):
    assert cli.call(f"bench {options} {SHORT}".split()) == 0
    return Results.load(folder / "saved").samples


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.integration
def test_a_load_with_a_login_beside_a_crash(folder, capsys):
    options = "--load put --beside none,kill+backup --auth --rates none --seconds 0.2 --html page"
    calm, crashed = measured(options, folder)
    assert not calm.errors
    assert crashed.figures["max"] == NEVER_MS
    assert crashed.figures["seconds"] > 0.2
    assert "cpu" not in crashed.figures
    printed = capsys.readouterr().out
    assert "ignored --watchers" in printed
    assert "backup broke off" in printed
    assert "m1 killed" in (folder / "page").read_text()


@pytest.mark.nightly
@pytest.mark.parametrize("load", [*LOADS, CLASS])
def test_a_load_beside_every_activity(load, folder):
    together = "+".join(name for name in ACTIVITIES if name != "compaction")  # which would end the catch-up
    options = f"--target etcd:3.7.4 --auth --tls --load {load} --beside compaction,{together}"
    samples = measured(f"{options} --rates none --seconds 0.2", folder)
    assert {span.label for sample in samples for span in sample.activities} == set(ACTIVITIES)
    for sample in samples:
        assert not sample.errors
        assert min(sample.figures[name] for name in ("rate", "cpu", "memory", "seconds")) > 0


@pytest.mark.nightly
@pytest.mark.parametrize("fault", [fault.name() for fault in BUILT_IN if fault.needs != APPLICATION])
def test_a_load_beside_every_fault(fault, folder, capsys):
    options = f"--load put --nodes 3 --to spread --beside {fault} --rates none --seconds 0.5"
    code = cli.call(f"bench {options} {SHORT}".split())
    printed = capsys.readouterr().err
    if f"--beside {fault} on reference: {fault} needs" in printed:
        assert code == 3
        # The fault needs more members, several versions, or something that this machine lacks.
        pytest.skip(printed.splitlines()[-1])
    assert code == 0, printed
    (sample,) = Results.load(folder / "saved").samples
    assert sample.activities[0].seconds >= 0.5
    assert sample.timeline
