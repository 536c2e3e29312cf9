"""Read row ranges from an iterable."""

from __future__ import annotations

import sys
from collections.abc import Generator, Iterable, Iterator
from itertools import chain, islice
from typing import Any

from .._base.forks import cached_property
from .._base.warning import warn
from .._workers.copying import copy_row
from .program import BLOCK

NO_END = sys.maxsize  # the stop value of an open-ended row range


class SequentialRows:
    """Reads row ranges from an iterable, in the current process.

    The most recent block of rows is buffered, because verifying a resumed write may read past the resume position.
    Requesting a range that starts before that block restarts the iterable.
    """

    def __init__(self, data: Iterable[object], length: int | None) -> None:
        self._data = data
        self._length = length
        self._rows: Iterator[object] = self._read()
        self._next = 0  # index of the row that _rows yields next
        self._last: list[Any] = []  # the most recent block, which ends just before _next_row

    @cached_property
    def head(self) -> list[Any]:
        """The first block of rows, peeked without consuming them. Access this before calling read()."""
        head = list(islice(self._rows, BLOCK))
        self._rows = chain(head, self._rows)
        return head

    def read(self, span: range) -> Generator[tuple[range, list[Any]], None, None]:
        """Yield the rows in `span` one block at a time, as (row indices, rows) pairs."""
        first = span.start
        # Only a multi-part write rewinds this far, and its data can be iterated again.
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
        """Release the iterator, so that a generator is finalized now rather than by the garbage collector."""
        self._rows = iter(())

    def _read(self) -> Iterator[object]:
        """Iterate over the data from the start, yielding a copy of each row.

        A StopIteration that escapes from user code looks like the end of the data, and would silently lose rows.
        To detect this, raise RuntimeError if an iterator such as map() yields more rows after stopping, and warn
        if there were fewer rows than len() reported.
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
