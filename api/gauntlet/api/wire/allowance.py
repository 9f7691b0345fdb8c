"""Rate limits for HTTP/2 frames that are cheap for a client to send but make work for the server. PURE.

Rules:
- Frames that cause useless work are charged to an allowance of ALLOWANCE frames, which refills at
  ALLOWANCE_RATE a second.
- A ping sooner than the agreed interval counts as a strike. Sending headers or data resets the strikes; the
  third strike ends the connection (gRPC's own rule).
- A client that exceeds either limit is disconnected with ENHANCE_YOUR_CALM.
"""

from __future__ import annotations

from gauntlet.api.wire.frames import ConnectionFault, ErrorCode

ALLOWANCE = 2000.0
ALLOWANCE_RATE = 500.0
MAX_PING_STRIKES = 2
PING_WITHOUT_STREAM = 7200.0


class Allowance:
    """One connection's rate limits for useless HTTP/2 frames and for pings. Times are in seconds."""

    __slots__ = ("_at", "_last_ping", "_left", "_strikes")

    def __init__(self) -> None:
        self._left = ALLOWANCE
        self._at = 0.0
        self._strikes = 0
        self._last_ping = -PING_WITHOUT_STREAM

    def pay(self, price: float, now: float) -> None:
        gained = (now - self._at) * ALLOWANCE_RATE
        self._at = now
        self._left = min(ALLOWANCE, self._left + gained) - price
        if self._left < 0:
            raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "too many frames that do nothing")

    def ping(self, now: float, agreed: float, earned: bool) -> None:
        """Records a ping from the client, and raises ConnectionFault after too many early pings.

        `agreed` is the minimum interval between pings. `earned` means that the server has sent something
        since the last ping, which resets the count.
        """
        since, self._last_ping = now - self._last_ping, now
        if earned:
            self._strikes = 0
        elif since < agreed:
            self._strikes += 1
        if self._strikes > MAX_PING_STRIKES:
            raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "too_many_pings")
