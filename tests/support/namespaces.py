"""Network namespaces that are removed with all their processes, even if the test's process is killed."""

from __future__ import annotations

import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from support.needs import need

# Waits for a line, or for the end of its input when the test dies. Killing is repeated, since a
# supervisor may have started another process meanwhile.
_REMOVE = """
ip=$1; shift
read -r _
for name; do
    while pids=$("$ip" netns pids "$name") && [ -n "$pids" ]; do kill -KILL $pids; done
    "$ip" netns delete "$name"
done
"""


@contextmanager
def namespaces(count: int) -> Iterator[list[str]]:
    """Yields the names of new namespaces, each with its loopback device up."""
    ip = need("ip")
    prefix = f"gauntlet-{secrets.token_hex(4)}"
    names = [f"{prefix}-{number}" for number in range(count)]
    remover = ["sh", "-c", _REMOVE, "sh", ip, *names]
    with subprocess.Popen(
        remover, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, start_new_session=True
    ) as process:
        try:
            for name in names:
                subprocess.run([ip, "netns", "add", name], check=True)
                configure(name, "link set lo up")
            yield names
        finally:
            process.communicate(b"\n")  # a fork of the test may hold the pipe open


def configure(namespace: str, *commands: str) -> None:
    """Runs commands of `ip`, such as `link set lo up`."""
    batch = [need("ip"), "-netns", namespace, "-batch", "-"]
    subprocess.run(batch, input="\n".join(commands), text=True, check=True)


def inside(namespace: str, *command: object) -> list[str]:
    """Returns the words that run a command there. The command keeps the pid of the process that starts."""
    return [str(word) for word in (need("ip"), "netns", "exec", namespace, *command)]


def pids(namespace: str) -> list[int]:
    return [int(pid) for pid in subprocess.check_output([need("ip"), "netns", "pids", namespace]).split()]
