"""Run the tasks of an iteration, in the loop's process or in workers, and hand over batches and errors as PyTorch does."""

from __future__ import annotations

import multiprocessing
import pickle
import traceback
import weakref
from collections import deque
from collections.abc import Collection, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import replace
from typing import Any, Protocol, Union

from torch._utils import ExceptionWrapper

from .._base.hints import Collated
from .._base.system import is_unix, spawn_by_default
from .._batches.device import pin, pin_thread
from .._imaging.engine import Engine, end_idle
from .._imaging.report import SharedVerdicts
from .._pace.pacer import Pacer
from .._pace.usage import Stopwatch
from .._random.seeds import ThreadWarning
from .._running.lifetime import Lifetime
from .._workers.errors import Failure
from .._workers.pool import Pool
from .._workers.read_ahead.scheduler import Scheduler
from .map_reader import may_draw
from .reader_spec import ReaderSpec, ReaderTask, Result
from .record import Record
from .sampler_stack import TorchLoader
from .torch_pool import TorchPool


class Iteration(Protocol):
    """The source of tasks. Without workers, the loop's process is worker 0."""

    record: Record

    def is_live(self, worker: int) -> bool:
        """Report whether a worker takes tasks."""

    def task(self) -> ReaderTask:
        """Return the next task, or None at the end."""

    def note(self, task: ReaderTask, worker: int, result: Result) -> bool:
        """Note the result of a task in the record. Report whether it is for the loop: a batch or an error."""


class InLoopFetcher:
    """Reads each batch when the loop asks for it. warning is None if the reader doesn't seed the generators.

    The reader's Go process stays for the next iteration, and ends with the loader's lifetime.
    """

    processes = ()

    def __init__(
        self, spec: ReaderSpec, pins: bool, warning: ThreadWarning | None, lifetime: Lifetime, pacer: Pacer
    ) -> None:
        self._read = spec.start_in_loop()
        self._pacer, self._stopwatch = pacer, Stopwatch()
        self.close = weakref.finalize(self, _leave_idle, self._read.runner.engine, self._read.read_ahead, lifetime)
        self.close.atexit = False
        lifetime.own(lifetime, end_idle)
        self._watching = warning.watching if warning is not None and may_draw(spec) else nullcontext
        self._pins = pins
        self._iteration: Iteration  # from begin
        self._task: ReaderTask = None  # kept until it is done, so that it isn't lost if Ctrl-C interrupts it

    def call_each(self, tasks: Sequence[ReaderTask]) -> list[Result]:
        """Do a task for each copy of the Dataset."""
        return [self._read(task) for task in tasks]

    def begin(self, iteration: Iteration) -> None:
        """Take the tasks of an iteration from now on."""
        self._iteration = iteration
        self._task = None

    def next(self) -> Result | None:
        """Return the next batch or error, or None at the end."""
        if not self._iteration.is_live(0):
            return None
        task = self._task = self._task or self._iteration.task()
        if task is None:
            return None
        self._stopwatch.start()
        with self._watching():
            result = self._read(task)
        self._pacer.add_cost(self._stopwatch.stop())
        self._task = None
        return result if self._iteration.note(task, 0, result) else None

    def batch(self, result: Result) -> Collated:
        """Return the batch of a result, or raise its error."""
        if result.failure is not None:
            raise self.error(result.failure, 0)
        return pin(result.batch) if self._pins else result.batch

    def error(self, failure: Failure, worker: int) -> BaseException:
        """Return the exception that PyTorch would raise."""
        return failure.error

    def abort(self) -> None:
        """End the reader's Go process, if it has one, and its threads."""
        self._read.read_ahead.close()
        self._read.runner.close()

    def wake(self) -> None:
        """Do nothing: the loop runs the user's code, and waits for no worker."""


class WorkerFetcher:
    """Deals tasks to the workers in turn, and keeps prefetch_factor of them waiting for each. The workers end with it.

    With "auto", it draws tasks further ahead, and passes as many on as the pacer says. The Pool then chooses their workers, so
    the iteration, whose record must not depend on timing, sees only worker 0.
    """

    def __init__(self, loader: TorchLoader, spec: ReaderSpec, pins: bool, pacer: Pacer) -> None:
        self._count, self._in_order, self._timeout = (
            loader.num_workers,
            getattr(loader, "in_order", True),
            loader.timeout,
        )
        self._pacer, self._settings = pacer, pacer.settings
        self._drawn: deque[ReaderTask] = deque()  # with "auto", the tasks beyond the depth
        self._iteration: Iteration  # from begin
        self._turn = 0  # the worker that gets the next task
        self._worker = 0  # that made the last result
        self._waiting: dict[int, tuple[ReaderTask, int]] = {}  # tasks and their workers, by ticket
        self._arrived: dict[int, Result] = {}
        context = loader.multiprocessing_context or multiprocessing
        self._pool = _start(context, spec, Pool(loader.timeout, pacer)) if is_unix() else TorchPool(loader, spec, pacer)
        self._processes = self._pool.processes()
        self._pinning = pin_thread() if pins else None
        self.close = weakref.finalize(self, _stop, self._pool, self._pinning)

    @property
    def processes(self) -> list[Any]:
        """The workers that are running. After their end, it has those that were seen last."""
        self._processes = self._pool.processes() or self._processes
        return self._processes

    def call_each(self, tasks: Sequence[ReaderTask]) -> list[Result]:
        """Give each worker a task, and wait for all."""
        self._forget()
        tickets = [self._pool.submit(task, worker) for worker, task in enumerate(tasks)]
        results = []
        for ticket in tickets:
            self._wait([ticket], ticket)
            results.append(_as_result(self._pool.take(ticket)))
            self._pool.deliver(ticket)
        return results

    def begin(self, iteration: Iteration) -> None:
        """Give the workers the first tasks of an iteration."""
        self._forget()
        self._iteration = iteration
        self._turn = iteration.record.progress.turn
        for _ in range(self._settings.sampler_ahead()):
            self._submit()

    def next(self) -> Result | None:
        """Return the next batch or error, or None at the end."""
        if self._settings.auto:
            self._follow_pacer()
        while self._waiting:
            ticket = self._next_ticket()
            task, turn = self._waiting.pop(ticket)
            self._worker = self._pool.deliver(ticket)
            result = self._arrived.pop(ticket)
            counts = self._iteration.note(task, turn, result)
            self._submit()
            if counts:
                if self._iteration.record.iterable:
                    self._pacer.latest.ended += self._count - sum(map(self._iteration.is_live, range(self._count)))
                return result
        self._pool.return_loans()
        return None

    def batch(self, result: Result) -> Collated:
        """Return the batch of the last result, or raise its error."""
        if result.failure is not None:
            raise self.error(result.failure, self._worker)
        if self._pinning is None:
            return result.batch
        if (error := result.batch.exception()) is not None:
            trace = "".join(traceback.format_exception(type(error), error, error.__traceback__))
            raise self.error(
                Failure(error, "the thread that pins memory", trace), self._worker
            )  # error itself would make a cycle
        return result.batch.result()

    def error(self, failure: Failure, worker: int) -> BaseException:
        """Return the exception that PyTorch would raise."""
        wrapper = ExceptionWrapper((type(failure.error), failure.error, None), f"in DataLoader worker process {worker}")  # type: ignore[no-untyped-call]
        trace = (
            failure.trace or f"{type(failure.error).__name__}: {failure.error}\n"
        )  # errors of this package come without one
        wrapper.exc_msg = trace + failure.note()
        try:
            wrapper.reraise()  # type: ignore[no-untyped-call]
        except Exception as error:
            return error.with_traceback(None)  # the traceback would make a cycle that keeps the workers alive
        return failure.error

    def wake(self) -> None:
        """Make a wait for the workers fail. Any thread may call this."""
        self._pool.wake()

    def abort(self) -> None:
        """End the workers without waiting for long tasks, and free their results."""
        self._pool.abort()
        self.close()
        self._processes = []
        self._arrived.clear()

    def _follow_pacer(self) -> None:
        pool = self._pool
        assert isinstance(pool, Pool)
        pool.grow()
        self._pass_on()

    def _pass_on(self) -> None:
        while self._drawn and len(self._waiting) < max(1, self._pacer.depth()):
            self._waiting[self._pool.submit(self._drawn[0], 0)] = self._drawn[0], 0
            self._drawn.popleft()

    def _submit(self) -> None:
        workers = [(self._turn + k) % self._count for k in range(self._count)]
        live = [worker for worker in workers if self._iteration.is_live(worker)]
        task = self._iteration.task() if live else None
        if self._settings.auto:
            self._pacer.note_batches(self._iteration.record.drawn, is_all=task is None)
        if task is None:
            self._pool.return_loans()  # no task may carry them any more
        elif self._settings.auto:
            self._drawn.append(pickle.loads(pickle.dumps(task, 5)))  # the sampler may fill the same list again
        else:
            worker = live[0] if self._in_order else min(live, key=self._tasks_of)
            self._waiting[self._pool.submit(task, worker)] = task, worker
            self._turn = worker + 1
        self._pass_on()

    def _tasks_of(self, worker: int) -> int:
        return sum(worker == other for _, other in self._waiting.values())

    def _next_ticket(self) -> int:
        """Wait for the oldest task, or with in_order=False for any."""
        oldest = next(iter(self._waiting))
        wanted = [oldest] if self._in_order else list(self._waiting)
        self._wait(wanted if self._arrived.keys().isdisjoint(wanted) else [], oldest)
        for ticket in self._waiting:
            if (answer := self._pool.take(ticket)) is not None:
                self._arrived[ticket] = self._pinned(_as_result(answer))
        return next(ticket for ticket in wanted if ticket in self._arrived)

    def _pinned(self, result: Result) -> Result:
        """Pin a batch as soon as it is here, while the loop uses an earlier one."""
        if self._pinning is None:
            return result
        pinned: Future[Collated] = self._pinning.submit(pin, result.batch)
        return result._replace(batch=pinned)

    def _wait(self, tickets: Collection[int], oldest: int) -> None:
        try:
            arrived = self._pool.wait(tickets)
        except RuntimeError as error:
            dead = ", ".join(str(process.pid) for process in self.processes if not process.is_alive())
            self._pool.abort()
            self.close()
            if dead:
                raise RuntimeError(f"DataLoader worker (pid(s) {dead}) exited unexpectedly: {error}") from None
            raise
        if not arrived:
            raise RuntimeError(f"DataLoader timed out after {self._timeout} seconds: {self._pool.hanging(oldest)}")

    def _forget(self) -> None:
        # As in PyTorch, workers with turns finish these tasks, so that the state of their Datasets doesn't depend on timing.
        self._pool.forget(self._waiting, cancel=self._settings.auto)
        self._drawn.clear()
        self._waiting.clear()
        self._arrived.clear()


Fetcher = Union[InLoopFetcher, WorkerFetcher]


def _leave_idle(engine: Engine, read_ahead: Scheduler, lifetime: Lifetime) -> None:
    read_ahead.close()
    engine.leave_idle(lifetime)
    if lifetime.closed:
        end_idle(lifetime)


def _start(context: Any, spec: ReaderSpec, pool: Pool) -> Pool:
    spawn_by_default()
    try:
        with SharedVerdicts.for_forks() if context.get_start_method() == "fork" else nullcontext() as shared:
            spec = replace(spec, native=spec.native._replace(shared=shared))
            pool.start(context, spec, pool.pacer.workers)
    except BaseException:
        pool.abort()
        raise
    return pool


def _stop(pool: Pool | TorchPool, pinning: ThreadPoolExecutor | None) -> None:
    pool.close()
    if pinning is not None:
        pinning.shutdown(cancel_futures=True)


def _as_result(answer: Result | Failure) -> Result:
    return Result(failure=answer) if isinstance(answer, Failure) else answer
