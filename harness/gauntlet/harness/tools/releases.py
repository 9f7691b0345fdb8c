"""Downloads the official release archives of etcd and Toxiproxy into the cache.

Nothing is unpacked before its SHA-256 matches the list that is published with the release. GAUNTLET_MIRROR
replaces https://github.com for both files; the value `off` forbids downloads.
"""

from __future__ import annotations

import hashlib
import io
import os
import platform
import re
import shutil
import sys
import tarfile
import tempfile
import time
import zipfile
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path, PurePosixPath
from typing import IO, NamedTuple

from gauntlet.harness.tools.cache import ToolError, building, cache_folder

MIRROR = "GAUNTLET_MIRROR"
_OFFICIAL = "https://github.com"
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}  # where Go's name differs
_SILENCE_SECONDS = 30.0
_PAUSES = (1.0, 3.0, 9.0)  # seconds between two tries
_PASSING = (408, 429, 500, 502, 503, 504)
_MIB = 1 << 20
_LARGEST_LIST, _LARGEST_ARCHIVE = _MIB, 512 * _MIB


class Release(NamedTuple):
    repository: str
    archive: str
    checksums: str
    programs: tuple[str, ...]  # only the first is required: etcd 3.4 has no etcdutl


def release_of(tool: str, version: str) -> Release:
    """Returns the names of the tool's release files for this machine's platform.

    The names come from etcd's release.sh and Toxiproxy's .goreleaser.yml.
    """
    system, architecture = sys.platform, _ARCHITECTURES.get(platform.machine(), platform.machine())
    if tool == "toxiproxy":
        archive = f"toxiproxy_{version}_{system}_{architecture}.tar.gz"
        return Release("Shopify/toxiproxy", archive, "checksums.txt", ("toxiproxy-server",))
    archive = f"etcd-v{version}-{system}-{architecture}.{'tar.gz' if system == 'linux' else 'zip'}"
    return Release("etcd-io/etcd", archive, "SHA256SUMS", ("etcd", "etcdctl", "etcdutl"))


def should_download(buildable: bool = True) -> bool:
    """Returns whether to download a tool instead of building it. Go is preferred unless a mirror is set."""
    if mirror := os.environ.get(MIRROR):
        return mirror != "off"
    return not (buildable and shutil.which("go"))


def built_or_downloaded(
    tool: str, version: str, build: Callable[[], Path], say: Callable[[str], None]
) -> Path:
    """Returns the path that `build` produces. If the build fails, as with a Go that is too old, downloads the
    release archive instead.
    """
    try:
        return build()
    except ToolError as unbuilt:
        if os.environ.get(MIRROR) == "off":
            raise
        say(f"{tool} {version}: the build failed ({unbuilt})")
        try:
            return download(tool, version, say)
        except ToolError as error:
            raise ToolError(f"{unbuilt}; and {error}", unbuilt.detail) from error


def download(tool: str, version: str, say: Callable[[str], None]) -> Path:
    """Downloads a release of `etcd` or `toxiproxy` into the cache, and returns the path of its main program.

    After a ToolError the cache has nothing of this version.
    """
    release, mirror = release_of(tool, version), os.environ.get(MIRROR) or _OFFICIAL
    if not mirror.startswith(("https://", "http://")):
        raise ToolError(f"{MIRROR} must be `off` or a URL that begins with https:// or http://")
    base = f"{mirror.rstrip('/')}/{release.repository}/releases/download/v{version}"
    url = f"{base}/{release.archive}"
    say(f"{tool} {version}: downloading {_shown(url)}")
    expected = _checksum(f"{base}/{release.checksums}", release.archive)
    with building(tool, version) as folder, tempfile.TemporaryFile(dir=folder) as archive:
        _get(url, _LARGEST_ARCHIVE, archive)
        if (found := hashlib.file_digest(archive, "sha256").hexdigest()) != expected:
            raise ToolError(f"{_shown(url)} has the SHA-256 {found}, but {release.checksums} says {expected}")
        archive.seek(0)
        _unpack(release, archive, folder)
    return cache_folder() / tool / version / release.programs[0]


def _checksum(url: str, archive: str) -> str:
    _get(url, _LARGEST_LIST, file := io.BytesIO())
    listed = file.read().decode("utf-8-sig", "replace")
    found = re.search(rf"^([0-9a-fA-F]{{64}}) +\*?(?:\./)?{re.escape(archive)}\s*$", listed, re.MULTILINE)
    if found is None:
        raise ToolError(f"{_shown(url)} has no checksum for {archive}: was it released for this platform?")
    return found[1].lower()


def _get(url: str, limit: int, file: IO[bytes]) -> None:
    """Downloads the URL into `file`, retrying after transient failures. A `.gz` file is saved as the server
    has it, whatever Content-Encoding the server names.
    """
    import requests  # slow to load, and rarely needed
    import urllib3

    failed = f"cannot download {_shown(url)}"
    for pause in (*_PAUSES, None):
        file.seek(0)
        file.truncate()
        try:
            plain = {"Accept-Encoding": "identity"}
            with requests.get(url, stream=True, timeout=_SILENCE_SECONDS, headers=plain) as response:
                if response.status_code in _PASSING:
                    response.raise_for_status()
                if not response.ok:
                    advice = f"check the version and {MIRROR}"
                    raise ToolError(f"{failed}: {response.status_code} {response.reason}; {advice}")
                for chunk in response.raw.stream(_MIB, decode_content=not url.endswith(".gz")):
                    if file.tell() + len(chunk) > limit:
                        raise ToolError(f"{failed}: it is larger than {limit // _MIB} MiB")
                    file.write(chunk)
            file.seek(0)
            return
        except (requests.RequestException, urllib3.exceptions.HTTPError) as error:
            if pause is None:
                advice = f"set {MIRROR} to a mirror that this machine reaches, or put the program on PATH"
                why = getattr(getattr(error, "response", None), "status_code", type(error).__name__)
                tries = f"in {len(_PAUSES) + 1} tries"
                raise ToolError(f"{failed} {tries}: {why}; {advice}", _shown(str(error))) from error
            time.sleep(pause)


def _shown(text: str) -> str:
    """Returns the text without the credentials that a mirror's URL in it may hold."""
    return re.sub(r"://\S*@", "://", text)


def _unpack(release: Release, archive: IO[bytes], folder: Path) -> None:
    """Extracts the release's programs from the archive into `folder`, ignoring their directories in it."""
    try:
        for path, content in _files(archive, zipped=release.archive.endswith(".zip")):
            if (name := PurePosixPath(path).name) in release.programs:
                with (folder / name).open("wb") as program:
                    shutil.copyfileobj(content, program)
                (folder / name).chmod(0o755)
    except (OSError, EOFError, tarfile.TarError, zipfile.BadZipFile, zlib.error) as error:
        raise ToolError(f"cannot unpack {release.archive}: {error}") from error
    if not (folder / release.programs[0]).exists():
        raise ToolError(f"{release.archive} does not contain {release.programs[0]}")


def _files(archive: IO[bytes], zipped: bool) -> Iterator[tuple[str, IO[bytes]]]:
    if zipped:
        with zipfile.ZipFile(archive) as entries:
            yield from (
                (each.filename, entries.open(each)) for each in entries.infolist() if not each.is_dir()
            )
        return
    with tarfile.open(fileobj=archive, mode="r:gz") as members:
        for member in members:
            if member.isfile() and (content := members.extractfile(member)):
                yield member.name, content
