"""Writes the transcript of docs/node/proxies.md by running its commands.

python scripts/document_proxies.py            write it
python scripts/document_proxies.py --check    write nothing; exit 1 if the page differs
"""

from __future__ import annotations

import re
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory

from gauntlet.harness.tools.ports import PortPool

PAGE = Path(__file__).resolve().parent.parent / "docs" / "node" / "proxies.md"
WRITTEN = re.compile(
    r"(?<=<!-- Written by scripts/document_proxies.py -->\n).*?(?=<!-- End of it -->)", re.DOTALL
)
MODULES = {"gauntlet-etcd": "gauntlet.reference.server.main", "gauntlet-etcdctl": "gauntlet.ctl"}
MEMBER, PEER, PROXY, GATEWAY = (f"127.0.0.1:{port}" for port in (2379, 2380, 23790, 23791))
# A member's defaults, spelled out so that they are replaced by free ports like the others.
DEFAULTS = f" --listen-client-urls http://{MEMBER} --advertise-client-urls http://{MEMBER} --listen-peer-urls http://{PEER}"
SERVERS = {
    MEMBER: "gauntlet-etcd",
    PROXY: f"gauntlet-etcd grpc-proxy start --endpoints {MEMBER} --listen-addr {PROXY} --namespace app/",
    GATEWAY: f"gauntlet-etcd gateway start --endpoints {MEMBER} --listen-addr {GATEWAY}",
}
CALLS = [(PROXY, "put color blue"), (PROXY, "get color"), (GATEWAY, "get app/ --prefix")]


def transcript() -> str:
    lines = []
    with TemporaryDirectory() as folder, closing(PortPool()) as pool, ExitStack() as running:
        ports = {address: pool.take() for address in (*SERVERS, PEER)}

        def arguments(command: str) -> list[str]:
            program, *rest = re.sub(r"127[\d.:]+", lambda at: f"127.0.0.1:{ports[at[0]]}", command).split()
            return [sys.executable, "-m", MODULES[program], *rest]

        for address, command in SERVERS.items():
            whole = arguments(command + DEFAULTS if address == MEMBER else command)
            server = running.enter_context(subprocess.Popen(whole, cwd=folder, stderr=subprocess.DEVNULL))
            running.callback(server.kill)
            while server.poll() is None and not answers(ports[address]):
                time.sleep(0.05)
            lines.append(f"$ {command} &")
        for address, call in CALLS:
            command = f"gauntlet-etcdctl --endpoints {address} {call}"
            patient = arguments(f"{command} --dial-timeout 60s --command-timeout 60s")
            lines += [f"$ {command}", subprocess.check_output(patient, text=True).rstrip()]
    return "\n".join(["```console", *lines, "```"])


def answers(port: int) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
            connection.sendall(b"GET /health HTTP/1.0\r\n\r\n")
            return b" 200 " in connection.recv(64)
    except OSError:
        return False


def main() -> int:
    old = PAGE.read_text(encoding="utf-8")
    new = WRITTEN.sub(lambda _: f"\n{transcript()}\n\n", old)
    if sys.argv[1:] != ["--check"]:
        PAGE.write_text(new, encoding="utf-8")
    elif new != old:
        print(f"{PAGE.name} is not current: python scripts/document_proxies.py", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
