"""The installed Gauntlet, packed as a wheel again.

Gauntlet is on no package index, and the clone or file that it was installed from may be gone, or out of a CI
runner's reach. Packing the installed files needs neither of them, no network and no build tools. The format
is PyPA's "Binary distribution format".
"""

from __future__ import annotations

import base64
import csv
import hashlib
import io
import zipfile
from collections.abc import Iterator
from importlib import import_module, metadata
from pathlib import Path

from gauntlet.harness.errors import HarnessError

PACKAGES = ("gauntlet", "porcupine")
METADATA = ("METADATA", "WHEEL", "entry_points.txt", "licenses/LICENSE")


def pack() -> tuple[str, bytes]:
    """Packs the installed Gauntlet as a wheel, and returns the wheel's file name and content.

    The same files give the same bytes. Raises HarnessError if Gauntlet is not installed.
    """
    try:
        installed = metadata.distribution("etcd-gauntlet")
    except metadata.PackageNotFoundError as error:
        raise HarnessError("Gauntlet is not installed: run `pip install .` in its clone") from error
    stem = f"etcd_gauntlet-{installed.version}"
    files = dict(sorted(_package_files()))
    for name in METADATA:
        if (text := installed.read_text(name)) is not None:
            files[f"{stem}.dist-info/{name}"] = text.encode()
    record = f"{stem}.dist-info/RECORD"
    files[record] = _record(files, record)

    wheel = io.BytesIO()
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, content in files.items():
            archive.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
    return f"{stem}-py3-none-any.whl", wheel.getvalue()


def _package_files() -> Iterator[tuple[str, bytes]]:
    """Yields the name in the wheel and the content of each file of Gauntlet's packages.

    They are found by the import path, because an editable installation does not list its files.
    """
    for package in PACKAGES:
        for folder in map(Path, import_module(package).__path__):
            for path in folder.rglob("*"):
                name = path.relative_to(folder.parent)
                if path.is_file() and not any(part.startswith((".", "__pycache__")) for part in name.parts):
                    yield name.as_posix(), path.read_bytes()


def _record(files: dict[str, bytes], own_name: str) -> bytes:
    text = io.StringIO()
    rows = csv.writer(text, lineterminator="\n")
    for name, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        rows.writerow((name, f"sha256={digest}", len(content)))
    rows.writerow((own_name, "", ""))
    return text.getvalue().encode()
