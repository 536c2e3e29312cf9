"""Recipes for a table shaped like Criteo's click logs: a label, 13 integers with missing values, and 26 strings.

The figures are CPU times, and the first epoch starts with an empty cache. Polars and pyarrow load everything into
memory on one thread, and NumPy gathers their batches.
"""

import os
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from .meter import cpu_seconds
from .recipe import Figure, Job, Recipe, System, Turn, require, shardfeed_system
from .store import cached_on_disk

BATCH, FILES, HASH_CODES, FEW_NAMES, LATER_EPOCHS = 4096, 30, 1_000_000, 20_000, 3
DENSE, SPARSE = [f"I{i}" for i in range(13)], [f"C{i}" for i in range(26)]
# The number of distinct values in each column ranges from 3 to 10 million.
DISTINCT = np.geomspace(3, 10_000_000, len(SPARSE))
Batch = dict[str, Any]


def row_count(job: Job) -> int:
    return FILES * job.size(100_000, 200)


@cached_on_disk
def click_logs(job: Job, folder: Path) -> None:
    """Write the table twice: to all/, and to few/ with at most FEW_NAMES values in a column."""
    import pyarrow as pa
    from pyarrow import parquet

    rows = row_count(job) // FILES
    for name, limit in ("all", np.inf), ("few", FEW_NAMES):
        random = np.random.default_rng(0)
        (folder / name).mkdir()
        for file in range(FILES):
            table = {"label": random.integers(0, 2, rows, "int8")}
            for column in DENSE:
                table[column] = pa.array(random.poisson(9, rows).astype("int32"), mask=random.random(rows) < 0.2)
            for column, distinct in zip(SPARSE, np.minimum(DISTINCT, limit)):
                ranks = (distinct ** random.random(rows)).astype("uint64")  # roughly Zipf's law
                digits = (ranks * 2654435761 % 2**32).astype(">u4").tobytes().hex().encode()
                table[column] = pa.array(np.frombuffer(digits, "S8")).cast(pa.string())
            parquet.write_table(pa.table(table), folder / name / f"{file:02}.parquet")


def measure_epochs(job: Job, open_loader: Callable[[], Iterable[Batch]]) -> Iterator[Turn]:
    """Yield the CPU time of the first epoch, which includes opening the files, and that of a later epoch."""

    def epoch() -> Batch:
        rows = 0
        for batch in loader:
            rows += len(batch["label"])
        require(rows == row_count(job), "an epoch has the wrong number of rows")
        return batch

    began = cpu_seconds()
    loader = open_loader()
    epoch()
    first_ended = cpu_seconds()
    for _ in range(LATER_EPOCHS):
        batch = epoch()
    later = (cpu_seconds() - first_ended) / LATER_EPOCHS
    distinct = [len(np.unique(column)) for column in batch["sparse"].T]
    require(
        distinct[0] <= DISTINCT[0] < distinct[-1] and batch["dense"].shape[1] == len(DENSE), "the columns are wrong"
    )
    resolution = 0.01  # of cpu_seconds
    yield {
        "first epoch": Figure(max(first_ended - began, resolution), "s"),
        "later epoch": Figure(max(later, resolution), "s"),
    }


def with_shardfeed(folder: str, column_type: str, job: Job) -> Iterator[Turn]:
    import shardfeed

    matrices, types = {"dense": DENSE, "sparse": SPARSE}, dict.fromkeys(SPARSE, column_type)
    options: dict[str, Any] = {"columns": ["label"], "matrices": matrices, "types": types, "fill": 0, "as_": "numpy"}
    return measure_epochs(job, partial(shardfeed.Loader, click_logs(job) / folder, BATCH, **options))


class InMemory:
    """Shuffled batches from arrays in memory."""

    def __init__(self, **arrays: Any) -> None:
        self.arrays = arrays

    def __iter__(self) -> Iterator[Batch]:
        order = np.random.permutation(len(self.arrays["label"]))
        for first in range(0, len(order), BATCH):
            yield {name: array.take(order[first : first + BATCH], 0) for name, array in self.arrays.items()}


def with_polars(job: Job) -> Iterator[Turn]:
    os.environ["POLARS_MAX_THREADS"] = "1"  # one thread takes the least CPU time
    import polars

    def load() -> InMemory:
        table = polars.read_parquet(click_logs(job) / "all" / "*.parquet")
        return InMemory(
            label=table["label"].to_numpy(),
            dense=table.select(DENSE).fill_null(0).to_numpy(order="c"),
            sparse=table.select(polars.col(SPARSE).hash() % HASH_CODES).to_numpy(order="c"),
        )

    return measure_epochs(job, load)


def with_pyarrow(job: Job) -> Iterator[Turn]:
    from pyarrow import parquet

    def load() -> InMemory:
        table = parquet.read_table(click_logs(job) / "few", use_threads=False)
        codes = [table[name].combine_chunks().dictionary_encode().indices.to_numpy() for name in SPARSE]
        return InMemory(
            label=table["label"].to_numpy(),
            dense=np.stack([table[name].fill_null(0).to_numpy() for name in DENSE], 1),
            sparse=np.stack(codes, 1).astype("int64"),
        )

    return measure_epochs(job, load)


RECIPES = [
    Recipe(
        "clicks-hash",
        "CPU time for click logs with hashed columns",
        [
            shardfeed_system(partial(with_shardfeed, "all", f"hash:{HASH_CODES}")),
            System("Polars", "polars", with_polars),
        ],
        click_logs,
        cold=True,
    ),
    Recipe(
        "clicks-category",
        "CPU time for click logs with categories",
        [shardfeed_system(partial(with_shardfeed, "few", "category")), System("pyarrow", "pyarrow", with_pyarrow)],
        click_logs,
        cold=True,
    ),
]
