"""The pytest plugin: runs of a cluster under faults as fixtures. Only argument passing; see testing.py.

    @pytest.mark.gauntlet(faults="cut,kill", nodes=3, duration=5)
    def test_survives(gauntlet_run):
        gauntlet_run.check()                      # a whole run, done before the test began

    def test_in_my_own_words(gauntlet_cluster):   # a cluster that stands; nothing happens until you say so
        client = connect(gauntlet_cluster.endpoints["m1"])
        gauntlet_cluster.run(faults="network", duration=5).assert_valid()

    def test_my_service(gauntlet_cluster):        # your own clients, recorded, under faults until the end
        with gauntlet_cluster.up(faults="kill") as up:
            exercise(up.endpoints)
        up.result.check()

    def test_one_of_many(gauntlet_shared_run):    # as gauntlet_run, on the cluster of the test before
        gauntlet_shared_run.check()

    @pytest.mark.gauntlet_seeds(100, faults="power")
    def test_no_seed_finds_anything(gauntlet_campaign):    # clusters in simulated time, one a core
        gauntlet_campaign.check()

The mark takes every field of a plan (plan.py). What it says counts, then the command line (--gauntlet-target
and the others of `OPTIONS`), then the ini options of the same names. --gauntlet-override-marks puts the
command line first. The summary names every option of the command line that did not apply to a test.

Every run adds its seed, directory, verdict and repeating command to the test's properties: they go into
JUnit's file, and from the workers of pytest-xdist to the summary. `tmp_path_retention_policy` holds for the
members' data too.

pytest loads this file in every session of everybody who has Gauntlet installed, so nothing else is imported
before there is a mark or a fixture is used. It also keeps to what pytest 6.2 has: no stash, and
hook wrappers of the old style.
"""

from __future__ import annotations

import re
from argparse import ArgumentTypeError
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from gauntlet.harness.hunt.findings import Findings
    from gauntlet.harness.run import RunResult
    from gauntlet.harness.testing import ClusterUnderTest, Settings, SharedCluster


def _duration(text: str) -> float:
    from gauntlet.harness.config import seconds

    try:
        return seconds(text)
    except ValueError as error:
        raise ArgumentTypeError(str(error)) from error


OPTIONS = {
    "target": (
        "TARGET",
        "reference, simulated, [simulated:]etcd:VERSION, etcd:/path/to/etcd or endpoints:HOST:PORT,...",
    ),
    "workload": ("NAME", "what clients do in tests that do not say it; mixed when not given"),
    "faults": ("NAMES", "faults, or groups of them, in tests that do not say it; all when not given"),
    "nodes": ("N", "members of the cluster in tests that do not say it; 3 when not given"),
    "duration": ("TIME", "of the load, such as 90s or 2m, in tests that do not say it; 10s when not given"),
    "rate": ("N", "steps a second at most in tests that do not say it; less suits a small or busy machine"),
    "suite": ("NAME", "of gauntlet.workloads.suites: smoke (2 minutes, the default), standard (20) or long"),
    "seed": ("N", "seed of every run; random by default"),
    "toxiproxy": ("SERVER", "auto, real, embedded or http://HOST:PORT"),
    "prefix": ("PREFIX", "of all keys that are used on an endpoints: cluster; /gauntlet when not given"),
    "write_budget": ("MIB", "that one run may write to an endpoints: cluster; 64 when not given"),
    "known": ("CODES", "of findings that the store is known to have, with commas; they do not count"),
    "bugs_of": ("VERSION", "apply this etcd's known bugs to a store that is not identified as etcd"),
    "out": ("DIR", "keep run directories here, not in the test's tmp_path, with a page that links them"),
}
NUMBERS: dict[str, Callable[[str], Any]] = {
    "nodes": int,
    "duration": _duration,
    "rate": float,
    "seed": int,
    "write_budget": float,
}
SWITCHES = {
    "disposable": "the endpoints: cluster may be changed at will, and its data destroyed",
    "allow_missing_faults": "leave out named faults that cannot be injected",
    "override_marks": "options on the command line take precedence over the mark gauntlet",
}
OF_THE_TARGET = ("disposable", "credentials")  # what a mark grants for its own target, and for no other
COLOURS = {"valid": "green", "invalid": "red", "unknown": "yellow"}

_PROPERTIES = (
    "gauntlet_seed",
    "gauntlet_directory",
    "gauntlet_verdict",
    "gauntlet_command",
    "gauntlet_suppressed",
    "gauntlet_faults_left_out",
)  # of each run
_PASSED, _IGNORED = "gauntlet_passed", "gauntlet_ignored"  # attributes of an item


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("gauntlet", "clusters under faults")
    for name, (metavar, text) in OPTIONS.items():
        option = option_name(name)
        group.addoption(option, metavar=metavar, help=text, type=NUMBERS.get(name, str))
        parser.addini(f"gauntlet_{name}", help=f"default of {option}")
    for name, text in SWITCHES.items():
        group.addoption(option_name(name), action="store_true", default=None, help=text)
        parser.addini(f"gauntlet_{name}", type="bool", help=f"default of {option_name(name)}")


def option_name(name: str) -> str:
    return f"--gauntlet-{name.replace('_', '-')}"


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "gauntlet(workload, faults, nodes, duration, ...): what gauntlet_run and gauntlet_cluster do in this"
        " test; takes rate, clients, keys, timeout, target and seed as well",
    )
    config.addinivalue_line(
        "markers",
        "gauntlet_seeds(count, first, workload, faults, ...): how many seeds gauntlet_campaign tries in"
        " simulated time, from which on, and what each of them does, as in gauntlet simulate",
    )


def pytest_report_header(config: pytest.Config) -> str | None:
    """What will be done to an external cluster. Each run says it too, but pytest captures that."""
    if not _option(config, "target"):
        return None
    from gauntlet.harness.plan import Plan, PlanError

    try:
        plan = Plan().changed(configured(config))
    except PlanError:  # the first test that needs it says so
        return None
    if not plan.confined:
        return f"gauntlet: any data of {plan.target} may be destroyed" if plan.foreign else None
    return (
        f"gauntlet: unless a mark says otherwise, each run on {plan.target} uses only keys below"
        f" {plan.prefix}/, at up to {plan.rate:g} steps a second,"
        f" and writes at most {plan.write_budget:g} MiB"
    )


@pytest.fixture
def gauntlet_run(request: pytest.FixtureRequest, tmp_path: Path) -> Generator[RunResult, None, None]:
    """The judged run that the mark gauntlet describes; `check()` fails the test unless it is valid."""
    from gauntlet.harness.testing import run_once

    result = run_once(_settings(request), _directory(request, tmp_path))
    _note(request.node, result)
    yield result
    _tidy(request, result.directory.members)


@pytest.fixture
def gauntlet_cluster(
    request: pytest.FixtureRequest, tmp_path: Path
) -> Generator[ClusterUnderTest, None, None]:
    """A fresh cluster behind Toxiproxy, stopped after the test."""
    from gauntlet.harness.testing import ClusterUnderTest

    with ClusterUnderTest(_settings(request), _directory(request, tmp_path)) as cluster:
        cluster.on_result = lambda result: _note(request.node, result)
        yield cluster
    _tidy(request, cluster.target.options.directory)


@pytest.fixture(scope="session")
def _gauntlet_shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    from gauntlet.harness.testing import SharedCluster

    with SharedCluster(tmp_path_factory.mktemp("gauntlet-members")) as shared:
        yield shared


@pytest.fixture
def gauntlet_shared_run(
    request: pytest.FixtureRequest, tmp_path: Path, _gauntlet_shared_cluster: SharedCluster
) -> RunResult:
    """Like gauntlet_run, on the cluster that the last such test has left, unless this one needs another. The
    test is skipped where the target does not allow what the mark asks for. After a valid run nothing of the
    members' data is kept."""
    from gauntlet.harness.plan import FaultUnavailable, NotPossible

    settings = _settings(request, keep_data=False)
    try:
        result = _gauntlet_shared_cluster.run(settings, _directory(request, tmp_path))
    except FaultUnavailable:
        raise
    except NotPossible as reason:
        pytest.skip(str(reason))
    _note(request.node, result)
    return result


@pytest.fixture
def gauntlet_campaign(request: pytest.FixtureRequest) -> Findings:
    """What the seeds of the mark gauntlet_seeds came to; `check()` fails the test with what they found, each
    finding made small and with the command that repeats it."""
    from gauntlet.harness.hunt.simulate import campaign
    from gauntlet.harness.plan import SIMULATED
    from gauntlet.harness.testing import plan_values

    mark = request.node.get_closest_marker("gauntlet_seeds")
    if mark is None:
        raise pytest.UsageError(f"{request.node.nodeid} needs the mark gauntlet_seeds(count)")
    vars(request.node)[_IGNORED] = [
        f"{option_name(name)} does not apply to gauntlet_campaign" for name in _command_line(request.config)
    ]

    def seeds(count: int = 100, first: int = 1, **changes: Any) -> Findings:
        return campaign(SIMULATED.changed(plan_values(changes)), range(first, first + count), say=print)

    return seeds(*mark.args, **mark.kwargs)


@pytest.hookimpl(hookwrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, Any, None]:
    """Everything that is wrong with marks is an error of the module that has them."""
    outcome = yield
    if outcome.excinfo:
        return
    report = outcome.get_result()
    seen: list[pytest.Mark] = []
    wrong: list[str] = []
    for item in report.result or () if report.passed else ():
        for mark in item.iter_markers("gauntlet") if isinstance(item, pytest.Item) else ():
            if not any(mark is other for other in seen):  # of parametrized tests, and of a whole module
                seen.append(mark)
                wrong += [f"{item.nodeid}: {problem}" for problem in _wrong_with(mark)]
    if wrong:
        report.outcome, report.longrepr, report.result = "failed", "\n".join(wrong), []


@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any, None]:
    """Reports of failed runs, and of what the harness cannot do, are what they say, without a traceback.

    Innermost, and only while the report is made: debuggers and `xfail(raises=RunFailed)` see what was raised.
    """
    raised = call.excinfo
    if raised is not None:
        from gauntlet.harness.errors import HarnessError, RunFailed

        if isinstance(raised.value, (HarnessError, RunFailed)):
            text = "\n".join(filter(None, (str(raised.value), getattr(raised.value, "detail", ""))))
            short = pytest.fail.Exception(text, pytrace=False).with_traceback(raised.tb)
            call.excinfo = type(raised).from_exc_info((type(short), short, raised.tb))
    outcome = yield
    call.excinfo = raised
    if outcome.excinfo:
        return
    report = outcome.get_result()
    if call.when == "call":
        vars(item)[_PASSED] = report.passed
    if call.when == "teardown" and (ignored := vars(item).get(_IGNORED)):
        vars(report)[_IGNORED] = ignored  # pytest-xdist sends a report's attributes along


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """A line for every run, and the command that repeats it for those that were not valid; and a page that
    links the reports, where they are kept together."""
    reports = [report for found in terminalreporter.stats.values() for report in found]
    _report_ignored(terminalreporter, reports)
    runs = [
        (report.nodeid, run)
        for report in reports
        if getattr(report, "when", "") == "teardown"
        for run in _runs(report)
    ]
    if not runs:
        return
    terminalreporter.section("gauntlet runs")
    for test, run in runs:
        verdict, page = run["verdict"], Path(run["directory"], "report.html")
        terminalreporter.write(f"{verdict.upper():<8}", bold=True, **{COLOURS[verdict]: True})
        where = f": {page}" if page.exists() else ""  # else the retention policy has removed it
        terminalreporter.write(f"{test}, seed {run['seed']}{where}\n")
        for note in (
            run["suppressed"],
            run["faults_left_out"] and f"faults left out: {run['faults_left_out']}",
        ):
            terminalreporter.write(note and f"{'':<8}{note}\n")
        if verdict != "valid":
            terminalreporter.write(f"{'':<8}{run['command']}\n")
    if (out := _out(config)) is not None:
        from gauntlet.harness.records.runs import find_runs
        from gauntlet.harness.report.index import write_index

        terminalreporter.write(f"all of them: {write_index(out, find_runs(out))}\n")


def _report_ignored(terminalreporter: pytest.TerminalReporter, reports: list[Any]) -> None:
    tests: dict[str, list[str]] = {}
    for report in reports:
        for text in getattr(report, _IGNORED, ()):
            tests.setdefault(text, []).append(report.nodeid)
    if tests:
        terminalreporter.section("gauntlet settings that did not apply", yellow=True)
    for text, names in sorted(tests.items()):
        more = f" and {len(names) - 1} more" if len(names) > 1 else ""
        terminalreporter.line(f"{min(names)}{more}: {text}")


def _note(item: pytest.Item, result: RunResult) -> None:
    result.directory.update_plan(test=item.nodeid)
    values = (
        result.directory.read_plan()["seed"],
        str(result.directory.path),
        result.verdict.value,
        result.command,
        result.record.suppressed,
        ", ".join(result.record.left_out),
    )
    item.user_properties += zip(_PROPERTIES, values, strict=True)


def _runs(report: pytest.TestReport) -> Iterator[dict[str, Any]]:
    """What `_note` wrote down, a dictionary for each run. The test's own properties may have any name."""
    for start in range(len(report.user_properties)):
        run = report.user_properties[start : start + len(_PROPERTIES)]
        if tuple(name for name, _ in run) == _PROPERTIES:
            yield {name.removeprefix("gauntlet_"): value for name, value in run}


def _wrong_with(mark: pytest.Mark) -> Iterator[str]:
    from gauntlet.harness.errors import HarnessError

    if mark.args:
        yield "the mark gauntlet takes named arguments only"
    for name, value in mark.kwargs.items():
        try:
            _check(name, value)
        except (HarnessError, ValueError) as error:
            yield str(error)


def _check(name: str, value: Any) -> None:
    """HarnessError or ValueError unless a run can have it."""
    from gauntlet.harness.plan import Plan
    from gauntlet.harness.testing import plan_values

    value = Plan.check_value(name, plan_values({name: value})[name])
    if name == "faults":
        from gauntlet.harness.faults import parse_faults

        parse_faults(value)
    elif name == "target":
        from gauntlet.harness.targets import TargetOptions, create_target

        create_target(value, TargetOptions(Path()))
    elif name == "workload":
        Plan(workload=value).workloads()
    elif name == "checks":
        from gauntlet.checkers.registry import find as find_check

        for each in value:
            find_check(each)


def _settings(request: pytest.FixtureRequest, keep_data: bool = True) -> Settings:
    """keep_data: until we know what became of the test."""
    from gauntlet.harness.testing import Settings

    marked: dict[str, Any] = {}
    for mark in reversed(list(request.node.iter_markers("gauntlet"))):  # the closest one comes last
        marked |= mark.kwargs
    given, vars(request.node)[_IGNORED] = _merged(request.config, marked)
    if _redirected(request.config):
        vars(request.node)[_IGNORED].append("gauntlet_disposable does not carry over to --gauntlet-target")
    return Settings.of({"keep_data": keep_data, **given})


def _merged(config: pytest.Config, marked: dict[str, Any]) -> tuple[dict[str, Any], list[str]]:
    """The values for a test with these marks, and a sentence for each setting that does not apply to it."""
    typed, defaults = _command_line(config), configured(config)
    if not _option(config, "override_marks"):
        given = defaults | marked
        ignored = [
            f"a mark overrides {option_name(name)}; --gauntlet-override-marks reverses that"
            for name, value in typed.items()
            if given[name] != value
        ]
        elsewhere = "target" in defaults and given["target"] != defaults["target"]
        if elsewhere and defaults["disposable"] and "disposable" not in marked:
            given["disposable"] = False
            ignored.append("--gauntlet-disposable does not carry over to the target of a mark")
        return given, ignored
    own_target = marked.get("target", config.getini("gauntlet_target"))
    redirected = typed.get("target", own_target) != own_target
    dropped = [name for name in OF_THE_TARGET if redirected and marked.get(name) and name not in typed]
    kept = {name: value for name, value in marked.items() if name not in dropped}
    return defaults | kept | typed, [
        f"{name} of a mark does not carry over to --gauntlet-target {typed['target']}" for name in dropped
    ]


def _command_line(config: pytest.Config) -> dict[str, Any]:
    given = configured(config)
    return {name: value for name, value in given.items() if config.getoption(f"gauntlet_{name}") is not None}


def _redirected(config: pytest.Config) -> bool:
    """Does only the ini file say disposable, and of another target than that of the command line?"""
    own = config.getini("gauntlet_target")
    inherited = config.getini("gauntlet_disposable") and not config.getoption("gauntlet_disposable")
    return bool(inherited and own and own != _option(config, "target"))


def configured(config: pytest.Config) -> dict[str, Any]:
    """What the command line and the ini options say, by the names of a plan's values."""
    given: dict[str, Any] = {"disposable": bool(_option(config, "disposable")) and not _redirected(config)}
    for name in OPTIONS.keys() - {"suite", "out"}:
        if (value := _option(config, name)) is not None:
            given[name] = value
            with suppress(ValueError, ArgumentTypeError):  # the plan says what is wrong with it
                given[name] = NUMBERS.get(name, str)(value)
    if "known" in given:
        given["known"] = given["known"].replace(",", " ").split()
    if _option(config, "allow_missing_faults"):
        given["allow_missing_faults"] = True
    return given


def _option(config: pytest.Config, name: str) -> Any:
    given = config.getoption(f"gauntlet_{name}")
    return given if given is not None else config.getini(f"gauntlet_{name}") or None


def _directory(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """Where this test's runs go."""
    out = _out(request.config)
    return (
        tmp_path / "gauntlet"
        if out is None
        else out / re.sub(r"[^\w.-]+", "_", request.node.nodeid).strip("_")
    )


def _out(config: pytest.Config) -> Path | None:
    given: str | None = _option(config, "out")
    return None if given is None else Path(config.rootpath, given)


def _tidy(request: pytest.FixtureRequest, members: Path) -> None:
    """The members' data stays where pytest would keep a tmp_path."""
    from gauntlet.harness.targets.data import remove_data

    try:
        policy = request.config.getini("tmp_path_retention_policy")
    except ValueError:  # before 7.3, pytest keeps them all
        return
    if policy == "none" or (policy == "failed" and vars(request.node).get(_PASSED, True)):
        remove_data(members)
