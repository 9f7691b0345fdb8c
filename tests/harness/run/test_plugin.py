"""The plugin, by running small test suites with it on the cluster that `fakes` makes."""

from __future__ import annotations

import textwrap
import xml.etree.ElementTree as ElementTree
from pathlib import Path
from typing import Any

import pytest
from support import ONLY_OUR_PLUGIN

pytest_plugins = ["pytester"]

OPTIONS = [*ONLY_OUR_PLUGIN, "-p", "no:cacheprovider"]
QUICK = "target='fake', workload='register', faults='none', duration=0.5, clients=4, rate=120"
# Half a second of a slow load may be too little evidence, and an UNKNOWN that nobody reads is an error.
READ_PLAN = "assert gauntlet_run.verdict != 'invalid'\nplan = gauntlet_run.directory.read_plan()\n"


def make(pytester: pytest.Pytester, mark: str, body: str) -> None:
    fixtures = [name for name in ("gauntlet_run", "gauntlet_cluster") if name in body]
    pytester.makepyfile(
        f"import pytest\n\n@pytest.mark.gauntlet({mark})\n"
        f"def test_it({', '.join(fixtures)}):\n{textwrap.indent(body, '    ')}\n"
    )


def test_a_valid_run_passes(pytester: pytest.Pytester, fakes: list[Any]) -> None:
    make(pytester, QUICK, "gauntlet_run.check()")
    result = pytester.runpytest_inprocess(*OPTIONS)
    result.assert_outcomes(passed=1)
    assert fakes[-1].stopped
    assert fakes[-1].options.nodes == 3
    result.stdout.re_match_lines([r"VALID   test_\w+\.py::test_it, seed \d+$"])
    result.stdout.no_fnmatch_line("*gauntlet run --target*")


@pytest.mark.integration
@pytest.mark.parametrize(
    ("target", "verdict", "words"),
    [
        ("fake:stale", "INVALID", "stale answer: "),
        ("fake:refuses", "UNKNOWN", "no operation succeeded, so this run is inconclusive"),
    ],
)
@pytest.mark.parametrize("body", ["gauntlet_run.check()", "gauntlet_cluster.run().assert_valid()"])
def test_what_is_not_valid_fails_and_says_why_first(
    pytester: pytest.Pytester,
    fakes: list[Any],
    monkeypatch: pytest.MonkeyPatch,
    target: str,
    verdict: str,
    words: str,
    body: str,
) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    make(pytester, f"{QUICK}, seed=8, target='{target}'".replace("target='fake', ", ""), body)
    result = pytester.runpytest_inprocess(*OPTIONS)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        [
            "*= gauntlet runs =*",
            f"{verdict:<8}test_*.py::test_it, seed 8",
            "*= FAILURES =*",
            "*_ test_it _*",
            f"{words}*",
            "report: /*/report.html",
            "repeat: pytest test_*.py::test_it *",
            f"FAILED test_*.py::test_it - Failed: {words}*",
        ]
    )
    result.stdout.no_fnmatch_line("*Traceback*")
    result.stdout.no_fnmatch_line("*.py:[0-9]*")


def test_who_expects_a_failure_sees_it(pytester: pytest.Pytester, fakes: list[Any]) -> None:
    pytester.makepyfile(
        f"""
        import pytest
        from gauntlet.harness.errors import RunFailed

        @pytest.mark.xfail(raises=RunFailed, strict=True)
        @pytest.mark.gauntlet({QUICK.replace("fake", "fake:stale")})
        def test_it(gauntlet_run):
            with pytest.raises(RunFailed, match="stale answer"):
                gauntlet_run.check()
            gauntlet_run.check()
        """
    )
    pytester.runpytest_inprocess(*OPTIONS).assert_outcomes(xfailed=1)


@pytest.mark.parametrize(
    ("mark", "words"),
    [
        ("target='fake:broken'", ["the fake is broken", "a line of its log"]),
        ("target='fake', faults='kill'", ["*kill needs members that Gauntlet starts"]),
    ],
)
def test_what_the_harness_cannot_do_is_said_in_a_line(
    pytester: pytest.Pytester, fakes: list[Any], mark: str, words: list[str]
) -> None:
    make(pytester, mark, "gauntlet_run.check()")
    result = pytester.runpytest_inprocess(*OPTIONS)
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(
        ["*_ ERROR at setup of test_it _*", *words, "*- gauntlet -*"], consecutive=True
    )


@pytest.mark.integration
def test_a_program_that_does_not_run_shows_what_it_said(pytester: pytest.Pytester) -> None:
    program = pytester.path / "etcd"
    program.write_text("#!/bin/sh\necho no module named gauntlet >&2\nexit 1\n")
    program.chmod(0o755)
    make(pytester, f"target='etcd:{program}'", "gauntlet_run.check()")
    result = pytester.runpytest_inprocess(*OPTIONS)
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(
        ["*etcd --version failed with exit code 1", "no module named gauntlet"], consecutive=True
    )


def test_properties_carry_seed_and_directory(
    pytester: pytest.Pytester, fakes: list[Any], tmp_path: Path
) -> None:
    make(pytester, QUICK, "gauntlet_run.check()")
    out = tmp_path / "kept"
    pytester.runpytest_inprocess(
        *OPTIONS, "--junitxml=junit.xml", "--gauntlet-seed=17", f"--gauntlet-out={out}"
    ).assert_outcomes(passed=1)
    root = ElementTree.parse(pytester.path / "junit.xml").getroot()
    properties = {each.attrib["name"]: each.attrib["value"] for each in root.iter("property")}
    assert properties["gauntlet_seed"] == "17"
    assert properties["gauntlet_verdict"] == "valid"
    assert "--seed 17" in properties["gauntlet_command"]
    assert properties["gauntlet_repeat"].endswith("--gauntlet-seed 17")
    directory = Path(properties["gauntlet_directory"])
    assert directory.is_relative_to(out)
    assert (directory / "results.json").exists()


def test_a_cluster_stands_for_several_runs(pytester: pytest.Pytester, fakes: list[Any]) -> None:
    make(
        pytester,
        f"{QUICK}, nodes=2",
        """\
assert list(gauntlet_cluster.endpoints) == ["m1", "m2"]
first = gauntlet_cluster.run()
second = gauntlet_cluster.run(clients=2, rate=100)
assert first.directory.path != second.directory.path
assert first.command != second.command
assert not gauntlet_cluster.target.stopped
gauntlet_cluster.assert_valid()""",
    )
    result = pytester.runpytest_inprocess(*OPTIONS)
    result.assert_outcomes(passed=1)
    assert len([fake for fake in fakes if fake.members]) == 1
    assert all(fake.stopped for fake in fakes if fake.members)
    result.stdout.fnmatch_lines(["VALID *", "VALID *"])


def test_a_cluster_where_nothing_ran_is_no_pass(pytester: pytest.Pytester, fakes: list[Any]) -> None:
    make(pytester, QUICK, "gauntlet_cluster.assert_valid()")
    pytester.runpytest_inprocess(*OPTIONS).assert_outcomes(failed=1)
    assert fakes[-1].stopped


@pytest.mark.integration
def test_tests_share_a_cluster_where_that_is_sound(
    pytester: pytest.Pytester, fakes: list[Any], tmp_path: Path
) -> None:
    """A run that was not valid takes its cluster with it; a workload may want one for itself; what the target
    does not allow is skipped."""
    pytester.makepyfile(
        own="""
        from gauntlet.workloads.register import Register

        class Alone(Register):
            "Its clients are alone."
            mixes = False
        """,
        test_it=f"""
        import pytest

        pytestmark = pytest.mark.gauntlet({QUICK}, seed=8, timeout=60)

        def test_first(gauntlet_shared_run): gauntlet_shared_run.check()
        def test_second(gauntlet_shared_run): gauntlet_shared_run.check()

        @pytest.mark.gauntlet(nodes=2)
        def test_smaller(gauntlet_shared_run): gauntlet_shared_run.check()

        @pytest.mark.gauntlet(workload="own:Alone")
        def test_alone(gauntlet_shared_run): gauntlet_shared_run.check()

        @pytest.mark.gauntlet(target="fake:stale")
        def test_wrong(gauntlet_shared_run): gauntlet_shared_run.check()

        @pytest.mark.gauntlet(target="fake:stale")
        def test_wrong_again(gauntlet_shared_run): gauntlet_shared_run.check()

        @pytest.mark.gauntlet(faults="kill")
        def test_kill(gauntlet_shared_run): gauntlet_shared_run.check()
        """,
    )
    pytester.syspathinsert()
    out = tmp_path / "out"
    result = pytester.runpytest_inprocess(*OPTIONS, "-rs", f"--gauntlet-out={out}")
    result.assert_outcomes(passed=4, failed=2, skipped=1)
    result.stdout.fnmatch_lines([f"all of them: {out}/index.html", "SKIPPED *kill needs members that*"])
    started = [fake for fake in fakes if fake.members]
    assert [(fake.name, len(fake.members)) for fake in started] == [
        ("fake", 3),  # the first and the second
        ("fake", 2),
        ("fake", 3),
        ("fake:stale", 3),
        ("fake:stale", 3),
    ]
    assert all(fake.stopped for fake in started)
    index = (out / "index.html").read_text(encoding="utf-8")
    for test in ("first", "second", "smaller", "alone", "wrong", "wrong_again"):
        (run,) = (out / f"test_it.py_test_{test}").iterdir()
        assert run.joinpath("report.html").relative_to(out).as_posix() in index
        assert f"<code>test_it.py::test_{test}</code>" in index
        assert run.joinpath("members", "m1.log").exists()
        assert run.joinpath("members", "m1.data").exists() is test.startswith("wrong")


@pytest.mark.parametrize(
    ("suite", "least", "one"),
    [("smoke", 5, "auth-process"), ("standard", 15, "auth-all"), ("long", 60, "kv-process")],
)
def test_suites(pytester: pytest.Pytester, suite: str, least: int, one: str) -> None:
    """Their marks are held against what there is when they are collected."""
    command = ["--pyargs", "gauntlet.workloads.suites", "--collect-only", "-q", f"--gauntlet-suite={suite}"]
    result = pytester.runpytest_inprocess(*OPTIONS, *command)
    assert result.ret == 0
    tests = [line for line in result.outlines if "::" in line]
    assert len(tests) >= least
    assert any(f"[{one}]" in test for test in tests)


def test_smoke_leaves_the_users_and_members_of_an_external_cluster_alone(pytester):
    target = ["--gauntlet-target=endpoints:127.0.0.1:1", "--gauntlet-disposable"]
    result = pytester.runpytest_inprocess(
        *OPTIONS, "--pyargs", "gauntlet.workloads.suites", "--collect-only", "-q", *target
    )
    ids = [line.partition("[")[2] for line in result.outlines if "::" in line]
    assert ids == ["peer]", "client]", "process]"]


def test_everything_wrong_with_marks_is_named_when_tests_are_collected(
    pytester: pytest.Pytester, fakes: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("CI", raising=False)  # there pytest's summary says everything a second time
    pytester.makepyfile(
        """
        import pytest

        pytestmark = pytest.mark.gauntlet(fautls="cut", duraton=3)

        @pytest.mark.gauntlet("register", nodes=0, duration="long", faults="kil", workload="regster")
        @pytest.mark.parametrize("number", range(3))
        def test_it(number, gauntlet_run): ...

        def test_another(): ...
        """
    )
    result = pytester.runpytest_inprocess(*OPTIONS)
    result.assert_outcomes(errors=1)
    said = result.stdout.str()
    for words in (
        "did you mean faults?",
        "did you mean duration?",
        "named arguments only",
        "nodes must be at least 1",
        "duration is 'long'",
        "unknown fault 'kil'",
        "unknown workload 'regster'",
    ):
        assert said.count(words) == 1, words
    assert fakes == []


@pytest.mark.parametrize(
    ("mark", "options", "ini", "target", "seed"),
    [
        (
            "target='fake:a', seed=1",
            ["--gauntlet-target=fake:b", "--gauntlet-seed=2"],
            ("fake:c", 3),
            "fake:a",
            1,
        ),
        ("", ["--gauntlet-target=fake:b", "--gauntlet-seed=2"], ("fake:c", 3), "fake:b", 2),
        ("", [], ("fake:c", 3), "fake:c", 3),
    ],
    ids=["mark", "command line", "ini"],
)
def test_the_test_rules_then_the_command_line_then_the_file(
    pytester: pytest.Pytester,
    fakes: list[Any],
    mark: str,
    options: list[str],
    ini: tuple[str, int],
    target: str,
    seed: int,
) -> None:
    pytester.makeini(f"[pytest]\ngauntlet_target = {ini[0]}\ngauntlet_seed = {ini[1]}\n")
    make(
        pytester,
        f"workload='register', faults='none', duration=0.5, clients=4, rate=120, nodes=1, {mark}",
        f"{READ_PLAN}assert (plan['target'], plan['seed']) == ('{target}', {seed})",
    )
    pytester.runpytest_inprocess(*OPTIONS, *options).assert_outcomes(passed=1)


def test_the_load_can_be_set_for_all_tests(pytester: pytest.Pytester, fakes: list[Any]) -> None:
    pytester.makeini("[pytest]\ngauntlet_faults = none\ngauntlet_duration = 0.5\ngauntlet_rate = 77\n")
    make(
        pytester,
        "target='fake:a', workload='register'",
        f"{READ_PLAN}"
        "assert [plan[each] for each in ('faults', 'duration', 'rate', 'nodes')] == ['none', 0.5, 77, 2]",
    )
    pytester.runpytest_inprocess(*OPTIONS, "--gauntlet-nodes=2").assert_outcomes(passed=1)
    refused = pytester.runpytest_inprocess(*OPTIONS, "-o", "gauntlet_rate=fast")
    refused.stdout.fnmatch_lines(["gauntlet_rate takes a number, not 'fast'"])


@pytest.mark.integration
@pytest.mark.parametrize(
    ("policy", "passes", "stays"),
    [("all", True, True), ("failed", True, False), ("failed", False, True), ("none", False, False)],
)
@pytest.mark.parametrize("fixture", ["gauntlet_run", "gauntlet_cluster"])
def test_data_stays_as_pytest_keeps_directories(
    pytester: pytest.Pytester,
    fakes: list[Any],
    tmp_path: Path,
    policy: str,
    passes: bool,
    stays: bool,
    fixture: str,
) -> None:
    make(pytester, QUICK, f"assert {fixture} and {passes}")
    pytester.runpytest_inprocess(
        *OPTIONS, "-o", f"tmp_path_retention_policy={policy}", f"--gauntlet-out={tmp_path / 'out'}"
    )
    assert len([*(tmp_path / "out").rglob("m1.log")]) == 1
    assert len([*(tmp_path / "out").rglob("m1.data")]) == stays


def test_the_closest_mark_wins(pytester: pytest.Pytester, fakes: list[Any]) -> None:
    pytester.makepyfile(
        """
        import pytest
        pytestmark = pytest.mark.gauntlet(
            target="fake", workload="register", faults="none", duration=0.5, rate=120, seed=1, nodes=2
        )

        @pytest.mark.gauntlet(seed=2)
        def test_it(gauntlet_run):
            assert gauntlet_run.verdict != "invalid"
            plan = gauntlet_run.directory.read_plan()
            assert (plan["seed"], plan["nodes"]) == (2, 2)
        """
    )
    pytester.runpytest_inprocess(*OPTIONS).assert_outcomes(passed=1)


def test_the_marker_is_registered(pytester: pytest.Pytester) -> None:
    result = pytester.runpytest_inprocess("--markers")
    result.stdout.fnmatch_lines(["@pytest.mark.gauntlet(workload, faults, nodes, duration, ...)*"])


@pytest.mark.integration
def test_sessions_without_a_cluster_load_nothing_else(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import sys

        PLUGIN = {"pytest_plugin", "analysis", "analysis.unread_verdicts", "settings"}
        PLUGIN |= {"settings.option_declaration", "settings.options", "settings.pytest_options"}
        PLUGIN |= {"settings.validators"}

        def loaded():
            ours = {name for name in sys.modules if name.startswith("gauntlet.")} - {"gauntlet.harness"}
            return {name.removeprefix("gauntlet.harness.") for name in ours}

        def test_fails():
            global before
            before = loaded()
            assert False

        def test_after_it():
            assert (before, loaded()) == (PLUGIN, PLUGIN | {"errors", "text", "text.redaction"})
        """
    )
    result = pytester.runpytest_subprocess("-p", "no:cacheprovider")
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.no_fnmatch_line("*gauntlet runs*")


OWN_CLASSES = """
import pytest
from gauntlet.checkers.check import Check
from gauntlet.harness.faults import Fault
from gauntlet.workloads.register import Register

class Mine(Register):
    "Registers."

class Idle(Fault):
    "Does nothing."
    kind, needs, seconds = "network", "network", (0.2, 0.4)
    async def start(self): await super().start()
    async def took_effect(self): return True
    async def heal(self): pass
    def words(self): return "idle"

class Sees(Check):
    "Accepts everything."
    promises = ("seen",)
    def judge(self, run, tally): tally.saw("seen")

@pytest.mark.gauntlet(target="simulated", seed=1, rate=20, clients=3)
@pytest.mark.parametrize("_", [
    pytest.param(1, marks=pytest.mark.gauntlet(workload=Mine, faults=Idle, checks=Sees)),
    pytest.param(2, marks=pytest.mark.gauntlet(workload=[Mine], faults=[Idle, "pause"], checks=[Sees])),
])
def test_it(gauntlet_run, record_property, _):
    record_property("gauntlet_seed", "a property of the user's")
    gauntlet_run.check()
    assert all(f":{name}" in gauntlet_run.command for name in ("Mine", "Idle", "Sees"))
    assert gauntlet_run.directory.read_plan()["duration"] == 6
"""


@pytest.mark.integration
@pytest.mark.parametrize("option", ["--gauntlet-duration=6000ms", "--override-ini=gauntlet_duration=0.1m"])
def test_classes_units_and_properties_of_the_user(pytester, option):
    pytester.makepyfile(OWN_CLASSES)
    result = pytester.runpytest_subprocess(option)
    result.assert_outcomes(passed=2)
    assert result.ret == 0


@pytest.mark.integration
def test_pytest_does_not_compile_porcupine_anew(pytester: pytest.Pytester) -> None:
    """pytest marks it like this where Gauntlet is installed from a wheel."""
    pytester.makeconftest("import pytest; pytest.register_assert_rewrite('porcupine')")
    pytester.makepyfile(
        """
        from importlib.machinery import SourceFileLoader
        import porcupine.search

        def test_it():
            assert type(porcupine.search.__loader__) is SourceFileLoader
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1)
