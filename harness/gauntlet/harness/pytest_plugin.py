"""The pytest plugin: its fixtures and hooks. See testing.py for the runs, and the folder plugin for the rest.

    @pytest.mark.gauntlet(faults="cut,kill", nodes=3, duration=5)
    def test_survives(gauntlet_run):
        gauntlet_run.check()                      # a whole run, done before the test began

    def test_in_my_own_words(gauntlet_cluster):   # your own steps and faults, checked at the end
        with gauntlet_cluster.scenario() as cluster, cluster.fault("kill", "follower"):
            cluster.client().put("k", "1")

settings/pytest_layers.py has the settings and their order, and plugin/strictness.py says when a test
fails although its own code has passed.

pytest loads this file in every session of everybody who has Gauntlet installed, so next to nothing is
imported before there is a mark or a fixture is used. It also keeps to what pytest 7.4 has, such as hook
wrappers of the old style.
"""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Generator, Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from gauntlet.harness.analysis.unread_verdicts import Ledger, watch
from gauntlet.harness.analysis.unread_verdicts import SilentPassWarning as SilentPassWarning
from gauntlet.harness.analysis.unread_verdicts import UnseenVerdictWarning as UnseenVerdictWarning
from gauntlet.harness.settings.pytest_options import add_options, expected_verdicts, may_name_a_store, setting

if TYPE_CHECKING:
    from gauntlet.harness.hunt.findings import Findings
    from gauntlet.harness.plugin.module_cluster import ModuleCluster
    from gauntlet.harness.plugin.per_test_state import Attempt
    from gauntlet.harness.plugin.summary import Listed
    from gauntlet.harness.run import RunResult
    from gauntlet.harness.testing import ClusterUnderTest, Settings, SharedCluster


_MODULE_FIXTURE = "gauntlet_module_cluster"
_FIXTURES = {"gauntlet_run", "gauntlet_shared_run", "gauntlet_cluster", "gauntlet_campaign", _MODULE_FIXTURE}

# Attributes of an item, of a module or of the session.
_PASSED, _FAILED, _XFAILED = "gauntlet_passed", "gauntlet_failed", "gauntlet_xfailed"
_LEDGER, _SHARED_LEDGERS, _REPLACED = "gauntlet_ledger", "gauntlet_shared_ledgers", "gauntlet_replaced"
_ATTEMPT, _MODULE, _UNUSED = "gauntlet_attempt", "gauntlet_module", "gauntlet_unused"
# Attributes that the report of a teardown gets too. pytest-xdist sends them along.
_IGNORED, _CAMPAIGN, _LISTED = "gauntlet_ignored", "gauntlet_campaign_result", "gauntlet_listed"


def pytest_addoption(parser: pytest.Parser) -> None:
    add_options(parser)


class _PlainImport:
    """Imports `porcupine` from its ordinary bytecode.

    pytest takes every package of a plugin's distribution for a plugin, and would compile this one anew to
    rewrite its assertions. A fresh CI job would wait for that in each process.
    """

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path) if name.partition(".")[0] == "porcupine" else None


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    finder = _PlainImport()
    sys.meta_path.insert(0, finder)

    def remove() -> None:
        if finder in sys.meta_path:
            sys.meta_path.remove(finder)

    early_config.add_cleanup(remove)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "gauntlet(workload, faults, nodes, duration, ...): describes the cluster and the runs of this "
        'test; "Settings" in the manual lists the arguments',
    )
    config.addinivalue_line(
        "markers",
        "gauntlet_seeds(count, first, workload, faults, ...): makes gauntlet_campaign run `count` "
        "seeds in simulated time, starting at `first`; the other arguments are those of the mark "
        "gauntlet",
    )
    config.addinivalue_line(
        "markers",
        'gauntlet_expect(verdict, ...): the test must get one of the listed verdicts, "invalid" or '
        '"unknown"; list "valid" too if it may also get neither',
    )


def pytest_sessionstart(session: pytest.Session) -> None:
    session.config.pluginmanager.register(_AfterTheTest(session.config))


def pytest_report_header(config: pytest.Config) -> list[str]:
    """Returns lines for pytest's header that say what the tests will do to an external cluster.

    Each run prints this too, but pytest captures that output.
    """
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
    from gauntlet.harness.settings.option_declaration import Scope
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


# Fixtures.


@pytest.fixture
def gauntlet_run(request: pytest.FixtureRequest, tmp_path: Path) -> Generator[RunResult]:
    """The result of the run that the mark `gauntlet` describes. The run is over when the test begins, and
    `check()` fails the test unless it was valid."""
    from gauntlet.harness.testing import run_once

    attempt = _attempt(request.node)
    parent = attempt.parent(tmp_path)
    result = run_once(_settings(request), parent)
    attempt.note(result)
    yield result
    _tidy(request, attempt.resolved.values, result.directory.members)


@pytest.fixture
def gauntlet_cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Generator[ClusterUnderTest]:
    """A new cluster behind Toxiproxy, for `scenario()`, `run()` and `up()`. It is stopped after the test."""
    from gauntlet.harness.testing import ClusterUnderTest

    attempt = _attempt(request.node)
    parent = attempt.parent(tmp_path)
    cluster = ClusterUnderTest(_settings(request), parent)
    attempt.use(cluster)
    with cluster:
        yield cluster
    _tidy(request, attempt.resolved.values, cluster.target.options.directory)


@pytest.fixture(scope="module")
def gauntlet_module_cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Generator[ClusterUnderTest]:
    """Like `gauntlet_cluster`, but the tests and fixtures of a module share the cluster and its data. The
    module's mark describes the cluster, and a test's mark may change the load and the checks."""
    module = _module_cluster(request.node)
    with module.running(tmp_path_factory) as cluster:
        yield cluster
    _tidy(request, module.resolved.values, cluster.target.options.directory)


@pytest.fixture(scope="session")
def _gauntlet_shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    from gauntlet.harness.testing import SharedCluster

    with SharedCluster(tmp_path_factory.mktemp("gauntlet-members")) as shared:
        yield shared


@pytest.fixture
def gauntlet_shared_run(
    request: pytest.FixtureRequest, tmp_path: Path, _gauntlet_shared_cluster: SharedCluster
) -> RunResult:
    """Like `gauntlet_run`, but it reuses the previous test's cluster where it can. The test is skipped if the
    target does not support what the mark asks for. The members' data is not kept after a valid run."""
    from gauntlet.harness.plan import FaultUnavailable, NotPossible

    attempt = _attempt(request.node)
    parent = attempt.parent(tmp_path)
    settings = _settings(request, keep_data=False)
    try:
        result = _gauntlet_shared_cluster.run(settings, parent)
    except FaultUnavailable:
        raise
    except NotPossible as reason:
        pytest.skip(str(reason))
    attempt.note(result)
    return result


@pytest.fixture
def gauntlet_campaign(request: pytest.FixtureRequest) -> Findings:
    """The findings of many simulated runs, one for each seed of the mark `gauntlet_seeds`. `check()` fails
    the test if there are any, and shows each one shrunk, with the command that repeats it."""
    from gauntlet.harness.errors import counted
    from gauntlet.harness.hunt.findings import campaign_series
    from gauntlet.harness.hunt.simulate import campaign
    from gauntlet.harness.hunt.summary import verdict_clauses
    from gauntlet.harness.plan import SIMULATED
    from gauntlet.harness.settings.project import simulated_store
    from gauntlet.harness.settings.pytest_layers import OF_THE_RUNS_MARK, for_campaign
    from gauntlet.harness.settings.resolve import Resolved
    from gauntlet.harness.testing import plan_values
    from gauntlet.harness.text.target_names import for_people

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
        if any(own.name == "gauntlet" for own in request.node.own_markers):
            unread = [(given, why) for given, why in resolved.passed_over if given.place == OF_THE_RUNS_MARK]
            vars(request.node).setdefault(_UNUSED, []).extend(Resolved(passed_over=unread).notes())
        return campaign(plan, range(first, first + count), say=print)

    found = seeds(*mark.args, **mark.kwargs)
    seeds_run = counted(found.runs, "seed")
    verdict = campaign_series(found).verdict.value
    extent = f"{seeds_run} on {for_people(found.tested) or 'a target that failed'}"
    vars(request.node)[_CAMPAIGN] = [verdict, "; ".join([extent, *verdict_clauses(found)])]
    if verdict != "valid":
        watch(found, f"{verdict.upper()} in {seeds_run}", verdict)
    return found


def _attempt(item: pytest.Item) -> Attempt:
    from gauntlet.harness.plugin.per_test_state import Attempt

    if _ATTEMPT not in vars(item):
        vars(item)[_ATTEMPT] = Attempt(item)
    attempt: Attempt = vars(item)[_ATTEMPT]
    return attempt


def _settings(request: pytest.FixtureRequest, keep_data: bool = True) -> Settings:
    return _attempt(request.node).settings(keep_data)


def _module_cluster(module: pytest.Collector) -> ModuleCluster:
    from gauntlet.harness.plugin.module_cluster import ModuleCluster

    if _MODULE not in vars(module):
        vars(module)[_MODULE] = ModuleCluster(module)
    shared: ModuleCluster = vars(module)[_MODULE]
    return shared


def _tidy(request: pytest.FixtureRequest, settings: dict[str, Any], members: Path) -> None:
    """Deletes the members' data, unless `keep_data` is set or pytest's retention policy would keep a
    tmp_path.
    """
    from gauntlet.harness.targets.machine.data_files import remove_data

    if settings.get("keep_data"):
        return
    policy = request.config.getini("tmp_path_retention_policy")
    if policy == "none" or (policy == "failed" and vars(request.node).get(_PASSED, True)):
        remove_data(members)


# The life of a test.


@pytest.hookimpl(hookwrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, Any]:
    """Reports invalid Gauntlet marks as a collection error of the module that has them."""
    outcome = yield
    if outcome.excinfo:
        return
    report = outcome.get_result()
    seen: list[pytest.Mark] = []
    wrong: list[str] = []
    for item in report.result or () if report.passed else ():
        for mark in item.iter_markers() if isinstance(item, pytest.Item) else ():
            # Parametrized tests and the tests of a module share a mark.
            if mark.name in ("gauntlet", "gauntlet_expect") and not any(mark is other for other in seen):
                from gauntlet.harness.plugin.mark_validation import mistakes

                seen.append(mark)
                wrong += [f"{item.nodeid}: {mistake}" for mistake in mistakes(mark)]
    if wrong:
        report.outcome, report.longrepr, report.result = "failed", "\n".join(wrong), []


def pytest_collection_finish(session: pytest.Session) -> None:
    if any(_FIXTURES.intersection(getattr(item, "fixturenames", ())) for item in session.items):
        _treat_sigterm_as_ctrl_c(session.config)


def _treat_sigterm_as_ctrl_c(config: pytest.Config) -> None:
    """Makes SIGTERM act like Ctrl-C, so that a cancelled CI job stops its clusters and keeps the results of
    the tests that have finished.
    """
    if (
        threading.current_thread() is threading.main_thread()
        and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    ):
        from gauntlet.harness.tools.interrupt import answer, interrupted

        answer(interrupted, [signal.SIGTERM])
        config.add_cleanup(_restore_sigterm)


def _restore_sigterm() -> None:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, Any]:
    outcome = yield
    attempt: Attempt | None = vars(item).get(_ATTEMPT)
    if outcome.excinfo and attempt is not None:
        attempt.interrupt()
        if not attempt.has_report:  # without one, pytest's own teardown of tmp_path raises a KeyError
            item.ihook.pytest_runtest_makereport(
                item=item, call=pytest.CallInfo.from_call(lambda: None, "setup")
            )


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Hands the module's shared cluster to a test that uses it.

    This hook runs after the marks that skip a test, and before the test's fixtures.
    """
    module = item.getparent(pytest.Module)
    if module is not None and _MODULE_FIXTURE in getattr(item, "fixturenames", ()):
        shared = _module_cluster(module)
        vars(item)[_ATTEMPT] = shared.next_attempt(item)
        shared.hand_over()


def _ledger(owner: object) -> Ledger:
    """Returns the ledger in which a pytest item or the session collects verdicts that are not valid.

    An item's ledger has the verdicts of its current attempt. The session's has those of the fixtures of wider
    scope that have just ended.
    """
    ledger: Ledger = vars(owner).setdefault(_LEDGER, Ledger())
    return ledger


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, Any]:
    """Collects the verdicts of the runs that a fixture makes while it is set up.

    A fixture of wider scope gets a ledger of its own, since any of the tests that share it may read its
    results.
    """
    ledger = _ledger(request.node) if request.scope == "function" else Ledger()
    with ledger.open():
        yield
    if request.fixturename in _FIXTURES and hasattr(request, "param"):
        sentence = (
            f"ignored the parameter of {request.fixturename}, which takes none:"
            " use pytest.param(..., marks=pytest.mark.gauntlet(...))"
        )
        vars(request.node).setdefault(_UNUSED, []).append(sentence)
    if ledger.entries and request.scope != "function":
        shared = vars(request.session).setdefault(_SHARED_LEDGERS, {})
        shared[request.fixturename] = ledger

        def hand_over() -> None:
            shared.pop(request.fixturename, None)
            _ledger(request.session).entries.extend(ledger.entries)

        request.addfinalizer(hand_over)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any]:
    """Collects the verdicts of the runs that the test makes itself, without a fixture."""
    with _ledger(item).open():
        yield


class _AfterTheTest:
    """A second plugin object, for the hooks that need pytest's configuration or whose names this module
    already uses for hook wrappers.
    """

    def __init__(self, config: pytest.Config) -> None:
        self._config = config

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_call(self, item: pytest.Item) -> None:
        """Fails a test whose own code has passed, or warns, if something went wrong that it did not expect.

        Examples are a run whose verdict is not valid, a crashed member, and a setting that had no effect. The
        mark `gauntlet_expect` declares the expected verdicts.
        """
        attempt: Attempt | None = vars(item).get(_ATTEMPT)
        shared = vars(item.session).get(_SHARED_LEDGERS, {})
        ledgers = [
            _ledger(item),
            *(shared[name] for name in shared if name in getattr(item, "fixturenames", ())),
        ]
        entries = [entry for ledger in ledgers for entry in ledger.entries]
        unused = _unused(item, attempt)
        crash = attempt.look_for_crash() if attempt else ""
        results = attempt.results if attempt else []
        missed = [clause for result in results for clause in result.record.never_injected]
        gaps = [result.record.unjudged_gap for result in results if result.record.unjudged_gap]
        if entries or unused or missed or gaps or crash or expected_verdicts(item):
            from gauntlet.harness.plugin import strictness

            _note_ignored(item, unused)
            strictness.after_call(item, entries, crash, [*unused, *missed], gaps)

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, Any]:
        """Records the final report of a test phase. This is the outermost wrapper, so it sees the changes by
        `xfail`.
        """
        outcome = yield
        if not outcome.excinfo:
            _take_report(item, call, outcome.get_result())

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Installs the SIGTERM handler once a report shows that the tests use clusters.

        The controller of pytest-xdist collects no tests, so it can learn this only here.
        """
        if hasattr(report, _LISTED) or hasattr(report, _CAMPAIGN):
            _treat_sigterm_as_ctrl_c(self._config)


def _unused(item: pytest.Item, attempt: Attempt | None) -> list[str]:
    """Returns a message for each Gauntlet mark, setting or fixture parameter of the test that had no
    effect.
    """
    unused = [*vars(item).pop(_UNUSED, ()), *(attempt.note_unapplied() if attempt else ())]
    if _MODULE_FIXTURE in getattr(item, "fixturenames", ()):
        unused += vars(item.getparent(pytest.Module)).get(_UNUSED, ())
    marks = {mark.name: mark for mark in item.own_markers}
    if "gauntlet" in marks and marks["gauntlet"].kwargs and attempt is None and _CAMPAIGN not in vars(item):
        names = ", ".join(marks["gauntlet"].kwargs)
        unused.append(f"ignored {names} of the mark gauntlet: the test uses no fixture that reads it")
    if "gauntlet_seeds" in marks and _CAMPAIGN not in vars(item):
        unused.append("ignored the mark gauntlet_seeds: the test does not use gauntlet_campaign")
    return unused


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """Fails the test, or warns, for verdicts other than valid that it has not declared or never read.

    This hook runs after the fixtures' teardown, which may check a result too. A rerun uses the same item
    again.
    """
    entries = [entry for each in (item, item.session) for entry in vars(each).pop(_LEDGER, Ledger()).entries]
    replaced = vars(item).setdefault(_REPLACED, [])
    has_failed, is_xfailed = vars(item).pop(_FAILED, False), vars(item).pop(_XFAILED, False)
    if entries or replaced:
        from gauntlet.harness.plugin import strictness

        strictness.after_teardown(item, entries, replaced, has_failed, is_xfailed)


@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any]:
    """Makes pytest report a failed run or a harness error by its message alone, without a traceback.

    This is the innermost wrapper, and it replaces the exception only while the report is made, so debuggers
    and `xfail(raises=RunFailed)` see the original.
    """
    attempt: Attempt | None = vars(item).get(_ATTEMPT)
    raised = call.excinfo
    if raised is not None and (text := _in_words(raised.value, attempt)):
        short = pytest.fail.Exception(text, pytrace=False).with_traceback(raised.tb)
        call.excinfo = type(raised).from_exc_info((type(short), short, raised.tb))
    if attempt is not None and call.when == "teardown":
        attempt.add_properties()
    yield
    call.excinfo = raised


def _in_words(error: BaseException, attempt: Attempt | None) -> str:
    """Returns the message to show in place of the error's traceback, or "" if the traceback should be
    shown.
    """
    from gauntlet.harness.errors import HarnessError, RunFailed, ScenarioError

    if isinstance(error, RunFailed) and error.why and attempt is not None:
        return error.why
    if isinstance(error, (HarnessError, RunFailed)) and not isinstance(error, ScenarioError):
        return "\n".join(filter(None, (str(error), getattr(error, "detail", ""))))
    return ""


def _take_report(item: pytest.Item, call: pytest.CallInfo[None], report: pytest.TestReport) -> None:
    if call.when == "call":
        vars(item)[_PASSED] = report.passed
    if call.when != "teardown":
        vars(item)[_FAILED], vars(item)[_XFAILED] = report.failed, hasattr(report, "wasxfail")
    attempt: Attempt | None = vars(item).get(_ATTEMPT)
    if attempt is not None:
        attempt.take_report(report, call.excinfo.value if call.excinfo else None)
        if report.failed and _MODULE_FIXTURE in getattr(item, "fixturenames", ()):
            vars(item.getparent(pytest.Module))[_PASSED] = False
        if call.when == "teardown":
            _note_ignored(item, attempt.notes)
            vars(item)[_LISTED] = [*vars(item).get(_LISTED, ()), attempt.finish()]
            del vars(item)[_ATTEMPT]
    for name in vars(item).keys() & {_IGNORED, _CAMPAIGN, _LISTED} if call.when == "teardown" else ():
        vars(report)[name] = vars(item)[name]


def _note_ignored(item: pytest.Item, sentences: list[str]) -> None:
    """Adds messages about ignored settings to the test's part of the terminal summary.

    Duplicates are dropped, since a test may have several fixtures and attempts.
    """
    vars(item)[_IGNORED] = list(dict.fromkeys([*vars(item).get(_IGNORED, ()), *sentences]))


def _attempts_in(reports: list[pytest.TestReport]) -> list[tuple[str, Listed]]:
    """Returns (test name, entry for the terminal summary) for each execution of a test, without duplicates.

    A test that is rerun has several. The report of a teardown also has the test's earlier executions, because
    older releases of pytest-rerunfailures drop that report when they rerun the test.
    """
    attempts: list[tuple[str, Listed]] = []
    for report in reports:
        for listed in getattr(report, _LISTED, ()):
            if (report.nodeid, listed) not in attempts:
                attempts.append((report.nodeid, listed))
    return attempts


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> Iterator[None]:
    """Prints a line for every run, and writes an index page of the reports if they share an output folder."""
    reports = [report for found in terminalreporter.stats.values() for report in found]
    attempts = _attempts_in(reports)
    campaigns = [
        (report.nodeid, *vars(report)[_CAMPAIGN]) for report in reports if hasattr(report, _CAMPAIGN)
    ]
    tests_by_note: dict[str, list[str]] = {}
    for report in reports:
        for note in getattr(report, _IGNORED, ()):
            tests_by_note.setdefault(note, []).append(report.nodeid)
    if attempts or campaigns or tests_by_note:
        from gauntlet.harness.plugin import summary

        summary.write_settings(terminalreporter, tests_by_note)
        summary.write_runs(terminalreporter, attempts, campaigns)
        if attempts and (index := summary.write_index_of(config)):
            terminalreporter.line(f"all of them: {index}")
    yield


def profile_workload(config: pytest.Config) -> str:
    """Returns the only workload that the store's profile supports, or "" if it supports all. The ready-made
    test suites use this.
    """
    from gauntlet.harness.settings.pytest_layers import for_test
    from gauntlet.harness.settings.store_profile import read_profile

    return read_profile(for_test(config).values.get("profile", "")).workload


def is_external(config: pytest.Config) -> bool:
    """Returns whether the tests' target is a cluster that Gauntlet does not start. The ready-made test suites
    use this.
    """
    from gauntlet.harness.plan import DEFAULT
    from gauntlet.harness.settings.pytest_layers import for_test
    from gauntlet.harness.settings.target_spec import TargetSpec

    return not TargetSpec.parse(for_test(config).values.get("target", DEFAULT.target)).features.managed
