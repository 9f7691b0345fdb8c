"""The pytest plugin that gives every test one tier, and accounts for what was skipped or tried again.

    unit          no mark. It may start no process, unless it has the mark `smoke`.
    integration   processes, clusters and other programs, and whatever takes seconds of CPU
    nightly       whatever takes long, or needs programs that CI does not install

The closest mark counts: a parameter's, the function's, then the module's. Two tiers in one place fail the
collection. `--tier NAME` selects tests, and `--shard 2/5` the second fifth of those. With GAUNTLET_NO_SKIPS=1
a skip fails, unless it is allowed.

PYTEST_DONT_REWRITE: `support` imports this module before pytest does.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.needs import PROGRAMS, need

TIERS = {"smoke": "unit", "integration": "integration", "nightly": "nightly"}  # by mark
ALLOWED_SKIPS = (
    "the native kernel is not installed",  # tox -e native
    "needs pwsh",
    "needs root",  # for network namespaces; hosted runners test as an ordinary user
    "needs public test files",
    "other programs keep the cores",  # a speed cannot be measured
)
# What a unit test may start all the same: these only ask what the machine has.
_PROBES = re.compile(r"^(\S*/)?(uname|file|strace)\b|--version$| describe --always")
_LATER_MODULE = re.compile(
    r"^pytestmark = (.*|\[\n(    .*\n)*?    )pytest\.mark\.(integration|nightly)\b", re.M
)
_TIER = pytest.StashKey[str]()
_started: list[str] = []
_retries: list[str] = []


def count(nightly: int, campaign: int) -> int:
    """How often a nightly test does something: the larger number with GAUNTLET_CAMPAIGN=1."""
    return campaign if os.environ.get("GAUNTLET_CAMPAIGN") else nightly


def retried(why: str) -> None:
    """Says that the running test tries something again. The summary shows each time."""
    _retries.append(why)


def tries(most: int) -> Iterator[int]:
    """Yields 0, 1 and so on, for a test that leaves its loop once chance has shown what it looks for. The
    summary shows each try but the first."""
    for number in range(most):
        if number:
            retried(f"try {number + 1} of {most}")
        yield number


def _notice_processes(patch):
    """Notes in `_started` what starts a process. An audit hook could too, but slows down all other code."""
    start, system = subprocess.Popen.__init__, os.system

    def noted_start(process, args, *others, **options):
        words = args if isinstance(args, list | tuple) else [args]
        if not _PROBES.search(command := " ".join(map(str, words))):
            _started.append(command)
        start(process, args, *others, **options)

    def noted_system(command):
        _started.append(command)
        return system(command)

    patch.setattr(subprocess.Popen, "__init__", noted_start)
    patch.setattr(os, "system", noted_system)


def pytest_addoption(parser):
    choices = sorted(set(TIERS.values()))
    parser.addoption("--tier", action="append", choices=choices, help="run only this tier; repeatable")
    parser.addoption("--shard", type=_shard, metavar="K/N", help="run only the Kth of N equal shares")


def _shard(text):
    found = re.fullmatch(r"(\d+)/(\d+)", text)
    if not (found and 1 <= int(found[1]) <= int(found[2])):
        raise argparse.ArgumentTypeError(f"{text} is not like 2/5")
    return int(found[1]), int(found[2])


def _dealt_to(number, shards, items):
    """Returns the tests of one shard, in their order.

    Each file is dealt out like a deck of cards, so the shards take about equally long although nobody has
    timed the tests. A new test moves none of another file to another shard.
    """
    by_file = defaultdict(list)
    for item in items:
        by_file[item.nodeid.partition("::")[0]].append(item)
    chosen = set()
    for file, tests in by_file.items():
        tests.sort(key=lambda item: zlib.crc32(item.name.encode()))  # or slow parameters could share a shard
        first = zlib.crc32(file.encode())
        chosen.update(item for place, item in enumerate(tests, first) if place % shards == number - 1)
    return [item for item in items if item in chosen]


def pytest_configure(config):
    os.register_at_fork(before=lambda: _started.append("a fork"))
    for line in (
        "smoke: in the tier unit, although it starts processes",
        "integration: in the tier of processes, clusters and other programs",
        "nightly: in the tier of all that takes long",
        "alone: measures time or has fixed ports, so tox runs it with no other test beside it",
        "needs(*programs): skipped without these; see tests/support/needs.py",
    ):
        config.addinivalue_line("markers", line)


def _tier_of(item):
    of_parameters = list(item.callspec.marks) if hasattr(item, "callspec") else []
    own = [mark for mark in item.own_markers if not any(mark is other for other in of_parameters)]
    for marks in (of_parameters, own, *(node.own_markers for node in reversed(item.listchain()[:-1]))):
        tiers = {TIERS[mark.name] for mark in marks if mark.name in TIERS}
        if len(tiers) > 1:
            raise pytest.UsageError(f"{item.nodeid} is in two tiers: {' and '.join(sorted(tiers))}")
        if tiers:
            return tiers.pop()
    return "unit"


def _needs(item):
    return [name for mark in item.iter_markers("needs") for name in mark.args]


def pytest_ignore_collect(collection_path, config):
    """The first tier does not compile and import a module whose own mark puts it in a later tier."""
    if config.getoption("tier") == ["unit"] and collection_path.match("test_*.py"):
        source = collection_path.read_text(encoding="utf-8")
        if _LATER_MODULE.search(source) and "mark.smoke" not in source:
            return True
    return None


def pytest_collection_modifyitems(config, items):
    for item in items:
        item.stash[_TIER] = _tier_of(item)
        for name in {*_needs(item)} - PROGRAMS.keys():
            raise pytest.UsageError(f"{item.nodeid} needs {name}, which tests/support/needs.py does not list")
    selected = list(items)
    if wanted := config.getoption("tier"):
        selected = [item for item in selected if item.stash[_TIER] in wanted]
    if shard := config.getoption("shard"):
        selected = _dealt_to(*shard, selected)
    kept = set(selected)
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = selected


def _starts_no_process(item):
    return item.stash[_TIER] == "unit" and not item.get_closest_marker("smoke")


def _skip_sync(descriptor):
    os.fstat(descriptor)  # raises for a closed file, as a sync does


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Watches that a unit test starts no process. It also syncs no files to the machine's disk, which is slow
    and which none of them can observe."""
    with pytest.MonkeyPatch.context() as patch:
        if _starts_no_process(item):
            _notice_processes(patch)
            for name in ("fsync", "fdatasync"):
                if hasattr(os, name):
                    patch.setattr(os, name, _skip_sync)
        return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    for name in _needs(item):
        need(name)
    _started.clear()


def _reason(report):
    return report.longrepr[2].removeprefix("Skipped: ")


def _refuse_skip(report):
    skipped = report.skipped and not hasattr(report, "wasxfail")
    if (
        skipped
        and os.environ.get("GAUNTLET_NO_SKIPS")
        and not any(each in _reason(report) for each in ALLOWED_SKIPS)
    ):
        report.outcome, report.longrepr = (
            "failed",
            f"skipped, which GAUNTLET_NO_SKIPS forbids: {_reason(report)}",
        )


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    _refuse_skip(report := (yield))
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item, call):
    _refuse_skip(report := (yield))
    report.retries, _retries[:] = list(_retries), []  # pytest-xdist sends a report's attributes along
    if call.when == "call" and report.passed and _started and _starts_no_process(item):
        report.outcome = "failed"
        report.longrepr = f"a unit test has started a process: mark it `integration`\n{_started[0]}"
    return report


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter):
    reports = [report for found in terminalreporter.stats.values() for report in found]
    if retries := [(report.nodeid, why) for report in reports for why in getattr(report, "retries", ())]:
        terminalreporter.section(f"tried again: {len(retries)}", yellow=True)
        for test, why in retries:
            terminalreporter.line(f"{test}: {why}")
    if skipped := terminalreporter.stats.get("skipped"):
        terminalreporter.section(f"skipped: {len(skipped)}", yellow=True)
        for reason, times in Counter(map(_reason, skipped)).most_common():
            files = {Path(each.nodeid.partition("::")[0]).name for each in skipped if _reason(each) == reason}
            terminalreporter.line(f"{times:4} {reason} ({min(files)}{' and others' * (len(files) > 1)})")
