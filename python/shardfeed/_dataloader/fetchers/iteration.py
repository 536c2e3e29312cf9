"""The interface through which a fetcher takes tasks from an iteration. A task is a request for one batch.

MapIteration (map_iteration.py) and IterableIteration (iterable_iteration.py) implement it.
"""

from typing import Protocol

from ..reading.reader_spec import ReaderTask, Result
from ..seeding.batch_seeds import BatchTask
from ..state.record import Progress


class IterationCounts(Protocol):
    """The fields of a Record that a fetcher reads."""

    iterable: bool
    drawn: int
    progress: Progress


class Iteration(Protocol):
    """The source of tasks. Without workers, the main process counts as worker 0."""

    @property
    def record(self) -> IterationCounts:
        """The iteration's progress counters."""

    def accepts_tasks(self, worker: int) -> bool:
        """Report whether `worker` can load more batches. This is False once its IterableDataset is exhausted."""

    def next_task(self) -> ReaderTask:
        """Return the next task, or None at the end."""

    def record_result(self, task: ReaderTask, worker: int, result: Result) -> bool:
        """Record a task's result, and report whether it should be delivered to the training loop."""


class CorrectingIteration(Iteration, Protocol):
    """An Iteration whose readers set Result.first. Only MapIteration asks them to."""

    def correct_seeds(self, task: BatchTask, result: Result) -> bool:
        """Report whether result.first changes the seeds. If so, undelivered tasks must be reseeded and run again."""

    def reseed(self, task: BatchTask) -> BatchTask:
        """Return `task` with the corrected seeds."""
