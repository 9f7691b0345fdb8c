"""The command `gauntlet`, also as `python -m gauntlet.harness`.

Next to nothing is imported here before Ctrl-C is answered: loading the rest takes a moment in which somebody
may think better of it.
"""

from __future__ import annotations

import sys


def run_ctl(arguments: list[str]) -> int:
    """The exit code of `gauntlet ctl ARGUMENTS`, a program of its own that is looked up by name."""
    from importlib import import_module

    code: int = import_module("gauntlet.ctl.__main__").main(arguments, "gauntlet ctl")
    return code


def main() -> None:
    if sys.argv[1:2] == ["ctl"]:  # scripts call it in loops: it does not wait for the other commands to load
        sys.exit(run_ctl(sys.argv[2:]))
    try:
        from gauntlet.harness.interrupt import answer, ignore, leave

        answer(leave())
    except KeyboardInterrupt:
        print("gauntlet: interrupted", file=sys.stderr)
        sys.exit(3)
    from gauntlet.harness.cli import call

    code = call(sys.argv[1:])
    ignore()  # all is said and done; what is left is Python's own end
    sys.exit(code)


if __name__ == "__main__":
    main()
