"""Capture the Python stack of a worker that crashes or hangs.

faulthandler dumps the stack from a signal handler in C, so it works even while native code holds the GIL. It writes a
few bytes at a time, so the dumps of two workers would interleave on standard error. Each worker therefore writes to an
anonymous file of its own, and the training process prints that file's contents.
"""

import faulthandler
import os
import re
import signal
import time
from contextlib import suppress

from ..._base.memory_files import memory_file

_DUMP_SECONDS = 1.0  # how long to wait for a requested dump; a worker on frozen storage may never write it
_QUIET_SECONDS = 0.05  # a dump is complete once the file has not grown for this long
# The worker's main function, and the frames below it, most of which a fork has inherited from the training process.
_OUTER_FRAMES = re.compile(r'  File ".*_workers/processes/process\.py", line \d+ in main\n(  .*\n)*')


def _dump_signal() -> int:
    """Return the signal used to request a stack dump. It is one that applications are unlikely to use."""
    return signal.SIGRTMIN + 11 if hasattr(signal, "SIGRTMIN") else signal.SIGURG  # macOS has no real-time signals


def enable_stack_dumps() -> int:
    """Make this worker dump its stack to an anonymous file on a crash or on request. Return the file descriptor."""
    descriptor = memory_file("stack-dumps")
    if not faulthandler.is_enabled():  # otherwise the program has chosen where crashes are reported
        faulthandler.enable(descriptor)
    faulthandler.register(_dump_signal(), descriptor)
    return descriptor


class StackDumps:
    """Reads one worker's dumps in the training process. It owns a copy of the descriptor from enable_stack_dumps."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._bytes_read = 0

    def request(self, pid: int) -> None:
        """Have a running worker dump its stack, and wait for the dump.

        Call this only after a timeout. The signal can make a system call in healthy native code fail with EINTR.
        """
        with suppress(ProcessLookupError):
            os.kill(pid, _dump_signal())
        deadline = time.monotonic() + _DUMP_SECONDS
        while time.monotonic() < deadline:
            size = self._unread_bytes()
            time.sleep(_QUIET_SECONDS)
            if size and size == self._unread_bytes():
                return

    def read(self) -> str:
        """Return the stack traces that the worker has dumped since the last call, or "" if there are none."""
        data = os.pread(self._descriptor, self._unread_bytes(), self._bytes_read)
        self._bytes_read += len(data)
        stacks, _, _ = data.decode(errors="replace").partition("\nExtension modules: ")  # a very long last line
        return _OUTER_FRAMES.sub("", stacks).strip()

    def close(self) -> None:
        os.close(self._descriptor)

    def _unread_bytes(self) -> int:
        return os.fstat(self._descriptor).st_size - self._bytes_read
