"""Start worker processes, hand them tasks, and notice if they die or hang."""

from __future__ import annotations

import itertools
import math
import multiprocessing
import os
import select
import signal
import socket
import threading
import time
import weakref
from collections.abc import Callable, Collection, Generator, Iterable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from .._batches.step import Step
from .._feed.calls import Calls
from .._forks import after_fork
from .._frames import socket_pair
from .._system import allow_more_files
from . import process, signals
from .channel import Channel
from .context import CURRENT_ROW, MUST_EXIT, NO_ROW, Status, Task, WorkerSpec
from .errors import Failure
from .shared_memory import Inbox

if TYPE_CHECKING:
    from multiprocessing.connection import Connection
    from multiprocessing.process import BaseProcess

_EXIT_SECONDS = 2  # how long to wait for the status of a worker that has closed its socket

_IMPORTS_AGAIN = (
    "see its output above. A worker that starts by %s imports the program again: define your classes and functions "
    'at the top level of a file, and start the loop under if __name__ == "__main__". Or use the start method fork, or num_workers=0'
)


class _Worker:
    """The loop's side of one worker: its process, its socket, its shared memory, and its open tasks."""

    def __init__(self, number: int, end: socket.socket, lifeline: Connection, method: str) -> None:
        self.method = method  # the start method
        self.number, self.channel, self.lifeline, self.inbox = number, Channel(end, blocks=False), lifeline, Inbox()
        self.process: Any = None
        self.watched: Connection | None = None  # the worker's end of the lifeline. We keep it open too, so that it can kill the worker's children.
        self.status: Status | None = None  # from the worker's first message
        self.tasks: dict[int, Task] = {}  # that it hasn't answered, by ticket

    def post(self, ticket: int, task: Task | None) -> None:
        self.channel.post((ticket, task, self.inbox.returned()))

    def doing(self) -> str:
        if self.status is None:
            return "while it started"
        if self.status[CURRENT_ROW] != NO_ROW:
            return f"in row {self.status[CURRENT_ROW]}"
        return f"in {next(iter(self.tasks.values())).describe()}" if self.tasks else "between rows"

    def has_ended(self) -> bool:
        code = self.process.exitcode
        if code == 255 and self.method == "forkserver":  # also if only the server has ended, as by a scheduler's SIGTERM
            return not _exists(self.process.pid)
        return code is not None

    def died(self) -> RuntimeError:
        self.process.join(_EXIT_SECONDS)
        exit_status = self.process.exitcode  # None if it is still exiting
        code = exit_status or 0
        how, advice = f"ended with status {code}", "see its output above, or use num_workers=0 to debug it"
        if exit_status is None:
            how = "has stopped working"
        if (code > 0 or exit_status is None) and self.status is None and self.method != "fork":
            advice = _IMPORTS_AGAIN % self.method
        if code < 0:
            how = f"was killed by signal {-code}"
            with suppress(ValueError):
                how += f" ({signal.Signals(-code).name})"
        if code == -signal.SIGKILL:
            advice = "the machine may be out of memory: try a lower num_workers or prefetch_factor"
        return RuntimeError(f"worker {self.number} (pid {self.process.pid}) {how} {self.doing()}: {advice}")


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError:
        return False
    return True


class Pool:
    """Worker processes, which end with the Pool. Several loops may use them at once. The package comment shows how."""

    def __init__(self, timeout: float) -> None:
        allow_more_files()
        self.workers: list[_Worker] = []
        self.close = weakref.finalize(self, _stop, self.workers)
        self._timeout = timeout
        self._tickets = itertools.count()
        self._results: dict[int, object] = {}
        self._poll = select.poll()
        self._by_socket: weakref.WeakValueDictionary[int, _Worker] = weakref.WeakValueDictionary()
        self._checked = time.monotonic()
        self._lock = threading.RLock()
        self._woken = False
        _pools.add(self)

    def start(self, context: Any, spec: WorkerSpec, count: int, calls: Calls | None = None) -> None:
        """Start one of count workers. calls is its socket to the feed, which is closed in this process."""
        ours, theirs = socket_pair()
        watched, lifeline = multiprocessing.Pipe(duplex=False)
        worker = _Worker(len(self.workers), ours, lifeline, context.get_start_method())
        self.workers.append(worker)
        child = context.Process(target=process.main, args=(theirs, watched, calls, spec, worker.number, count), daemon=True)
        with theirs, calls.socket if calls else ExitStack():
            try:
                with signals.held_back(worker.method):
                    child.start()
                    # multiprocessing terminates its daemons at exit, and waits for them. Workers survive SIGTERM.
                    child._popen.terminate = partial(type(child._popen).kill, weakref.proxy(child._popen))
                    worker.process = child
            except (ConnectionError, EOFError) as error:
                if worker.method != "forkserver":
                    raise
                raise RuntimeError(f"worker {worker.number} has ended while it started: {_IMPORTS_AGAIN % worker.method}") from error
            finally:
                worker.watched = watched
        self._poll.register(ours, select.POLLIN)
        self._by_socket[ours.fileno()] = worker

    def processes(self) -> list[BaseProcess]:
        """Return the processes of the workers."""
        return [worker.process for worker in self.workers]

    def abort(self) -> None:
        """Close the pool after a dead or hung worker, without keeping the loop waiting."""
        _stop(self.workers, 0.3)

    def wake(self) -> None:
        """Make each wait fail from now on. Any thread may call this."""
        self._woken = True

    def submit(self, task: Task, number: int) -> int:
        """Give a task to the worker with this number, and return the ticket for its result."""
        with self._lock:
            worker = self._worker(number)
            ticket = next(self._tickets)
            worker.post(ticket, task)
            worker.tasks[ticket] = task
            self._watch(worker)
        return ticket

    def wait(self, tickets: Collection[int]) -> bool:
        """Wait until one of the tickets, if there are any, has a result. Return False at the timeout.

        Raise RuntimeError if a worker has died.
        """
        with self._lock:
            self._worker(0)
            began = time.monotonic()
            self._receive(0)  # to notice a dead worker
            if tickets and self._results.keys().isdisjoint(tickets):
                self._return_loans()
            while tickets and self._results.keys().isdisjoint(tickets):
                if self._woken:
                    raise RuntimeError("the workers of this loop are being closed")
                if self._timeout and time.monotonic() - began > self._timeout:
                    return False
                self._receive(100)
        return True

    def hanging(self, number: int) -> str:
        """Say what a worker does, after a timeout."""
        worker = self._worker(number)
        return f"worker {worker.number} (pid {worker.process.pid}) hangs {worker.doing()}: raise timeout, or use num_workers=0 to debug it"

    def take(self, ticket: int) -> Any:
        """Return the result or Failure of a ticket, or None if it hasn't arrived."""
        return self._results.pop(ticket, None)

    def forget(self, tickets: Iterable[int], cancel: bool) -> None:
        """Drop the results of tickets. With cancel, the workers also leave out the tasks that they haven't begun."""
        with self._lock:
            for ticket in tickets:
                self._results.pop(ticket, None)
                for worker in self.workers:
                    if worker.tasks.pop(ticket, None) is not None and cancel:
                        worker.post(ticket, None)

    def map(self, steps: Iterator[Step], ahead: int, cause: Callable[[], str] = str) -> Generator[tuple[Step, Any], None, None]:
        """Yield the result of each step in order, or raise its Failure. Each worker has ahead steps at a time.

        After a timeout, cause names the file or server that the feed is waiting for, or returns "".
        """
        waiting: dict[int, Step] = {}

        def submit(count: int) -> None:
            for step in itertools.islice(steps, count):
                waiting[self.submit(step, step.number)] = step

        try:
            submit(ahead * len(self.workers))
            while waiting:
                ticket = next(iter(waiting))
                result = self._result(ticket, waiting[ticket], cause)
                submit(1)
                yield waiting.pop(ticket), result
                del result
        except RuntimeError:
            self.abort()
            raise
        finally:
            self.forget(waiting, cancel=True)

    def has_result(self) -> bool:
        """Report whether the oldest step is done, so that map wouldn't wait."""
        with self._lock:
            with suppress(RuntimeError):  # map reports a dead worker
                self.wait([])
            owed = [ticket for worker in self.workers for ticket in worker.tasks]
            return bool(self._results) and min(self._results) < min(owed, default=math.inf)

    def _result(self, ticket: int, step: Step, cause: Callable[[], str]) -> Any:
        if not self.wait([ticket]):
            if awaited := cause():
                raise RuntimeError(f"the Loader timed out after {self._timeout:g} s while it read files, waiting for {awaited}: raise timeout")
            raise RuntimeError(f"the Loader timed out after {self._timeout:g} s: {self.hanging(step.number)}")
        result = self.take(ticket)
        if isinstance(result, Failure):
            raise Failure(result.error, result.where, result.trace)  # result would make a cycle with its traceback
        return result

    def _worker(self, number: int) -> _Worker:
        if not self.workers:
            raise RuntimeError("the workers of this loop have ended, or belong to the process that forked this one: start the loop again")
        return self.workers[number % len(self.workers)]

    def _return_loans(self) -> None:
        """Before the loop waits, tell the workers which large batches are free. Otherwise their next ones take new memory."""
        for worker in self.workers:
            if worker.inbox.largest >= 1 << 22 and (returned := worker.inbox.returned()):
                worker.channel.post((None, None, returned))
                self._watch(worker)

    def _receive(self, milliseconds: int) -> None:
        for descriptor, events in self._poll.poll(milliseconds):
            worker = self._by_socket[descriptor]
            if events & select.POLLOUT:
                worker.channel.flush()
                self._watch(worker)
            try:
                messages = worker.channel.receive(wait=False)
            except EOFError:
                raise worker.died() from None
            worker.inbox.add_files(worker.channel.descriptors)
            for message in messages:
                if worker.status is None:
                    worker.status = worker.inbox.borrow(message).cast("q")
                    continue
                result = worker.inbox.unpack(*message[1])
                if worker.tasks.pop(message[0], None) is not None:
                    self._results[message[0]] = result
        if time.monotonic() - self._checked > 0.2:  # a child of a dead worker may hold its socket open
            self._checked = time.monotonic()
            for worker in self.workers:
                if worker.has_ended():
                    raise worker.died()

    def _watch(self, worker: _Worker) -> None:
        self._poll.modify(worker.channel.socket, select.POLLIN | (select.POLLOUT if worker.channel.unsent else 0))


def _stop(workers: list[_Worker], patience: float = 3) -> None:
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
            worker.process.join()
            worker.process = None  # which closes its pipes
            inbox.close()


_pools: weakref.WeakSet[Pool] = weakref.WeakSet()


@after_fork
def _after_fork() -> None:
    for pool in list(_pools):
        for worker in pool.workers:
            worker.process = None  # it stays the parent's, and so does its memory
        pool.close()
