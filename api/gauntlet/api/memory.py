"""Controls how much freed memory glibc's allocator keeps in the process."""

from __future__ import annotations

from contextlib import suppress

_TRIM_THRESHOLD, _TOP_PAD, _MMAP_THRESHOLD, _ARENA_MAX = -1, -2, -3, -8  # of mallopt(3)


def keep_little_free_memory() -> None:
    """Configures glibc's allocator to keep little freed memory for the rest of the process's life.

    By default glibc keeps free memory for each thread, and keeps more after larger allocations. asyncio's
    buffers of 256 KiB stay below the size at which every allocation is a new mmap.
    """
    _set_allocator({_ARENA_MAX: 1, _MMAP_THRESHOLD: 512 << 10, _TRIM_THRESHOLD: 2 << 20})


def reuse_free_memory() -> None:
    """Configures glibc's allocator to keep up to some megabytes of freed memory for reuse.

    A page that was returned to the system costs a page fault when it is needed again.
    """
    _set_allocator({_MMAP_THRESHOLD: 4 << 20, _TRIM_THRESHOLD: 16 << 20, _TOP_PAD: 2 << 20})


def _set_allocator(options: dict[int, int]) -> None:
    with suppress(ImportError, AttributeError):
        import ctypes

        for option, value in options.items():
            ctypes.CDLL(None).mallopt(option, value)


def return_free_memory() -> None:
    """Makes glibc's allocator release unused memory to the system, as after reading a log or a history."""
    with suppress(ImportError, AttributeError):  # a Python without ctypes, or another C library
        import ctypes

        ctypes.CDLL(None).malloc_trim(0)
