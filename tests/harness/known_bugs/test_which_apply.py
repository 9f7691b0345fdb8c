"""Known bugs follow from the program that members run, not from how the target is spelled."""

import sys
from pathlib import Path

import pytest
from gauntlet.harness.known_bugs.matching import affecting, failing
from gauntlet.harness.known_bugs.table import BY_REFERENCE, GRAVE
from gauntlet.harness.records import earlier_releases
from gauntlet.harness.settings.target_spec import TargetSpec, Version
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.tools.find import etcd_version
from support.needs import need


def versions_of(spec):
    target = create_target(spec, TargetOptions(Path()))
    target.prepare()
    return target.etcd_versions


@pytest.mark.integration
def test_a_version_in_a_path_means_nothing(tmp_path, monkeypatch):
    etcd = need("any etcd")
    (folder := tmp_path / "ci-3.5.0").mkdir()
    (folder / "etcd").symlink_to(etcd)
    monkeypatch.chdir(folder)
    assert versions_of(f"etcd:{folder}/etcd") == versions_of("etcd:./etcd") == [etcd_version(etcd)]


@pytest.mark.integration
def test_other_stores_have_none_of_etcds_bugs(tmp_path):
    store = tmp_path / "my-store"
    store.write_text(f'#!/bin/sh\nexec {sys.executable} -m gauntlet.reference.server.main "$@"\n')
    store.chmod(0o755)
    for spec in ("reference", "etcd:reference,reference,reference", f"etcd:{store}"):
        assert versions_of(spec) == []


@pytest.mark.parametrize(
    ("target", "versions"),
    [
        ("etcd:/opt/ci-3.5.0/etcd", {"3.7.4"}),
        ("proxy:grpc@3.5.0:etcd:3.7.4", {"3.7.4"}),
        ("etcd:reference,3.6.17", {"3.6.17"}),
        ("etcd:reference,reference,reference", set()),
        ("proxy:grpc@/bin/etcd:reference", set()),
        ("simulated", set()),
    ],
)
def test_runs_of_earlier_releases(target, versions):
    assert {*earlier_releases.etcd_versions(TargetSpec.parse(target), {"m1": "3.7.4"})} == versions


@pytest.mark.parametrize("version", ["3.4.23", "3.7.5", "3.8.0-alpha.0"])
def test_runs_and_conformance_know_the_same_bugs(version):
    bug = failing("txn.refuses_to_delete_what_an_earlier_nested_txn_puts", [version])
    assert bug.reference == "etcd#16380"
    assert bug.shows
    assert bug in affecting([version])


def test_a_newer_etcd_inherits_the_unfixed_bugs():
    assert affecting(["3.8.0-alpha.0"]) == affecting(["3.7.4"])


@pytest.mark.parametrize(
    ("reference", "version", "fixed_in"),
    [
        ("etcd#18667", "3.7.0-alpha.0", "3.7.0"),
        ("etcd#18667", "3.7.0-beta.0", "3.7.0"),
        ("etcd#18667", "3.7.0-rc.0", None),
        ("etcd#18667", "3.7.0", None),
        ("etcd#20221", "3.6.0-rc.5", "3.6.2"),
        ("etcd#20221", "3.6.2-vendor.1", None),
        ("etcd#20221", "v3.7.0-alpha.0", "3.7.0"),
        ("etcd#13554", "3.6.0-alpha.0", None),
        ("etcd#22209", "3.7.0-beta.0", ""),
        ("update of a removed member", "3.5.30", "3.5.31"),
        ("update of a removed member", "3.5.31", None),
        ("etcd#20693", "3.4.38", None),
        ("etcd#11408", "3.4.23", "3.5.0"),
        ("ignored read timeout", "3.7.4", "3.7.5"),
        ("ignored read timeout", "3.6.18", None),
        ("etcd#22386", "3.5.35", "3.5.36"),
        ("etcd#22386", "3.5.36", None),
    ],
)
def test_which_release_fixes_a_bug(reference, version, fixed_in):
    assert BY_REFERENCE[reference].fixed_in(version) == fixed_in


def test_the_spans_of_every_bug_are_in_order():
    for bug in (*BY_REFERENCE.values(), *GRAVE):
        spans = [span.partition("-") for span in bug.versions.split()]
        bounds = [Version.parse(bound) for first, _, fixed in spans for bound in (first, fixed) if bound]
        assert bounds == sorted(bounds), bug.reference
        assert all(fixed for _, _, fixed in (spans if bug.counts else spans[:-1])), bug.reference
