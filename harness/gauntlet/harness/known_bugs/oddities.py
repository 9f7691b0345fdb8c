"""Known bugs that do no harm to data: what etcd does although its documentation does not support it."""

from __future__ import annotations

from typing import Final

from gauntlet.harness.known_bugs.entry import KnownBug

ODDITIES: Final[tuple[KnownBug, ...]] = ()
