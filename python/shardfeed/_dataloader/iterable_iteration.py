"""An iteration over an IterableDataset: each worker reads its own copy, and the loop gets their batches in turn.

The package comment explains the marks, and iterable_reader.py how a copy gets back to one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from .._base.warning import warn
from . import resume_checks
from .fetching import Fetcher
from .iterable_reader import UNCHECKED, BeginTask, ReadTask, ResumeProblem, holds_state
from .reader_spec import Result
from .record import Mark, Progress, Record
from .sampler_stack import SamplerStack, TorchLoader

_END = object()
_LONG_REPLAY = 100  # batches
_WRONG_STATE = (
    "the IterableDataset's batches differ from those before the state was saved, both after its load_state_dict and from the start "
    "of the epoch: keep the data, the batch size and collate_fn, seed all that is random in it, and let state_dict save all that "
    "decides its next rows. Without workers, the loop's random numbers may also disturb it"
)
_UNKNOWN_START = (
    "The state is from before the first batch of an epoch, and the IterableDataset has been read since. Its load_state_dict doesn't "
    "reliably rewind it, so rows may be repeated or left out. Load the state into a loader with a new Dataset."
)


class IterableIteration:
    """Makes tasks until all copies have ended, and keeps the mark of each. If indices is given, each task takes one of them."""

    def __init__(
        self, loader: TorchLoader, samplers: SamplerStack, record: Record, indices: Iterator[object] | None
    ) -> None:
        self.record = record
        self._indices = indices
        rank = samplers.rank()
        key = f"{record.base_seed} {record.passes} {record.rank if rank is None else rank}"
        self._read = ReadTask(None if loader.batch_size is None else [None] * loader.batch_size, key)
        self._no_marks = (None,) * max(1, record.workers)
        record.progress = Progress(marks=self._no_marks)
        record.previous = self._no_marks

    def begin(self, fetcher: Fetcher, last: Record | None, saved: Record | None) -> None:
        """Start all copies at their first row. last is the previous iteration of this loader.

        saved is a finished iteration from a loaded state. A Dataset may carry state from one iteration to the next, so each copy
        is first brought to where that iteration left it.
        """
        record = self.record
        if record.workers and not record.passes:  # new workers start by themselves, with new copies
            fetcher.begin(self)
            return
        last = saved or last
        previous: Sequence[Mark | None] = self._no_marks
        if last is not None and (last.rank, len(last.progress.marks)) == (record.rank, len(previous)):
            record.previous = tuple(mark if holds_state(mark) else None for mark in last.progress.marks)
            if saved is not None:
                previous = [mark if _is_enough(mark) else None for mark in saved.progress.marks]
        # As in PyTorch, an error of iter(dataset) in a worker comes in place of its first batch.
        self._call(
            fetcher,
            [BeginTask(self._read, record.shared_seed, mark) for mark in previous],
            raises=any(previous) or not record.workers,
        )
        fetcher.begin(self)

    def resume(self, fetcher: Fetcher, saved: Record) -> None:
        """Bring each copy to its mark in a saved iteration. Raise ValueError if it gives other batches on the way."""
        assert saved.now is not None
        record = self.record
        if saved.rank != record.rank:  # of the marks of another rank, only the number of batches applies
            self._call(fetcher, [BeginTask(self._read, record.shared_seed) for _ in self._no_marks], raises=True)
            fetcher.begin(self)
            while record.given < saved.given and fetcher.next() is not None:
                pass
            return
        record.progress = saved.progress
        record.previous = saved.previous
        record.drawn = saved.drawn
        begin = BeginTask(self._read, record.shared_seed)
        if not saved.workers:
            begin = begin._replace(now=saved.now.states, ahead=saved.drawn - saved.given)
        marks = zip(saved.previous, saved.progress.marks)
        tasks = [begin._replace(previous=previous, mark=mark) for previous, mark in marks]
        problems = self._call(fetcher, tasks, raises=True)
        wrong = [
            mark
            for mark, problem in zip(saved.progress.marks, problems)
            if mark is not None and problem is ResumeProblem.WRONG
        ]
        if wrong:
            problems += self._read_from_start(fetcher, tasks, wrong)
        if problem := resume_checks.of_marks(saved, record):
            fetcher.close()
            raise ValueError(_WRONG_STATE if wrong else problem)
        if ResumeProblem.UNCHECKED in problems:
            warn(UNCHECKED)
        if ResumeProblem.UNKNOWN_START in problems:
            warn(_UNKNOWN_START)
        fetcher.begin(self)

    def _read_from_start(
        self, fetcher: Fetcher, tasks: list[BeginTask], wrong: list[Mark]
    ) -> list[ResumeProblem | None]:
        """Read the copies that have missed their marks again, from their first rows.

        This warns, except for a short replay of Datasets that draw: their states often lack only a shuffle, and that is harmless.
        """
        batches = sum(mark.reads for mark in wrong)
        if batches >= _LONG_REPLAY:
            _warn_of_replay(batches)
        problems = self._call(
            fetcher, [task._replace(from_start=True) if task.mark else task for task in tasks], raises=True
        )
        if batches < _LONG_REPLAY and ResumeProblem.UNCHECKED not in problems and not all(mark.drew for mark in wrong):
            _warn_of_replay(batches)
        return problems

    def is_live(self, worker: int) -> bool:
        mark = self.record.progress.marks[worker]
        return mark is None or not mark.ended

    def task(self) -> ReadTask | None:
        if self._indices is not None and next(self._indices, _END) is _END:
            return None
        return self._read

    def note(self, task: BeginTask | ReadTask, worker: int, result: Result) -> bool:
        given, early, turn, marks = self.record.progress
        last = marks[worker]
        mark = result.mark or last
        if mark is not None and mark.bookmark is None and last is not None:
            mark = mark._replace(bookmark=last.bookmark)
        is_for_loop = isinstance(task, ReadTask) and not (result.mark is not None and result.mark.ended)
        if is_for_loop:
            given += 1
            turn = worker + 1
            self.record.drawn = max(self.record.drawn, given)
        self.record.progress = Progress(given, early, turn, (*marks[:worker], mark, *marks[worker + 1 :]))
        return is_for_loop

    def _call(self, fetcher: Fetcher, tasks: list[BeginTask], raises: bool) -> list[ResumeProblem | None]:
        """Give each copy its task, and return what each has found. With raises, raise the first error."""
        results = fetcher.call_each(tasks)
        for worker, result in enumerate(results):
            if raises and result.failure is not None:
                fetcher.close()
                raise fetcher.error(result.failure, worker)
            self.note(tasks[worker], worker, result)
        return [result.batch for result in results]


def _warn_of_replay(batches: int) -> None:
    """Say why a resume is slow."""
    warn(
        f"After load_state_dict, the IterableDataset gives other rows than before, so the resume reads its first {batches} batches again, "
        "which may be slow. Make its state_dict save everything that decides the next rows, such as the epoch and any buffers, and count "
        "each row before you yield it. If it wraps a Hugging Face IterableDataset, call set_epoch on that with the saved epoch in load_state_dict."
    )


def can_restore_workers(saved: Record, record: Record) -> bool:
    """Report whether new workers can be brought to the state that the persistent ones had after a saved iteration."""
    return (saved.rank, saved.workers) == (record.rank, record.workers) and all(map(_is_enough, saved.progress.marks))


def _is_enough(mark: Mark | None) -> bool:
    """Report whether a mark tells what a copy carries into its next iteration."""
    return mark is not None and (mark.ended or holds_state(mark))
