"""Start, connect to and stop the reader process, the Go child process that reads the data.

The process starts with one control socket. A control message is a list of int64 values in a length-prefixed frame.
Remote calls (calls.py) use additional sockets, which are passed to the process over the control socket.
"""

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

# The size limits of a frame, on Linux and on other systems.
_LINUX_FRAME_BYTES = 1 << 15
_PORTABLE_FRAME_BYTES = 1 << 10

_ACK_TIMEOUT_MS = 2000  # How long to wait for the reader process to acknowledge a new socket.


def program() -> str:
    """Return the absolute path of the Go program, so that it can be started in any working directory."""
    return os.path.abspath(_command.path())


def check_version_before_fork() -> None:
    """Check the Go executable's version and cache the result, so that forked workers need not repeat it."""
    with suppress(OSError):  # A worker that needs the program will raise the error itself.
        program()  # Looking up the path includes the check.


def usable_folder(folder: str) -> str | None:
    """Return folder if it is usable as a working directory, or None to keep the current directory."""
    return folder if os.access(folder, os.X_OK) else None


def launch(
    folder: str, *flags: str, environment: dict[str, str] | None = None
) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Start the `shardfeed feed` subprocess in folder, and return the process and its control socket."""
    system.require_unix()
    system.allow_more_files()
    command = program()
    with starting_child:  # This lock delays forks in other threads, which would inherit the child's descriptors.
        local_end, remote_end = frames.socket_pair()
        try:
            with remote_end:
                process = subprocess.Popen(
                    [command, "feed", str(remote_end.fileno()), *flags],
                    stdin=subprocess.DEVNULL,
                    cwd=usable_folder(folder),
                    env=environment,
                    pass_fds=[remote_end.fileno()],
                    start_new_session=True,  # so that Ctrl-C interrupts only Python
                )
        except BaseException:
            local_end.close()
            raise
    return process, local_end


def max_message_values(control_socket: socket.socket) -> int:
    """Return the maximum number of values in a control message that can still be written atomically.

    Threads and forked processes share the socket, so frames must not interleave. See the Go package feed.
    """
    size = _PORTABLE_FRAME_BYTES
    if system.is_linux():
        # Linux splits a write into packets of half the send buffer, less 64 bytes of overhead.
        largest_packet = control_socket.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) // 2 - 64
        size = min(_LINUX_FRAME_BYTES, largest_packet)
    return size // 8 - 1  # Each value takes 8 bytes, and so does the length prefix.


def send(control_socket: socket.socket, numbers: Sequence[int], descriptors: Sequence[int] = ()) -> None:
    """Send a control message. This is safe in forked processes, finalizers and signal handlers."""
    frames.send(control_socket, array.array("q", numbers).tobytes(), descriptors)


def connect(control_socket: socket.socket, warned: set[str], *message: int) -> Calls:
    """Open a new connection to the reader process. This is safe in forked processes.

    One end of a new socket pair is sent over control_socket, attached to the given message. `warned` contains the
    warnings that were already shown, so that the connection does not repeat them.
    """
    local_end, remote_end = frames.socket_pair()
    with remote_end, suppress(OSError):  # If the process has exited, the first call will report it.
        send(control_socket, message, [remote_end.fileno()])
        # macOS may shut down a socket in transit if no process has it open, so keep remote_end open until the reader
        # process acknowledges it.
        if not system.is_linux():
            arrival = select.poll()
            arrival.register(local_end, select.POLLIN)
            arrival.poll(_ACK_TIMEOUT_MS)
    return Calls(local_end, warned)


def died(process: subprocess.Popen[bytes], advice: str) -> RuntimeError:
    """Wait for a disconnected reader process to exit, and return an error with its exit status or signal."""
    status = process.wait()
    how = f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"
    return RuntimeError(
        f"The reader process (pid {process.pid}) {how}. To recover, {advice}. Repeated kills by signal 9 may mean "
        "that the machine is out of memory."
    )


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a process, and wait up to two seconds for it to exit.

    A process that is blocked on a hung mount cannot exit until the mount responds. The subprocess module reaps it
    later.
    """
    process.kill()
    with suppress(subprocess.TimeoutExpired):
        process.wait(2)
