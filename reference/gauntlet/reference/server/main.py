"""`gauntlet-etcd`: a drop-in for the `etcd` command.

Tools run `--version` before they start a member, so the server's modules are imported only after that flag is
handled.
"""

from __future__ import annotations

import gc
import importlib
import os
import signal
import sys
from collections.abc import Sequence

from gauntlet.reference.server.flags import FLAGS, PROXY_COMMANDS, UsageError, describe, parse
from gauntlet.reference.server.release import VERSION

EXIT_USAGE = 2
EXIT_FAILED = 1
PROXIES = "gauntlet.proxy.main"  # by name: they are programs of their own, which the node does not know


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs a member until it is told to stop. Errors are one line on stderr."""
    arguments = sys.argv[1:] if arguments is None else arguments
    try:
        if arguments and arguments[0] in PROXY_COMMANDS:
            _end_at_ctrl_c()
            status: int = importlib.import_module(PROXIES).main(arguments[0], arguments[1:])
            return status
        given = parse(arguments, os.environ)
        if given.get("version") == "true":
            return say(version_text())
        if given.get("help") == "true":
            return say(usage())
        _end_at_ctrl_c()
        # Until the member has loaded its store (life.py).
        gc.disable()
        from gauntlet.reference.server.announce import prepare

        config, log = prepare(given, arguments)
    except UsageError as error:
        print(f"gauntlet-etcd: {error}", file=sys.stderr)
        return EXIT_USAGE
    from gauntlet.reference.server.life import live

    return live(config, log)


def _end_at_ctrl_c() -> None:
    """Makes Ctrl-C kill the process at once, as in etcd, until a handler for orderly shutdown is
    installed.
    """
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)


def say(text: str) -> int:
    """Prints `text` to stdout and returns the exit status: 0, or EXIT_FAILED if it could not be written."""
    if sys.stdout is None:
        print("gauntlet-etcd: cannot write to stdout: it is closed", file=sys.stderr)
        return EXIT_FAILED
    try:
        print(text, flush=True)
    except OSError as error:
        print(f"gauntlet-etcd: cannot write to stdout: {error.strerror}", file=sys.stderr)
        # The interpreter will want to write what is left when it ends.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_FAILED
    return 0


def version_text() -> str:
    """What `--version` prints; the first line is the one that tools look for."""
    system = os.uname()
    return (
        f"etcd Version: {VERSION}\n"
        "Server: gauntlet-etcd, a member in Python that follows this version; not etcd itself\n"
        "Git SHA: gauntlet\n"
        f"Go Version: none ({sys.implementation.name} {sys.version.split()[0]})\n"
        f"Go OS/Arch: {system.sysname.lower()}/{system.machine}"
    )


def usage() -> str:
    """What `--help` prints."""
    lines = [
        "Usage: gauntlet-etcd [flags]",
        "       gauntlet-etcd gateway start [flags]       a TCP proxy; see its own --help",
        "       gauntlet-etcd grpc-proxy start [flags]    a gRPC proxy; see its own --help",
        "",
        "Starts an etcd member, in Python. It takes etcd's flags: --flag VALUE or --flag=VALUE, as an",
        "environment variable (ETCD_DATA_DIR for --data-dir), or in the file that --config-file names.",
    ]
    return "\n".join([*lines, *describe(FLAGS)])


if __name__ == "__main__":
    sys.exit(main())
