"""Define Step, which describes one batch before its rows are read, and helpers for row indices."""

import operator
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple, SupportsIndex

from .._base.indices import format_rows
from .dropped import DroppedRow
from .origins import Origins


class Step(NamedTuple):
    """The rows that this rank reads for one batch, and the batch's position in the epoch."""

    epoch: int
    number: int  # The index of the batch within the epoch.
    samples: Any  # The dataset indices to read.
    padded: int  # How many trailing samples are repeats, added so that all ranks have the same batch size.
    last: bool  # Whether this is the last batch of the epoch.
    positions: Sequence[int] = range(0)  # Each sample's position in the epoch, from which its seed is derived.
    digest: str = ""  # A hash of all indices that a custom sampler has yielded so far.
    sources: Any = None  # After mix or concat, the index of each sample's source dataset.
    allowed: Any = None  # With a custom sampler, the rows that skip_bad may use as replacements (bad_rows.Allowed).
    origins: Origins | None = None  # Where the rows are stored. Set after reading, with Loader(origins=True).
    dropped: Sequence[DroppedRow] = ()  # The bad rows that drop_bad removed. Set after reading.

    @property
    def indices(self) -> list[Any]:
        """The samples as a list, for error messages."""
        return list(self.samples)

    def describe(self) -> str:
        """Describe the step and its rows for an error message."""
        return f"batch {self.number} of epoch {self.epoch}, with the {format_rows(self.indices)}"


def slots(rows: int, rank: int, world: int) -> range:
    """Return the contiguous range of a global batch that belongs to a rank. Streams divide their batches this way.

    rows is the global batch size, and world is the number of ranks. Both bounds are rounded up.
    """
    start = (rank * rows + world - 1) // world
    end = ((rank + 1) * rows + world - 1) // world
    return range(start, end)


def row_numbers(indices: Iterable[SupportsIndex], length: int) -> list[int]:
    """Validate indices into a dataset of the given length, and convert negative indices to non-negative ones."""
    try:
        rows = list(map(operator.index, indices))
    except TypeError as error:
        raise TypeError(f"Row indices must be integers: {error}.") from None
    for row in rows:
        if not -length <= row < length:
            raise IndexError(f"Index {row} is out of range for a dataset with {length} rows.")
    return [row % length for row in rows]
