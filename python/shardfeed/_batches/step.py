"""A step names the rows of one batch, before they are read."""

from __future__ import annotations

import operator
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple, SupportsIndex

from .dropped import DroppedRow
from .origins import Origins


class Step(NamedTuple):
    """What this rank reads in one step."""

    epoch: int
    number: int  # in the epoch
    samples: Any
    padded: int
    last: bool  # of the epoch
    positions: Sequence[int] = range(0)  # of the samples, for their seeds
    digest: str = ""  # of all indices of the user's sampler up to here
    sources: Any = None  # of the samples, in a mixture or concatenation
    allowed: Any = None  # a bad_rows.Allowed, if the user's sampler may hold out rows that skip_bad would bring in
    origins: Origins | None = None  # once the batch is there, if the Loader records them
    dropped: Sequence[DroppedRow] = ()  # once the batch is there

    def describe(self) -> str:
        """Name the step and its rows, for an error."""
        rows = ", ".join(map(repr, self.samples[:64])) + (", …" if len(self.samples) > 64 else "")
        return f"batch {self.number} of epoch {self.epoch}, with the rows {rows}"


def slots(rows: int, rank: int, world: int) -> range:
    """Return a rank's rows of a global batch with so many rows, if each rank gets a contiguous range, as with Streams."""
    return range(-(-rank * rows // world), -(-(rank + 1) * rows // world))


def row_numbers(indices: Iterable[SupportsIndex], length: int) -> list[int]:
    """Check indices of a table with this many rows. Negative ones count from the end."""
    try:
        rows = list(map(operator.index, indices))
    except TypeError as error:
        raise TypeError(f"Row indices must be integers: {error}.") from None
    for row in rows:
        if not -length <= row < length:
            raise IndexError(f"Index {row} is out of range for a dataset with {length} rows.")
    return [row % length for row in rows]
