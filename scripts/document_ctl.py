"""Writes the session in docs/node/ctl.md: runs its `$` lines on a new member, and adds their output.

With --check, nothing is written, and the exit code is 1 if the page is out of date.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

PAGE = Path(__file__).resolve().parent.parent / "docs" / "node" / "ctl.md"
SOCKET = "unix://client:1"
# It advertises the usual ports, but takes none.
MEMBER = f"""gauntlet-etcd --log-level=fatal --listen-client-urls={SOCKET} --listen-peer-urls=unix://peer:1
    --advertise-client-urls=http://localhost:2379"""


def transcript(commands: list[str]) -> str:
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "ETCDCTL_ENDPOINTS": SOCKET,
        "ETCDCTL_COMMAND_TIMEOUT": "1m",
    }
    script = "".join(f"printf '$ %s\\n' {shlex.quote(command)}\n{command}\n" for command in commands)
    with (
        TemporaryDirectory() as folder,
        subprocess.Popen(MEMBER.split(), cwd=folder, env=environment) as member,
    ):
        try:
            return subprocess.check_output(
                ["sh", "-ec", script], cwd=folder, env=environment, encoding="utf-8"
            )
        finally:
            member.kill()


def main() -> None:
    page = PAGE.read_text("utf-8")
    (old,) = re.findall(r"(?s)```console\n(.*?)```", page)
    new = transcript(re.findall(r"(?m)^\$ (.*)", old))
    if "--check" not in sys.argv:
        PAGE.write_text(page.replace(old, new), "utf-8")
    elif new != old:
        sys.exit(f"docs/node/ctl.md is out of date; run scripts/document_ctl.py. The session is now:\n{new}")


if __name__ == "__main__":
    main()
