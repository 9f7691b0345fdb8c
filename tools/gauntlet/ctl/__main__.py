"""The command `gauntlet-etcdctl`, also as `gauntlet ctl` and `python -m gauntlet.ctl`."""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections.abc import Sequence

from gauntlet.ctl import COMPLETE, PROGRAM


def main(arguments: Sequence[str] | None = None, program: str = PROGRAM) -> int:
    """Runs one command as the whole of this process, and returns the exit code."""
    arguments = sys.argv[1:] if arguments is None else arguments
    # Ctrl-C ends the process, except where a command has something to release.
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    if COMPLETE in os.environ:
        from gauntlet.ctl.usage import complete

        return complete(os.environ[COMPLETE])
    # Most of a short command's time goes into imports, and they leave nothing to collect.
    gc.disable()
    from gauntlet.ctl.blocking import execute_blocking
    from gauntlet.ctl.commands import can_block
    from gauntlet.ctl.console import Console

    blocks = can_block(arguments, os.environ)
    gc.freeze()
    gc.enable()
    if blocks:
        return execute_blocking(arguments, Console.of_process(), program)
    import asyncio

    from gauntlet.ctl.event_loop import execute_in_loop

    return asyncio.run(execute_in_loop(arguments, Console.of_process(), program))


if __name__ == "__main__":
    sys.exit(main())
