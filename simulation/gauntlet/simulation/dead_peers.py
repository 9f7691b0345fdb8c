"""The TCP timers by which Linux detects that the other end of a connection has lost power.

Unacknowledged data is retransmitted at growing intervals. On an idle connection only keep-alive probes are
sent, if they are on. The first packet that reaches the machine once it is back gets a reset. If none does,
the connection times out.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from gauntlet.simulation.world import SECOND

_TAIL_LOSS_PROBE: Final = SECOND // 5
_BACKOFF: Final = [min(SECOND // 5 << doubled, 120 * SECOND) for doubled in range(16)]

RETRANSMISSIONS: Final = tuple(accumulate([_TAIL_LOSS_PROBE, *_BACKOFF]))
"""The times at which TCP retransmits unacknowledged data, in ns after it was first sent.

The last entry is when the connection times out (`tcp_retries2`).
"""


@dataclass(slots=True)
class KeepAlive:
    """A socket's TCP keep-alive options, with Linux's defaults. Times are in seconds."""

    on: int = 0
    idle: int = 7200
    interval: int = 75
    count: int = 9

    @property
    def probes(self) -> list[int]:
        """The times of the keep-alive probes, in ns after the last packet was received.

        The last entry is when the connection times out. The list is empty if keep-alive is off.
        """
        return [(self.idle + sent * self.interval) * SECOND for sent in range(self.count + 1) if self.on]
