"""Memory that a process has freed, and still holds."""

from __future__ import annotations

from contextlib import suppress

_TRIM_THRESHOLD, _TOP_PAD, _MMAP_THRESHOLD, _ARENA_MAX = -1, -2, -3, -8  # of mallopt(3)


def keep_little_free_memory() -> None:
    """From now on. Left alone, glibc keeps free memory for each thread, the more the larger a block has been.
    asyncio's buffers of 256 KiB stay below the size that is mapped anew each time."""
    _set_allocator({_ARENA_MAX: 1, _MMAP_THRESHOLD: 512 << 10, _TRIM_THRESHOLD: 2 << 20})


def reuse_free_memory() -> None:
    """From now on, up to some megabytes: a page that was given back costs a fault when it is needed again."""
    _set_allocator({_MMAP_THRESHOLD: 4 << 20, _TRIM_THRESHOLD: 16 << 20, _TOP_PAD: 2 << 20})


def _set_allocator(options: dict[int, int]) -> None:
    with suppress(ImportError, AttributeError):
        import ctypes

        for option, value in options.items():
            ctypes.CDLL(None).mallopt(option, value)


def return_free_memory() -> None:
    """Gives the system what glibc's allocator holds unused, such as a log or a history that was read."""
    with suppress(ImportError, AttributeError):  # a Python without ctypes, or another C library
        import ctypes

        ctypes.CDLL(None).malloc_trim(0)
