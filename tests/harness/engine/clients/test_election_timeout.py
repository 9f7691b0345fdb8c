"""The bound of the election timeout that a member's least TTL gives."""

import math

from gauntlet.harness.engine.clients.election_timeout import longest_timeout

LONGEST_MS = 50_000  # etcd refuses a longer election timeout, and one of fewer than five heartbeats


def test_the_bound_holds_for_every_timing_that_etcd_accepts_and_is_reached():
    reached = set()
    for heartbeat_ms in range(1, LONGEST_MS // 5 + 1):
        for ticks in range(5, LONGEST_MS // heartbeat_ms + 1):
            least_ttl = math.ceil(3 * ticks // 2 * heartbeat_ms / 1000)
            bound_ms = int(1000 * longest_timeout(least_ttl))  # as the checks are told it
            assert ticks * heartbeat_ms <= bound_ms, (ticks, heartbeat_ms)
            if ticks * heartbeat_ms == bound_ms:
                reached.add((ticks, heartbeat_ms))
    assert (5, 1000) in reached
