"""Log a loader's recent next() calls, so that state_dict(back=...) can save an earlier position.

A Record describes one iteration (one `for batch in loader`), and a Progress says which of its batches the training loop
has received. The log may span several iterations.
"""

from collections import deque

from ..state.record import Progress, Record

_GUARANTEED_REWIND = 16  # the number of next() calls that state_dict(back=...) can always undo


def max_rewind(record: Record) -> int:
    """Return how many next() calls state_dict may have to undo.

    Besides the user's `back`, it undoes the calls that Accelerate has made to prefetch, which are up to two per rank.
    """
    return _GUARANTEED_REWIND + 2 * record.world_size


class RewindLog:
    """The record and its progress before each recent next() call."""

    def __init__(self) -> None:
        self._calls: deque[tuple[Record, Progress]] = deque()  # oldest first
        self._at_end = False  # whether the last call raised StopIteration

    @property
    def is_at_end(self) -> bool:
        """Whether the last call raised StopIteration."""
        return self._at_end

    def begin_iteration(self, record: Record) -> None:
        """Prepare the log of next() calls for a new epoch, dropping a final call that raised StopIteration."""
        if self._at_end:
            # Drop the call that raised StopIteration. A training loop that prefetches across epochs counts only
            # batches when it passes `back`.
            self._calls.pop()
        self._at_end = False
        self._calls = deque(self._calls, maxlen=max_rewind(record))

    def add(self, record: Record, progress: Progress, at_end: bool) -> None:
        """Log the loader's position before a next() call. `at_end` is True if the call raised StopIteration."""
        is_repeated_end = at_end and self._at_end
        if not is_repeated_end:
            self._calls.append((record, progress))
        self._at_end = at_end

    def progress_at(self, current: Record, back: int, prefetched: int) -> tuple[Record, Progress]:
        """Return the record and its progress as they were `back + prefetched` calls ago.

        `back` is the user's argument. `prefetched` counts the calls that a framework made ahead of the training loop.
        """
        prefetched = min(prefetched, len(self._calls))
        back += prefetched
        if not back or not self._calls:  # before the first call, any `back` means the current position
            return current, current.progress
        if back > len(self._calls):
            max_back = len(self._calls) - prefetched
            raise ValueError(f"The back argument is too large: state_dict() currently accepts at most back={max_back}.")
        return self._calls[-back]

    def drop_trailing_calls(self, record: Record) -> None:
        """Remove entries from the end of the log for as long as they belong to `record`."""
        while self._calls:
            last_record, _ = self._calls[-1]
            if last_record is not record:
                return
            self._calls.pop()

    def copy(self) -> RewindLog:
        """Return an independent copy."""
        other = RewindLog()
        other._calls, other._at_end = self._calls.copy(), self._at_end
        return other

    def clear(self) -> None:
        """Remove all entries from the log."""
        self._calls.clear()
        self._at_end = False
