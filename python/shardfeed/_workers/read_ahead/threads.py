"""A thread pool for Dataset methods marked with @read_ahead, which are called before their results are needed.

concurrent.futures is unsuitable, because Python joins its threads at exit, so one hung read would block the shutdown.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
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
        """Run the function and store its result or exception, unless the call was cancelled."""
        function = self._function
        try:
            if function is not None:
                self._value = function()
        except BaseException as error:
            self._error = error
        self._running.release()
        del self  # the error's traceback refers to this frame, and would form a reference cycle

    def cancel(self) -> None:
        """Cancel the call if it has not started yet."""
        self._function = None

    def wait(self, seconds: float) -> bool:
        """Wait up to `seconds`, and return True if the call has finished. Must not be called again after that."""
        return self._running.acquire(timeout=seconds)

    def take_result(self) -> object:
        """Return the function's value, or raise its exception."""
        if self._error is None:
            return self._value
        try:
            raise self._error
        finally:
            self._error = None  # avoids a reference cycle through the traceback


class Gate:
    """Lets the reader's thread pause the background calls, so that it can make a call alone."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._is_open = True
        self._running: set[int] = set()  # the threads that are in a call

    def run(self, call: Call) -> None:
        """Run `call`, first blocking for as long as background calls are paused."""
        with self._changed:
            while not self._is_open:
                self._changed.wait()
            self._running.add(threading.get_ident())
        call.run()
        del call  # avoids a reference cycle through the traceback of its error
        with self._changed:
            self._running.discard(threading.get_ident())
            self._changed.notify_all()

    @contextmanager
    def closed(self) -> Iterator[None]:
        """Return a context in which new background calls are blocked from starting."""
        try:
            with self._changed:
                self._is_open = False
            yield
        finally:
            with self._changed:
                self._is_open = True
                self._running.clear()  # a call that is still running may hang, so don't wait for it again
                self._changed.notify_all()

    def wait(self, seconds: float) -> bool:
        """Wait up to `seconds`, and report whether all running calls have finished."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._running, seconds)


class ThreadPool:
    """Runs Calls in the order of their submission, on daemon threads that start as they are needed."""

    def __init__(self, max_threads: int, gate: Gate) -> None:
        self.threads = 0  # the number of threads started so far
        self._max_threads = max_threads
        self._gate = gate
        self._queue: SimpleQueue[Call | None] = SimpleQueue()  # None ends a thread

    def submit(self, function: Callable[[], object]) -> Call | None:
        """Schedule `function` to run in a thread. Return a handle to the call, or None if no thread can be started."""
        if self.threads < self._max_threads:
            with suppress(RuntimeError):  # "can't start new thread"
                threading.Thread(
                    target=_work, args=(self._queue, self._gate), name=READ_AHEAD_THREAD, daemon=True
                ).start()
                self.threads += 1
        if not self.threads:
            return None
        call = Call(function)
        self._queue.put(call)
        return call

    def close(self) -> None:
        """Tell the threads to exit after finishing the queued calls. Do not wait for them."""
        for _ in range(self.threads):
            self._queue.put(None)
        self.threads = 0


def _work(queue: SimpleQueue[Call | None], gate: Gate) -> None:
    while (call := queue.get()) is not None:
        gate.run(call)
        del call  # an idle thread must not keep a result or the Dataset alive
