"""The search by values depends on nothing but values and times, and finds what they show in saved runs."""

import ast
import tarfile
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.checkers import values
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.timeline.misreported import correct_responses
from gauntlet.checkers.traits import Trait, apply_traits
from gauntlet.checkers.values.search import search
from gauntlet.harness.analysis.load_run_directory import read_run
from gauntlet.harness.records.rundir import RunDirectory

TESTS = Path(__file__).parents[2]
SOURCES = sorted(path for path in Path(values.__file__).parent.glob("*.py") if path.name != "check.py")
FIELDS = {"revision", "create_revision", "mod_revision", "version", "lease", "count", "deleted", "more"}
SAVED = {
    "stale-reads.etcd": "stale read",
    "joined-read-index.etcd": "stale read",
    "write_lost.set": "missing key",
    "txn-cuts-at-2k.etcd": "value that nobody wrote",
    "compares_ignored.txn": "lost update",
    "lease_ends_early.lease": None,
    "lock_without_waiting.lock": None,
    "far-start-ignored.watch": None,
    "watch_skips_a_compaction.watch": None,
}


def unpack(archive, folder):
    with tarfile.open(archive) as file:
        file.extractall(folder)
    return folder


def summary(run):
    searched = search(run)
    found = [
        (one.sentence, [operation.id for operation in one.operations]) for one in searched.contradictions
    ]
    return searched.operations, searched.reads, searched.failed_keys, searched.undecided, found


def without_fields(response):
    """Returns the response with nonsense in every field that the search must not read."""
    if not isinstance(response, tuple) or isinstance(response, c.Refused):
        return response
    if not hasattr(response, "_fields"):
        return tuple(map(without_fields, response))
    fields = response._asdict().items()
    return response._make(object() if name in FIELDS else without_fields(held) for name, held in fields)


@pytest.mark.parametrize("path", SOURCES, ids=lambda path: path.name)
def test_it_imports_nothing_of_the_other_checks(path):
    allowed = ("values", "etcd.calls", "etcd.words", "run")
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, (ast.Import, ast.ImportFrom)):
            for alias in node.names:
                name = f"{getattr(node, 'module', '')}.{alias.name}.".lstrip(".")
                if name.startswith("gauntlet."):
                    assert name.startswith(tuple(f"gauntlet.checkers.{module}." for module in allowed))


@pytest.mark.parametrize(("name", "label"), SAVED.items(), ids=SAVED)
def test_only_the_values_of_a_saved_run_decide(name, label, tmp_path):
    run = read_run(RunDirectory.open(unpack(TESTS / f"mutants/saved/{name}.tar.xz", tmp_path)))
    searched, expected = search(run), summary(run)
    assert not searched.undecided
    assert next((found.label for found in searched.contradictions), None) == label

    history = [replace(operation, response=without_fields(operation.response)) for operation in run.history]
    others = dict.fromkeys(("watches", "headers", "faults", "failures", "known", "traits", "model"), object())
    assert summary(replace(run, history=history, **others)) == expected

    correct_responses(run)
    apply_traits(run, list(Trait))
    assert summary(run) == expected


def test_runs_of_format_1(tmp_path):
    runs = unpack(TESTS / "compat/releases/00ec67c/files/files.tar.xz", tmp_path) / "runs"
    valid, invalid = (search(read_run(RunDirectory.open(runs / name))) for name in ("valid", "invalid"))
    assert valid.reads
    assert (valid.failed_keys, valid.undecided) == (set(), "")
    assert invalid.contradictions[0].label == "stale read"
