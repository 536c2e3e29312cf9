"""Create anonymous files for shared memory, which the kernel frees when the last process closes them.

On Linux they are in memory. On other systems they are unlinked temporary files on disk.
"""

import ctypes
import mmap
import os
import tempfile
from contextlib import suppress

from .system import is_linux

_WRITE_SIZE = 1 << 20  # the number of zero bytes that reserve writes per system call


def memory_file(label: str) -> int:
    """Create an anonymous file, and return its descriptor."""
    # Conda's Python has no os.memfd_create, so call the C library, which has had it since glibc 2.27.
    create = getattr(ctypes.CDLL(None), "memfd_create", None) if is_linux() else None
    if create is not None and (descriptor := int(create(label.encode(), 3))) >= 0:  # MFD_CLOEXEC | MFD_ALLOW_SEALING
        return descriptor
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


def name_for_go() -> str:
    """Return a unique path for a Go child process's temporary files, or "" on Linux.

    Go unlinks each file immediately. Python chooses the path so that it can clean up if Go is killed before that.
    """
    return "" if is_linux() else os.path.join(tempfile.gettempdir(), f"shardfeed-{os.urandom(12).hex()}")


def reserve(descriptor: int, start: int, end: int) -> None:
    """Allocate disk space for a range of a file. Otherwise a full disk would crash a later write to its mapping."""
    try:
        while start < end:
            start += os.pwrite(descriptor, bytes(min(end - start, _WRITE_SIZE)), start)
    except OSError as error:
        advice = (
            f"Failed to reserve disk space for batches in {tempfile.gettempdir()}: {error.strerror}. "
            "Free up some space, or set TMPDIR to a different directory."
        )
        raise OSError(error.errno, advice) from None


def discard(memory: mmap.mmap, start: int, size: int) -> None:
    """Release the pages in a range of a mapped file, if the system supports that."""
    if is_linux():
        with suppress(OSError):  # gVisor doesn't implement it
            memory.madvise(mmap.MADV_REMOVE, start, size)
