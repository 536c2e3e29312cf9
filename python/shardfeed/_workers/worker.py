"""The loop's side of one process of a Pool."""

from __future__ import annotations

import signal
import socket
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .channel import Channel
from .context import CURRENT_ROW, CURRENT_TICKET, MUST_EXIT, NO_ROW, Status, Task
from .shared_memory import Inbox
from .template import ProcessOfTemplate, exists

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

_EXIT_SECONDS = 2  # how long to wait for the status of a worker that has closed its socket

IMPORTS_AGAIN = (
    "See the worker's output above. With the %s start method, each worker re-imports the main module. Define your "
    "classes and functions at the top level of a file, and guard the training loop with "
    '`if __name__ == "__main__":`. Alternatively, use the fork start method or set num_workers=0.'
)


class Worker:
    """The loop's side of one worker: its process, its socket and its shared memory. tasks are the open ones of its Pool."""

    def __init__(
        self, number: int, end: socket.socket, lifeline: Connection, method: str, tasks: dict[int, Task]
    ) -> None:
        self.method = method  # the start method
        self.number, self.channel, self.lifeline, self.inbox = number, Channel(end, blocks=False), lifeline, Inbox()
        self.process: Any = None
        self.watched: Connection | None = (
            None  # the worker's end of the lifeline. We keep it open too, so that it can kill the worker's children.
        )
        self.status: Status | None = None  # from the worker's first message
        self._tasks = tasks

    def post(self, ticket: int, task: Task | None) -> None:
        self.channel.post((ticket, task, self.inbox.returned()))

    def doing(self) -> str:
        if self.status is None:
            return "during startup"
        if self.status[CURRENT_ROW] != NO_ROW:
            return f"while loading row {self.status[CURRENT_ROW]}"
        if self.status[CURRENT_TICKET] < 0:
            return "during startup"
        task = self._tasks.get(self.status[CURRENT_TICKET])
        return "between rows" if task is None else f"while processing {task.describe()}"

    def has_ended(self) -> bool:
        code = self.process.exitcode
        if (
            code == 255 and self.method == "forkserver"
        ):  # also if only the server has ended, as by a scheduler's SIGTERM
            return not exists(self.process.pid)
        return code is not None

    def died(self) -> RuntimeError:
        """Return the error to raise when this worker has exited unexpectedly."""
        self.process.join(_EXIT_SECONDS)
        code = self.process.exitcode  # None if the process is still exiting
        number, pid, activity = self.number, self.process.pid, self.doing()
        if code is None:
            problem = f"Worker {number} (pid {pid}) stopped responding {activity}."
        elif code < 0:
            problem = f"Worker {number} (pid {pid}) was killed by signal {_describe_signal(-code)} {activity}."
        else:
            problem = f"Worker {number} (pid {pid}) exited unexpectedly with exit code {code} {activity}."
        return RuntimeError(f"{problem} {self._advice(code)}")

    def _advice(self, exit_code: int | None) -> str:
        if exit_code == -signal.SIGKILL:
            return "The machine may be out of memory. Try reducing num_workers or prefetch_factor."
        may_have_raised = exit_code is None or exit_code > 0
        was_importing = self.status is None and self.method != "fork"
        if may_have_raised and was_importing:
            return IMPORTS_AGAIN % self.method
        return "See the worker's output above, or set num_workers=0 to debug the problem."


def _describe_signal(number: int) -> str:
    with suppress(ValueError):  # not every signal has a name
        return f"{number} ({signal.Signals(number).name})"
    return str(number)


def stop(workers: list[Worker], patience: float) -> None:
    """End the processes of a list, and empty it."""
    # Let the workers finish their samples. One that is killed may hold a lock that the loop needs, such as tqdm's.
    for worker in workers:
        worker.channel.socket.close()
        if worker.process is not None and worker.status is not None:
            worker.status[MUST_EXIT] = 1
    deadline = time.monotonic() + patience
    for worker in workers:
        if worker.process is not None:
            worker.process.join(max(0, deadline - time.monotonic()))
        worker.lifeline.close()
        if worker.watched is not None:
            worker.watched.close()
        if worker.process is not None:
            worker.process.kill()
    while workers:
        worker = workers.pop()
        inbox, worker.inbox, worker.status = worker.inbox, Inbox(), None  # a traceback may keep the worker
        if worker.process is not None:
            worker.process.join(_EXIT_SECONDS if isinstance(worker.process, ProcessOfTemplate) else None)
            worker.process = None  # which closes its pipes
            inbox.close()
