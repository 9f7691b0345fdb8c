"""An alias of `porcupine.gc_paused`."""

from porcupine.gc_paused import gc_paused as uncollected

__all__ = ["uncollected"]
