"""The command `gauntlet-etcdctl`, also as `gauntlet ctl` and `python -m gauntlet.ctl`."""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections.abc import Sequence

from gauntlet.ctl import COMPLETE, PROGRAM
from gauntlet.ctl.deferred import SELDOM_USED, defer


def main(arguments: Sequence[str] | None = None, program: str = PROGRAM) -> int:
    """Runs one command as the whole of this process, and returns the exit code."""
    arguments = sys.argv[1:] if arguments is None else arguments
    # Ctrl-C ends the process, except where a command has something to release.
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    # Most of a short command's time goes into imports, and they leave nothing to collect.
    gc.disable()
    for name in SELDOM_USED:
        defer(name)
    if COMPLETE in os.environ:
        from gauntlet.ctl.usage import complete

        return complete(os.environ[COMPLETE])
    from gauntlet.ctl.commands import can_block
    from gauntlet.ctl.console import Console

    if can_block(arguments, os.environ):
        from gauntlet.ctl.blocking import execute_blocking as execute
    else:
        from gauntlet.ctl.event_loop import execute_in_new_loop as execute
    gc.freeze()
    gc.enable()
    code = execute(arguments, Console.of_process(), program)
    gc.freeze()  # the interpreter's end would go through all objects several times
    return code


if __name__ == "__main__":
    sys.exit(main())
