"""Every fault of the catalogue is a block, on every target that has it."""

import pytest
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.faults import known_faults
from gauntlet.harness.plan import Plan
from gauntlet.harness.provision.cluster import provide
from gauntlet.harness.scenario import ScenarioError
from support.docker_daemon import docker_daemon
from support.needs import need

TARGETS = [
    pytest.param("simulated", 1, "kv", marks=pytest.mark.integration),
    *(pytest.param("simulated", seed, "mixed", marks=pytest.mark.nightly) for seed in (2, 3)),
    pytest.param("simulated", 4, "none", marks=pytest.mark.nightly),
    pytest.param("simulated:etcd:3.7.4", 1, "kv", marks=[pytest.mark.nightly, pytest.mark.needs("go")]),
    pytest.param("etcd:3.7.4", 1, "kv", marks=[pytest.mark.nightly, pytest.mark.needs("etcd")]),
    pytest.param("docker", 1, "kv", marks=[pytest.mark.nightly, pytest.mark.needs("etcd", "toxiproxy")]),
]


@pytest.fixture(scope="module")
def containers():
    with docker_daemon():
        yield f"docker:{need('etcd')}"


def cases():
    for case in TARGETS:
        spec = case.values[0]
        plan = Plan("docker:image", toxiproxy="image") if spec == "docker" else Plan(spec)
        target = provide(plan.changed({"nodes": 5}))
        for name, fault in known_faults().items():
            if fault.refusal(target.capabilities, target.member_names) is None:
                yield pytest.param(name, *case.values, marks=case.marks)


def test_the_simulator_has_most_faults():
    names = {case.values[0] for case in cases() if case.values[1] == "simulated"}
    assert names >= {"isolate", "split", "kill", "power", "clock", "grow", "lost-disk", "snapshot-recovery"}
    assert len(names) > 30


@pytest.mark.gauntlet_expect("valid", "unknown")
@pytest.mark.parametrize(("name", "target", "seed", "workload"), list(cases()))
def test_it_is_recorded_proven_and_healed(request, start, name, target, seed, workload):
    is_uncounted = (name, target) == ("bandwidth", "docker")  # nothing counts the bytes between containers
    if target == "docker":
        target = request.getfixturevalue("containers")
    fault = known_faults()[name]
    mark = {"faults": name, "nodes": 5 if fault.least_members > 3 else 3}
    scenario = start(target=target, seed=seed, **mark).scenario(workload=workload, rate=30)
    try:
        with scenario as cluster:
            cluster.client().put("k", "before")
            with cluster.fault(name):
                cluster.sleep(2)
            assert cluster.client().get("k") == "before"
    except RunFailed:
        # Without a load, some faults have nothing to slow down or to break, and the verdict has to say so.
        # The same goes for a file that a young member has not written yet.
        assert workload == "none" or is_uncounted or "has no such file" in scenario.result.headline
        assert scenario.result.headline.startswith(f"the fault {name} took no effect")
    (record,) = scenario.result.directory.faults()
    assert record["name"] == name
    assert record["start_ns"] + 2e9 <= record["end_ns"] <= record["served_ns"]
    assert record["effects"] is not None or fault.causes is None  # a disaster may cause anything
    assert record["evidence"]["took_effect"] == (scenario.result.verdict == "valid")
    assert record["words"].replace("'", "&#x27;") in scenario.result.report.read_text()


def test_one_that_the_target_lacks_is_refused_with_the_reason(start):
    with start().scenario() as cluster:
        cluster.client().put("k", "1")
        with pytest.raises(ScenarioError, match="crowd needs members that are local"), cluster.fault("crowd"):
            pass
