"""Make files that live in memory, and that the kernel frees with their last user."""

from __future__ import annotations

import ctypes
import os
import tempfile


def memory_file(label: str) -> int:
    """Return the descriptor of a file without a name. Conda's Python has no os.memfd_create."""
    create = getattr(ctypes.CDLL(None), "memfd_create", None)  # since glibc 2.27
    if create is not None and (descriptor := int(create(label.encode(), 1))) >= 0:  # MFD_CLOEXEC
        return descriptor
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())
