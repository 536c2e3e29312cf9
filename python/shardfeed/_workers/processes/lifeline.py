"""Kill a worker and its children when its parent exits, even if the user's code hangs.

The parent holds the only write end of a pipe, called the lifeline, and never writes to it. The pipe therefore closes
when the parent exits for any reason. The worker leads a process group, which its children join. On Linux, the kernel
sends SIGKILL to that group when the pipe closes. On other systems, a shell in the group waits and sends the signal.

A thread couldn't do this job. It can't run while the user's code holds the GIL, and it would exit with the worker,
leaving the worker's children behind.
"""

import os
import signal
import subprocess
from typing import TYPE_CHECKING

from ..._base.system import is_linux

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

# The shell ignores a job scheduler's signals, waits for EOF, and then kills its own process group (pid 0).
_WATCH = "trap '' HUP INT TERM USR1 USR2; read line; kill -s KILL 0"

_watchers: list[subprocess.Popen[bytes]] = []  # keeps the shells referenced, to avoid a ResourceWarning


def die_with_parent(lifeline: Connection) -> None:
    """Arrange for this process and its children to be killed when the parent's end of the `lifeline` pipe closes."""
    import fcntl

    # The new process group will be in the background, where using the terminal can trigger these stop signals.
    for number in signal.SIGTTIN, signal.SIGTTOU:
        signal.signal(number, signal.SIG_IGN)
    os.setpgid(0, 0)  # start a process group, led by this process
    if is_linux():
        # Request a signal for any event on the pipe, and make it SIGKILL. A negative owner means a process group.
        fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
    else:
        null = subprocess.DEVNULL
        _watchers.append(
            subprocess.Popen(
                ["/bin/sh", "-c", _WATCH], stdin=lifeline.fileno(), stdout=null, stderr=null, cwd="/", env={}
            )
        )
