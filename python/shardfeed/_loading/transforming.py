"""Run the transforms of Streams for a Go process: in workers, or in the loop.

Go must have the results before it can pack a window, so it drives this work. A worker enlists on a socket
of its own, and then asks Go for jobs until there are no more (_feed/jobs.py). Without workers, the loop enlists, and does
jobs whenever it would otherwise wait for Go.
"""

from __future__ import annotations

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
from .._transforms.jobs import Transformer, TransformSpec
from .._workers.context import NO_ROW
from .._workers.errors import Failure
from .._workers.pool import Pool
from .starting import Workers


@dataclass
class _Serve:
    """The only task of a worker: do jobs until Go has no more."""

    doing: str

    def describe(self) -> str:
        return self.doing


class InWorkers:
    """Workers that ask Go for jobs. Their Feed closes them."""

    def __init__(self, pool: Pool, names: Sequence[str]) -> None:
        pool.close.atexit = False  # they wait for Go, which has to end first
        self._pool = pool
        self._task = _Serve(f"the transform {' or '.join(dict.fromkeys(names))}")
        self._tickets = [pool.submit(self._task, number) for number in range(len(pool.workers))]

    @staticmethod
    def start(spec: TransformSpec, workers: Workers, feed: Feed) -> InWorkers | None:
        """Start workers, which replace all earlier ones in Go. Return None if the loop has to do without."""
        pool = workers.start(spec, feed.table["workers"], partial(_enlisted, feed), partial(Pool, 0))
        return None if pool is None else InWorkers(pool, [transform.name for transform in spec.transforms])

    def are_running(self) -> bool:
        """Report whether the workers haven't been closed. Some may have died."""
        return bool(self._pool.workers)

    def why_ended(self, doing: str) -> BaseException:
        """Close the workers after Go has lost one, and return the error. doing names that worker's job, if it had one."""
        self._task.doing = doing or self._task.doing
        try:
            while self._tickets:  # the others return, since Go has dismissed them
                self._pool.wait(self._tickets)
                for ticket in list(self._tickets):
                    result = self._pool.take(ticket)
                    if isinstance(result, Failure):
                        return result.explained()
                    if result is not None:
                        self._tickets.remove(ticket)
        except RuntimeError as error:
            return error.with_traceback(None)
        finally:
            self.abort()
        return RuntimeError(
            f"The workers running {self._task.doing} lost their connection to the reader process. "
            "Call iter(loader) again to restart them."
        )

    def abort(self) -> None:
        """End the workers without keeping the loop waiting."""
        self._pool.abort()

    def close(self) -> None:
        """End the workers, once Go has ended or has dismissed them. They may finish their rows."""
        with suppress(RuntimeError):
            self._pool.wait([])  # which lets the pool tell them
        self._pool.close()


class InLoop:
    """Does the jobs in the loop's process, while the loop waits."""

    def __init__(self, transforms: Sequence[StreamTransform], feed: Feed, thread_warning: ThreadWarning) -> None:
        self._transformer = Transformer(transforms, [NO_ROW, 0], in_loop=True)
        self._feed = feed
        self._calls: Calls | None = None
        self._lock = threading.Lock()
        self._thread_warning = thread_warning
        self._connected()  # now, or Go would report workers that have failed to start
        feed.in_loop = weakref.ref(self)

    def work_until(self, waiting: socket.socket, timeout: float) -> None:
        """Do jobs until a socket has data. Raise socket.timeout if nothing comes for so many seconds, unless that is 0."""
        while True:
            with self._lock:
                calls = self._connected()
            poll = select.poll()
            poll.register(waiting, select.POLLIN)
            poll.register(calls.socket, select.POLLIN)
            ready = dict(poll.poll(1000 * timeout if timeout else None))
            if not ready:
                raise socket.timeout
            if waiting.fileno() in ready:
                return
            with self._lock, suppress(Ended):  # which the other socket reports
                if calls.usable() and calls.socket.fileno() in dict(poll.poll(0)):  # another thread may have done it
                    self._do_job(calls)

    def is_needed(self) -> bool:
        """Report whether its Go process still runs. An iteration that has begun keeps its own."""
        return not self._feed.broken

    def original(self, failure: Failure) -> Failure:
        """Return a Failure from Go with the exception that the transform has raised in this process, which has its traceback."""
        own = self._transformer.failures.pop(str(failure), failure)
        return Failure(own.error, failure.where, own.trace)

    def _connected(self) -> Calls:
        if self._calls is None or not self._calls.usable():
            self._calls = _enlisted(self._feed, jobs.LOOP)
            weakref.finalize(self, self._calls.socket.close)
            jobs.send(self._calls, [])
        return self._calls

    def _do_job(self, calls: Calls) -> None:
        try:
            job = jobs.receive(calls)
            with self._thread_warning.watching(), like_a_worker():
                result = self._transformer.do(job)
            jobs.send(calls, result)
        except BaseException:
            calls.socket.close()  # Go keeps the job for the next iteration
            raise


def _enlisted(feed: Feed, number: int) -> Calls:
    """Return the socket for a worker. From now on, Go notices if it is closed."""
    calls = feed.connect()
    widen(calls.socket, 1 << 20)  # so that a result needn't wait for Go
    calls.call({"Enlist": number})
    return calls
