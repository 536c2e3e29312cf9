"""Rows that can't be read: the limit that skip_bad sets, and the rows that may replace them."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterator
from typing import TYPE_CHECKING, Any

import numpy

if TYPE_CHECKING:
    from numpy.typing import NDArray

# A set of rows is bytes, in which row i is bit i % 8 of byte i // 8. This one has all rows.
ALL = b""

_keys = itertools.count()


class Allowed:
    """The rows that the user's sampler allows in one iteration. Finding them may be costly, so that waits for a bad row.

    A worker gets a copy that has only the key, until it says that it needs the rows.
    """

    def __init__(self, find: Callable[[], bytes] | None, key: int | None = None, rows: bytes | None = None) -> None:
        self.key = next(_keys) if key is None else key
        self.rows = rows
        self._find, self._found = find, rows

    def __reduce__(self) -> tuple[object, ...]:
        return Allowed, (None, self.key, self.rows)

    def found(self) -> Allowed:
        """Return a copy that has the rows. Only the loop's process can call this."""
        if self._found is None and self._find is not None:
            self._found = self._find()
        return Allowed(None, self.key, self._found)


def as_set(is_allowed: NDArray[numpy.bool_], rows: int) -> bytes:
    """Return the set for an array of booleans, which may lack the last rows."""
    is_allowed = is_allowed[:rows]
    if len(is_allowed) == rows and is_allowed.all():
        return ALL
    return numpy.packbits(is_allowed, bitorder="little").tobytes().ljust(rows // 8 + 1, b"\0")


def set_of(indices: Any, rows: int) -> bytes:
    """Return the set of some indices, which may be negative. Raise an error unless they are integers within the rows."""
    is_allowed = numpy.zeros(rows, bool)
    if isinstance(indices, range) and indices.step > 0 and indices.start >= 0:
        is_allowed[indices.start : max(0, indices.stop) : indices.step] = True
    elif len(indices):
        is_allowed[numpy.asarray(indices)] = True
    return as_set(is_allowed, rows)


def allows(rows: bytes, row: int) -> bool:
    """Report whether a set has a row."""
    return rows == ALL or bool(rows[row >> 3] >> (row & 7) & 1)


def rows_after(row: int, length: int, allowed: bytes) -> Iterator[int]:
    """Yield the rows of a map-style Dataset that may replace one, as Go's Pipeline.Replacements does for files."""
    others = (other % length for other in range(row + 1, row + length))
    return (other for other in others if allows(allowed, other))


def may_skip(row: int | str, skipped: Collection[int | str], limit: int) -> bool:
    """Report whether a bad row may be skipped after these others. A row counts once, however often it is read."""
    return row in skipped or len(skipped) < limit


def samples_in(payload: bytearray) -> list[int]:
    """Return the numbers of the rows in a payload from Go. They differ from those asked for if Go has replaced the rows of a lost shard."""
    numbers = memoryview(payload)
    count = numbers[-8:].cast("q")[0]
    return numbers[-8 * (2 * count + 2) : -8 * (count + 2)].cast("q").tolist()


def too_many(limit: int) -> str:
    """Return the end of the message for a bad row that may not be skipped."""
    return f" (the number of bad rows exceeds skip_bad={limit})"
