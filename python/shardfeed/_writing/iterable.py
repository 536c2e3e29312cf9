"""Read ranges of the rows of an iterable."""

from __future__ import annotations

import sys
from collections.abc import Generator, Iterable, Iterator
from itertools import chain, islice
from typing import Any

from .._base.forks import cached_property
from .._base.warning import warn
from .._workers.copying import copy_row
from .program import BLOCK

NO_END = sys.maxsize  # the end of a range that goes to the last row


class SequentialRows:
    """Reads ranges of rows from an iterable, in this process.

    It keeps the last block, because a probe may read past the row at which the write resumes. A range that begins even
    earlier restarts the iterable.
    """

    def __init__(self, data: Iterable[object], length: int | None) -> None:
        self._data = data
        self._length = length
        self._rows: Iterator[object] = self._read()
        self._next = 0  # the number of the row that _rows yields next
        self._last: list[Any] = []  # the last block, which ends just before that row

    @cached_property
    def head(self) -> list[Any]:
        """The first block of rows, which read still yields later. Access this before the first call to read."""
        head = list(islice(self._rows, BLOCK))
        self._rows = chain(head, self._rows)
        return head

    def read(self, span: range) -> Generator[tuple[range, list[Any]], None, None]:
        """Yield some rows at a time, with their numbers."""
        first = span.start
        # Only a write in parts goes back this far, and its data can be iterated again.
        if first < self._next - len(self._last):
            self._rows, self._next = self._read(), 0
        elif first < self._next:
            self._rows, self._next = chain(self._last[first - self._next :], self._rows), first
        self._last = []
        self._next += sum(1 for _ in islice(self._rows, first - self._next))
        if self._next < first:
            raise ValueError(
                f"The source has only {self._next} rows, but write() needs to continue from row {first}. Make sure "
                "that the source has not changed since the write started."
            )
        while rows := list(islice(self._rows, min(BLOCK, span.stop - self._next))):
            positions = range(self._next, self._next + len(rows))
            self._next, self._last = positions.stop, rows
            yield positions, rows

    def close(self) -> None:
        """Drop the iterator, so that a generator ends now, and not when garbage is collected."""
        self._rows = iter(())

    def _read(self) -> Iterator[object]:
        """Yield a copy of each row.

        A StopIteration that escapes from the user's code looks like the end of the data, and would lose rows silently.
        So this raises if the iterator continues after its end, and warns if it gave fewer rows than its len().
        """
        rows = iter(self._data)
        count = 0
        for row in rows:
            count += 1
            yield copy_row(row)
        if isinstance(rows, (map, filter, zip, enumerate)) and any(True for _ in rows):
            raise RuntimeError(
                f"The iterator passed to write() ended prematurely after {count} rows, probably because your code "
                "raised StopIteration. If it calls next(), pass a default value."
            )
        if self._length is not None and count < self._length:
            warn(
                f"The dataset yielded only {count} rows, but len() reports {self._length}. Check that its __len__ is "
                "correct, and that it does not raise StopIteration or IndexError by mistake."
            )
