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

settings/pytest_layers.py has the settings and their order.

A verdict that is not valid gives a warning if the test never reads it (unseen.py), or if a rerun replaces it.

Every run adds its seed, directory, verdict and repeating command to the test's properties: they go into
JUnit's file, and from the workers of pytest-xdist to the summary. `tmp_path_retention_policy` holds for the
members' data too.

pytest loads this file in every session of everybody who has Gauntlet installed, so next to nothing is
imported before there is a mark or a fixture is used. It also keeps to what pytest 6.2 has: no stash, and
hook wrappers of the old style.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from gauntlet.harness.runner.unseen import Ledger, watch
from gauntlet.harness.settings.pytest_options import add_options, may_name_a_store, setting

if TYPE_CHECKING:
    from gauntlet.harness.hunt.findings import Findings
    from gauntlet.harness.run import RunResult
    from gauntlet.harness.testing import ClusterUnderTest, Settings, SharedCluster


COLOURS = {"valid": "green", "invalid": "red", "unknown": "yellow"}

_PROPERTIES = (
    "gauntlet_seed",
    "gauntlet_directory",
    "gauntlet_verdict",
    "gauntlet_command",
    "gauntlet_suppressed",
    "gauntlet_faults_left_out",
    "gauntlet_target",
    "gauntlet_warning",
)  # of each run
_PASSED, _IGNORED = "gauntlet_passed", "gauntlet_ignored"  # attributes of an item
_FAILED, _LEDGER, _REPLACED = "gauntlet_failed", "gauntlet_ledger", "gauntlet_replaced"
_CAMPAIGN = "gauntlet_campaign_result"
_KEEPS_DATA = "gauntlet_keeps_data"


class UnseenVerdictWarning(UserWarning):
    """A test has passed although a verdict was not valid."""


def pytest_addoption(parser: pytest.Parser) -> None:
    add_options(parser)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "gauntlet(workload, faults, nodes, duration, ...): what gauntlet_run and gauntlet_cluster do in this"
        " test; takes every option of gauntlet run",
    )
    config.addinivalue_line(
        "markers",
        "gauntlet_seeds(count, first, workload, faults, ...): how many seeds gauntlet_campaign tries in"
        " simulated time, from which on, and what each of them does, as in gauntlet simulate",
    )


def pytest_report_header(config: pytest.Config) -> list[str]:
    """What will be done to an external cluster. Each run says it too, but pytest captures that."""
    conformance = [path for path in config.args if "gauntlet.harness.conformance" in path.replace("/", ".")]
    only_conformance = conformance and conformance == config.args
    lines = []
    if conformance:
        lines += _announcement(config, of_conformance=True)
    if not only_conformance and (setting(config, "target") or may_name_a_store(config)):
        lines += _announcement(config, of_conformance=False)
    return list(dict.fromkeys(lines))


def _announcement(config: pytest.Config, of_conformance: bool) -> list[str]:
    from gauntlet.harness.errors import HarnessError
    from gauntlet.harness.plan import Plan
    from gauntlet.harness.settings.option import Scope
    from gauntlet.harness.settings.pytest_layers import for_conformance, for_test

    try:
        resolved = for_conformance(config) if of_conformance else for_test(config)
        plan = Plan().changed(resolved.values).redacted()
    except HarnessError:  # the first test that needs it says so
        return []
    if plan.spec.features.managed:
        return []
    if plan.disposable:
        use = f"any data of {plan.target} may be destroyed"
    else:
        use = (
            f"unless a mark says otherwise, each run on {plan.target} uses only keys below {plan.prefix}/,"
            f" at up to {plan.rate:g} steps a second, and writes at most {plan.write_budget:g} MiB"
        )
    return [f"gauntlet: {use}", *(f"  {note}" for note in resolved.notes(Scope.LIMIT))]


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
    from gauntlet.harness.errors import counted
    from gauntlet.harness.hunt.simulate import campaign
    from gauntlet.harness.plan import SIMULATED
    from gauntlet.harness.settings.project import simulated_store
    from gauntlet.harness.settings.pytest_layers import for_campaign
    from gauntlet.harness.testing import plan_values

    mark = request.node.get_closest_marker("gauntlet_seeds")
    if mark is None:
        raise pytest.UsageError(f"{request.node.nodeid} needs the mark gauntlet_seeds(count)")

    def seeds(count: int = 100, first: int = 1, **changes: Any) -> Findings:
        resolved = for_campaign(request.node, changes)
        values = resolved.values
        if "target" not in changes:
            values["target"] = simulated_store(resolved.target)
        plan = SIMULATED.changed(plan_values(values))
        resolved.note_unused(plan)
        _note_ignored(request.node, resolved.notes())
        return campaign(plan, range(first, first + count), say=print)

    found = seeds(*mark.args, **mark.kwargs)
    seeds_run = counted(found.runs, "seed")
    verdict = "invalid" if found.counting else "unknown" if found.failed or found.proves_little else "valid"
    vars(request.node)[_CAMPAIGN] = [
        verdict,
        f"{seeds_run} on {found.tested or 'a target that failed'}",
    ]
    if verdict != "valid":
        watch(found, f"{verdict.upper()} in {seeds_run}")
    return found


def _ledger(owner: object) -> Ledger:
    """Of an item's attempt; or of the session, for the fixtures of wider scope that have just ended."""
    ledger: Ledger = vars(owner).setdefault(_LEDGER, Ledger())
    return ledger


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, Any, None]:
    """Any of the tests that share a fixture may read its results."""
    ledger = _ledger(request.node) if request.scope == "function" else Ledger()
    with ledger.open():
        yield
    if ledger.entries and request.scope != "function":
        request.addfinalizer(lambda: _ledger(request.session).entries.extend(ledger.entries))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, None]:
    """For runs that the test makes without a fixture."""
    with _ledger(item).open():
        yield


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """After the fixtures, which may check the result too. A rerun uses the same item again."""
    entries = [entry for each in (item, item.session) for entry in vars(each).pop(_LEDGER, Ledger()).entries]
    replaced = vars(item).setdefault(_REPLACED, [])
    problems = [f"{entry.summary}: the test never read this verdict" for entry in entries if not entry.seen]
    problems += [f"{summary}: a rerun replaced this verdict, but it is not flakiness" for summary in replaced]
    failed = vars(item).pop(_FAILED, False)
    replaced += [entry.summary for entry in entries if failed or not entry.seen]
    if failed or not problems:
        return
    from gauntlet.harness.settings.project import fails_unseen
    from gauntlet.harness.settings.pytest_layers import project_table

    if setting(item.config, "fail_unseen") or fails_unseen(project_table(item.config)):
        pytest.fail("\n".join(problems), pytrace=False)
    for problem in problems:
        item.warn(UnseenVerdictWarning(problem))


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
    if call.when != "teardown":
        vars(item)[_FAILED] = report.failed
    for name in vars(item).keys() & {_IGNORED, _CAMPAIGN} if call.when == "teardown" else ():
        vars(report)[name] = vars(item)[name]  # pytest-xdist sends a report's attributes along


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """A line for every run, and the command that repeats it for those that were not valid; and a page that
    links the reports, where they are kept together."""
    reports = [report for found in terminalreporter.stats.values() for report in found]
    _report_ignored(terminalreporter, reports)
    runs = {  # the report of a rerun has those of the earlier attempts again
        (report.nodeid, *run.values()): (report.nodeid, run)
        for report in reports
        if getattr(report, "when", "") == "teardown"
        for run in _runs(report)
    }
    campaigns = [
        (report.nodeid, *vars(report)[_CAMPAIGN]) for report in reports if hasattr(report, _CAMPAIGN)
    ]
    if runs or campaigns:
        terminalreporter.section("gauntlet runs")
    for test, verdict, what in campaigns:
        terminalreporter.write(f"{verdict.upper():<8}", bold=True, **{COLOURS[verdict]: True})
        terminalreporter.write(f"{test}, {what}\n")
    for test, run in runs.values():
        verdict, page = run["verdict"], Path(run["directory"], "report.html")
        terminalreporter.write(f"{verdict.upper():<8}", bold=True, **{COLOURS[verdict]: True})
        where = f": {page}" if page.exists() else ""  # else the retention policy has removed it
        terminalreporter.write(f"{test}, seed {run['seed']}{where}\n")
        for note in (
            f"target: {run['target']}",
            run["warning"] and f"warning: {run['warning']}",
            run["suppressed"],
            run["faults_left_out"] and f"faults left out: {run['faults_left_out']}",
        ):
            terminalreporter.write(note and f"{'':<8}{note}\n")
        if verdict != "valid":
            terminalreporter.write(f"{'':<8}{run['command']}\n")
    if runs and (out := _out(config)) is not None:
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
    from gauntlet.harness.records.schema import members_of

    result.directory.update_plan(test=item.nodeid)
    _note_ignored(item, result.directory.read_plan().get("unmet_needs", []))
    guard = members_of(result.directory).guard
    values = (
        result.directory.read_plan()["seed"],
        str(result.directory.path),
        result.verdict.value,
        result.command,
        result.record.suppressed,
        ", ".join(result.record.left_out),
        result.tested,
        "; ".join(filter(None, [guard.warning if guard else "", *result.record.caveats])),
    )
    if not_undone := result.record.not_undone:  # whether or not the test reads the verdict
        item.addfinalizer(lambda: pytest.fail("; ".join(not_undone), pytrace=False))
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
        from gauntlet.harness.provision.cluster import provide

        provide(Plan(target=value))
    elif name == "workload":
        Plan(workload=value).workloads()
    elif name == "checks":
        from gauntlet.checkers.registry import find as find_check

        for each in value:
            find_check(each)


def _settings(request: pytest.FixtureRequest, keep_data: bool = True) -> Settings:
    """Returns the test's settings. With `keep_data`, members' data stays until its outcome is known."""
    from gauntlet.harness.settings.pytest_layers import for_test
    from gauntlet.harness.testing import Settings

    resolved = for_test(request.config, request.node)
    vars(request.node)[_KEEPS_DATA] = resolved.values.get("keep_data", False)
    try:
        settings = Settings.of({"keep_data": keep_data, **resolved.values})
        resolved.note_unused(settings.plan)
    finally:
        _note_ignored(request.node, resolved.notes())
    return settings


def _note_ignored(item: pytest.Item, sentences: list[str]) -> None:
    """Adds to what the summary says of this test, which may have several fixtures and attempts."""
    vars(item)[_IGNORED] = list(dict.fromkeys([*vars(item).get(_IGNORED, ()), *sentences]))


def _directory(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """Where this test's runs go."""
    out = _out(request.config)
    return (
        tmp_path / "gauntlet"
        if out is None
        else out / re.sub(r"[^\w.-]+", "_", request.node.nodeid).strip("_")
    )


def _out(config: pytest.Config) -> Path | None:
    given: str | None = setting(config, "out")
    return None if given is None else Path(config.rootpath, given)


def _tidy(request: pytest.FixtureRequest, members: Path) -> None:
    """The members' data stays where pytest would keep a tmp_path, or where the test asks for it."""
    from gauntlet.harness.targets.data import remove_data

    if vars(request.node).get(_KEEPS_DATA):
        return
    try:
        policy = request.config.getini("tmp_path_retention_policy")
    except ValueError:  # before 7.3, pytest keeps them all
        return
    if policy == "none" or (policy == "failed" and vars(request.node).get(_PASSED, True)):
        remove_data(members)


def profile_workload(config: pytest.Config) -> str:
    """The only workload that the store's profile has; empty if it has all. The suites ask for it."""
    from gauntlet.harness.settings.profile import read_profile
    from gauntlet.harness.settings.pytest_layers import for_test

    return read_profile(for_test(config).values.get("profile", "")).workload
