"""The main function of a worker process."""

from __future__ import annotations

import gc
import multiprocessing.util
import os
import socket
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from .._feed.calls import Calls
from . import signals
from .channel import Channel
from .context import CURRENT_ROW, NO_ROW, Task, WorkerContext, WorkerSpec
from .errors import Failure
from .lifeline import end_with
from .shared_memory import Loan, Outbox
from .stack import Stacker

if TYPE_CHECKING:
    from multiprocessing.connection import Connection


def main(end: socket.socket, lifeline: Connection, calls: Calls | None, spec: WorkerSpec, number: int, count: int) -> None:
    """Do tasks until the loop closes the socket.

    Each message from the loop is (ticket, task, ended loans), where a task of None cancels the ticket. The worker's first
    message lends the loop its Status. Each later one is (ticket, packed result or Failure).
    """
    gc.freeze()  # or the collector would copy all pages that a fork shares
    end_with(lifeline)
    signals.leave_to_loop()
    channel, outbox = Channel(end, blocks=True), Outbox()

    def send(message: object) -> None:
        flush_output()
        channel.send(message, outbox.new_files)
        outbox.new_files.clear()

    with suppress(EOFError, ConnectionError):
        shared = outbox.allocate(16)
        status = shared.data.cast("q")
        status[CURRENT_ROW] = NO_ROW
        send(outbox.lend(shared))
        failure = None
        try:
            do = spec.start(WorkerContext(number, count, Stacker(outbox.allocate), status, calls, lambda: outbox))
        except Exception as error:
            failure = Failure(error, f"the worker_init_fn of worker {number}")
        tasks: deque[tuple[int, Task]] = deque()
        while True:
            for ticket, task, returned in channel.receive(wait=not tasks):
                outbox.take_back(returned)
                if task is None:
                    tasks = deque(waiting for waiting in tasks if waiting[0] != ticket)
                else:
                    tasks.append((ticket, task))
            if tasks:
                ticket, task = tasks.popleft()
                send((ticket, outbox.pack(failure) if failure else _answer(do, outbox, task)))
    multiprocessing.util._exit_function()  # type: ignore[attr-defined]  # it sends what the user's code has put into a Queue
    os._exit(0)  # the loop waits, and unloading torch is slow


def flush_output() -> None:
    """Write what the user's code has printed. The process may be killed once it has answered."""
    for output in sys.stdout, sys.stderr:
        with suppress(Exception):
            output.flush()


def _answer(do: Callable[[Task], object], outbox: Outbox, task: Task) -> tuple[bytes, list[Loan]]:
    try:
        return outbox.pack(do(task))
    except Failure as failure:
        return outbox.pack(failure)
    except Exception as error:
        return outbox.pack(Failure(error, f"pickling {task.describe()}: return values that can be pickled, or use num_workers=0"))
