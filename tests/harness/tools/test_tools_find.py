"""Where programs are looked for, and what is said when they are nowhere."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from gauntlet.harness.settings.target_spec import NEWEST
from gauntlet.harness.targets.local.member_programs import Etcd, MemberPlan
from gauntlet.harness.tools import build_upstream_programs, cache
from gauntlet.harness.tools.cache import ToolError
from gauntlet.harness.tools.find import find_etcd, find_toxiproxy, known_programs

Script = Callable[[Path, str], Path]

# A pretended Go: builds anything, knows no version that ends in .99, cannot build one in .88.
GO = """
case "$*" in
*.99*) echo 'go: module go.etcd.io/etcd: no matching versions for query' >&2; exit 1;;
*.88*) echo 'it does not compile' >&2; exit 1;;
esac
[ "$1" = build ] && { /bin/cp /bin/true "$4"; }
[ "$1" = install ] && { /bin/cp /bin/true "$GOBIN/server"; }
exit 0
"""


def said(version: str) -> str:
    return f"echo 'etcd Version: {version}'"


@pytest.mark.integration
def test_path_counts_when_its_version_is_the_one(bare: Path, script: Script) -> None:
    script(bare / "etcd", said("3.5.7"))
    assert find_etcd("3.5.7", print).path == bare / "etcd"
    assert find_etcd("v3.5.7", print).origin == "PATH"
    with pytest.raises(ToolError, match=r"there is no etcd 3\.5\.8 on this machine; install Go"):
        find_etcd("3.5.8", print)


def test_a_minor_version_is_installed_as_its_newest_patch(bare: Path, script: Script) -> None:
    cached = script(cache.cache_folder() / "etcd" / NEWEST["3.6"] / "etcd", said(NEWEST["3.6"]))
    assert build_upstream_programs.install("etcd@3.6", print) == cached


def test_the_cache_comes_first(bare: Path, script: Script) -> None:
    script(bare / "etcd", said("3.5.7"))
    mine = script(cache.cache_folder() / "etcd" / "3.5.7" / "etcd", said("3.5.7"))
    assert find_etcd("3.5.7", print).path == mine


@pytest.mark.integration
def test_a_path_is_asked_for_its_version(bare: Path, script: Script, tmp_path: Path) -> None:
    good = script(tmp_path / "my etcd", said("3.6.0"))
    assert find_etcd(f"{good}", print).version == "3.6.0"
    with pytest.raises(ToolError, match="does not exist"):
        find_etcd(f"{tmp_path}/none", print)
    (tmp_path / "text").write_text("x")
    with pytest.raises(ToolError, match="not an executable"):
        find_etcd(f"{tmp_path}/text", print)
    with pytest.raises(ToolError, match="is no etcd"):
        find_etcd(f"{script(tmp_path / 'other', 'echo hello')}", print)
    with pytest.raises(ToolError, match=r"not a working etcd server: .*ctl --version failed") as raised:
        find_etcd(f"{script(tmp_path / 'ctl', 'echo unknown flag; exit 1')}", print)
    assert raised.value.detail == "unknown flag"


@pytest.mark.parametrize("spec", ["", "etcd:", "etcd:three", "etcd:3.7", "etcd:3.7.1;rm"])
def test_what_is_no_version(bare: Path, spec: str) -> None:
    with pytest.raises(ToolError):
        find_etcd(spec, print)


def test_hints_for_versions_that_packages_carry(bare: Path) -> None:
    with pytest.raises(ToolError, match="apt-get install etcd-server"):
        find_etcd("3.4.23", print)
    with pytest.raises(ToolError, match="; install Go"):  # not the package with 3.5.1, which can lose data
        find_etcd("3.5.1", print)


@pytest.mark.integration
@pytest.mark.parametrize(("x_net", "is_tagged"), [("v0.54.0", True), ("v0.62.0", False)])
def test_only_a_dependency_that_needs_it_gets_a_build_tag(
    bare: Path, script: Script, x_net: str, is_tagged: bool
) -> None:
    script(bare / "go", f'[ "$1" = list ] && echo {x_net}\necho "$*" >> {bare}/calls\n{GO}')
    build_upstream_programs.install("etcd@3.8.0-alpha.0", print)
    assert ("-tags=http2legacy" in (bare / "calls").read_text()) == is_tagged


@pytest.mark.integration
def test_a_pre_release_counts_as_the_version_that_it_reports(bare: Path, script: Script) -> None:
    script(cache.cache_folder() / "etcd" / "3.8.0-alpha.0" / "etcd", said("3.7.0-beta.0"))
    etcd = Etcd("3.8.0-alpha.0")
    etcd.find(print)
    assert (etcd.name, etcd.version) == ("3.8.0-alpha.0", "3.7.0-beta.0")


def test_the_cache_lists_its_versions_in_the_order_of_their_release(bare: Path) -> None:
    ordered = ["checkout", "3.7.9", "3.7.10", "3.8.0-alpha.0", "3.8.0-rc.1", "3.8.0", "3.10.0"]
    for version in ordered:
        (cache.cache_folder() / "etcd" / version).mkdir(parents=True)
    assert cache.versions("etcd") == ordered


@pytest.mark.integration
@pytest.mark.parametrize("machine", ["aarch64", "arm64"])
@pytest.mark.parametrize("is_a_path", [True, False])
def test_etcd_3_4_starts_on_arm64(
    bare: Path, script: Script, monkeypatch: pytest.MonkeyPatch, machine: str, is_a_path: bool
) -> None:
    monkeypatch.setattr("platform.machine", lambda: machine)
    path = script(bare / "etcd", f'[ "$ETCD_UNSUPPORTED_ARCH" = arm64 ] || exit 1\n{said("3.4.23")}')
    etcd = Etcd(str(path) if is_a_path else "3.4.23")
    etcd.find(print)
    assert "3.4.23" in cache.ask([*etcd.command(MemberPlan("m1", Path(), "", "", "", "", "", ""))])


@pytest.mark.integration
def test_what_is_missing_is_built_with_a_word(bare: Path, script: Script) -> None:
    script(bare / "go", GO)
    lines: list[str] = []
    program = find_etcd("3.5.21", lines.append)
    assert program.path == cache.cache_folder() / "etcd" / "3.5.21" / "etcd"
    assert "not on this machine; building it" in lines[0]
    assert cache.versions("etcd") == ["3.5.21"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ("etcd@3.5.99", "no such version"),
        ("etcd@3.5.88", "it does not compile"),
        ("etcd@3.4.30", "no module of it is served"),
        ("etcd@nonsense", "is not a version"),
        ("etcd", "which etcd"),
        ("zookeeper", "unknown tool"),
        ("toxiproxy@2.0.99", "no such version"),
    ],
)
def test_a_failed_build_leaves_nothing(bare: Path, script: Script, spec: str, message: str) -> None:
    script(bare / "go", GO)
    with pytest.raises(ToolError, match=message) as caught:
        build_upstream_programs.install(spec, print)
    assert "\n" not in str(caught.value)
    assert cache.versions("etcd") == cache.versions("toxiproxy") == []
    folder = cache.cache_folder()
    assert not [path for path in folder.rglob("*") if path.is_file()]


@pytest.mark.integration
def test_the_load_tool_of_a_release_whose_root_module_is_not_served(bare: Path, script: Script) -> None:
    """Proxies serve etcd's server and client of every release, and the root module of some."""
    refusal = "case \"$*\" in *etcd/v3@v*) echo '403 Forbidden: not available' >&2; exit 1;; esac"
    script(bare / "go", refusal + GO)
    path = build_upstream_programs.install("benchmark@3.7.4", print)
    assert path == cache.cache_folder() / "benchmark" / "3.7.4" / "benchmark"
    with pytest.raises(ToolError, match="no such version"):
        build_upstream_programs.install("benchmark@3.7.99", print)


def test_without_go(bare: Path) -> None:
    with pytest.raises(ToolError, match="needs Go, and there is no `go` on PATH"):
        build_upstream_programs.install("etcd@3.7.1", print)


def test_an_interrupted_build_is_not_taken_for_a_whole_one(bare: Path) -> None:
    def interrupted() -> None:
        with cache.building("etcd", "1.2.3") as folder:
            (folder / "etcd").write_text("half")
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        interrupted()
    assert cache.versions("etcd") == []


def test_two_builders_of_one_version(bare: Path) -> None:
    with cache.building("etcd", "1.2.3") as first:
        (first / "etcd").write_text("first")
        with cache.building("etcd", "1.2.3") as second:
            (second / "etcd").write_text("second")
    assert (cache.cache_folder() / "etcd" / "1.2.3" / "etcd").read_text() == "second"
    assert cache.versions("etcd") == ["1.2.3"]


@pytest.mark.integration
def test_toxiproxy_on_path_and_in_the_cache(bare: Path, script: Script) -> None:
    assert find_toxiproxy() is None
    script(bare / "go", GO)
    build_upstream_programs.install("toxiproxy", print)
    found = find_toxiproxy()
    assert found is not None
    assert found.origin == "cache"
    script(bare / "toxiproxy-server", "echo toxiproxy-server version 2.5.0")
    assert find_toxiproxy() == found, "the one on PATH is too old"
    script(bare / "toxiproxy-server", "echo toxiproxy-server version 2.11.0")
    found = find_toxiproxy()
    assert found is not None
    assert (found.origin, found.version) == ("PATH", "2.11.0")


@pytest.mark.integration
def test_what_is_known(bare: Path, script: Script) -> None:
    assert known_programs() == []
    script(bare / "go", GO)
    lines: list[str] = []
    for tool in ("etcd@3.6.1", "etcd@v3.6.1", "toxiproxy"):
        build_upstream_programs.install(tool, lines.append)
    assert "etcd 3.6.1: building etcdutl" in lines
    assert any("is there already" in line for line in lines)
    script(bare / "etcd", said("3.5.7"))
    found = {(program.path.name, program.version, program.origin) for program in known_programs()}
    assert found == {
        ("etcd", "3.6.1", "cache"),
        ("etcd", "3.5.7", "PATH"),
        ("toxiproxy-server", build_upstream_programs.TOXIPROXY_VERSION, "cache"),
    }


@pytest.mark.nightly
def test_a_real_build(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    try:
        build_upstream_programs.find_go("a test")
    except ToolError as error:
        pytest.skip(str(error))
    monkeypatch.setenv("GAUNTLET_CACHE", str(tmp_path))
    path = build_upstream_programs.install("toxiproxy", print)
    assert "toxiproxy-server" in (cache.output_of([str(path), "-version"]) or "")
    with pytest.raises(ToolError, match="no such version"):
        build_upstream_programs.install("toxiproxy@2.999.0", print)
