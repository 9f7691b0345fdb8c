"""What pytest shows of a scenario that fails."""

import re
import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

TESTS = """
import pytest

def test_assert(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster:
        cluster.client("leader", name="shop").put("k", "<1>")
        with cluster.fault("compact", "leader"), cluster.fault("kill", "follower") as crash:
            assert cluster.client("leader").get("k") == "2"

@pytest.fixture
def cluster(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster:
        yield cluster

def test_fixture(cluster):
    cluster.client(cluster.stop_member("m2")).get("gone")

@pytest.mark.gauntlet(auth=True, nodes=1)
def test_passes(cluster):
    cluster.client().put("k", "1")
    cluster.restore_snapshot(cluster.save_snapshot())
    cluster.client().get("k")

@pytest.mark.gauntlet(mutant="stale-reads")
def test_history(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster, cluster.fault("isolate", "follower") as cut:
        cluster.client().put("stale", "1")
        cluster.client(cut.members[0]).get("stale")
        cluster.client().put("irrelevant", "1")
"""


def run(folder, *options, typed=""):
    (folder / "test_it.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "--gauntlet-target=simulated", "--gauntlet-seed=1"]
    command += ["--gauntlet-out=out", "--tb=short", *options]
    return subprocess.run(
        command, cwd=folder, input=typed, capture_output=True, text=True, check=False
    ).stdout


def test_each_failure_has_its_steps_and_each_test_one_outcome(tmp_path):
    printed = run(tmp_path)
    outcomes = re.findall(r"(?m)^(\w+) +test_it.py::test_(\w+), seed", printed)
    assert sorted(outcomes) == [
        ("FAILED", "assert"),
        ("FAILED", "fixture"),
        ("INVALID", "history"),
        ("VALID", "passes"),
    ]
    for step in (
        r"m\d \(leader\) +shop: put\(k, '<1>'\) -> ok",
        r"m\d \(leader\) +sent by compact: compact\(2, physi",
        r"m\d \(follower\) +fault: m\d killed",
        r" +the test raised AssertionError",
        r"m2 \(down\) +get\(gone\) -> failed",
        r"m\d \(follower\) +get\(stale\) -> nothing",
    ):
        assert re.search(rf"(?m)^ +[\d.]+ s  {step}", printed), printed
    assert not re.search("irrelevant|healed|ignored", printed)
    pages = [page.read_text() for page in tmp_path.glob("out/*test_assert/**/*.html")]
    assert len(pages) == 2
    for page in pages:
        assert "shop: put(k, &#x27;&lt;1&gt;&#x27;)" in page
        assert 'class="banner invalid"' in page
    assert any(re.search(r'"own":\[\d+,\d+\]', page) for page in pages)


@pytest.mark.parametrize("ending", ["c\nc\n", "q\n"])
def test_the_debugger_opens_while_the_faults_are_in_force(tmp_path, ending):
    question = "p cluster.client().get('k'), gauntlet_cluster.target.members[crash.members[0]].running\n"
    printed = run(tmp_path, "--pdb", "-k", "assert", typed=question + ending)
    assert "('<1>', False)" in printed
    assert re.search("1 failed|Quitting debugger", printed)
