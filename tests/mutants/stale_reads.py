#!/usr/bin/env python3
"""`--mutant stale-reads` as a program. The README of release 00ec67c names this path as a target."""

import sys

from gauntlet.reference.mutants import mutated
from gauntlet.reference.server.main import main

if __name__ == "__main__":
    with mutated("stale-reads"):
        sys.exit(main())
