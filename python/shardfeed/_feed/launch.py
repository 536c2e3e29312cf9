"""Start the Go process, and connect to it."""

from __future__ import annotations

import array
import os
import select
import socket
import subprocess
from collections.abc import Sequence
from contextlib import suppress

from .. import _command
from .._base import frames, system
from .._base.forks import starting_child
from .calls import Calls

_SHORT_FRAME, _LONG_FRAME = 1 << 10, 1 << 15  # bytes
_ARRIVAL = 2000  # milliseconds to wait for the Go process to receive a new socket


def program() -> str:
    """Return the absolute path of the Go program, so that it can be started in any working directory."""
    return os.path.abspath(_command.path())


def check_before_forks() -> None:
    """Check the version of the Go program now, so that forked workers inherit the answer and needn't each ask for it."""
    with suppress(OSError):  # a worker that needs the program reports it
        program()


def usable_folder(folder: str) -> str | None:
    """Return a folder if a process can start there, or else None for the current one."""
    return folder if os.access(folder, os.X_OK) else None


def launch(
    folder: str, *flags: str, environment: dict[str, str] | None = None
) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Start the command feed, and return it with the socket for its messages."""
    system.require_unix()
    system.allow_more_files()
    command = program()
    with starting_child:
        ours, theirs = frames.socket_pair()
        try:
            with theirs:
                process = subprocess.Popen(
                    [command, "feed", str(theirs.fileno()), *flags],
                    stdin=subprocess.DEVNULL,
                    cwd=usable_folder(folder),
                    env=environment,
                    pass_fds=[theirs.fileno()],
                    start_new_session=True,  # so that Ctrl-C interrupts only Python
                )
        except BaseException:
            ours.close()
            raise
    return process, ours


def most_numbers(to: socket.socket) -> int:
    """Return how many numbers a message may have, so that its frame is written whole. The package comment of Go's feed says why."""
    size = _SHORT_FRAME
    if system.is_linux():
        size = min(
            _LONG_FRAME, to.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) // 2 - 64
        )  # the socket's largest packet
    return size // 8 - 1


def send(to: socket.socket, numbers: Sequence[int], descriptors: Sequence[int] = ()) -> None:
    """Send a short message to the Go process. This is safe in forks, finalizers and signal handlers."""
    frames.send(to, array.array("q", numbers).tobytes(), descriptors)


def connect(to: socket.socket, warned: set[str], *message: int) -> Calls:
    """Open a new socket for calls: pass one end to the Go process with a message, and return the other. This is safe in forks."""
    ours, theirs = frames.socket_pair()
    with theirs, suppress(OSError):  # the first call reports that the process has ended
        send(to, message, [theirs.fileno()])
        if not system.is_linux():  # macOS may shut down a socket that is on its way, if no process has it open
            arrival = select.poll()
            arrival.register(ours, select.POLLIN)
            arrival.poll(_ARRIVAL)
    return Calls(ours, warned)


def died(process: subprocess.Popen[bytes], advice: str) -> RuntimeError:
    """Wait for a process that has closed its socket, and return an error that says how it ended."""
    status = process.wait()
    how = f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"
    return RuntimeError(
        f"The reader process (pid {process.pid}) {how}. To recover, {advice}. If the process is repeatedly killed by "
        "signal 9, the machine may be out of memory."
    )


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a process, and wait up to two seconds for it to end.

    A process that is blocked on a hung mount can't end until the mount answers. The module subprocess reaps it later.
    """
    process.kill()
    with suppress(subprocess.TimeoutExpired):
        process.wait(2)
