"""Start the Go process, and connect to it."""

from __future__ import annotations

import array
import os
import socket
import subprocess
from contextlib import suppress

from .. import _command
from .._forks import starting_child
from .calls import Calls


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


def launch(folder: str, *flags: str, environment: dict[str, str] | None = None) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Start the command feed, and return it with the socket for its messages."""
    command = program()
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
