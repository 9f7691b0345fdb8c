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
    # Most of a short command's time goes into imports, and they leave nothing to collect.
    gc.disable()
    import asyncio

    from gauntlet.ctl.console import Console
    from gauntlet.ctl.execute import execute

    gc.freeze()
    gc.enable()
    if COMPLETE in os.environ:
        from gauntlet.ctl.usage import complete

        return complete(os.environ[COMPLETE])
    return asyncio.run(execute(arguments, Console.of_process(), program))


if __name__ == "__main__":
    sys.exit(main())
