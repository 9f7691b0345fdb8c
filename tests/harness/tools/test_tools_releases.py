"""Release archives, from a server on loopback."""

import pytest
from gauntlet.harness.tools import build, cache, releases
from gauntlet.harness.tools.find import find_etcd
from support.release_mirror import publish, serving

ETCD = "etcd-io/etcd/releases/download/v3.7.4/etcd-v3.7.4-"
TOXIPROXY = "Shopify/toxiproxy/releases/download/v2.12.0/toxiproxy_2.12.0_"


@pytest.fixture(autouse=True)
def url(bare, tmp_path, monkeypatch):
    monkeypatch.setattr("platform.machine", lambda: "x86_64")
    with serving(tmp_path) as url:
        monkeypatch.setattr(releases, "_OFFICIAL", url)
        monkeypatch.delenv("GAUNTLET_MIRROR")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        yield url


@pytest.fixture
def program(script, tmp_path):
    return script(tmp_path / "program", "echo released")


@pytest.fixture
def archive(tmp_path, program):
    path = tmp_path / f"{ETCD}linux-amd64.tar.gz"
    publish(path, "SHA256SUMS", "etcd-v3.7.4-linux-amd64/etcd", program)
    return path


@pytest.mark.integration
@pytest.mark.parametrize(
    ("spec", "system", "machine", "path", "checksums", "name"),
    [
        ("etcd@3.7.4", "linux", "aarch64", f"{ETCD}linux-arm64.tar.gz", "SHA256SUMS", "../../etcd"),
        ("etcd@v3.7.4", "darwin", "arm64", f"{ETCD}darwin-arm64.zip", "SHA256SUMS", "release/etcd"),
        (
            "toxiproxy",
            "linux",
            "x86_64",
            f"{TOXIPROXY}linux_amd64.tar.gz",
            "checksums.txt",
            "toxiproxy-server",
        ),
    ],
)
def test_it_is_downloaded_once(spec, system, machine, path, checksums, name, program, tmp_path, monkeypatch):
    pytest.importorskip("requests")  # before the platform changes
    monkeypatch.setattr("sys.platform", system)
    monkeypatch.setattr("platform.machine", lambda: machine)
    publish(tmp_path / path, checksums, name, program)
    installed = build.install(spec, print)
    assert cache.ask([str(installed)]) == "released\n"
    assert [each for each in cache.cache_folder().rglob("*") if each.is_file()] == [installed]
    (tmp_path / path).unlink()
    assert build.install(spec, print) == installed


@pytest.mark.integration
def test_go_comes_first_unless_a_mirror_is_set(archive, url, bare, script, monkeypatch):
    script(bare / "go", "echo from go; exit 1")
    with pytest.raises(cache.ToolError, match="from go"):
        find_etcd("3.7.4", print)
    monkeypatch.setenv("GAUNTLET_MIRROR", url.replace("//", "//me:secret@") + "/")
    said = []
    assert cache.ask([str(find_etcd("3.7.4", said.append).path)]) == "released\n"
    assert url in said[0]


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda archive: archive.write_bytes(archive.read_bytes()[:-1]), "but SHA256SUMS says"),
        (lambda archive: archive.unlink(), "tar.gz: 404"),
        (lambda archive: archive.with_name("SHA256SUMS").unlink(), "SHA256SUMS: 404"),
        (lambda archive: archive.with_name("SHA256SUMS").write_text("<html>"), "has no checksum for"),
        (lambda archive: archive.with_name("SHA256SUMS").write_bytes(bytes(2**20 + 1)), "larger than 1 MiB"),
        (lambda archive: publish(archive, "SHA256SUMS", "README", __file__), "does not contain etcd"),
    ],
)
def test_a_bad_download_leaves_nothing(archive, damage, message):
    damage(archive)
    with pytest.raises(cache.ToolError, match=message):
        find_etcd("3.7.4", print)
    assert not list(cache.cache_folder().glob("etcd/*"))
