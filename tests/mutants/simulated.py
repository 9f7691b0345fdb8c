"""gauntlet on a mutant in simulated time: simulated.py MUTANT run --target simulated ..., or simulate ...

MUTANT is a rule of one_rule.py.
"""

from __future__ import annotations

import sys
from pathlib import Path

from gauntlet.harness.cli import call

if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).parent))
    import one_rule

    one_rule.NAMES[sys.argv[1]]()
    sys.exit(call(sys.argv[2:]))
