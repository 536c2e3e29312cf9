"""Decide which of a DataLoader's iterations state_dict describes, and how far the training loop has read it.

An iteration is one `for batch in loader`, and is described by a Record. record.given counts the batches that its
iterator has returned. The training loop has received all of those, except any that Accelerate has prefetched.

The current iteration is the one that most recently began or returned a batch. The exception is a peek, such as
next(iter(loader)), inside a running loop: once the peek's iterator is gone, that loop is current again.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable
from typing import NamedTuple

from ..._base.peeks import is_peek, is_several_steps
from ..state.record import Progress, Record
from .rewind_log import RewindLog


class _PreviousIteration(NamedTuple):
    """The iteration that was current before the newest one began."""

    iterator: Callable[[], object]  # a weak reference
    record: Record
    prefetched: int  # the number of its batches that Accelerate has read, but the training loop has not received


class IterationTracker:
    """Knows a loader's current iteration and its recent next() calls. Only its own methods assign its attributes."""

    def __init__(self) -> None:
        self.current: Record | None = None
        self.iterator: Callable[[], object] = lambda: None  # a weak reference to the current iteration's iterator
        self.calls = 0  # the number of next() calls that were logged, in all iterations
        self._calls_received: int | None = None  # those that have reached the training loop; None means all of them
        self._expects_prefetching = False  # whether the next iteration to begin is Accelerate's
        self._rewind_log = RewindLog()
        self._previous: _PreviousIteration | None = None  # becomes current again if the newest iteration is only a peek
        self._resumed: tuple[Record, int] | None = None  # a record that resumed mid-epoch, and its `given` at that time

    @property
    def calls_ahead(self) -> int:
        """The number of next() calls that Accelerate has made to prefetch."""
        return 0 if self._calls_received is None else self.calls - self._calls_received

    def expect_prefetching(self) -> None:
        """Treat the next iteration's calls as prefetched, until note_calls_ahead says how many still are."""
        self._expects_prefetching = True

    def begin(self, record: Record, iterator: object) -> None:
        """Make a new iteration the current one."""
        if self.current is None:
            self._previous = None
        else:
            # calls_ahead may include a call that raised StopIteration. begin_iteration drops that call from the log,
            # so count the batches first. Afterwards, the log has one call for each of them.
            prefetched = self.current.given - self._batches_received()
            self._previous = _PreviousIteration(self.iterator, self.current, prefetched)
        self._rewind_log.begin_iteration(record)
        self.current = record
        self.iterator = weakref.ref(iterator)
        self._calls_received = self.calls if self._expects_prefetching else None
        self._expects_prefetching = False

    def log_next_call(self, iterator: object, record: Record, progress: Progress, at_end: bool = False) -> None:
        """Log a next() call. `before` is the progress before the call, and `at_end` means that it found no batch."""
        if record is not self.current:  # the program alternates between several iterators
            if self.current is not None and self._was_peek():
                self._rewind_log.drop_trailing_calls(self.current)  # so that `back` cannot rewind into the peek
            self.current = record
            self.iterator = weakref.ref(iterator)
            self._calls_received = None
        self._rewind_log.add(record, progress, at_end)
        self.calls += 1

    def note_calls_ahead(self, calls: int) -> None:
        """Record how many of the latest next() calls a framework has made to prefetch."""
        self._calls_received = self.calls - calls

    def note_resume(self, record: Record) -> None:
        """Record that an iteration continues a loaded state in the middle of an epoch."""
        self._resumed = record, record.given

    def mark_intentional_end(self) -> None:
        """Record that the program ends the epoch on purpose, so that a single resumed step is not taken for a peek."""
        self._resumed = None

    def clear(self) -> None:
        """Forget the current iteration and its calls."""
        self.current = None
        self._calls_received = None
        self._rewind_log.clear()

    def progress_at(self, back: int) -> tuple[Record, Progress]:
        """Return the record and its progress as they were before the training loop's last `back` calls to next()."""
        assert self.current is not None
        return self._rewind_log.progress_at(self.current, back, prefetched=self.calls_ahead)

    def is_in_first_step(self) -> bool:
        """Report whether the training loop has received at most one step of the current iteration."""
        return not is_several_steps(self._batches_received(), self.calls_ahead)

    def forget_peek(self) -> None:
        """If the newest iteration was a peek inside another running iteration, make the outer one current again."""
        outer = self._previous
        if outer is None or self.current is None or not self._was_peek():
            return
        # A live iterator alone doesn't prove a running loop: `it = iter(loader); next(it)` leaves one behind too.
        outer_took_several_steps = is_several_steps(outer.record.given - outer.prefetched, outer.prefetched)
        if outer.iterator() is not None and outer_took_several_steps:
            self._rewind_log.drop_trailing_calls(self.current)
            self.iterator, self.current = outer.iterator, outer.record
            self._calls_received = self.calls - outer.prefetched if outer.prefetched else None
            self._previous = None

    def lost_resume_position(self, next_iterator: object) -> int | None:
        """If the current iteration was a peek that used up a loaded state, return that state's batch number."""
        if self._resumed is None:
            return None
        record, resumed_at = self._resumed
        is_lost = record is self.current and self._was_peek(resumed_at, next_iterator)
        return resumed_at if is_lost else None

    def _was_peek(self, began_at: int = 0, next_iterator: object = None) -> bool:
        """Report whether the program has dropped the current iteration, which began at batch `began_at`, as a peek.

        An iteration is dropped if its iterator is gone, or if persistent workers reuse it as `next_iterator`.
        """
        assert self.current is not None
        if self.iterator() not in (None, next_iterator):
            return False
        received = self._batches_received()
        has_batches_left = received < self.current.given or not self.current.over
        return is_peek(received - began_at, has_batches_left, self.calls_ahead)

    def _batches_received(self) -> int:
        """Return the current iteration's `given`, without the batches that Accelerate has prefetched."""
        _, progress = self.progress_at(back=0)
        return progress.given
