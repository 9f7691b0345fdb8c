"""Request ids that no two members, and no two lives of one member, share for a long time."""

from __future__ import annotations

from collections.abc import Callable
from itertools import chain


def request_ids(member_id: int, wall_ms: int) -> Callable[[], int]:
    """Gives the next one. Two bytes of the member's id, five of the start time in ms, one to count: etcd's
    layout."""
    low = (member_id & 0xFFFF) << 48
    first = low + ((wall_ms & (1 << 40) - 1) << 8) + 1
    return chain(range(first, low + (1 << 48)), range(low, first)).__next__
