"""Nothing passes silently: with `strict-tests` it fails, and without that it passes with a warning."""

import pytest
from gauntlet.harness.plugin import (  # noqa: F401  # see below
    module_cluster,
    per_test_state,
    strictness,
)
from gauntlet.harness.plugin.mark_validation import why_unapplied
from gauntlet.harness.scenario.typed_keywords import RunOptions, ScenarioOptions
from gauntlet.harness.settings.options import OPTIONS
from gauntlet.harness.testing import ClusterUnderTest, Plan, Settings
from gauntlet.simulation import target  # noqa: F401  # see below
from support import ONLY_OUR_PLUGIN

# The unused imports load those modules now: pytester unloads any that a session within it imports first.
pytest_plugins = ["pytester"]

OPTIONS_OF_PYTEST = [*ONLY_OUR_PLUGIN, "-p", "no:cacheprovider", "-W", "error"]
HEAD = """
import pytest
from gauntlet.harness.faults.kinds.process import Pause, Refused
from gauntlet.harness.testing import RunFailed

pytestmark = pytest.mark.gauntlet(target="simulated", nodes=1, seed=1)
LOAD = dict(workload="register", faults="none", duration=1, rate=20, clients=2)
unknown = pytest.mark.gauntlet(**LOAD, calls="Lease/LeaseLeases")

class Shy(Pause):
    async def start(self):
        raise Refused("not today")

def crash(cluster):
    async def end():
        cluster.target.members["m1"].simulated.left("a panic")
    cluster.call(end())
"""
SILENT = {
    "a true verdict": ("@unknown\ndef test_it(gauntlet_run): assert gauntlet_run.verdict", "gauntlet_expect"),
    "a caught failure": (
        "def test_it(gauntlet_cluster):\n with pytest.raises(RunFailed), gauntlet_cluster.scenario(): pass",
        "gauntlet_expect",
    ),
    "a crash": ("def test_it(gauntlet_cluster): crash(gauntlet_cluster)", "m1 died: a panic"),
    "a crash in a module": (
        "def test_it(gauntlet_module_cluster): crash(gauntlet_module_cluster)",
        "m1 died",
    ),
    "faults without a run": (
        "@pytest.mark.gauntlet(faults='kill')\ndef test_it(gauntlet_cluster): pass",
        "ignored faults of a mark: the test called none of",
    ),
    "faults beside a scenario": (
        "@pytest.mark.gauntlet(faults='kill,pause')\ndef test_it(gauntlet_cluster):\n"
        " with gauntlet_cluster.scenario() as cluster, cluster.fault('pause'): pass",
        "ignored faults of a mark: a scenario has only the faults of its blocks",
    ),
    "a scenario without its block": (
        "def test_it(gauntlet_cluster): gauntlet_cluster.scenario()",
        "ignored a scenario",
    ),
    "a named fault that is always refused": (
        "@pytest.mark.gauntlet(**LOAD | dict(faults=['kill', Shy]))\n"
        "def test_it(gauntlet_run): gauntlet_run.check()",
        "shy was never injected: not today",
    ),
    "no fixture": ("@pytest.mark.gauntlet(faults='kill')\ndef test_it(): pass", "uses no fixture"),
    "seeds without a campaign": ("@pytest.mark.gauntlet_seeds(3)\ndef test_it(): pass", "gauntlet_campaign"),
    "an indirect parameter": (
        "@pytest.mark.parametrize('gauntlet_cluster', ['etcd'], indirect=True)\n"
        "def test_it(gauntlet_cluster): pass",
        "ignored the parameter of gauntlet_cluster",
    ),
}


def run(pytester, code, *options):
    pytester.makepyfile(f"{HEAD}\n{code}")
    return pytester.runpytest_inprocess(*OPTIONS_OF_PYTEST, *options)


@pytest.mark.integration
@pytest.mark.parametrize("case", SILENT)
def test_it_warns_also_where_warnings_are_errors_and_fails_in_a_strict_project(pytester, case):
    code, words = SILENT[case]
    lenient = run(pytester, code, "--gauntlet-fail-unseen")
    lenient.assert_outcomes(passed=1, warnings=1)
    lenient.stdout.fnmatch_lines([f"*SilentPassWarning: *{words}*"])
    pytester.makepyprojecttoml("[tool.gauntlet]\nstrict-tests = true")
    strict = run(pytester, code)
    strict.assert_outcomes(failed=1)
    strict.stdout.fnmatch_lines(["*= FAILURES =*", f"*{words}*"])


def test_authentication_is_on_from_the_start_or_named(pytester):
    code = """
@pytest.mark.gauntlet(auth=True)
def test_it(gauntlet_cluster):
    async def put():
        async with gauntlet_cluster.target.connect(gauntlet_cluster.endpoints["m1"], 5) as client:
            await client.put(b"k", b"1")
    gauntlet_cluster.call(put())
"""
    run(pytester, code).stdout.fnmatch_lines(["*SilentPassWarning: ignored auth *", "*1 passed*"])
    run(pytester, code, "--gauntlet-strict-tests").stdout.fnmatch_lines(
        ["E *user name is empty", "*1 failed*"]
    )


@pytest.mark.integration
def test_declared_verdicts(pytester):
    code = """
expect = pytest.mark.gauntlet_expect

@unknown
@expect("unknown")
def test_passes_unread(gauntlet_run): pass

@expect("unknown")
def test_passes_as_a_scenario(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster:
        pass
    assert cluster.result.verdict == "unknown"

@expect("invalid")
def test_passes_with_a_crash(gauntlet_cluster): crash(gauntlet_cluster)

@expect("valid", "invalid")
def test_passes_with_either(gauntlet_cluster): gauntlet_cluster.run(**LOAD)

@pytest.mark.gauntlet(faults="pause")
def test_passes_with_the_fault_that_it_names(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster, cluster.fault("pause"):
        pass

@unknown
@pytest.mark.xfail(raises=RunFailed, strict=True)
def test_xfails(gauntlet_run): pass

@unknown
@expect("invalid")
def test_fails_with_another(gauntlet_run): pass

@expect("invalid")
def test_fails_without_any(gauntlet_cluster): gauntlet_cluster.run(**LOAD)
"""
    result = run(pytester, code, "--gauntlet-strict-tests")
    result.assert_outcomes(passed=5, failed=2, xfailed=1, warnings=0)
    result.stdout.fnmatch_lines(["FAILED *test_fails_with_another*", "FAILED *test_fails_without_any*"])


@pytest.mark.parametrize("arguments", ["", "'wrong'", "verdict='invalid'"])
def test_a_wrong_declaration_is_an_error_of_the_collection(pytester, arguments):
    result = run(pytester, f"@pytest.mark.gauntlet_expect({arguments})\ndef test_it(): pass")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*gauntlet_expect takes one or more of 'valid', 'invalid', 'unknown'"])


def test_every_option_of_a_run_is_named_without_one_and_where_a_scenario_ignores_it(tmp_path):
    class Marked:
        """Has every option, with a value that is not its default."""

        def __getattr__(self, name):
            return "kill"

    with (
        ClusterUnderTest(Settings(Plan("simulated", nodes=1)), tmp_path) as running,
        running.scenario(workload="register") as cluster,
    ):
        pass
    without_a_run = {name for name in OPTIONS if why_unapplied(name, Marked(), [], is_strict=False)}
    assert without_a_run >= RunOptions.__optional_keys__ - {"seed", "keep_data"} | {"auth"}
    in_a_scenario = {
        name for name in OPTIONS if why_unapplied(name, Marked(), [cluster.result.directory], is_strict=False)
    }
    assert in_a_scenario >= RunOptions.__optional_keys__ - ScenarioOptions.__optional_keys__
    assert not in_a_scenario & {"workload", "rate", "checks", "timeout"}
