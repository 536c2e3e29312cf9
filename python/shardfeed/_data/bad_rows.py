"""Helpers for skip_bad, which replaces a limited number of unreadable ("bad") rows with good ones.

A replacement must be an allowed row: one that the sampler could yield anyway. This keeps validation rows out of
training. A set of rows is stored as a bitmap in a bytes object, where row i is bit i % 8 of byte i // 8.
"""

import itertools
from collections.abc import Callable, Collection, Iterator
from typing import TYPE_CHECKING, Any

import numpy

if TYPE_CHECKING:
    from numpy.typing import NDArray

# The empty bitmap is a special value that means all rows.
ALL = b""

_keys = itertools.count()


class Allowed:
    """The set of rows that a custom sampler can yield during one iteration over the loader.

    Computing the set can be expensive, so find is not called until a bad row occurs. Until then, workers receive copies
    that contain only the key, which identifies the set.
    """

    def __init__(self, find: Callable[[], bytes] | None, key: int | None = None, rows: bytes | None = None) -> None:
        self.key = next(_keys) if key is None else key
        self.rows = rows
        self._find = find
        self._found = rows

    def __reduce__(self) -> tuple[object, ...]:
        return Allowed, (None, self.key, self.rows)

    def found(self) -> Allowed:
        """Return a copy with its row bitmap filled in, computing the bitmap on first use.

        This only works in the main process.
        """
        if self._found is None and self._find is not None:
            self._found = self._find()
        return Allowed(None, self.key, self._found)


def bitmap_from_mask(is_allowed: NDArray[numpy.bool_], row_count: int) -> bytes:
    """Convert a boolean mask to a bitmap for the given number of rows. Rows past the mask's end are excluded."""
    is_allowed = is_allowed[:row_count]
    if len(is_allowed) == row_count and is_allowed.all():
        return ALL
    return numpy.packbits(is_allowed, bitorder="little").tobytes().ljust(row_count // 8 + 1, b"\0")


def bitmap_from_indices(indices: Any, row_count: int) -> bytes:
    """Convert indices, which may be negative, to a bitmap. Non-integer or out-of-range indices raise an error."""
    is_allowed = numpy.zeros(row_count, bool)
    if isinstance(indices, range) and indices.step > 0 and indices.start >= 0:
        is_allowed[indices.start : max(0, indices.stop) : indices.step] = True
    elif len(indices):
        is_allowed[numpy.asarray(indices)] = True
    return bitmap_from_mask(is_allowed, row_count)


def bitmap_contains(bitmap: bytes, row: int) -> bool:
    """Report whether the bitmap includes the given row index."""
    return bitmap == ALL or bool(bitmap[row >> 3] >> (row & 7) & 1)


def replacement_candidates(row: int, length: int, allowed: bytes) -> Iterator[int]:
    """Yield the row indices after `row` that are set in the `allowed` bitmap, wrapping around at length.

    These are the candidates to replace a bad row. For files, Go's Pipeline.Replacements chooses them.
    """
    others = (other % length for other in range(row + 1, row + length))
    return (other for other in others if bitmap_contains(allowed, other))


def may_skip(row: int | str, skipped: Collection[int | str], limit: int) -> bool:
    """Report whether row can be skipped without exceeding the limit on distinct skipped rows."""
    return row in skipped or len(skipped) < limit


def payload_row_indices(payload: bytearray) -> list[int]:
    """Return the dataset indices of the rows in a payload, which is the reader process's response with encoded rows.

    They differ from the requested indices if the reader process replaced the rows of a missing shard.
    """
    # The payload ends with these int64 values: count indices, count + 1 offsets, and count itself.
    numbers = memoryview(payload)
    count = numbers[-8:].cast("q")[0]
    return numbers[-8 * (2 * count + 2) : -8 * (count + 2)].cast("q").tolist()


def limit_exceeded_suffix(limit: int) -> str:
    """Return the text to append to an error message when the skip_bad limit is exceeded."""
    return f" (the number of bad rows exceeds skip_bad={limit})"
