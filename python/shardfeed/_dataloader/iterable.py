"""A pass over an IterableDataset: each worker reads its own copy, and the loop gets their batches in turn."""

from __future__ import annotations

from typing import Any

from .chain import Chain
from .record import Mark, Progress, Record
from .streams import Begin, Read
from .work import Result


class IterablePass:
    """Makes tasks until all copies have ended, and keeps the mark of each."""

    def __init__(self, loader: Any, chain: Chain, record: Record) -> None:
        self.record = record
        rank = chain.rank()
        key = f"{record.base_seed} {record.passes} {record.rank if rank is None else rank}"
        self._read = Read(None if loader.batch_size is None else [None] * loader.batch_size, key)
        self._copies = max(1, record.workers)
        record.progress = Progress(marks=(None,) * self._copies)

    def is_live(self, worker: int) -> bool:
        """Report whether a worker takes tasks."""
        mark = self.record.progress.marks[worker]
        return mark is None or not mark.ended

    def task(self) -> Read:
        """Return the next task."""
        return self._read

    def note(self, task: Begin | Read, worker: int, result: Result) -> bool:
        """Note that the loop gets the result of a task. Report whether it is a batch or an error."""
        given, early, turn, marks = self.record.progress
        mark, last = result.mark or marks[worker], marks[worker]
        if mark is not None and mark.bookmark is None and last is not None:
            mark = mark._replace(bookmark=last.bookmark)
        counts = isinstance(task, Read) and not (result.mark is not None and result.mark.ended)
        if counts:
            given, turn = given + 1, worker + 1
        self.record.progress = Progress(given, early, turn, (*marks[:worker], mark, *marks[worker + 1 :]))
        return counts

    def beginnings(self, previous: tuple[Mark | None, ...] = ()) -> list[Begin]:
        """Return a task for each copy that starts it anew. previous are the marks of a pass that these copies haven't seen."""
        return [Begin(self._read, self.record.shared_seed, mark) for mark in previous or (None,) * self._copies]

    def resumptions(self, saved: Record) -> list[Begin]:
        """Take the progress of a saved pass, and return a task for each copy that brings it there."""
        assert saved.now is not None
        self.record.progress = saved.progress
        now = None if saved.workers else saved.now.states
        return [
            begin._replace(previous=None if _holds_state(mark) else begin.previous, mark=mark, now=now)
            for begin, mark in zip(self.beginnings(saved.previous), saved.progress.marks)
        ]


def with_own_state(marks: tuple[Mark | None, ...]) -> tuple[Mark | None, ...]:
    """Return the marks that hold a Dataset's own state, which may carry something into the next pass, and None for the others."""
    return tuple(mark if _holds_state(mark) else None for mark in marks)


def _holds_state(mark: Mark | None) -> bool:
    return mark is not None and mark.bookmark is not None and mark.bookmark.state is not None
