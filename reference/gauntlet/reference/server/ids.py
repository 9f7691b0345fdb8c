"""Generates request ids that, for a long time, are unique across members and across restarts."""

from __future__ import annotations

from collections.abc import Callable
from itertools import chain


def request_ids(member_id: int, wall_ms: int) -> Callable[[], int]:
    """Returns a function that gives the next request id on each call.

    The layout is etcd's: two bytes of the member's id, five of the start time in ms, and one for a counter.
    """
    low = (member_id & 0xFFFF) << 48
    first = low + ((wall_ms & (1 << 40) - 1) << 8) + 1
    return chain(range(first, low + (1 << 48)), range(low, first)).__next__
