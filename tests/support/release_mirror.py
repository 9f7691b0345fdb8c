"""A mirror of release archives on loopback."""

import hashlib
import tarfile
import threading
import zipfile
from contextlib import contextmanager
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler


@contextmanager
def serving(folder):
    """Yields its URL."""
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def publish(archive, checksums, name, program):
    """Writes an archive that holds the program under this name, and the list of checksums beside it."""
    archive.parent.mkdir(parents=True, exist_ok=True)
    if archive.suffix == ".zip":
        with zipfile.ZipFile(archive, "w") as packed:
            packed.write(program, name)
    else:
        with tarfile.open(archive, "w:gz", compresslevel=1, dereference=True) as packed:
            packed.add(program, name)
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    archive.with_name(checksums).write_text(f"{'0' * 64}  {archive.name}.sbom\n{digest}  {archive.name}\n")
