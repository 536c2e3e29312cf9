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
    "see its output above. A worker that starts by %s imports the program again: define your classes and functions "
    'at the top level of a file, and start the loop under if __name__ == "__main__". Or use the start method fork, or num_workers=0'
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
            return "while it started"
        if self.status[CURRENT_ROW] != NO_ROW:
            return f"in row {self.status[CURRENT_ROW]}"
        if self.status[CURRENT_TICKET] < 0:
            return "while it started"
        task = self._tasks.get(self.status[CURRENT_TICKET])
        return "between rows" if task is None else f"in {task.describe()}"

    def has_ended(self) -> bool:
        code = self.process.exitcode
        if (
            code == 255 and self.method == "forkserver"
        ):  # also if only the server has ended, as by a scheduler's SIGTERM
            return not exists(self.process.pid)
        return code is not None

    def died(self) -> RuntimeError:
        self.process.join(_EXIT_SECONDS)
        exit_status = self.process.exitcode  # None if it is still exiting
        code = exit_status or 0
        how, advice = f"ended with status {code}", "see its output above, or use num_workers=0 to debug it"
        if exit_status is None:
            how = "has stopped working"
        if (code > 0 or exit_status is None) and self.status is None and self.method != "fork":
            advice = IMPORTS_AGAIN % self.method
        if code < 0:
            how = f"was killed by signal {-code}"
            with suppress(ValueError):
                how += f" ({signal.Signals(-code).name})"
        if code == -signal.SIGKILL:
            advice = "the machine may be out of memory: try a lower num_workers or prefetch_factor"
        return RuntimeError(f"worker {self.number} (pid {self.process.pid}) {how} {self.doing()}: {advice}")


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
