"""Kill a worker and its children when its parent ends, even if the user's code hangs.

The parent holds the only writing end of a pipe, the lifeline, and never writes. The pipe closes when the parent ends, however
that happens. The worker leads a process group, which its children join. Linux can be told to send that group SIGKILL when the
pipe closes. Elsewhere a shell in the group waits for that, and sends the signal. A thread wouldn't do: it can't run while the
user's code holds Python's lock, and it would end with the worker, before the worker's children.
"""

from __future__ import annotations

import os
import signal
import subprocess
from typing import TYPE_CHECKING

from .._base.system import is_linux

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

# Like the worker, the shell survives a scheduler's signals. To kill, 0 means the caller's own group.
_WATCH = "trap '' HUP INT TERM USR1 USR2; read line; kill -s KILL 0"

_watchers: list[subprocess.Popen[bytes]] = []  # Python would warn if it collected one


def end_with(lifeline: Connection) -> None:
    """Have this process and its children killed when the other end of a pipe closes."""
    import fcntl

    for number in signal.SIGTTIN, signal.SIGTTOU:  # the terminal would stop a background group that uses it
        signal.signal(number, signal.SIG_IGN)
    os.setpgid(0, 0)
    if is_linux():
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
