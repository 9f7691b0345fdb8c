"""Pauses Python's cyclic garbage collector while a history is read or checked.

Both create millions of long-lived objects without cycles. The collector would traverse all of them again and
again and find nothing, which takes most of the time at a million operations.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def gc_paused() -> Iterator[None]:
    """Disables the cyclic garbage collector inside the block, and restores its previous state afterwards."""
    running = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if running:
            gc.enable()
