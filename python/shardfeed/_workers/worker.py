"""The handle through which the training process talks to one worker process, and stops it."""

from __future__ import annotations

import signal
import socket
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .channel import Channel
from .context import CURRENT_ROW, CURRENT_TICKET, MUST_EXIT, NO_ROW, READS_AHEAD, Status, Task
from .read_ahead.report import RULE
from .shared_memory import Inbox
from .template_child import TemplateChild, is_running

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

_EXIT_SECONDS = 2  # how long to wait for the exit code of a worker that has closed its socket

REIMPORT_ADVICE = (
    "See the worker's output above. With the %s start method, each worker re-imports the main module. Define your "
    "classes and functions at the top level of a file, and guard the training loop with "
    '`if __name__ == "__main__":`. Alternatively, use the fork start method or set num_workers=0.'
)


class Worker:
    """A worker's process, socket and shared memory, as seen from the training process.

    end is this process's end of the socket. lifeline is the write end of a pipe: closing it kills the worker and its
    children. tasks is the Pool's dict of unfinished tasks, keyed by their sequence numbers, which are called tickets.
    """

    def __init__(
        self, number: int, end: socket.socket, lifeline: Connection, method: str, tasks: dict[int, Task]
    ) -> None:
        self.method = method  # the start method
        self.number = number
        self.channel = Channel(end, blocks=False)
        self.lifeline = lifeline
        self.inbox = Inbox()  # maps the shared memory in which the worker's batches arrive
        # A multiprocessing.Process, or a TemplateChild if a helper process started the worker. It is None before the
        # start and after the stop. A fork of the training process also sets it to None, so as not to stop the worker.
        self.process: Any = None
        # A copy of the lifeline's read end, so that the lifeline can kill the children even after the worker has died.
        self.child_lifeline: Connection | None = None
        self.status: Status | None = None  # shared with the worker; None before its first message and after the stop
        self._tasks = tasks

    def post(self, ticket: int, task: Task | None) -> None:
        """Send a task, or None to cancel the ticket. The message also says which shared memory can be reused."""
        self.channel.post((ticket, task, self.inbox.returned()))

    def activity(self) -> str:
        """Describe the worker's current activity for an error message."""
        if self.status is None:  # it has sent no message yet
            return "during startup"
        if self.status[CURRENT_ROW] != NO_ROW:
            return f"while loading row {self.status[CURRENT_ROW]}"
        if self.status[CURRENT_TICKET] < 0:  # no task has begun yet
            return "during startup"
        task = self._tasks.get(self.status[CURRENT_TICKET])
        return "between rows" if task is None else f"while processing {task.describe()}"

    def has_started(self) -> bool:
        """Report whether the process was created. A TemplateChild that failed to start has the pid 0."""
        return bool(self.process.pid)

    def has_ended(self) -> bool:
        code = self.process.exitcode
        if code == 255 and self.method == "forkserver":
            # multiprocessing also reports 255 if only the fork server has exited, for example on SIGTERM.
            return not is_running(self.process.pid)
        return code is not None

    def died(self) -> RuntimeError:
        """Return the error to raise when this worker has exited unexpectedly."""
        self.process.join(_EXIT_SECONDS)
        code = self.process.exitcode  # None if it has not exited within that time
        number, pid, activity = self.number, self.process.pid, self.activity()
        if code is None:
            problem = f"Worker {number} (pid {pid}) stopped responding {activity}."
        elif code < 0:
            problem = f"Worker {number} (pid {pid}) was killed by signal {_describe_signal(-code)} {activity}."
        else:
            problem = f"Worker {number} (pid {pid}) terminated with exit code {code} {activity}."
        return RuntimeError(f"{problem} {self._advice(code)}")

    def _advice(self, exit_code: int | None) -> str:
        if exit_code == -signal.SIGKILL:
            return "The machine may be out of memory. Try reducing num_workers or prefetch_factor."
        may_have_raised = exit_code is None or exit_code > 0
        has_sent_nothing = self.status is None
        was_importing = has_sent_nothing and self.method != "fork"
        if may_have_raised and was_importing:
            return REIMPORT_ADVICE % self.method
        reads_ahead = self.status is not None and self.status[READS_AHEAD]
        if reads_ahead and exit_code != -signal.SIGTERM:
            return (
                f"See the worker's output above. The worker was reading ahead in background threads. {RULE} Some "
                "libraries, such as netCDF4, crash in threads even if each call opens its own file. Remove the "
                "decorator to check whether the threads are the cause, because num_workers=0 still uses them."
            )
        return "See the worker's output above, or set num_workers=0 to debug the problem."


def _describe_signal(number: int) -> str:
    with suppress(ValueError):  # not every signal has a name
        return f"{number} ({signal.Signals(number).name})"
    return str(number)


def stop(workers: list[Worker], timeout: float) -> None:
    """Stop the workers and empty the list. Kill those that haven't exited within the given number of seconds."""
    # First ask the workers to exit after their current samples. A worker that is killed might leave a lock held that
    # this process needs, such as tqdm's.
    for worker in workers:
        worker.channel.socket.close()
        if worker.process is not None and worker.status is not None:
            worker.status[MUST_EXIT] = 1

    # Wait until the deadline, and then kill the remaining workers and their children.
    deadline = time.monotonic() + timeout
    for worker in workers:
        if worker.process is not None:
            worker.process.join(max(0, deadline - time.monotonic()))
        worker.lifeline.close()
        if worker.child_lifeline is not None:
            worker.child_lifeline.close()
        if worker.process is not None:
            worker.process.kill()

    # Reap the processes, and free their memory.
    while workers:
        worker = workers.pop()
        # Drop the Worker's references to shared memory, because a traceback may keep the Worker object alive.
        inbox, worker.inbox = worker.inbox, Inbox()
        worker.status = None
        if worker.process is not None:
            # A TemplateChild's exit is reported by the helper process, so don't wait for it indefinitely.
            worker.process.join(_EXIT_SECONDS if isinstance(worker.process, TemplateChild) else None)
            worker.process = None  # dropping the Process closes its pipes
            inbox.close()
