"""Writes the transcript of docs/node/v2.md, by running its commands against a new node.

python scripts/document_v2.py
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path

from gauntlet.harness.tools.ports import PortPool

PAGE = Path(__file__).resolve().parent.parent / "docs" / "node" / "v2.md"
BEGIN, END = "<!-- Written by scripts/document_v2.py -->\n", "<!-- End of it -->\n"
V2, V3 = "ETCDCTL_API=2 gauntlet-etcdctl", "gauntlet-etcdctl"
COMMANDS = [
    f"{V2} set /app/mode blue",
    f"{V2} set /app/mode green --swap-with-value red",
    f"{V2} mk --in-order /app/jobs build",
    f"{V2} ls --recursive -p",
    f"{V2} watch --recursive --after-index 2 /app",
    f"{V3} migrate",
    f"{V3} get /app/mode",
]


def shell(command: str, endpoint: str) -> str:
    environment = {**os.environ, "ETCDCTL_ENDPOINTS": endpoint}
    return subprocess.run(
        ["sh", "-c", f"{command} 2>&1"], env=environment, capture_output=True, text=True
    ).stdout


def transcript(folder: str) -> str:
    ports = PortPool()
    client, peer = (f"http://127.0.0.1:{ports.take()}" for _ in range(2))
    flags = [
        f"--listen-client-urls={client}",
        f"--advertise-client-urls={client}",
        f"--listen-peer-urls={peer}",
    ]
    with subprocess.Popen(["gauntlet-etcd", "--enable-v2", "--log-level=error", *flags], cwd=folder) as node:
        try:
            shell(f"{V3} --command-timeout=1m get ready", client)
            return "".join(f"$ {command}\n{shell(command, client)}" for command in COMMANDS)
        finally:
            node.terminate()


def main() -> None:
    before, _, rest = PAGE.read_text(encoding="utf-8").partition(BEGIN)
    with tempfile.TemporaryDirectory() as folder:
        block = f"```console\n{transcript(folder)}```\n"
    PAGE.write_text(before + BEGIN + block + END + rest.partition(END)[2], encoding="utf-8")


if __name__ == "__main__":
    main()
