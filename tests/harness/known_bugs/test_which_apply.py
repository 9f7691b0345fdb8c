"""Known bugs follow from the program that members run, not from how the target is spelled."""

import sys
from pathlib import Path

import pytest
from gauntlet.harness.known_bugs.matching import affecting, failing
from gauntlet.harness.records import earlier
from gauntlet.harness.settings.spec import TargetSpec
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
    assert {*earlier.etcd_versions(TargetSpec.parse(target), {"m1": "3.7.4"})} == versions


@pytest.mark.parametrize("version", ["3.4.23", "3.7.5", "3.8.0-alpha.0"])
def test_runs_and_conformance_know_the_same_bugs(version):
    bug = failing("txn.refuses_to_delete_what_an_earlier_nested_txn_puts", [version])
    assert bug.reference == "etcd#16380"
    assert bug.shows
    assert bug in affecting([version])


def test_a_newer_etcd_inherits_the_unfixed_bugs():
    assert affecting(["3.8.0-alpha.0"]) == affecting(["3.7.4"])
