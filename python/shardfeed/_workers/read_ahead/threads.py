"""A thread pool for Dataset methods marked with @read_ahead, which are called before their results are needed.

concurrent.futures is unsuitable, because Python joins its threads at exit, so one hung read would block the shutdown.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue

from ..._random.threads import READ_AHEAD_THREAD


class Call:
    """A call that runs in a thread. One other thread may wait for it, and take its result once."""

    def __init__(self, function: Callable[[], object]) -> None:
        self._function: Callable[[], object] | None = function  # None if the call was cancelled
        self._value: object = None
        self._error: BaseException | None = None
        self._running = threading.Lock()  # held from now until run() ends, so that wait() can block on it
        self._running.acquire()

    def run(self) -> None:
        """Call the function, unless the call was cancelled."""
        function = self._function
        try:
            if function is not None:
                self._value = function()
        except BaseException as error:
            self._error = error
        self._running.release()
        del self  # the error's traceback refers to this frame, and would form a reference cycle

    def cancel(self) -> None:
        """Skip the call if it hasn't begun."""
        self._function = None

    def wait(self, seconds: float) -> bool:
        """Wait up to `seconds`, and report whether the call has finished. Don't wait again once it has."""
        return self._running.acquire(timeout=seconds)

    def take_result(self) -> object:
        """Return the function's value, or raise its exception."""
        if self._error is None:
            return self._value
        try:
            raise self._error
        finally:
            self._error = None  # avoids a reference cycle through the traceback


class ThreadPool:
    """Runs Calls in the order of their submission, on daemon threads that start as they are needed."""

    def __init__(self, max_threads: int) -> None:
        self.threads = 0  # the number of threads started so far
        self._max_threads = max_threads
        self._queue: SimpleQueue[Call | None] = SimpleQueue()  # None ends a thread

    def submit(self, function: Callable[[], object]) -> Call | None:
        """Queue a call. Return None if the system allows no thread at all."""
        if self.threads < self._max_threads:
            with suppress(RuntimeError):  # "can't start new thread"
                threading.Thread(target=_work, args=(self._queue,), name=READ_AHEAD_THREAD, daemon=True).start()
                self.threads += 1
        if not self.threads:
            return None
        call = Call(function)
        self._queue.put(call)
        return call

    def close(self) -> None:
        """Tell the threads to end, without waiting for them. They first run all queued calls that aren't cancelled."""
        for _ in range(self.threads):
            self._queue.put(None)
        self.threads = 0


def _work(queue: SimpleQueue[Call | None]) -> None:
    while (call := queue.get()) is not None:
        call.run()
        del call  # an idle thread must not keep a result or the Dataset alive
