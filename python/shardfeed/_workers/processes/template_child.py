"""The training process's handle to a worker that the template has started.

The template is an idle process that starts additional and replacement workers (template.py). Those workers are
its children, so the training process can't wait for them directly. Instead, the template sends a ChildReport through a
pipe when the worker starts or fails to start, and another when the worker exits. It then closes the pipe.
"""

import multiprocessing
import os
import signal
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from ..._feed.calls import Calls
from . import process
from .channel import Channel

if TYPE_CHECKING:
    from multiprocessing.connection import Connection


class ChildReport(NamedTuple):
    """The state of a worker, as the template reports it."""

    pid: int  # 0 if the worker couldn't start
    exit_code: int | None = None  # None while the worker runs
    start_error: str = ""  # why the worker couldn't start


class TemplateChild:
    """Asks a template for a worker, and stands in for its multiprocessing.Process in the training process.

    Args:
        template: The socket to the template.
        end: The worker's end of its socket to the training process.
        lifeline: The worker's end of the pipe that kills it when the training process exits.
        calls: The worker's connection to the Go process that reads files, if there is one.
        config: The worker's settings.
    """

    def __init__(
        self,
        template: Channel,
        worker_socket: socket.socket,
        lifeline: Connection,
        calls: Calls | None,
        config: process.WorkerConfig,
    ) -> None:
        self.start_error = ""  # why the worker couldn't start
        self._pid = 0
        self._exit_code: int | None = None
        self._reports, write_end = multiprocessing.Pipe(duplex=False)
        with write_end:  # close our copy after sending it, so that only the template keeps the pipe open
            files = [write_end.fileno(), lifeline.fileno(), worker_socket.fileno()]
            if calls is None:
                template.send((config, None), files)
            else:  # the template rebuilds calls from its socket and the set of warnings that were already shown
                template.send((config, calls.warned), [*files, calls.socket.fileno()])

    @property
    def pid(self) -> int:
        """The worker's pid, or 0 if it failed to start. Blocks until the outcome of the start is known."""
        if not self._pid:
            self._receive(timeout=None)
        return self._pid

    @property
    def exitcode(self) -> int | None:
        """The worker's exit code, None while it is running, or 255 if its parent died before reporting the code."""
        self.join(timeout=0)  # updates _exit_code from the reports that have arrived
        if self._exit_code is None and self._reports.closed:
            # No more reports will come. The worker may outlive the template, so check on it directly.
            if not self._pid or not is_running(self._pid):
                self._exit_code = 255
        return self._exit_code

    def is_alive(self) -> bool:
        return self.exitcode is None

    def join(self, timeout: float | None = None) -> None:
        """Wait for the worker, or the template process that started it, to exit.

        The template process reports the worker's start and exit through a pipe. `timeout` applies to each such message.
        """
        while self._receive(timeout):
            pass

    def kill(self) -> None:
        if self.is_alive() and self._pid:
            with suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL)

    def _receive(self, timeout: float | None) -> bool:
        """Read one status message or EOF from the pipe. Return False on timeout, or if the pipe is already closed."""
        if self._reports.closed or not self._reports.poll(timeout):
            return False
        try:
            self._pid, self._exit_code, self.start_error = self._reports.recv()
        except EOFError:
            self._reports.close()
            if not self._pid:
                self.start_error = self.start_error or "the helper process that starts new workers has exited"
        return True


def is_running(pid: int) -> bool:
    """Report whether a process with the given pid exists."""
    try:
        os.kill(pid, 0)
    except OSError:
        return False
    return True
