"""Decide which of a DataLoader's iterations state_dict describes, and how far the training loop has read it.

An iteration is one `for batch in loader`, and is described by a Record. record.given counts the batches that its
iterator has returned. The training loop has received all of those, except any that Accelerate has prefetched.

The current iteration is the one that most recently began or returned a batch. The exception is a peek, such as
next(iter(loader)), inside a running loop: once the peek's iterator is gone, that loop is current again. An
evaluation (see _running/loops.py) is current too, until return_to_training is called.
"""

import sys
import weakref
from collections.abc import Callable
from typing import Any, NamedTuple, cast

from ..._base.peeks import is_peek, is_several_steps
from ..state.record import Progress, Record
from .rewind_log import RewindLog


class _PreviousIteration(NamedTuple):
    """The iteration that was current before the newest one began."""

    iterator: Callable[[], object]  # a weak reference
    record: Record
    prefetched: int  # the number of its batches that Accelerate has read, but the training loop has not received


class TrainingIteration(NamedTuple):
    """The latest training iteration, as it was when another iteration became current."""

    iterator: Callable[[], object]  # a weak reference
    record: Record
    calls_ahead: int
    rewind_log: RewindLog


class IterationTracker:
    """Tracks a loader's current iteration and recent next() calls. Its attributes are read-only to other classes."""

    def __init__(self) -> None:
        self.current: Record | None = None
        self.iterator: Callable[[], object] = lambda: None  # a weak reference to the current iteration's iterator
        self.calls = 0  # the number of next() calls that were logged, in all iterations
        self._calls_received: int | None = None  # those that have reached the training loop; None means all of them
        self._is_last_call_interrupted = False  # whether Ctrl-C has kept its batch from the training loop
        self._expects_prefetching = False  # whether the next iteration to begin is Accelerate's
        self._rewind_log = RewindLog()
        self._previous: _PreviousIteration | None = None  # becomes current again if the newest iteration is only a peek
        self.training: TrainingIteration | None = None  # None while it is current
        self._has_had_loop = False  # whether an iteration before the current one was more than a peek

    @property
    def calls_ahead(self) -> int:
        """The number of next() calls that the training loop has not received, as when Accelerate prefetches."""
        if self._calls_received is None:
            return int(self._is_last_call_interrupted)
        return self.calls - self._calls_received

    def expect_prefetching(self) -> None:
        """Record that a framework will prefetch from the next iterator.

        That iterator's batches do not count as consumed until the framework reports them through set_calls_ahead.
        """
        self._expects_prefetching = True

    def begin(self, record: Record, iterator: object) -> None:
        """Start tracking a new iteration over the loader, and make it the one that state_dict saves."""
        if self.current is None:
            self._previous = None
        else:
            # calls_ahead may include a call that raised StopIteration. begin_iteration drops that call from the log,
            # so count the batches first. Afterwards, the log has one call for each of them.
            prefetched = self.current.given - self._batches_received()
            self._previous = _PreviousIteration(self.iterator, self.current, prefetched)
            was_peek = self.was_peek(next_iterator=iterator)
            record.follows_peek = was_peek and self._has_had_loop
            self._has_had_loop |= not was_peek
        self._rewind_log.begin_iteration(record)
        self.current = record
        self.iterator = weakref.ref(iterator)
        self._calls_received = self.calls if self._expects_prefetching else None
        self._expects_prefetching = False
        self._is_last_call_interrupted = False

    def log_next_call(self, iterator: object, record: Record, progress: Progress, at_end: bool = False) -> None:
        """Log a call to next(iterator), so that state_dict can rewind to the position before it.

        `progress` is that position, and `at_end` is True if the call raised StopIteration.
        """
        if record is not self.current:  # the program alternates between several iterators
            if self.current is not None and self.was_peek():
                self._rewind_log.drop_trailing_calls(self.current)  # so that `back` cannot rewind into the peek
            self.current = record
            self.iterator = weakref.ref(iterator)
            self._calls_received = None
        self._rewind_log.add(record, progress, at_end)
        self.calls += 1
        self._is_last_call_interrupted = False

    def set_training_aside(self) -> None:
        """Remember the current iteration, which has delivered the latest batch for training."""
        if self.training is None and self.current is not None:
            self.training = TrainingIteration(self.iterator, self.current, self.calls_ahead, self._rewind_log.copy())

    def return_to_training(self) -> None:
        """Make the iteration that was set aside current again, and forget the calls since."""
        assert self.training is not None
        self.iterator, self.current, calls_ahead, self._rewind_log = self.training
        self._calls_received = self.calls - calls_ahead if calls_ahead else None
        self.training = self._previous = None

    def set_last_call_interrupted(self, is_interrupted: bool) -> None:
        """Record whether Ctrl-C has kept the batch of the last logged call from the training loop."""
        self._is_last_call_interrupted = is_interrupted

    def set_calls_ahead(self, calls: int) -> None:
        """Record that a framework's prefetching is `calls` next() calls ahead of the training loop."""
        self._calls_received = self.calls - calls

    def clear(self) -> None:
        """Reset the current iteration and the log of next() calls."""
        self.current = self.training = None
        self._calls_received = None
        self._is_last_call_interrupted = False
        self._rewind_log.clear()

    def progress_at(self, back: int) -> tuple[Record, Progress]:
        """Return the epoch's record and the position in it, with the last `back` calls to next() undone."""
        assert self.current is not None
        return self._rewind_log.progress_at(self.current, back, prefetched=self.calls_ahead)

    def is_in_first_step(self) -> bool:
        """Report whether the training loop has consumed at most one step's worth of batches in this iteration."""
        return not is_several_steps(self._batches_received(), self.calls_ahead)

    def forget_peek(self) -> None:
        """Go back to tracking the previous iterator if the newest only peeked at a batch with next(iter(loader))."""
        outer = self._previous
        if outer is None or self.current is None or not self.was_peek():
            return
        # A live iterator alone doesn't prove a running loop: `it = iter(loader); next(it)` leaves one behind too.
        outer_took_several_steps = is_several_steps(outer.record.given - outer.prefetched, outer.prefetched)
        if outer.iterator() is not None and outer_took_several_steps:
            self._rewind_log.drop_trailing_calls(self.current)
            self.iterator, self.current = outer.iterator, outer.record
            self._calls_received = self.calls - outer.prefetched if outer.prefetched else None
            self._previous = None

    def has_taken_one_step(self, began_at: int) -> bool:
        """Report whether the current iteration, begun at batch `began_at`, has delivered one step and not ended."""
        if self._rewind_log.is_at_end and not self.calls_ahead:
            return False
        return not is_several_steps(self._batches_received() - began_at, self.calls_ahead)

    def was_peek(self, began_at: int = 0, next_iterator: object = None) -> bool:
        """Report whether the current iteration, begun at batch `began_at`, was a discarded next(iter(loader)) peek.

        An iteration is dropped if its iterator is gone, or if persistent workers reuse it as `next_iterator`.
        """
        assert self.current is not None
        if self.iterator() not in (None, next_iterator):
            return False
        received = self._batches_received()
        has_batches_left = received < self.current.given or not self.current.over
        return is_peek(received - began_at, has_batches_left, self.calls_ahead)

    def _batches_received(self) -> int:
        """Return how many batches the training loop has received this epoch, excluding prefetched ones."""
        _, progress = self.progress_at(back=0)
        return progress.given


def is_in_loop(reference: Callable[[], object], loader: object) -> bool:
    """Report whether the program is still in the loop of a weakly referenced iterator over `loader`."""
    return is_held_by_program(reference, loader) and not cast(Any, reference())._has_left_loop()


def is_held_by_program(reference: Callable[[], object], loader: object) -> bool:
    """Report whether the program still has a weakly referenced iterator, as it does inside a for loop."""
    iterator = reference()
    if iterator is None or iterator is not getattr(loader, "_iterator", None):
        return iterator is not None
    # With persistent workers, the loader keeps the iterator alive. That accounts for one more reference.
    unreferenced = object()
    return sys.getrefcount(iterator) > sys.getrefcount(unreferenced) + 1
