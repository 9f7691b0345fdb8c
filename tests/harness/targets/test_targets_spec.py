"""From words to targets: what is refused, and how."""

from __future__ import annotations

from pathlib import Path

import pytest
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets import (
    NETWORK,
    PEER_NETWORK,
    PROCESS,
    PROGRAMS,
    TargetError,
    TargetOptions,
    TargetSpecError,
    create_target,
)
from gauntlet.harness.targets.base import COMMANDS, PACKETS
from gauntlet.harness.targets.local import member_programs
from gauntlet.harness.tools.find import Program


@pytest.fixture
def anywhere(tmp_path: Path) -> TargetOptions:
    return TargetOptions(directory=tmp_path, nodes=5)


def test_capabilities(anywhere: TargetOptions) -> None:
    for spec in ("reference", "etcd:3.7.1", "etcd:/bin/etcd"):
        target = create_target(spec, anywhere)
        assert target.capabilities >= {NETWORK, PEER_NETWORK, PROCESS}  # and disks, where there is strace
        assert target.member_names == ["m1", "m2", "m3", "m4", "m5"]
    target = create_target("endpoints:10.0.0.1:2379,10.0.0.2:2379", anywhere)
    assert target.capabilities - {PACKETS} == {NETWORK, COMMANDS}  # and packets, where sockets take filters
    assert target.member_names == ["m1", "m2"]


@pytest.mark.parametrize(
    "spec",
    [
        *("", "etcd", "etcd:", "etcd:latest", "etcd:3.99", "zookeeper:3", "reference:1", "endpoints"),
        *("endpoints:", "docker:", "command:", "command:x", "command:x {port} {prot}", "command:x '{port}"),
    ],
)
def test_unknown_targets(anywhere: TargetOptions, spec: str) -> None:
    with pytest.raises(TargetSpecError) as caught:
        create_target(spec, anywhere)
    assert "\n" not in str(caught.value)


def test_a_program_for_each_member(tmp_path: Path) -> None:
    options = TargetOptions(tmp_path, nodes=3)
    mixed = create_target("etcd:3.6.17,3.7.4,3.7.4", options)
    assert (mixed.programs, PROGRAMS in mixed.capabilities) == (("3.6.17", "3.7.4"), True)
    one = create_target("etcd:3.7.4", options)
    assert (one.programs, PROGRAMS in one.capabilities) == (("3.7.4",), False)
    assert create_target("etcd:3.7.4,reference,3.7.4", options).programs == ("3.7.4", "reference")


@pytest.mark.parametrize(
    ("spec", "installed", "program"),
    [
        ("etcd:3.7", "", "3.7.5"),
        ("etcd:3.7", "3.7.1", "3.7.5"),
        ("etcd:3.7", "3.7.4", "3.7.4"),
        ("simulated:etcd:3.7", "3.7.4", "3.7.4"),
        ("etcd:3.7", "3.7.4 3.7.5", "3.7.5"),
        ("etcd:3.7.5", "3.7.4", "3.7.5"),
    ],
)
def test_a_series_needs_no_new_release_on_a_machine_that_has_the_former_one(
    anywhere: TargetOptions, monkeypatch: pytest.MonkeyPatch, spec: str, installed: str, program: str
) -> None:
    found = [Program(Path("etcd"), version, "cache") for version in installed.split()]
    monkeypatch.setattr(member_programs, "known_programs", lambda: found)
    assert create_target(spec, anywhere).programs == (program,)


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ("etcd:3.6.17,3.7.4", "names 2 programs for 3 members"),
        ("etcd:3.5.36,3.6.17,3.7.4", "3.5.36 and 3.7.4 cannot be in one cluster"),
        ("etcd:3.5.36,reference,3.5.36", "3.5.36 and reference cannot be in one cluster"),
    ],
)
def test_programs_that_cannot_be_together(tmp_path: Path, spec: str, why: str) -> None:
    with pytest.raises(TargetSpecError, match=why):
        create_target(spec, TargetOptions(tmp_path, nodes=3))


def test_who_knows_no_others_is_alone(tmp_path: Path) -> None:
    options = TargetOptions(tmp_path, nodes=3)
    assert create_target("command:kine {port}", options).member_names == ["m1"]
    assert create_target("command:x {port} {cluster}", options).member_names == ["m1", "m2", "m3"]


@pytest.mark.parametrize(
    "text",
    ["a", "a:", ":1", "a:0", "a:b", "a:65536", "a:1,,b:2", "ftp://a:1", "http://a:1/v3", "a:1,http://a:1"],
)
def test_bad_endpoints(text: str) -> None:
    with pytest.raises(TargetSpecError):
        create_target(f"endpoints:{text}", TargetOptions(Path()))


def test_good_endpoints() -> None:
    assert [*TargetSpec.parse("endpoints:a:1, [::1]:2379").endpoints] == ["a:1", "[::1]:2379"]
    assert [*TargetSpec.parse("endpoints:http://a:1/,httpd:2\n http://[::1]:3\n").endpoints] == [
        "a:1",
        "httpd:2",
        "[::1]:3",
    ]


def test_no_members(tmp_path: Path) -> None:
    with pytest.raises(TargetError, match="at least one member"):
        create_target("reference", TargetOptions(directory=tmp_path, nodes=0))
