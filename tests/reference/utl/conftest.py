"""Data directories of released versions of etcd, made once."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from support import free_port
from support.released_etcd import Etcd, built, fill

VERSIONS = ("3.7.4", "3.6.17", "3.5.36")


@pytest.fixture(scope="session")
def releases(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Etcd]:
    """releases(version): made once."""
    made: dict[str, Etcd] = {}

    def release(version: str) -> Etcd:
        if version not in made:
            program = built("etcd", version, "etcd")
            data = tmp_path_factory.mktemp("etcd") / "data"
            etcd = Etcd(version, program.parent, data, f"http://127.0.0.1:{free_port()}")
            with etcd.start(data, "--snapshot-count", "100") as member:
                fill(member)
            made[version] = etcd
        return made[version]

    return release


@pytest.fixture(params=[*VERSIONS, "ours"])
def etcd(request: pytest.FixtureRequest, releases: Callable[[str], Etcd]) -> Etcd:
    """Each release, with the directory that it left; and the node's."""
    return request.getfixturevalue("ours") if request.param == "ours" else releases(request.param)


@pytest.fixture
def newest(releases: Callable[[str], Etcd]) -> Etcd:
    return releases(VERSIONS[0])


@pytest.fixture(scope="session")
def ours(releases: Callable[[str], Etcd], tmp_path_factory: pytest.TempPathFactory) -> Etcd:
    """The programs of the newest release, with a directory that the node left."""
    etcd = replace(releases(VERSIONS[0]), data=tmp_path_factory.mktemp("ours") / "data")
    with etcd.start_ours(etcd.data, "--snapshot-count", "100") as member:
        fill(member)
    return etcd
