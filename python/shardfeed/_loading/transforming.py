"""Run the Python transforms of Streams on behalf of the reader process, in workers or in the main process.

The reader process (Go, reached through a Feed) needs the transformed rows before it can shuffle and pack them, so it
hands out the work. A job is a group of rows to transform: see _feed/jobs.py. Each worker registers on its own socket,
and then requests jobs until there are none left. Without workers, the main process registers instead, and runs jobs
whenever it would otherwise wait for a batch.
"""

import select
import socket
import threading
import weakref
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from .._base.frames import widen
from .._data.streamed import StreamTransform
from .._feed import jobs
from .._feed.calls import Calls, Ended
from .._feed.process import Feed
from .._random.seeds import ThreadWarning, like_a_worker
from .._transforms.streams.jobs import Transformer
from .._transforms.streams.stream_worker import TransformSpec
from .._workers.monitoring.diagnostics import Diagnostics
from .._workers.outputs.errors import Failure
from .._workers.pool import Pool
from .._workers.tasks.context import NO_ROW
from .starting import Workers


@dataclass
class _ServeTask:
    """A transform worker's only pool task: run jobs until the reader process has none left."""

    description: str  # describes the work, for error messages

    def describe(self) -> str:
        return self.description


class WorkerJobRunner:
    """Runs a Stream's transform jobs in worker processes. The Feed is responsible for closing the workers."""

    def __init__(self, pool: Pool, names: Sequence[str]) -> None:
        # pool.close is a weakref.finalize. Don't run it at exit, since the workers can stop only after Go has stopped.
        pool.close.atexit = False
        self._pool = pool
        self._task = _ServeTask(f"the transform {' or '.join(dict.fromkeys(names))}")
        # Give each worker its one task. The ticket identifies the result, which arrives when the worker stops serving.
        self._tickets = [pool.submit(self._task, number) for number in range(len(pool.workers))]

    @staticmethod
    def start(spec: TransformSpec, workers: Workers, feed: Feed) -> WorkerJobRunner:
        """Start a Stream's transform workers, replacing any earlier ones."""
        connect = partial(_register_worker, feed)
        new_pool = partial(Pool, timeout=0, diagnostics=Diagnostics(spec.rank))  # 0 means no timeout
        worker_count = feed.table["workers"]
        pool = workers.start(spec, worker_count, connect, new_pool)
        return WorkerJobRunner(pool, [transform.name for transform in spec.transforms])

    def is_open(self) -> bool:
        """Report whether the worker pool is still open. Individual workers may have died."""
        return bool(self._pool.workers)

    def abort_and_diagnose(self, last_job: str) -> BaseException:
        """Stop all workers after one has disconnected, and return the cause. last_job describes that worker's job."""
        if last_job:  # name that job in error messages, rather than all transforms
            self._task.description = last_job
        try:
            # Collect the workers' results until one explains the error. All will arrive, since Go has told the
            # remaining workers to stop.
            while self._tickets:
                self._pool.wait(self._tickets)
                for ticket in list(self._tickets):
                    result = self._pool.take(ticket)  # None if the result has not arrived yet
                    if isinstance(result, Failure):
                        return result.to_exception()
                    if result is not None:  # this worker has stopped normally
                        self._tickets.remove(ticket)
        except RuntimeError as error:  # the pool has found a dead worker, and the error describes it
            return error.with_traceback(None)
        finally:
            self.abort()
        return RuntimeError(
            f"Data loading stopped, because the workers running {self._task.description} lost their connection to "
            "shardfeed's reader process. Call iter(loader) again to restart them."
        )

    def print_stacks(self) -> None:
        """Print every worker's stack trace after a timeout, since only the reader process knows which one is stuck."""
        with suppress(RuntimeError):  # a dead worker's stack has been printed
            self._pool.wait([])  # receives the workers' first messages, which come with their stack dumps
        for worker in self._pool.workers:
            worker.report_hang()

    def abort(self) -> None:
        """Stop the workers without blocking the training loop."""
        self._pool.abort()

    def close(self) -> None:
        """Shut down the workers gracefully. The reader process must already have exited or told them to stop."""
        with suppress(RuntimeError):  # a dead worker no longer matters
            self._pool.wait([])  # process pending messages, so that the pool can notify the workers
        self._pool.close()


class LocalJobRunner:
    """Runs a Stream's transform jobs in the main process while the training loop waits for a batch."""

    def __init__(self, transforms: Sequence[StreamTransform], feed: Feed, thread_warning: ThreadWarning) -> None:
        status = [NO_ROW, 0]  # stands in for a worker's status array: no current row, and no request to exit
        self._transformer = Transformer(transforms, status, in_main_process=True)
        self._feed = feed
        self._calls: Calls | None = None
        self._lock = threading.Lock()
        self._thread_warning = thread_warning
        self._ensure_connected()  # register now, or Go would report that the workers failed to start
        feed.in_loop = weakref.ref(self)  # the Feed now calls work_until whenever it waits for Go

    def work_until(self, sock: socket.socket, timeout: float) -> None:
        """Run transform jobs until sock is readable. Raise socket.timeout after `timeout` idle seconds, if nonzero."""
        while True:
            with self._lock:
                calls = self._ensure_connected()
            poll = select.poll()
            poll.register(sock, select.POLLIN)
            poll.register(calls.socket, select.POLLIN)
            ready = dict(poll.poll(1000 * timeout if timeout else None))
            if not ready:
                raise TimeoutError
            if sock.fileno() in ready:
                return
            with self._lock, suppress(Ended):  # if Go has exited, the caller finds out by reading from `sock`
                # Poll again under the lock, since another thread may have taken the job.
                if calls.is_usable() and calls.socket.fileno() in dict(poll.poll(0)):
                    self._run_job(calls)

    def is_reader_alive(self) -> bool:
        """Report whether the reader process is still running, and so may send more transform jobs."""
        return not self._feed.broken

    def restore_exception(self, failure: Failure) -> Failure:
        """Return a copy of `failure` that has the exception object and traceback originally raised by the transform."""
        original = self._transformer.failures.pop_original(failure)
        return Failure(original.error, failure.where, original.trace)

    def _ensure_connected(self) -> Calls:
        """Return the connection on which transform jobs arrive, first registering with the reader process if needed."""
        if self._calls is None or not self._calls.is_usable():
            self._calls = _register_worker(self._feed, jobs.LOOP)  # LOOP is the worker number of the main process
            weakref.finalize(self, self._calls.socket.close)
            jobs.send(self._calls, [])  # sending a result, even an empty one, requests the next job
        return self._calls

    def _run_job(self, connection: Calls) -> None:
        """Receive a transform job, run it with the same torch settings as in a worker, and send back the result."""
        try:
            job = jobs.receive(connection)
            with self._thread_warning.watching(), like_a_worker():
                result = self._transformer.run_job(job)
            jobs.send(connection, result)
        except BaseException:
            connection.socket.close()  # Go keeps the job for the next iteration
            raise


def _register_worker(feed: Feed, worker_id: int) -> Calls:
    """Register a worker with the reader process, and return the connection on which the worker receives jobs.

    When the connection closes, the reader process assumes that the worker has exited.
    """
    calls = feed.connect()
    widen(calls.socket, 1 << 20)  # a larger socket buffer lets the worker send a result without blocking
    calls.call({"Enlist": worker_id})  # from now on, this connection carries jobs and their results
    return calls
