"""Read a map-style Dataset on Windows, where Loader is unavailable. Rows are seeded as in a Loader."""

import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from .._batches.transfer import unchanged
from .._random.seeds import like_a_worker, seeder
from .._workers.outputs.copying import copy_row
from .._workers.outputs.errors import Failure
from .block import Block
from .program import BLOCK_ROWS
from .values import RowError

Encoder = Callable[[list[Any]], Block | RowError]


def blocks(
    data: Any, spans: Sequence[range], encoder: Encoder, workers: int, seed: int
) -> Iterator[tuple[range, Block | RowError]]:
    """Read and encode the rows in `spans`, returning an iterator of (row range, Block or RowError).

    PyTorch DataLoader workers are used if torch has been imported and `workers` is not 0. Otherwise, the rows are
    read in the current process.
    """
    reader = _BlockDataset(data, spans, encoder, seed)
    if workers == 0 or "torch" not in sys.modules:
        return (reader[number] for number in range(len(reader)))
    count = min(workers, len(reader))
    loader: Iterable[tuple[range, Block | RowError]] = sys.modules["torch"].utils.data.DataLoader(
        reader, None, num_workers=count, collate_fn=unchanged
    )
    return _iterate_and_shut_down(iter(loader))


def _iterate_and_shut_down(blocks: Any) -> Iterator[tuple[range, Block | RowError]]:
    """Yield from a DataLoader's iterator, and stop its workers even after an error.

    If that were left to the garbage collector, PyTorch would wait five seconds for each worker.
    """
    try:
        yield from blocks
    finally:
        if hasattr(blocks, "_shutdown_workers"):
            blocks._shutdown_workers()


class _BlockDataset:
    """A map-style Dataset in which each item is an encoded block of consecutive rows from `data`."""

    def __init__(self, data: Any, spans: Sequence[range], encoder: Encoder, seed: int) -> None:
        self._seed = seed
        self._data = data
        self._encoder = encoder
        self._positions = [
            range(first, min(first + BLOCK_ROWS, span.stop)) for span in spans for first in span[::BLOCK_ROWS]
        ]

    def __len__(self) -> int:
        return len(self._positions)

    def __getitem__(self, number: int) -> tuple[range, Block | RowError]:
        positions = self._positions[number]
        seed = seeder("sample", self._seed, 0, "all")
        rows = []
        with like_a_worker():
            for position in positions:
                seed(position)
                try:
                    rows.append(copy_row(self._data[position]))
                except StopIteration as error:  # the caller's loop would mistake it for the end of the data
                    raise RuntimeError(f"The Dataset raised StopIteration while loading row {position}.") from error
                except Exception as error:
                    raise Failure(error, f"row {position}").to_exception() from None
        return positions, self._encoder(rows)
