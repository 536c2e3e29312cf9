"""Run tasks in PyTorch's worker processes on Windows, where shardfeed's worker pool is not available.

A task is a request for one batch, and its ticket is the number that identifies it. TorchPool drives an inner PyTorch
DataLoader whose sampler yields tasks in place of indices, and whose Dataset runs them.

PyTorch assigns tasks to its workers round-robin, so ticket t always runs in worker t % num_workers. To reach a
particular worker, TorchPool first sends empty tasks (None) to those before it. For example, with three workers, a first
task for worker 2 gets ticket 2, and tickets 0 and 1 are empty.
"""

import itertools
from collections import deque
from collections.abc import Callable, Collection, Iterable
from time import perf_counter
from typing import TYPE_CHECKING, Any

import torch
from torch.utils.data import dataloader, get_worker_info

from ..._base.devices import default_device_type
from ..._batches.transfer import unchanged
from ..._pace.pacer import Pacer
from ..._pace.usage import Cost, Stopwatch
from ..._workers.outputs.errors import Failure
from ..._workers.tasks.context import WorkerContext
from ..reading.reader_spec import ReaderSpec, ReaderTask, Result
from ..state.sampler_stack import TorchLoader

if TYPE_CHECKING:
    from multiprocessing.process import BaseProcess


class TorchPool:
    """Implements the interface of _workers.pool.Pool on top of PyTorch's multiprocessing iterator."""

    def __init__(self, loader: TorchLoader, spec: ReaderSpec, pacer: Pacer) -> None:
        self._pacer = pacer
        self._num_workers = loader.num_workers
        self._tasks = _TaskSampler()
        self._tickets = itertools.count()
        self._pending = 0  # the number of unanswered tasks, including empty ones
        self._results: dict[int, Result] = {}  # results that have not been taken yet, by ticket
        inner: Any = dataloader.DataLoader(
            _TaskDataset(spec),
            batch_size=None,
            sampler=self._tasks,
            num_workers=loader.num_workers,
            collate_fn=unchanged,
            timeout=loader.timeout,
            multiprocessing_context=loader.multiprocessing_context,
            generator=torch.Generator(default_device_type()),  # avoids consuming numbers from the global generator
            # Here this only caps the tasks in flight, so make it large enough for the real and the empty ones.
            prefetch_factor=(pacer.settings.factor + 2) * loader.num_workers,
        )
        self._iterator = dataloader._MultiProcessingDataLoaderIter(inner)

    def processes(self) -> list[BaseProcess]:
        return list(self._iterator._workers)

    def submit(self, task: ReaderTask, number: int) -> int:
        """Send `task` to the worker with the given number, and return a ticket that identifies the result."""
        while True:
            ticket = next(self._tickets)
            is_turn = ticket % self._num_workers == number
            self._tasks.waiting.append((ticket, task if is_turn else None))
            self._iterator._try_put_index()  # PyTorch takes the task from the sampler, and sends it to the next worker
            self._pending += 1
            if is_turn:
                return ticket

    def wait(self, tickets: Collection[int]) -> bool:
        """Block until one of the tasks identified by `tickets` has finished. Return at once if there are none."""
        while tickets and self._results.keys().isdisjoint(tickets):
            self._receive()
        return True  # Pool returns False on a timeout, but here PyTorch raises an error

    def report_hang(self, ticket: int) -> str:
        """Describe an overdue task, for a timeout message."""
        return f"Worker {ticket % self._num_workers} is not responding."

    def deliver(self, ticket: int) -> int:
        """Return the ID of the worker that ran the task identified by `ticket`.

        The name matches Pool.deliver, which the fetcher calls when it hands a batch to the training loop.
        """
        return ticket % self._num_workers

    def release_buffers(self) -> None:
        """Do nothing. PyTorch frees each batch's memory itself, so there are no buffers to return to the workers."""

    def take(self, ticket: int) -> Any:
        """Remove and return the result of the task identified by `ticket`, or None if it has not arrived."""
        return self._results.pop(ticket, None)

    def forget(self, tickets: Iterable[int], cancel: bool) -> None:
        """Wait for all tasks, and discard their results. The arguments are ignored, as PyTorch cannot cancel tasks."""
        while self._pending:
            self._receive()
        self._results.clear()

    def close(self) -> None:
        self._iterator._shutdown_workers()

    abort = close

    def wake(self) -> None:
        """Do nothing, since a wait inside PyTorch cannot be interrupted."""

    def _receive(self) -> None:
        """Wait for the next result from a worker, store it, and record the wait and load times for stats()."""
        began = perf_counter()
        ticket, answer, cost = next(self._iterator)
        self._pacer.latest.blocked += perf_counter() - began
        self._pacer.add_cost(cost)
        self._pending -= 1
        if answer is not None:
            self._results[ticket] = answer


class _TaskSampler:
    """A sampler that yields the submitted tasks. It can yield more after it has raised StopIteration."""

    def __init__(self) -> None:
        self.waiting: deque[tuple[int, ReaderTask]] = deque()

    def __iter__(self) -> _TaskSampler:
        return self

    def __next__(self) -> tuple[int, ReaderTask]:
        if not self.waiting:
            raise StopIteration
        return self.waiting.popleft()


class _TaskDataset(torch.utils.data.Dataset[Any]):
    """A Dataset whose indices are tasks."""

    def __init__(self, spec: ReaderSpec) -> None:
        self._spec = spec
        self._reader: Callable[[ReaderTask], Result] | None = None

    def __getitem__(self, numbered: tuple[int, ReaderTask]) -> tuple[int, Result | None, Cost]:
        ticket, task = numbered
        if self._reader is None:
            self._reader = self._start()
        stopwatch = Stopwatch()
        stopwatch.start()
        answer = None if task is None else self._reader(task)
        return ticket, answer, stopwatch.stop()

    def _start(self) -> Callable[[ReaderTask], Result]:
        """Initialize this worker and return its task handler. If that fails, the handler always returns the error."""
        info = get_worker_info()
        assert info is not None
        try:
            return self._spec.start(WorkerContext.without_pool(None, info.id, info.num_workers))
        except Exception as error:
            failed = Result(failure=Failure(error, f"the worker_init_fn of DataLoader worker {info.id}"))
            return lambda task: failed
