"""Memory that a process has freed, and still holds."""

from __future__ import annotations

from contextlib import suppress


def return_free_memory() -> None:
    """Gives the system what glibc's allocator holds unused, such as a log or a history that was read."""
    with suppress(ImportError, AttributeError):  # a Python without ctypes, or another C library
        import ctypes

        ctypes.CDLL(None).malloc_trim(0)
