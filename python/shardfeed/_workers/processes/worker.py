"""The handle through which the training process talks to one worker process, and stops it."""

import signal
import socket
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from ..._base.hints import Index
from ..memory.shared_memory import Inbox
from ..monitoring.diagnostics import Diagnostics
from ..monitoring.stack_dumps import StackDumps
from ..read_ahead.report import RULE
from ..tasks.context import (
    CURRENT_OFFSET,
    CURRENT_ROW,
    CURRENT_TICKET,
    MUST_EXIT,
    NO_ROW,
    READS_AHEAD,
    STARTING,
    Status,
    Task,
)
from ..tasks.row_names import current_index, describe_row, describe_task
from .channel import Channel
from .template_child import is_running

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

_EXIT_SECONDS = 2  # how long to wait for the exit code of a worker that has closed its socket

REIMPORT_ADVICE = (
    "See the worker's output above. With the %s start method, each worker re-imports the main module. Define your "
    "classes and functions at the top level of a file, and guard the training loop with "
    '`if __name__ == "__main__":`. Alternatively, use the fork start method or set num_workers=0.'
)


class Activity(NamedTuple):
    """What a worker was doing at one moment, according to its status array."""

    ticket: int = STARTING
    row: int = NO_ROW
    offset: int = NO_ROW


class Worker:
    """A worker's process, socket and shared memory, as seen from the training process.

    sock is this process's end of the socket. lifeline is the write end of a pipe: closing it kills the worker and its
    children. tasks is the Pool's dict of unfinished tasks, keyed by their sequence numbers, which are called tickets.
    """

    def __init__(
        self,
        number: int,
        sock: socket.socket,
        lifeline: Connection,
        method: str,
        tasks: dict[int, Task],
        diagnostics: Diagnostics,
    ) -> None:
        self.method = method  # the start method
        self.number = number
        self.channel = Channel(sock, blocking=False)
        self.lifeline = lifeline
        self.inbox = Inbox()  # maps the shared memory in which the worker's batches arrive
        # A multiprocessing.Process, or a TemplateChild if a helper process started the worker. It is None before the
        # start and after the stop. A fork of the training process also sets it to None, so as not to stop the worker.
        self.process: Any = None
        # A copy of the lifeline's read end, so that the lifeline can kill the children even after the worker has died.
        self.child_lifeline: Connection | None = None
        self.status: Status | None = None  # shared with the worker; None before its first message and after the stop
        self.stack_dumps: StackDumps | None = None  # set and cleared together with status
        self._tasks = tasks
        self._diagnostics = diagnostics

    def post(self, ticket: int, task: Task | None) -> None:
        """Send a task to the worker without blocking. If `task` is None, cancel the task identified by `ticket`.

        The message also lists the shared-memory buffers that the worker can now reuse.
        """
        self.channel.post((ticket, task, self.inbox.collect_ended_loans()))

    def name(self) -> str:
        return f"Worker {self.number} (pid {self.process.pid})"

    def activity(self) -> Activity:
        status = self.status
        if status is None:  # it has sent no message yet
            return Activity()
        return Activity(status[CURRENT_TICKET], status[CURRENT_ROW], status[CURRENT_OFFSET])

    def row_index(self, activity: Activity) -> Index:
        """Return the dataset index recorded in `activity`, a snapshot of the worker's status, or None if unknown."""
        return current_index(activity.row, activity.offset, self._tasks.get(activity.ticket))

    def describe(self, activity: Activity) -> str:
        """Return a phrase for error messages that says what the worker was doing, such as "while loading row 7"."""
        dataset = self._diagnostics.dataset
        if (row := self.row_index(activity)) is not None:
            return f"while loading {describe_row(row, dataset)}"
        if activity.ticket == STARTING:
            return "during startup"
        task = self._tasks.get(activity.ticket)
        return "between batches" if task is None else f"while processing {describe_task(task, dataset)}"

    def print_stack(self) -> None:
        """Print any stack trace that the worker has dumped since the last call."""
        if self.stack_dumps is not None and (stack := self.stack_dumps.read()):
            self._diagnostics.report(f"{self.name()} had this stack:\n{stack}")

    def report_hang(self) -> str:
        """Print the stack trace of a worker that has timed out, and return a message saying where it is stuck."""
        problem = f"{self.name()} appears to be stuck {self.describe(self.activity())}."
        if self.stack_dumps is not None and not self.has_exited():
            self.stack_dumps.request(self.process.pid)
        self.print_stack()
        return problem

    def has_started(self) -> bool:
        """Report whether the worker process was created successfully."""
        return bool(self.process.pid)

    def has_exited(self) -> bool:
        code = self.process.exitcode
        if code == 255 and self.method == "forkserver":
            # multiprocessing also reports 255 if only the fork server has exited, for example on SIGTERM.
            return not is_running(self.process.pid)
        return code is not None

    def report_exit(self) -> str:
        """Print the worker's stack trace if it crashed. Return a message saying how it exited and what it was doing."""
        self.process.join(_EXIT_SECONDS)
        self.print_stack()
        code = self.process.exitcode  # None if it has not exited within that time
        activity = self.describe(self.activity())
        if code is None:
            return f"{self.name()} stopped responding {activity}."
        if code < 0:
            return f"{self.name()} was killed by signal {_describe_signal(-code)} {activity}."
        return f"{self.name()} terminated with exit code {code} {activity}."

    def advice(self) -> str:
        """Return troubleshooting advice for the error message about this worker's unexpected exit."""
        exit_code = self.process.exitcode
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
    """Stop all workers in the list and clear it. Kill any that have not exited after `timeout` seconds."""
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
            worker.print_stack()  # it may have crashed at the same time as the worker whose death was reported
        stack_dumps, worker.stack_dumps = worker.stack_dumps, None
        if stack_dumps is not None:
            stack_dumps.close()
        if worker.process is not None:
            # Limit the wait. A process on frozen storage cannot exit, and the template may fail to report an exit.
            worker.process.join(_EXIT_SECONDS)
            worker.process = None  # dropping the Process closes its pipes
            inbox.close()
