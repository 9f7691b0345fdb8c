"""The whole output for saved runs of real etcd, as a terminal of 80 columns shows it.

The long runs were saved without their histories, and the others are checked again. `stale-read` is etcd
behind a proxy that makes every read serializable. After a change, read the difference before you accept it.
"""

import re
import tarfile
import textwrap
from html import unescape
from pathlib import Path

import pytest
from gauntlet.harness.cli.terminal.result import body, headline
from gauntlet.harness.cli.text_layout import folded
from gauntlet.harness.faults.registry import APPLICATION, BUILT_IN, TRAFFIC, group_of
from gauntlet.harness.plugin import (  # noqa: F401  # see below
    module_cluster,
    per_test_state,
    strictness,
    summary,
)
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.report import fault_words
from gauntlet.harness.run import RunResult, conclude, summary_of
from gauntlet.harness.text.target_names import for_people
from gauntlet.simulation import target  # noqa: F401  # see below

# The unused imports load those modules now: pytester unloads any that a session within it imports first.
pytest_plugins = ["pytester"]

OUTPUTS = Path(__file__).parent / "outputs"
README = Path(__file__).parents[3] / "README.md"
PASSES = ("pass", "not-linearizable", "running-cluster")
FAILURES = ("stale-read", "crash", "unknown")


@pytest.fixture
def saved(tmp_path, monkeypatch):
    def open_run(name):
        directory = RunDirectory(tmp_path / "gauntlet-runs" / name)
        return RunResult(directory, directory.read_results()) if name in PASSES else conclude(directory)

    with tarfile.open(OUTPUTS / "runs-on-etcd.tar.xz") as archive:
        archive.extractall(tmp_path / "gauntlet-runs")
    monkeypatch.chdir(tmp_path)
    return open_run


def on_a_terminal(result):
    return "\n".join([*body(result, 80), folded(headline(result), 80), ""])


@pytest.mark.parametrize("name", [*PASSES, *FAILURES])
def test_the_whole_output(saved, name):
    assert on_a_terminal(saved(name)) == (OUTPUTS / f"{name}.txt").read_text()


@pytest.mark.parametrize("name", ["pass", "not-linearizable"])
def test_a_default_pass_fits_20_lines_with_its_title(name):
    lines = (OUTPUTS / f"{name}.txt").read_text().splitlines()
    assert len(lines) + 1 <= 20
    assert max(map(len, lines)) <= 80


def test_the_readme_shows_a_whole_pass():
    assert textwrap.indent((OUTPUTS / "pass.txt").read_text(), "    ") in README.read_text()


@pytest.mark.parametrize("name", FAILURES)
def test_pytest_and_the_page_have_the_same_rows(saved, name):
    result = saved(name)
    summed_up, page = summary_of(result), unescape(result.report.read_text())
    top = page.partition('id="verdict"')[2].partition("</section>")[0]
    for label, text in (*summed_up.setting, *summed_up.rows):
        assert text in result.describe()
        assert text in top or label == "log"
    assert "\n".join(summed_up.proof) in result.describe()


def test_a_failed_test_shows_its_whole_proof_in_the_log_and_in_junit(pytester, monkeypatch):
    pytester.makepyfile(
        test_reads="""
        import pytest

        @pytest.mark.gauntlet(target="simulated", mutant="stale-reads", seed=5)
        def test_a_stale_read(gauntlet_cluster):
            with gauntlet_cluster.scenario() as cluster:
                cluster.client().put("k", "1")
                with cluster.fault("isolate", "leader") as cut:
                    cluster.client(cluster.wait_for_leader()).put("k", "2")
                    cluster.client(cut.members[0]).get("k")
        """
    )
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("LINES", "10")
    plain = ["-p", "no:hypothesispytest", "-p", "no:xdist", "-W", "default"]
    result = pytester.runpytest_inprocess(*plain, "-q", "-rN", "--gauntlet-out=runs", "--junitxml=junit.xml")
    printed = result.stdout.str().partition("= FAILURES =")[2].partition("\n")[2].partition("1 failed in")[0]
    printed = re.sub(r"\d{8}T\d{6}Z", "20270104T120000Z", printed)
    printed = re.sub(r"-+ generated xml file: .*\n", "", printed)  # older releases of pytest say so under -q
    assert printed == (OUTPUTS / "pytest.txt").read_text()
    proof = printed[printed.index("the operations:") : printed.index("faults then")]
    assert proof in unescape((pytester.path / "junit.xml").read_text())


def test_every_fault_against_a_cluster_has_plain_words():
    names = [kind.name() for kind in BUILT_IN if group_of(kind) not in (APPLICATION, TRAFFIC)]
    assert [name for name in names if fault_words.in_words([name]) == name] == []
    assert fault_words.in_words(["cut", "power", "isolate", "mine"]) == "partitions, power loss, mine"


@pytest.mark.parametrize(
    ("tested", "words"),
    [
        ("reference (3.7.4)", "Gauntlet's Python node"),
        ("simulated (3.7.4), mutant lost-apply", "Gauntlet's Python node (simulated), mutant lost-apply"),
        ("etcd:3.7.4; simulated:etcd:3.6.17", "etcd 3.7.4; etcd 3.6.17 (simulated)"),
        ("etcd:3.6.17,3.6.17,3.7.4 (3.6.17)", "etcd 3.6.17 with upgrades to 3.7.4"),
        ("simulated:etcd:3.6.17,etcd (3.6.17)", "etcd 3.6.17 with upgrades to etcd (simulated)"),
        ("command:reference {port} (1.0)", "command:reference {port} (1.0)"),
    ],
)
def test_our_node_is_never_taken_for_etcd(tested, words):
    assert for_people(tested) == words
