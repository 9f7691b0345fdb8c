"""Every option, at every entry point, from every source: its value arrives, or the user is told.

Each entry point is stopped where its cluster would start, so no address is ever used.
"""

import json
import re
import shlex
from contextlib import nullcontext
from dataclasses import asdict
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import click
import pytest
from gauntlet.harness.bench import run_rounds
from gauntlet.harness.cli import call, settings
from gauntlet.harness.conformance import cases, conftest, runner  # noqa: F401  # pytester would unload the cases
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.hunt import session, simulate
from gauntlet.harness.hunt.draw import with_seed
from gauntlet.harness.known_bugs.table import SPOILING
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.external_limits import chosen_prefix
from gauntlet.harness.settings.option_declaration import Scope
from gauntlet.harness.settings.options import OPTIONS, names_in
from gauntlet.harness.settings.pytest_options import PLAN_OPTIONS
from gauntlet.harness.targets import TargetSpecError, target_from_options
from gauntlet.harness.targets.external.endpoints_target import EndpointsTarget
from gauntlet.harness.targets.local.cluster import LocalCluster
from gauntlet.harness.tools import watchdog
from gauntlet.simulation.etcd.target import SimulatedEtcd
from gauntlet.simulation.target import SimulatedTarget
from support import ONLY_OUR_PLUGIN

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.integration

EXTERNAL, OTHER = "endpoints:a.invalid:1", "endpoints:b.invalid:1"
# Values that differ from the defaults. Those of one group go together, on the store that it names.
GROUPS = {
    "node": (
        "reference",
        {
            "mutant": "stale-reads",
            "nodes": 5,
            "serve_timeout": 90.0,
            "flags": ("--max-txn-ops=200", "--pre-vote=false"),
            "env": ("TZ=UTC",),
            "auth": True,
            "workload": "kv",
            "faults": "kill,pause",
            "duration": 30.0,
            "rate": 11.0,
            "clients": 7,
            "keys": 3,
            "timeout": 2.5,
            "max_outage": 7.0,
            "seed": 77,
            "checks": ("watch",),
            "strict": True,
            "avoid": (next(iter(SPOILING)),),
            "keep_data": True,
            "only": "f1",
            "until": 4.0,
            "calls": "KV/Put",
            "shared": True,
            "allow_missing_faults": True,
            "left_out": "pause",
            "known": ("missing-error",),
            "bugs_of": "3.6.1",
            "fault_scale": 2.0,
            "unattended": True,
            "profile": "kubernetes",
            "require": ("linearizability",),
        },
    ),
    "processes": (
        "reference",
        {"tls": True, "failpoints": True, "toxiproxy": "embedded", "phases": "plan.toml"},
    ),
    "etcd": (
        "simulated:etcd:3.7.4",
        {"lock_delays": "20%", "interleaving": 2, "coverage": True, "epoch": 5.0},
    ),
    "episodes": ("reference", {"target": "etcd:3.7.4", "episodes": ("kill",)}),
    "external": (
        EXTERNAL,
        {"prefix": "/team", "write_budget": 50.0, "allow_used_prefix": True, "credentials": "login.toml"},
    ),
    "disposable": (EXTERNAL, {"disposable": True}),
    "shell": (EXTERNAL, {"shell": "ssh {host} sh", "allow_quorum_loss": True}),
    "command": (
        "reference",
        {
            "copies": 2,
            "ready": "output:up",
            "ready_timeout": 9.0,
            "recovery": 8.0,
            "writer": "true",
            "verify": "true",
            "locks": ("/lock=/data",),
            "digests": True,
            "port": 23999,
        },
    ),
}
COMMANDS = {
    "run": [],
    "up": [],
    "cleanup": [],
    "simulate": [],
    "hunt": ["--first", "20"],  # a seed that keeps --strict, and draws none of the values above
    "conformance": ["--area", "kv", "--case", "kv.put_of_an_empty_value"],
    "bench": ["--rounds", "1"],
}
# What a command needs beside an option, which would otherwise have no effect.
COMPANIONS = {
    **{(command, "avoid"): ["--strict"] for command in ("run", "up", "simulate")},
    **{("up", name): ["--workload", "kv"] for name in ("clients", "keys")},
}
FIXTURES = [
    "gauntlet_run",
    "gauntlet_cluster",
    "gauntlet_shared_run",
    "gauntlet_campaign",
    "conformance_bench",
]
PYTEST_SOURCES = ["project", "ini", "command line", "variable", "mark"]


@pytest.fixture
def seen(monkeypatch, tmp_path):
    """`values`: what the cluster and the run got. `notes`: what a command prints beside its verdict."""
    seen = SimpleNamespace(values={}, notes=[])
    provided, of_the_run = {}, {}

    def spy(module, name, note):
        original = getattr(module, name)

        def spying(*arguments, **named):
            note(*arguments, **named)
            return original(*arguments, **named)

        monkeypatch.setattr(module, name, spying)

    def stop(target=None):
        seen.values = provided | of_the_run
        for name in names_in(Scope.STARTUP, Scope.PERMISSION) if target else ():
            seen.values[name] = getattr(target.options, name, provided[name])
        if click.get_current_context(silent=True):
            seen.notes = settings.notes()
        raise TargetSpecError("stopped by the test")

    async def start(target):
        stop(target)

    async def affordable(_target, terms):
        return terms.write_budget, ""

    def note_suite(*_, seed, profile, **__):
        of_the_run.update(seed=seed, profile=profile.api)

    spy(target_from_options, "target_options", lambda options, *_: provided.update(asdict(options)))
    spy(runner, "run_suite", note_suite)
    spy(conftest, "Bench", lambda *given: note_suite(seed=given[3], profile=given[5]))
    spy(
        run_rounds,
        "Comparison",
        lambda plan, *_: of_the_run.update(keys=plan.keys[0], workload=plan.loads[0]),
    )
    for kind in (LocalCluster, EndpointsTarget, SimulatedTarget, SimulatedEtcd):
        monkeypatch.setattr(kind, "start", start)
    monkeypatch.setattr(EndpointsTarget, "attach", stop)
    monkeypatch.setattr(session, "settable", lambda *_: stop())
    monkeypatch.setattr(
        simulate, "campaign", lambda plan, *_, **__: stop(prepare(with_seed(plan, 1), Path()).target)
    )
    # These take time, start processes or connect.
    monkeypatch.setattr(run_rounds, "affordable", affordable)
    monkeypatch.setattr(run_rounds, "Generators", lambda *_: nullcontext())
    for name in ("busy_share", "fdatasync_ms", "commit"):
        monkeypatch.setattr(run_rounds, name, lambda *_: 0)
    for module in (runner, watchdog):
        monkeypatch.setattr(module, "scratch", lambda *_: nullcontext(tmp_path / "scratch"))
    for variable in ("GAUNTLET_TARGET", "PYTEST_ADDOPTS"):
        monkeypatch.delenv(variable, raising=False)
    return seen


@pytest.fixture(autouse=True)
def _files(pytester):
    Path("login.toml").touch()
    Path("plan.toml").write_text('[[phase]]\n[[phase.fault]]\nname = "pause"\n')


def write_project(store, values):
    lines = [f"{OPTIONS[name].key} = {json.dumps(value)}" for name, value in values.items()]
    Path("pyproject.toml").write_text("\n".join(["[tool.gauntlet]", f'store = "{store}"', *lines]))


def has_arrived(seen, name, value):
    if name not in seen.values:
        return False
    found = seen.values[name]
    if isinstance(found, dict):
        found = [f"{variable}={text}" for variable, text in found.items()]
    if isinstance(value, tuple):  # workloads and hunts add flags
        return set(value) <= set(found)
    if name == "prefix":
        return chosen_prefix(found) == value
    if name in ("target", "phases", "credentials"):  # with `simulated:` or a folder in front
        return found.endswith(value)
    if name == "left_out":  # with what this machine cannot do
        return value in found.split(",")
    return found == value


def is_named(name, text):
    spellings = {name, OPTIONS[name].key, OPTIONS[name].key.replace("-", "_")}
    return any(re.search(rf"(?:[ ']|^|--|gauntlet[-_]){spelling}(?![\w-])", text) for spelling in spellings)


def judge(seen, name, value, printed):
    """Returns `arrived`, `told` or `refused`, and fails if the value was lost or a note is untrue."""
    subjects = re.findall(r"ignored (.*?): ", printed) + re.findall(r"Unknown config option:(.*)", printed)
    told = any(is_named(name, subject) for subject in subjects)
    if has_arrived(seen, name, value):
        # The fixtures keep the data by themselves until a test has ended.
        assert not told or name == "keep_data", f"{name} has arrived, but:\n{printed}"
        return "arrived"
    if told:
        return "told"
    assert not seen.values, f"{name} was lost: it is {seen.values.get(name)!r}\n{printed}"
    assert_refused([name], printed)
    return "refused"


def assert_refused(names, printed):
    wrong_store = re.search(
        "cannot be simulated|cleanup is for|simulated (target|has no|cluster)|confined", printed
    )
    assert wrong_store or any(is_named(name, printed) for name in names), printed


def call_command(seen, capsys, command, *arguments):
    seen.values, seen.notes = {}, []
    assert call([command, *COMMANDS[command], *arguments]) != 0
    return "\n".join([capsys.readouterr().err, *seen.notes])


def call_pytest(pytester, monkeypatch, fixture, source, store, values, *arguments):
    write_project(store, values if source == "project" else {})
    words = [word for name, value in values.items() for word in OPTIONS[name].arguments(value)]
    typed = [re.sub("^--", "--gauntlet-", word) for word in words]
    ini = ["[pytest]"]
    for name, value in values.items() if source == "ini" else ():
        text = "\n    ".join(value) if isinstance(value, tuple) else value
        ini.append(f"gauntlet_{OPTIONS[name].key.replace('-', '_')} = {text}")
    Path("pytest.ini").write_text("\n".join(ini))
    if source == "variable":
        monkeypatch.setenv("PYTEST_ADDOPTS", shlex.join(typed))
    marked = dict(values) if source == "mark" else {}
    if "copies" in marked:
        marked["application"] = ["true"]
    mark = "gauntlet_seeds" if fixture == "gauntlet_campaign" else "gauntlet"
    pytester.makepyfile(
        test_it=f"""
        import pytest
        from gauntlet.harness.conformance.case import REGISTRY
        from gauntlet.harness.conformance.conftest import conformance_bench

        @pytest.mark.{mark}(**{marked!r})
        def test_it({fixture}):
            {fixture}.run(*REGISTRY.select(globs=["kv.put_of_an_empty_value"]))
        """
    )
    quiet = [*ONLY_OUR_PLUGIN, "-p", "no:cacheprovider", "-Wdefault"]
    result = pytester.runpytest_inprocess(*quiet, *(typed if source == "command line" else ()), *arguments)
    return result.stdout.str() + result.stderr.str()


def test_every_option_has_a_value_here():
    values = {name: value for _, group in GROUPS.values() for name, value in group.items()}
    assert values.keys() == {name for name, option in OPTIONS.items() if option.usage}
    assert not [name for name, value in values.items() if value == OPTIONS[name].default]


@pytest.mark.parametrize("group", GROUPS)
@pytest.mark.parametrize("source", ["project", "command line"])
@pytest.mark.parametrize("command", COMMANDS)
def test_a_command(seen, capsys, command, source, group):
    store, values = GROUPS[group]
    wrapped = ["--", "true"] if group == "command" and command in ("run", "hunt") else []
    for name, value in values.items():
        write_project(store, {name: value} if source == "project" else {})
        typed = OPTIONS[name].arguments(value) if source == "command line" else []
        if (command, name) == ("bench", "workload") and typed:  # its workloads are loads
            value = typed[1] = "range"
        typed += COMPANIONS.get((command, name), [])
        outcome = judge(seen, name, value, call_command(seen, capsys, command, *typed, *wrapped))
        if command == "run" or (
            OPTIONS[name].scope is Scope.LIMIT and command in ("hunt", "conformance", "bench")
        ):
            assert outcome == "arrived", name


def fixtures_and_sources():
    """CI has one of each where several share their code: the fixtures of runs, and pytest's arguments."""
    for fixture, source in product(FIXTURES, PYTEST_SOURCES):
        if (fixture, source) == ("conformance_bench", "mark"):  # the cases have no marks
            continue
        repeats = source == "variable" or (
            fixture in ("gauntlet_cluster", "gauntlet_shared_run") and source != "mark"
        )
        yield pytest.param(
            fixture, source, marks=[pytest.mark.nightly] if repeats and fixture != "gauntlet_run" else []
        )


@pytest.mark.parametrize("group", GROUPS)
@pytest.mark.parametrize(("fixture", "source"), list(fixtures_and_sources()))
def test_a_fixture(seen, pytester, monkeypatch, fixture, source, group):
    store, values = GROUPS[group]
    printed = call_pytest(pytester, monkeypatch, fixture, source, store, values)
    if not seen.values:  # one value has made it refuse the whole group
        assert fixture != "gauntlet_run" or not values.keys() <= PLAN_OPTIONS.keys()
        assert_refused(values, printed)
        return
    for name, value in values.items():
        outcome = judge(seen, name, value, printed)
        is_read = source == "mark" or (source != "project" and name in PLAN_OPTIONS)
        if fixture == "gauntlet_run" and is_read:
            assert outcome == "arrived", name
        if OPTIONS[name].scope is Scope.LIMIT and fixture != "gauntlet_campaign":
            assert outcome == "arrived", name


@pytest.mark.parametrize("entry_point", [*COMMANDS, *FIXTURES])
def test_the_target_variable(seen, pytester, monkeypatch, capsys, entry_point):
    monkeypatch.setenv("GAUNTLET_TARGET", OTHER)
    store = EXTERNAL if entry_point == "cleanup" else "reference"
    if entry_point in COMMANDS:
        write_project(store, {})
        printed = call_command(seen, capsys, entry_point)
    else:
        printed = call_pytest(pytester, monkeypatch, entry_point, "project", store, {})
    assert (seen.values["target"] == OTHER) is (entry_point == "conformance_bench")
    assert ("ignored GAUNTLET_TARGET" in printed) is not (entry_point == "conformance_bench")


PERMISSIONS = {
    name: (GROUPS["external"][1] | GROUPS["disposable"][1] | GROUPS["shell"][1])[name]
    for name in names_in(Scope.PERMISSION)
}


def assert_withheld(seen, printed):
    assert seen.values["target"] == OTHER
    for name, value in PERMISSIONS.items():
        assert judge(seen, name, value, printed) == "told"


@pytest.mark.parametrize("command", ["run", "cleanup", "hunt", "conformance", "bench"])
def test_no_permission_reaches_another_target_of_a_command(seen, capsys, command):
    write_project(EXTERNAL, PERMISSIONS)
    assert_withheld(seen, call_command(seen, capsys, command, "--target", OTHER))


@pytest.mark.parametrize(
    ("fixture", "source"),
    [
        row
        for row in fixtures_and_sources()
        if row.values[0] != "gauntlet_campaign" and row.values[1] != "command line"
    ],
)
def test_no_permission_reaches_another_target_of_a_fixture(seen, pytester, monkeypatch, fixture, source):
    """A campaign reads no permission, and the command line is where the other target is named."""
    other = ("--gauntlet-target", OTHER, "--gauntlet-override-marks")
    values = {"target": EXTERNAL, **PERMISSIONS}
    assert_withheld(seen, call_pytest(pytester, monkeypatch, fixture, source, EXTERNAL, values, *other))


@pytest.mark.parametrize("group", GROUPS)
def test_the_repeat_command_gives_the_same_values(seen, group):
    store, values = GROUPS[group]
    plan = Plan(**{"target": store, **values}, application=("true",) if group == "command" else ())
    call(shlex.split(plan.command())[1:])
    assert [name for name, value in values.items() if not has_arrived(seen, name, value)] in (
        [],
        ["keep_data"],
    )
