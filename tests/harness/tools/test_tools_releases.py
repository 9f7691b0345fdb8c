"""Release archives, from a server on loopback."""

import io
from http.server import SimpleHTTPRequestHandler

import pytest
from gauntlet.harness.tools import build_upstream_programs, cache, releases
from gauntlet.harness.tools.find import find_etcd
from support.release_mirror import publish, serving

ETCD = "etcd-io/etcd/releases/download/v3.7.4/etcd-v3.7.4-"
TOXIPROXY = "Shopify/toxiproxy/releases/download/v2.12.0/toxiproxy_2.12.0_"


@pytest.fixture(autouse=True)
def url(bare, tmp_path, monkeypatch):
    monkeypatch.setattr("platform.machine", lambda: "x86_64")
    with serving(tmp_path) as url:
        monkeypatch.setattr(releases, "_OFFICIAL", url)
        monkeypatch.setattr(releases, "_PAUSES", (0, 0, 0))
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
    installed = build_upstream_programs.install(spec, print)
    assert cache.ask([str(installed)]) == "released\n"
    assert [each for each in cache.cache_folder().rglob("*") if each.is_file()] == [installed]
    (tmp_path / path).unlink()
    assert build_upstream_programs.install(spec, print) == installed


@pytest.mark.integration
def test_a_build_that_fails_is_replaced_by_the_archive(archive, bare, script, monkeypatch):
    script(bare / "go", "echo go: toolchain not available; exit 1")
    with monkeypatch.context() as patch:
        patch.setenv("GAUNTLET_MIRROR", "off")
        with pytest.raises(cache.ToolError, match="toolchain not available"):
            find_etcd("3.7.4", print)
    with pytest.raises(cache.ToolError, match=r"toolchain not available.*; and cannot download.*404"):
        find_etcd("3.6.1", print)
    assert cache.ask([str(find_etcd("3.7.4", print).path)]) == "released\n"


@pytest.mark.parametrize("trouble", ["503", "cut", "gzip"])
def test_a_download_survives_a_mirror_that_stumbles(archive, trouble, monkeypatch):
    send_head, asked = SimpleHTTPRequestHandler.send_head, []

    def stumbling(self):
        if not self.path.endswith(".gz") or (asked.append(self.path) or asked[2:]):
            return send_head(self)
        content = archive.read_bytes()
        self.send_response(503 if trouble == "503" else 200)
        self.send_header("Content-Length", len(content) + (trouble == "cut"))
        self.send_header("Content-Encoding", "gzip")
        self.end_headers()
        return io.BytesIO(content)

    monkeypatch.setattr(SimpleHTTPRequestHandler, "send_head", stumbling)
    assert releases.download("etcd", "3.7.4", print).read_text().endswith("echo released\n")
    assert len(asked) == (1 if trouble == "gzip" else 3)


@pytest.mark.integration
def test_a_mirror_comes_before_go(archive, url, bare, script, monkeypatch):
    script(bare / "go", "echo from go; exit 1")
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
