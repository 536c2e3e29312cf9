"""Make files that live in memory, and that the kernel frees with their last user. On the portable path, they are temporary files."""

from __future__ import annotations

import ctypes
import mmap
import os
import tempfile
from contextlib import suppress

from .system import is_linux

_ZEROS = 1 << 20  # bytes that reserve writes at once


def memory_file(label: str) -> int:
    """Return the descriptor of a file without a name. Conda's Python has no os.memfd_create."""
    create = getattr(ctypes.CDLL(None), "memfd_create", None) if is_linux() else None  # since glibc 2.27
    if create is not None and (descriptor := int(create(label.encode(), 1))) >= 0:  # MFD_CLOEXEC
        return descriptor
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


def name_for_go() -> str:
    """Return a new path for the temporary files of a Go process, or "" on Linux. Go removes each at once, but may be killed before."""
    return "" if is_linux() else os.path.join(tempfile.gettempdir(), f"shardfeed-{os.urandom(12).hex()}")


def reserve(descriptor: int, start: int, end: int) -> None:
    """Write zeros to a part of a temporary file that is about to be used. If the disk were full later, that use would crash the process."""
    try:
        while start < end:
            start += os.pwrite(descriptor, bytes(min(end - start, _ZEROS)), start)
    except OSError as error:
        advice = (
            f"Failed to reserve disk space for batches in {tempfile.gettempdir()}: {error.strerror}. "
            "Free up some space, or set TMPDIR to a different directory."
        )
        raise OSError(error.errno, advice) from None


def discard(memory: mmap.mmap, start: int, size: int) -> None:
    """Give some pages of a mapped memory file back to the system, if it can take them."""
    if is_linux():
        with suppress(OSError):  # gVisor doesn't implement it
            memory.madvise(mmap.MADV_REMOVE, start, size)
