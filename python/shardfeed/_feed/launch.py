"""Start the Go process, and connect to it."""

from __future__ import annotations

import array
import math
import os
import socket
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from .. import _command
from .._forks import starting_child
from .calls import Calls

_CGROUPS = Path("/sys/fs/cgroup")
_OWN_CGROUPS = Path("/proc/self/cgroup")


class Share(NamedTuple):
    """How many processes share the cores."""

    local_ranks: int
    ranks_on_cores: float  # how many of those share the cores of this one
    readers: int  # this rank's Python processes that each have a Go process

    def cores(self) -> int:
        """Return the cores for one reader's Go process, rounded up. A rank gets what feed.Request.cores gives it in Go."""
        usable: float = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
        ranks = self.ranks_on_cores if self.ranks_on_cores >= 1 else self.local_ranks
        chosen = os.environ.get("GOMAXPROCS", "")
        if chosen.isdecimal() and int(chosen) > 0:
            usable = int(chosen)
        elif (quota := _cpu_quota()) < usable:  # all ranks of a container share it, even if each is bound to its own cores
            usable, ranks = quota, self.local_ranks
        of_rank = max(1, int(usable / max(1, ranks) + 1e-6))
        return math.ceil(of_rank / max(1, self.readers))


def _cpu_quota() -> float:
    """Return the cores that the cgroup of this process may use, or infinity. As in Go, they are rounded up, and at least 2."""
    with suppress(OSError, ValueError):
        for line in _OWN_CGROUPS.read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers and "cpu" not in controllers.split(","):
                continue
            names = ["cpu.cfs_quota_us", "cpu.cfs_period_us"] if controllers else ["cpu.max"]  # of cgroup v1, and of v2
            mount = _CGROUPS / controllers
            for folder in mount / path.lstrip("/"), mount:  # a container may have mounted only its own cgroup
                if (folder / names[0]).exists():
                    quota, period = " ".join((folder / name).read_text() for name in names).split()
                    return max(2, math.ceil(int(quota) / int(period))) if quota.isdecimal() else math.inf
    return math.inf


def program() -> str:
    """Return the path of the Go program, which holds in any folder."""
    return os.path.abspath(_command.path())


def check_before_forks() -> None:
    """Check the version of the Go program now, so that forked workers inherit the answer and needn't each ask for it."""
    with suppress(OSError):  # a worker that needs the program reports it
        program()


def usable_folder(folder: str) -> str | None:
    """Return a folder if a process can start there, or else None for the current one."""
    return folder if os.access(folder, os.X_OK) else None


def launch(folder: str, *flags: str, share: Share | None = None) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Start the command feed, and return it with the socket for its messages.

    A process that shares the cores must know that from its start, since Go never ends the threads that it has made for them.
    """
    command = program()
    environment = None if share is None else {**os.environ, "GOMAXPROCS": str(share.cores())}
    with starting_child:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            with theirs:
                process = subprocess.Popen(
                    [command, "feed", str(theirs.fileno()), *flags],
                    stdin=subprocess.DEVNULL,
                    cwd=usable_folder(folder),
                    env=environment,
                    pass_fds=[theirs.fileno()],
                    start_new_session=True,  # Ctrl-C is for Python
                )
        except BaseException:
            ours.close()
            raise
    ours.settimeout(None)  # the program may have set a default
    return process, ours


def connect(to: socket.socket, warned: set[str], *message: int) -> Calls:
    """Send a new socket for calls with a message, and return our end. Forks can do that, too."""
    ours, theirs = socket.socketpair()
    with theirs, suppress(OSError):  # the first call reports that the process has ended
        socket.send_fds(to, [array.array("q", message)], [theirs.fileno()])
    return Calls(ours, warned)


def died(process: subprocess.Popen[bytes], advice: str) -> RuntimeError:
    """Wait for a process that has closed its socket, and return the error for its end."""
    status = process.wait()
    how = f"was killed by signal {-status}" if status < 0 else f"ended with status {status}"
    return RuntimeError(
        f"the shardfeed process that reads the data (pid {process.pid}) {how}: {advice}; "
        "if signal 9 comes again, the machine may be out of memory"
    )
