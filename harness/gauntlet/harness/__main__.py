"""The command `gauntlet`, also as `python -m gauntlet.harness`.

Next to nothing is imported here before Ctrl-C is answered: loading the rest takes a moment in which somebody
may think better of it.
"""

from __future__ import annotations

import sys


def main() -> None:
    if sys.argv[1:2] == ["ctl"]:  # scripts call it in loops: it does not wait for the other commands to load
        from importlib import import_module

        sys.exit(import_module("gauntlet.ctl.__main__").main(sys.argv[2:], "gauntlet ctl"))
    try:
        from gauntlet.harness.tools.interrupt import answer, ignore, leave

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
