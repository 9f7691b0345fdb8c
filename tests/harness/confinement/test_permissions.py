"""A permission holds only for the target that it was given beside, whatever the entry point and the source.

The tables stop each entry point where it would first connect, so their addresses are never used.
"""

import shlex
from contextlib import closing, nullcontext
from pathlib import Path

import pytest
from gauntlet.api.errors import RpcError
from gauntlet.harness import testing
from gauntlet.harness.bench import run_rounds
from gauntlet.harness.cli import call
from gauntlet.harness.cli.commands import run as run_command
from gauntlet.harness.conformance import (  # noqa: F401  # pytester would unload the cases
    cases,
    clusters,  # pytester would unload the cases
    runner,
)
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt import session, simulate
from gauntlet.harness.plan import PlanError
from gauntlet.harness.targets.external.endpoints_target import EndpointsTarget
from gauntlet.harness.tools import watchdog
from support import ONLY_OUR_PLUGIN
from support.bystander import Bystander, real_etcd

pytest_plugins = ["pytester"]

A, B = "endpoints:a.invalid:1,a.invalid:2", "endpoints:b.invalid:1"
PART_OF_A, A_AND_B = "endpoints:a.invalid:2", f"{A},b.invalid:1"
SWITCHES = ["disposable", "allow_used_prefix"]
# Both follow one rule. CI has the second in the shorter tables.
IN_LONG_TABLES = ["disposable", pytest.param("allow_used_prefix", marks=pytest.mark.nightly)]
OVERRIDE = "--gauntlet-override-marks"
CONFORMANCE = "--pyargs gauntlet.harness.conformance.test_cases::test_case"
OPTIONS = [*ONLY_OUR_PLUGIN, "-p", "no:cacheprovider"]


@pytest.fixture
def arrived(monkeypatch, tmp_path):
    """The targets that entry points were about to use, each with the object that has its permissions."""
    found = []

    def stop(target, permissions):
        found.append((target, permissions))
        raise HarnessError("stopped by the test")

    def stop_plan(plan, *_, **__):
        stop(plan.target, plan)

    async def stop_conformance(self, _needs):
        stop(self.spec, self._terms)

    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GAUNTLET_TARGET", raising=False)
    monkeypatch.delenv("PYTEST_ADDOPTS", raising=False)
    for module, name in (
        (run_command, "execute"),
        (session, "prepare"),
        (simulate, "campaign"),
        (testing, "record"),
        (testing, "prepare"),
        (testing, "standing_target"),
    ):
        monkeypatch.setattr(module, name, stop_plan)
    for module in (runner, watchdog):
        monkeypatch.setattr(module, "scratch", lambda *_: nullcontext(tmp_path))  # which starts a process
    monkeypatch.setattr(clusters.Arena, "_start", stop_conformance)
    monkeypatch.setattr(run_rounds, "Comparison", lambda plan, *_: stop(plan.targets[-1], plan))
    monkeypatch.setattr(EndpointsTarget, "attach", lambda self: stop(self.name, self.options))
    return found


def outcome(arrived, permission):
    target, permissions = arrived[0]
    return target, bool(getattr(permissions, permission))


# The command line.


def write_table(key, permission):
    value = '"login.toml"' if permission == "credentials" else "true"
    Path("login.toml").touch()
    named = f'{key} = "{A}"' if key else ""
    Path("pyproject.toml").write_text(f"[tool.gauntlet]\n{named}\n{permission.replace('_', '-')} = {value}\n")


@pytest.mark.parametrize(
    ("command", "permission"),
    [
        *((command, name) for command in ("run", "up") for name in (*SWITCHES, "credentials")),
        ("cleanup", "credentials"),
    ],
)
@pytest.mark.parametrize(
    ("key", "typed", "expected"),
    [
        ("store", "", (A, True)),
        ("store", PART_OF_A, (PART_OF_A, True)),
        ("store", A_AND_B, (A_AND_B, False)),
        ("store", B, (B, False)),
        ("target", B, (B, False)),
        ("", B, (B, True)),
    ],
)
def test_a_permission_of_the_project(arrived, capsys, command, permission, key, typed, expected):
    write_table(key, permission)
    call([command, f"--target={typed}"] if typed else [command])
    assert outcome(arrived, permission) == expected
    assert ("does not carry over" in capsys.readouterr().err) is not expected[1]


@pytest.mark.parametrize("permission", SWITCHES)
@pytest.mark.parametrize("command", ["run", "up", "hunt", "conformance", "bench"])
@pytest.mark.parametrize("typed", [False, True])
def test_another_target_needs_a_typed_permission(arrived, command, permission, typed):
    write_table("store", permission)
    option = [f"--{permission.replace('_', '-')}"] if typed else []
    call([command, "--target", B, *option])
    assert outcome(arrived, permission) == (B, typed)


@pytest.mark.parametrize("permission", SWITCHES)
@pytest.mark.parametrize(
    ("options", "holds"),
    [(f"--against {B}", False), (f"--target {A} --against {B}", True), ("--against reference", True)],
)
def test_a_permission_beside_against(arrived, permission, options, holds):
    Path("pyproject.toml").write_text(f'[tool.gauntlet]\nstore = "{A}"\n')
    call(["conformance", *options.split(), f"--{permission.replace('_', '-')}"])
    assert outcome(arrived, permission) == (A, holds)


@pytest.mark.parametrize("command", ["simulate", f"simulate --target {B}"])
def test_simulate_takes_no_external_cluster(arrived, command):
    write_table("store", "disposable")
    assert call(command.split()) == 3
    assert not arrived


# pytest. In the tables, INI, OPTION and MARK stand for the permission as each of these places spells it.


def run_pytest(pytester, monkeypatch, permission, places, fixture="gauntlet_run"):
    def spelled(place):
        text = places.get(place, "").replace("INI", f"gauntlet_{permission}=true")
        text = text.replace("OPTION", f"--gauntlet-{permission.replace('_', '-')}")
        return text.replace("MARK", f"{permission}={'login.toml' if permission == 'credentials' else True!r}")

    if "file" in places:
        pytester.makefile(".args", extra="\n".join(spelled("file").split()))
    pytester.makeini(f"[pytest]\n{spelled('ini')}\naddopts = {spelled('addopts')}")
    if "store" in places:
        pytester.makepyprojecttoml(f'[tool.gauntlet]\nstore = "{places["store"]}"')
        places = {**places, "args": f"-c tox.ini {places.get('args', '')}"}
    pytester.makepyfile(
        test_it=f"""
        import pytest
        pytestmark = pytest.mark.gauntlet({spelled("module")})

        @pytest.mark.gauntlet_seeds(1, target={B!r})
        @pytest.mark.gauntlet({spelled("mark")})
        def test_it({fixture}):
            pass
        """
    )
    for variable in places.keys() & {"GAUNTLET_TARGET", "PYTEST_ADDOPTS"}:
        monkeypatch.setenv(variable, spelled(variable))
    return pytester.runpytest_inprocess(*OPTIONS, *shlex.split(spelled("args"))).stdout.str()


INI_FOR_A = f"gauntlet_target = {A}\nINI"
TO_A, TO_B = f"--gauntlet-target {A}", f"--gauntlet-target={B}"
MARK_FOR_A, MARKED_B = f"target={A!r}, MARK", f"target={B!r}"
OF_THE_SESSION = [
    ({"ini": INI_FOR_A, "args": TO_B}, False),
    ({"ini": "INI", "store": A, "args": TO_B}, False),
    ({"ini": "INI", "addopts": TO_A, "args": TO_B}, False),
    ({"addopts": f"{TO_A} OPTION", "args": TO_B}, False),
    ({"ini": f"gauntlet_target = {A}", "addopts": "OPTION", "args": TO_B}, False),
    ({"PYTEST_ADDOPTS": f"{TO_A} OPTION", "args": TO_B}, False),
    ({"ini": INI_FOR_A, "args": f"{TO_B} OPTION"}, True),
    ({"ini": "INI", "store": B}, True),
    ({"ini": "INI", "args": TO_B}, True),
    ({"ini": INI_FOR_A, "PYTEST_ADDOPTS": "OPTION", "args": TO_B}, True),
]
OF_TESTS = [
    ({"ini": INI_FOR_A, "args": f"-o gauntlet_target={B}"}, False),
    ({"ini": INI_FOR_A, "args": f"-o gauntlet_target={B} -o INI"}, True),
    ({"addopts": f"-o gauntlet_target={A} -o INI", "args": f"-o gauntlet_target={B}"}, False),
    ({"addopts": f"-o gauntlet_target={A} OPTION", "args": f"-o gauntlet_target={B}"}, False),
    ({"addopts": f"-o gauntlet_target={B} -o INI", "ini": f"gauntlet_target = {A}"}, True),
    ({"file": f"{TO_A} OPTION", "addopts": "@extra.args", "args": TO_B}, False),
    ({"file": f"{TO_A} OPTION", "args": f"@extra.args {TO_B}"}, False),
    ({"file": f"{TO_B} OPTION", "args": "@extra.args"}, True),
    ({"ini": INI_FOR_A, "mark": MARKED_B}, False),
    ({"ini": INI_FOR_A, "mark": MARKED_B, "args": OVERRIDE}, False),
    ({"ini": "INI", "mark": MARKED_B, "args": TO_A}, False),
    ({"store": A, "mark": MARKED_B, "args": "OPTION"}, False),
    ({"store": A, "mark": MARKED_B, "args": f"OPTION {OVERRIDE}"}, False),
    ({"mark": MARKED_B, "args": f"{TO_A} OPTION"}, False),
    ({"mark": MARKED_B, "args": "OPTION"}, True),
    ({"mark": MARK_FOR_A, "args": f"{OVERRIDE} {TO_B} OPTION"}, True),
]
OF_MARKS = [
    ({"module": MARK_FOR_A, "mark": MARKED_B}, False),
    ({"mark": MARK_FOR_A, "args": f"{OVERRIDE} {TO_B}"}, False),
    ({"store": A, "mark": "MARK", "args": f"{OVERRIDE} {TO_B}"}, False),
    ({"module": MARK_FOR_A, "mark": f"{MARKED_B}, MARK"}, True),
    ({"module": MARKED_B, "mark": "MARK"}, True),
    ({"module": "MARK", "mark": MARKED_B}, True),
    ({"mark": "MARK", "args": TO_B}, True),
]
OF_CONFORMANCE = [
    ({"ini": INI_FOR_A, "GAUNTLET_TARGET": B}, False),
    ({"ini": INI_FOR_A, "store": B}, False),
    ({"ini": "INI", "store": A, "GAUNTLET_TARGET": B}, False),
    ({"addopts": "OPTION", "store": A, "GAUNTLET_TARGET": B}, False),
    ({"ini": f"gauntlet_target = {A}", "store": B, "args": "OPTION"}, False),
    ({"ini": INI_FOR_A, "GAUNTLET_TARGET": B, "args": "OPTION"}, True),
    ({"ini": "INI", "GAUNTLET_TARGET": B}, True),
]


@pytest.mark.parametrize("permission", IN_LONG_TABLES)
@pytest.mark.parametrize(("places", "holds"), [*OF_THE_SESSION, *OF_TESTS, *OF_MARKS])
def test_a_test_on_b(arrived, pytester, monkeypatch, permission, places, holds):
    if "-o INI" in places.get("addopts", "") and pytest.version_tuple < (9,):
        pytest.skip("pytest reads -o in addopts since version 9")
    printed = run_pytest(pytester, monkeypatch, permission, places)
    assert outcome(arrived, permission) == (B, holds)
    assert (f"does not carry over to another target, {B}" in printed) is not holds


@pytest.mark.parametrize(("places", "holds"), OF_MARKS)
def test_credentials_of_a_mark(arrived, pytester, monkeypatch, places, holds):
    test_a_test_on_b(arrived, pytester, monkeypatch, "credentials", places, holds)


@pytest.mark.parametrize("fixture", ["gauntlet_cluster", "gauntlet_shared_run", "gauntlet_campaign"])
@pytest.mark.parametrize("permission", SWITCHES)
def test_the_other_fixtures(arrived, pytester, monkeypatch, permission, fixture):
    places = {"ini": INI_FOR_A, "module": MARK_FOR_A, "mark": MARKED_B}
    run_pytest(pytester, monkeypatch, permission, places, fixture)
    assert outcome(arrived, permission) == (B, False)


@pytest.mark.integration
@pytest.mark.parametrize("permission", IN_LONG_TABLES)
@pytest.mark.parametrize(("places", "holds"), [*OF_THE_SESSION, *OF_CONFORMANCE])
def test_conformance_cases_on_b(arrived, pytester, monkeypatch, permission, places, holds):
    places = {
        **places,
        "args": f"{places.get('args', '')} -c tox.ini {CONFORMANCE}[kv.put_of_an_empty_value]",
    }
    printed = run_pytest(pytester, monkeypatch, permission, places)
    assert outcome(arrived, permission) == (B, holds)
    assert ("does not carry over" in printed) is not holds
    [announcement] = [line for line in printed.splitlines() if line.startswith("gauntlet: ")]
    assert B in announcement
    assert ("may be destroyed" in announcement) is (holds and permission == "disposable")


def test_changes_of_one_run(tmp_path):
    granted = {"disposable": True, "allow_used_prefix": True, "credentials": "login.toml"}
    settings = testing.Settings.of({"target": A, **granted})
    assert not any(getattr(settings.changed({"target": B}), name) for name in granted)
    assert settings.changed({"target": B, "disposable": True}).disposable
    assert settings.changed({"seed": 2}).disposable
    cluster = testing.ClusterUnderTest(testing.Settings.of({"target": "simulated"}), tmp_path)
    with closing(cluster._runner), pytest.raises(PlanError, match="target cannot change"):
        cluster.run(target=B)


# Real servers.


@pytest.mark.integration
def test_only_the_disposable_cluster_is_compacted(pytester, tmp_path, monkeypatch):
    def conformance(cluster):
        monkeypatch.setenv("GAUNTLET_TARGET", cluster.target)
        case = f"{CONFORMANCE}[kv.compact_keeps_current_values]"
        result = pytester.runpytest_inprocess(*OPTIONS, "-s", "-c", "tox.ini", *case.split())
        assert result.ret == pytest.ExitCode.OK
        return result.stdout.str(), result.stderr.str()

    with Bystander(real_etcd(), tmp_path / "a") as scratch, Bystander(real_etcd(), tmp_path / "b") as shared:
        pytester.makeini(f"[pytest]\ngauntlet_target = {scratch.target}\ngauntlet_disposable = true")
        assert "may be destroyed" not in "".join(conformance(shared))
        shared.assert_unharmed()
        scratch.assert_unharmed()

        for printed in conformance(scratch):
            assert f"any data of {scratch.target} may be destroyed" in printed
        with pytest.raises(RpcError, match="compacted"):
            scratch.call("KV/Range", key=b"a", revision=2)
        shared.assert_unharmed()
