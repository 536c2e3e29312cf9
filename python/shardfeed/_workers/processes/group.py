"""Start, poll and stop the processes of a Pool.

Each process is represented by a Worker (worker.py), and is connected to the training process in two ways: a socket
for messages, and a lifeline, which is a pipe that kills the process when the training process exits.

With num_workers="auto", the group also has a task queue that all workers share, and a template: an idle process that
is started together with the first workers, and that starts further workers on request (template.py). With
restart_workers, it has a template too.
"""

import multiprocessing
import select
import socket
import weakref
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any

from ..._base.frames import socket_pair
from ..._base.system import is_linux
from ..._feed.calls import Calls
from ..monitoring.diagnostics import Diagnostics
from ..tasks.context import Task, WorkerSpec
from . import main_module, process, template
from .channel import Channel
from .pickled_spec import DeferredUnpickling
from .queues import SharedQueue
from .template_child import TemplateChild
from .worker import REIMPORT_ADVICE, Worker, stop

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

_IDLE_SECONDS = 1  # how long to wait for an idle process to exit
_TEMPLATE_NUMBER = -1  # stands in for a worker number

# Given a worker's number, returns its connection to the reader process (the Go process that reads files), if any.
Connect = Callable[[int], "Calls | None"]
# Returns the settings for a worker that is about to start.
NewConfig = Callable[[Worker], process.WorkerConfig]


class WorkerGroup:
    """The processes and sockets of one Pool. tasks is the Pool's dict of unfinished tasks, for error messages."""

    def __init__(self, tasks: dict[int, Task], diagnostics: Diagnostics, has_shared_queue: bool) -> None:
        self.workers: list[Worker] = []
        self.templates: list[Worker] = []  # at most one
        self._retiring: list[Worker] = []  # retired workers that haven't exited yet
        self._tasks = tasks
        self._diagnostics = diagnostics

        self.poller = select.poll()  # watches the sockets of self.workers
        self.by_descriptor: weakref.WeakValueDictionary[int, Worker] = weakref.WeakValueDictionary()

        self.queue_sender: Channel | None = None  # the training process's end of the shared queue
        self._queue: SharedQueue | None = None  # the workers' end
        self._queue_sockets: list[socket.socket] = []  # the sockets of both ends
        if has_shared_queue:
            self.queue_sender, self._queue = SharedQueue.open()
            self._queue_sockets = [self.queue_sender.socket, *self._queue]

    def start_workers(
        self, context: Any, spec: WorkerSpec, count: int, connect: Connect, new_config: NewConfig
    ) -> None:
        """Start the initial `count` workers with a multiprocessing context. They run the user code in `spec`."""
        method = context.get_start_method()
        # These methods pickle code by name. The check makes that fail if spec has code that workers cannot import.
        code = main_module.with_import_check(spec) if method in ("spawn", "forkserver") else spec
        try:
            for number in range(count):
                with (
                    self._new_worker(self.workers, number, method) as (worker, child_socket, lifeline),
                    ExitStack() as to_close,
                ):
                    config = new_config(worker)._replace(queue=self._dup_shared_queue(to_close))
                    calls = _connect_reader(connect, number, to_close)
                    worker.process = process.start(context, process.main, child_socket, lifeline, calls, code, config)
                self._start_polling(worker)
        except (ConnectionError, EOFError) as error:
            if method == "forkserver":  # the usual cause is a main module that fails when it is imported again
                raise RuntimeError(f"Worker {number} failed during startup. {REIMPORT_ADVICE % method}") from error
            raise

    def start_template(self, context: Any, spec: WorkerSpec) -> None:
        """Start the template process, which acts as a fork server for workers that are added later."""
        method = context.get_start_method()
        with (
            self._new_worker(self.templates, _TEMPLATE_NUMBER, method) as (handle, child_socket, lifeline),
            ExitStack() as to_close,
        ):
            handle.channel.socket.setblocking(True)  # requests to the template use Channel.send, which must block
            # Unpickling spec may run user code, so the template must pass it to its workers still pickled.
            code = spec if method == "fork" else DeferredUnpickling(spec, context)
            queue = self._dup_shared_queue(to_close)
            handle.process = process.start(context, template.main, child_socket, lifeline, code, queue, method)

    def start_from_template(self, number: int, connect: Connect, new_config: NewConfig) -> None:
        """Ask the fork server (the template process) to start a worker. Raise OSError if the request can't be sent."""
        (parent,) = self.templates
        with (
            self._new_worker(self.workers, number, parent.method) as (worker, child_socket, lifeline),
            ExitStack() as to_close,
        ):
            calls = _connect_reader(connect, number, to_close)
            worker.process = TemplateChild(parent.channel, child_socket, lifeline, calls, new_config(worker))
            self._start_polling(worker)
            # macOS may shut down a socket in transit if no process has it open, so keep ours until the worker exists.
            if not is_linux():
                _ = worker.process.pid  # waits for the template to fork

    @contextmanager
    def _new_worker(
        self, workers: list[Worker], number: int, method: str
    ) -> Iterator[tuple[Worker, socket.socket, Connection]]:
        """Append a new Worker to `workers`, and yield it with the child process's ends of its socket and lifeline pipe.

        The body of the with statement must start the process and set Worker.process. If it fails to, the Worker is
        removed from the list again.
        """
        parent_socket, child_socket = socket_pair()
        child_lifeline, parent_lifeline = multiprocessing.Pipe(duplex=False)
        worker = Worker(number, parent_socket, parent_lifeline, method, self._tasks, self._diagnostics)
        workers.append(worker)
        try:
            with child_socket:
                yield worker, child_socket, child_lifeline
        finally:
            # We keep the child's end open, so that the lifeline can also kill the children of a dead worker. It is
            # stored only after the fork, because a forked child closes all connections of the Workers it inherits.
            worker.child_lifeline = child_lifeline
            if worker.process is None:
                stop([workers.pop()], timeout=0)

    def _dup_shared_queue(self, to_close: ExitStack) -> SharedQueue | None:
        """Return a duplicate of the shared task queue for a new process, or None if there is no such queue.

        A forked child closes the original sockets, so it needs duplicates. They are registered with `to_close`.
        """
        if self._queue is None:
            return None
        return SharedQueue(*(to_close.enter_context(end.dup()) for end in self._queue))

    def _start_polling(self, worker: Worker) -> None:
        self.poller.register(worker.channel.socket, select.POLLIN)
        self.by_descriptor[worker.channel.socket.fileno()] = worker

    def update_polling(self, worker: Worker) -> None:
        """Poll a worker's socket for writability only while there is data to send."""
        self.poller.modify(worker.channel.socket, select.POLLIN | (select.POLLOUT if worker.channel.unsent else 0))

    def retire(self, worker: Worker, wait_for_exit: bool) -> None:
        """Remove an idle worker from the group and tell it to exit. Batches it has already produced remain valid."""
        self.poller.unregister(worker.channel.socket)
        self._retiring.append(worker)
        self.workers.remove(worker)
        worker.channel.socket.close()
        if wait_for_exit:
            # The timeout is needed because unread items in a user's multiprocessing.Queue keep a worker alive.
            worker.process.join(_IDLE_SECONDS)

    def remove(self, workers: list[Worker]) -> None:
        """Stop the given workers, even if they are busy.

        This also clears the shared task queue, if there is one. In that case, `workers` must include every worker.
        """
        for worker in workers:
            self.poller.unregister(worker.channel.socket)
            self.workers.remove(worker)
        self._retiring += workers  # so that close() finds them if this call is interrupted
        stop(self._retiring, _IDLE_SECONDS)
        if self._queue is not None and self.queue_sender is not None:
            self.queue_sender.unsent.clear()
            self._queue.reset()

    def reap_retired(self) -> None:
        """Free the resources of the retired workers that have exited."""
        for worker in list(filter(Worker.has_exited, self._retiring)):
            self._retiring.remove(worker)
            stop([worker], timeout=0)

    def close(self, timeout: float = 3) -> None:
        """Close the shared queue and stop all processes. Kill workers that take more than timeout seconds."""
        for end in self._queue_sockets:
            end.close()
        stop(self.workers, timeout)
        stop(self._retiring, timeout)
        stop(self.templates, _IDLE_SECONDS)  # last, because the template reports the exit codes of its workers

    def disown(self) -> None:
        """Drop the process handles inherited through a fork, so that close() does not stop the parent's workers."""
        for worker in self.workers + self._retiring + self.templates:
            worker.process = None


def _connect_reader(connect: Connect, number: int, to_close: ExitStack) -> Calls | None:
    """Open a worker's connection to the Go reader process, if there is one, and add the socket to `to_close`."""
    calls = connect(number)
    if calls is not None:
        to_close.enter_context(calls.socket)
    return calls
