"""The main function of a worker process, which receives tasks from the training process and sends back results.

The worker's first message says where its status is: an array of integers in shared memory, which both processes can
read and write. It comes with the descriptor of the worker's stack dumps. Each later message is the reply to one task,
and consists of:

  - the task's ticket, which is its sequence number;
  - the result or Failure, "packed" as a pickle and a list of loans (the large arrays, which stay in shared memory);
  - the time and CPU that the task took;
  - the worker's private memory in bytes;
  - the worker's WorkerUsage, or None unless num_workers is "auto".
"""

import gc
import multiprocessing.util
import os
import signal
import socket
import sys
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from ..._feed.calls import Calls
from ..._pace.budget import WorkerUsage
from ..._pace.memory import MemoryMonitor, held_batch_bytes
from ..._pace.usage import Stopwatch
from ..memory.shared_memory import Loan, Outbox, unpacked_size
from ..memory.stack import Stacker
from ..monitoring.stack_dumps import enable_stack_dumps
from ..outputs.errors import Failure
from ..tasks.context import (
    CURRENT_TICKET,
    IDLE,
    MEMORY_LIMIT,
    PAUSED,
    STARTING,
    STATUS_BYTES,
    Task,
    WorkerContext,
    WorkerSpec,
    clear_row,
)
from . import signals
from .channel import Channel
from .lifeline import die_with_parent
from .queues import SharedQueue, Tasks

if TYPE_CHECKING:
    from multiprocessing.connection import Connection


class WorkerConfig(NamedTuple):
    """The settings that a Pool passes to a new worker."""

    number: int
    workers: int  # the maximum number of workers in the Pool
    queue: SharedQueue | None  # the source of tasks with num_workers="auto"
    prefetch_bytes: int  # the memory limit for prefetched batches, or 0 if the prefetch depth is fixed
    prefetch_factor: int
    reader_pid: int  # the pid of the Go process that reads files, or 0
    is_fork: bool
    generation: int  # how many earlier workers had the same number
    memory_limit: int  # the worker's initial memory limit in bytes, or 0 for no limit
    requested_at: float  # the time.time() at which the Pool requested this worker


def start(context: Any, target: Callable[..., None], *arguments: object) -> Any:
    """Start a daemon Process that runs target(*arguments), and return it.

    `context` is a multiprocessing context. The signals that a job scheduler may send, such as SIGTERM, are blocked
    while the process starts. target must call signals.ignore_job_signals, which ignores and unblocks them.
    """
    child = context.Process(target=target, args=arguments, daemon=True)
    with signals.block_job_signals(context.get_start_method()):
        child.start()
        # At exit, multiprocessing terminates its daemons and waits. Workers ignore SIGTERM, so use SIGKILL instead.
        # The weak proxy avoids a reference cycle.
        kill = getattr(type(child._popen), "kill", _kill)
        child._popen.terminate = child._popen.kill = partial(kill, weakref.proxy(child._popen))
    return child


def _kill(popen: Any) -> None:
    """Send SIGKILL to a process. This is a fallback for Popen classes that have no kill method, such as loky's."""
    if popen.poll() is None:
        with suppress(ProcessLookupError):
            os.kill(popen.pid, signal.SIGKILL)


def main(
    sock: socket.socket, lifeline: Connection, calls: Calls | None, spec: WorkerSpec, config: WorkerConfig
) -> None:
    """Run a worker process, which executes tasks until the training process closes its end of `sock`."""
    gc.freeze()  # otherwise garbage collection would copy all pages that are shared with the parent
    die_with_parent(lifeline)  # this process is killed if the training process exits
    signals.ignore_job_signals()  # ignores Ctrl-C and a job scheduler's signals
    with suppress(EOFError, ConnectionError):
        server = _TaskServer(Channel(sock, blocking=True), config)
        server.send_status_location()
        server.prepare_user_code(spec, calls)
        server.serve()

    # Flush whatever the user's code has put into a multiprocessing.Queue.
    multiprocessing.util._exit_function()  # type: ignore[attr-defined]
    os._exit(0)  # skips the slow unloading of torch, because the training process is waiting


class _TaskServer:
    """Runs a worker's tasks, and sends the results to the training process."""

    _run_task: Callable[[Task], object]  # set by prepare_user_code, unless that fails

    def __init__(self, channel: Channel, config: WorkerConfig) -> None:
        self._channel = channel
        self._config = config
        self._outbox = Outbox()  # allocates shared memory, and lends it to the training process

        self._status_bytes = self._outbox.allocate(STATUS_BYTES)
        self._status = self._status_bytes.data.cast("q")
        clear_row(self._status)
        self._status[CURRENT_TICKET] = STARTING
        self._status[MEMORY_LIMIT] = config.memory_limit

        self._memory = MemoryMonitor(config.is_fork)
        self._tasks = Tasks(channel, config.queue, self._outbox, self._status, config.prefetch_bytes)
        self._startup_failure: Failure | None = None

    def send_status_location(self) -> None:
        """Send the startup message, which tells the training process where this worker's shared status array is."""
        self._outbox.new_files.insert(0, enable_stack_dumps())
        self._send(self._outbox.lend(self._status_bytes))

    def prepare_user_code(self, spec: WorkerSpec, calls: Calls | None) -> None:
        """Initialize the user's code in this worker. If that fails, save the error and return it for every task."""
        config = self._config
        context = WorkerContext(
            number=config.number,
            workers=config.workers,
            stacker=Stacker(self._outbox.allocate),
            status=self._status,
            calls=calls,
            memory=lambda: self._outbox,
            generation=config.generation,
            # A Dataset's @read_ahead methods load data for upcoming tasks, and prefetch_bytes doesn't count that data.
            # So limit them to prefetch_factor tasks, of which the current task is one.
            next_tasks=partial(self._tasks.peek, config.prefetch_factor - 1),
        )
        try:
            self._run_task = spec.start(context)
        except Exception as error:
            self._startup_failure = Failure(error, f"the worker_init_fn of worker {config.number}")

    def serve(self) -> None:
        """Run each task and send its reply. Raise EOFError or ConnectionError once the Pool has closed."""
        stopwatch = Stopwatch(self._config.reader_pid)
        startup_seconds = time.time() - self._config.requested_at
        is_auto = self._config.queue is not None
        usage = WorkerUsage(start=startup_seconds) if is_auto else None
        while True:
            self._status[CURRENT_TICKET] = IDLE
            ticket, task = self._tasks.next()
            self._status[CURRENT_TICKET] = ticket
            stopwatch.start()
            packed = self._run_and_pack(task)
            self._tasks.largest_result = max(self._tasks.largest_result, unpacked_size(*packed))
            cost = stopwatch.stop()
            if usage is not None:
                self._update_usage(usage, cost.seconds)
                private_bytes = usage.size
            else:
                bytes_for_batches = held_batch_bytes(self._config.prefetch_factor, self._tasks.largest_result)
                private_bytes = self._memory.approximate_bytes(bytes_for_batches)
            self._send((ticket, packed, tuple(cost), private_bytes, usage))

    def _run_and_pack(self, task: Task) -> tuple[bytes, list[Loan]]:
        """Run a task, and serialize its result or error as a pickle plus references to shared-memory buffers."""
        pack = self._outbox.pack
        if self._startup_failure is not None:
            return pack(self._startup_failure)
        try:
            return pack(self._run_task(task))
        except Failure as failure:
            return pack(failure)
        except Exception as error:  # _run_task wraps the user's errors in a Failure, so this one comes from pack
            where = (
                f"a worker while it was pickling the result of {task.describe()} (return picklable values, or set "
                "num_workers=0)"
            )
            return pack(Failure(error, where))

    def _update_usage(self, usage: WorkerUsage, task_seconds: float) -> None:
        """Record a task's duration and this worker's memory use. Pause the worker if it exceeds its memory limit."""
        status = self._status
        age_seconds = time.time() - self._config.requested_at
        used_bytes = self._memory.measured_bytes(status[MEMORY_LIMIT])  # measures more carefully near the limit
        usage.add(task_seconds, age_seconds, used_bytes)
        usage.is_over_limit = 0 < status[MEMORY_LIMIT] < used_bytes  # a limit of 0 means no limit
        status[PAUSED] = usage.is_over_limit  # a paused worker waits for the Pool to retire it or let it continue

    def _send(self, message: object) -> None:
        """Send a message to the training process, along with the file descriptors of any new shared memory."""
        flush_output()
        self._channel.send(message, self._outbox.new_files)
        self._outbox.new_files.clear()


def flush_output() -> None:
    """Flush stdout and stderr, so that no output is lost if the worker is killed right after it replies."""
    for output in sys.stdout, sys.stderr:
        with suppress(Exception):
            output.flush()
