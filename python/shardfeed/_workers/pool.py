"""Start worker processes, hand them steps, and notice if they die or hang."""

from __future__ import annotations

import itertools
import multiprocessing
import os
import pickle
import select
import signal
import socket
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, suppress
from typing import Any

from .._batches.step import Step
from .._feed.calls import Calls
from . import process
from .channel import Channel
from .errors import Failure
from .recipe import NO_ROW, Result
from .shared import Inbox


class _Worker:
    """The loop's view of a worker."""

    def __init__(self, number: int, end: socket.socket, lifeline: Any) -> None:
        self.number, self.channel, self.lifeline, self.inbox = number, Channel(end), lifeline, Inbox()
        self.process: Any = None
        self.watched: Any = None  # its end of the lifeline, which must outlive it to kill its children
        self.current: Any = None  # has the row that the worker reads
        self.steps: dict[int, Step] = {}  # that it owes, by ticket

    def post(self, ticket: int, step: Step | None) -> None:
        self.channel.post((ticket, step and tuple(step), self.inbox.returned()))

    def doing(self) -> str:
        if self.current is None:
            return "while it started"
        if self.current[0] != NO_ROW:
            return f"in row {self.current[0]}"
        return f"in {next(iter(self.steps.values())).describe()}" if self.steps else "between rows"

    def died(self) -> RuntimeError:
        self.process.join(0.5)
        code = self.process.exitcode or 0
        how, advice = f"ended with status {code}", "see its output above, or use num_workers=0 to debug it"
        if code < 0:
            how = f"was killed by signal {-code}"
            with suppress(ValueError):
                how += f" ({signal.Signals(-code).name})"
        if code == -signal.SIGKILL:
            advice = "the machine may be out of memory: try a lower num_workers or prefetch_factor"
        return RuntimeError(f"worker {self.number} (pid {self.process.pid}) {how} {self.doing()}: {advice}")


class Pool:
    """Worker processes. Several loops may use them at once. They end with the Pool."""

    def __init__(self, timeout: float) -> None:
        self.workers: list[_Worker] = []
        self.close = weakref.finalize(self, _stop, self.workers)
        self._timeout = timeout
        self._tickets = itertools.count()
        self._results: dict[int, object] = {}
        self._poll = select.poll()
        self._by_socket: weakref.WeakValueDictionary[int, _Worker] = weakref.WeakValueDictionary()
        self._checked = time.monotonic()
        self._lock = threading.RLock()
        _pools.add(self)

    def start(self, context: Any, calls: Calls | None, *arguments: Any) -> None:
        """Add a worker, which takes over calls. The arguments are the last ones of process.main."""
        ours, theirs = socket.socketpair()
        watched, lifeline = multiprocessing.Pipe(duplex=False)
        worker = _Worker(len(self.workers), ours, lifeline)
        self.workers.append(worker)
        child = context.Process(target=process.main, args=(theirs, watched, calls, *arguments), daemon=True)
        with theirs, calls.socket if calls else ExitStack():
            _fork.worker = True
            try:
                child.start()
            except (pickle.PicklingError, AttributeError, TypeError) as error:
                raise TypeError(
                    f"workers that start by {context.get_start_method()} need code that can be pickled: {error}: define it at the "
                    'top level of a module, or use multiprocessing_context="fork" or num_workers=0'
                ) from error
            finally:
                _fork.worker, worker.watched = False, watched
        worker.process = child
        self._poll.register(ours, select.POLLIN)
        self._by_socket[ours.fileno()] = worker

    def abort(self) -> None:
        """Close the pool after a dead or hung worker, without keeping the loop waiting."""
        _stop(self.workers, 0.3)

    def map(self, steps: Iterator[Step], ahead: int) -> Generator[tuple[Step, Result], None, None]:
        """Yield the result of each step in order, or raise its Failure. Each worker is some steps ahead."""
        waiting: deque[tuple[int, Step]] = deque()
        try:
            self._submit(steps, ahead * len(self.workers), waiting.append)
            while waiting:
                result = self._result(*waiting[0])
                self._submit(steps, 1, waiting.append)
                yield waiting.popleft()[1], result
                del result
        except RuntimeError:
            self.abort()
            raise
        finally:
            with self._lock:
                for ticket, step in waiting:
                    self._results.pop(ticket, None)
                    if self.workers and self._worker(step).steps.pop(ticket, None) is not None:
                        self._worker(step).post(ticket, None)

    def _worker(self, step: Step) -> _Worker:
        if not self.workers:
            raise RuntimeError("the workers of this loop have ended, or belong to the process that forked this one: start the loop again")
        return self.workers[step.number % len(self.workers)]

    def _submit(self, steps: Iterator[Step], count: int, sent: Callable[[tuple[int, Step]], None]) -> None:
        for step in itertools.islice(steps, count):
            with self._lock:
                ticket, worker = next(self._tickets), self._worker(step)
                worker.steps[ticket] = step
                worker.post(ticket, step)
                self._watch(worker)
            sent((ticket, step))

    def _result(self, ticket: int, step: Step) -> Result:
        with self._lock:
            worker, began = self._worker(step), time.monotonic()
            if ticket in self._results:
                self._receive(0)  # to notice a dead worker
            elif worker.inbox.largest >= 1 << 22 and (returned := worker.inbox.returned()):  # or its next batch takes new memory
                worker.channel.post((None, None, returned))
                self._watch(worker)
            while ticket not in self._results:
                if self._timeout and time.monotonic() - began > self._timeout:
                    raise RuntimeError(
                        f"the Loader timed out after {self._timeout:g} s: worker {worker.number} (pid {worker.process.pid}) hangs "
                        f"{worker.doing()}: raise timeout, or use num_workers=0 to debug it"
                    )
                self._receive(100)
            result: Any = self._results.pop(ticket)
        if isinstance(result, Failure):
            raise Failure(result.error, result.where, result.trace)  # result would make a cycle with its traceback
        return Result(*result)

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
                if worker.current is None:
                    worker.current = worker.inbox.borrow(message).cast("q")
                    continue
                result = worker.inbox.unpack(*message[1])
                if worker.steps.pop(message[0], None):
                    self._results[message[0]] = result
        if time.monotonic() - self._checked > 0.2:  # a child of a dead worker may hold its socket open
            self._checked = time.monotonic()
            for worker in self.workers:
                if worker.process.exitcode is not None:
                    raise worker.died()

    def _watch(self, worker: _Worker) -> None:
        self._poll.modify(worker.channel.socket, select.POLLIN | (select.POLLOUT if worker.channel.unsent else 0))


def _stop(workers: list[_Worker], patience: float = 3) -> None:
    # Workers may finish their samples. One that is killed may keep a lock of the loop's, such as tqdm's.
    for worker in workers:
        worker.channel.socket.close()
        if worker.process is not None and worker.current is not None:
            worker.current[1] = 1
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
        worker.inbox, worker.current = Inbox(), None  # a traceback may keep the worker
        if worker.process is not None:
            worker.process.join()
            with suppress(ValueError):  # the program has reaped it
                worker.process.close()


_pools: weakref.WeakSet[Pool] = weakref.WeakSet()
_fork = threading.local()
_inherited: list[Any] = []  # pipes that stay open until this process ends


def _before_fork() -> None:
    workers = [worker for pool in list(_pools) for worker in pool.workers]
    _fork.pipe = None
    if workers and not getattr(_fork, "worker", False):
        watched, _fork.pipe = multiprocessing.Pipe(duplex=False)
        for worker in workers:
            worker.inbox.hold_for_fork(watched)


def _in_parent() -> None:
    _fork.pipe = None


def _in_child() -> None:
    _inherited.append(_fork.pipe)
    for pool in list(_pools):
        for worker in pool.workers:
            worker.process = None  # it stays the parent's
        pool.close()


os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
