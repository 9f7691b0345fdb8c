"""The entry point of the command `gauntlet`, which also runs as `python -m gauntlet.harness`.

Almost nothing is imported before the Ctrl-C handler is installed, because loading the rest takes long enough
for the user to interrupt it.
"""

from __future__ import annotations

import atexit
import gc
import io
import sys

# Between two collections. Most new objects belong to modules or to calls in flight, and are no garbage.
YOUNG_OBJECTS = 20_000


def main() -> None:
    try:
        code = _exit_code(sys.argv[1:])
    except Exception as error:  # Python would exit with 1, which means a violation
        code = _fail(error)
    sys.exit(code)


def _exit_code(arguments: list[str]) -> int:
    if arguments[:1] == ["ctl"]:  # scripts call it in loops: it does not wait for the other commands to load
        from importlib import import_module

        return int(import_module("gauntlet.ctl.__main__").main(arguments[1:], "gauntlet ctl"))
    try:
        from gauntlet.harness.tools.interrupt import answer, ignore, leave

        answer(leave())
    except KeyboardInterrupt:
        print("gauntlet: interrupted", file=sys.stderr)
        return 3
    gc.set_threshold(YOUNG_OBJECTS)
    atexit.register(_skip_last_collections)
    from gauntlet.harness.cli import call

    code = call(arguments)
    ignore()  # all is said and done; what is left is Python's own end
    return code


def _skip_last_collections() -> None:
    """Speeds up Python's exit by freezing all objects, so that the last garbage collections skip them.

    Does nothing if a file other than the standard streams is open: a user's module may rely on the collector
    to flush or delete that file.
    """
    files = (found for found in gc.get_objects() if type(found) is io.FileIO)
    if all(file.closed or file.fileno() <= 2 for file in files):
        gc.freeze()


def _fail(error: Exception) -> int:
    """Prints the traceback of an error that the CLI could not report itself, and returns the exit code.

    This happens if the installation is broken, or if the CLI's own error report fails.
    """
    import traceback
    from contextlib import suppress

    from gauntlet.harness.tools.internal_error_exit import failure_code

    with suppress(Exception):  # standard error may be what has failed
        traceback.print_exception(error, chain=False)  # an earlier error may quote a password
    return failure_code(sys.argv[1:])


if __name__ == "__main__":
    main()
