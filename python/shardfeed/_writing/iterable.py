"""Read row ranges from an iterable."""

import sys
from collections.abc import Generator, Iterable, Iterator
from functools import cached_property
from itertools import chain, islice
from typing import Any

from .._base.warning import warn
from .._workers.outputs.copying import copy_row
from .program import BLOCK_ROWS

NO_END = sys.maxsize  # the stop value of an open-ended row range


class SequentialRows:
    """Reads row ranges from an iterable, in the current process.

    The most recent block of rows is buffered, because verifying a resumed write may read past the resume position.
    Requesting a range that starts before that block restarts the iterable.
    """

    def __init__(self, data: Iterable[object], length: int | None) -> None:
        self._data = data
        self._length = length
        self._rows: Iterator[object] = self._iter_rows()
        self._next_row = 0  # index of the row that _rows yields next
        self._last_block: list[Any] = []  # the most recent block, which ends just before _next_row

    @cached_property
    def head(self) -> list[Any]:
        """The first block of rows, peeked without consuming them. Access this before calling read()."""
        head = list(islice(self._rows, BLOCK_ROWS))
        self._rows = chain(head, self._rows)
        return head

    def read(self, span: range) -> Generator[tuple[range, list[Any]]]:
        """Yield the rows in `span` one block at a time, as (row indices, rows) pairs."""
        first = span.start
        if first < self._next_row - len(self._last_block):
            # Only a multi-part write rewinds this far, and its data can be iterated again.
            self._rows, self._next_row = self._iter_rows(), 0
        elif first < self._next_row:
            self._rows, self._next_row = chain(self._last_block[first - self._next_row :], self._rows), first
        self._last_block = []
        self._next_row += sum(1 for _ in islice(self._rows, first - self._next_row))
        if self._next_row < first:
            raise ValueError(
                f"The source has only {self._next_row} rows, but write() needs to continue from row {first}. Make sure "
                "that the source has not changed since the write started."
            )
        while rows := list(islice(self._rows, min(BLOCK_ROWS, span.stop - self._next_row))):
            positions = range(self._next_row, self._next_row + len(rows))
            self._next_row, self._last_block = positions.stop, rows
            yield positions, rows

    def close(self) -> None:
        """Release the iterator, so that a generator is finalized now rather than by the garbage collector."""
        self._rows = iter(())

    def _iter_rows(self) -> Iterator[object]:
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
