"""Wait for a process that is not a child of the test."""

import ctypes
import os

PIDFD_OPEN = 434  # the number of the system call, on every architecture


def pidfd_open(pid):
    """Return a file descriptor that becomes readable when the process exits. Conda's Python lacks os.pidfd_open."""
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor
