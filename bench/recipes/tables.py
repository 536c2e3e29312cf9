"""Recipes for a table with 40 numeric columns.

shardfeed reads files from the second epoch on, while the others gather from arrays in memory. The result for CSV does
not carry over to files below 1 MB or to long unquoted text, where pyarrow may be faster.
"""

import itertools
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from .adapters import grain_elements, torch_batches
from .meter import Meter, epochs, check_and_measure
from .pinning import should_pin
from .recipe import CORES, Job, Recipe, System, Turn, shardfeed_system, require
from .store import cached_on_disk

BATCH, NAMES = 4096, [f"c{i}" for i in range(40)]
Groups = dict[str, list[str]]  # maps a matrix name to the columns that it combines


def row_count(job: Job) -> int:
    return BATCH * job.size(512, 8)


def values(rows: Any) -> dict[str, Any]:
    """Generate the columns for the given row numbers: the row number itself, 13 floats and 26 integers."""
    columns = {"c0": rows.astype("int32")}
    for i, name in enumerate(NAMES[1:], 1):
        mixed = rows * (2654435761 + 81006 * i) % 1000003
        columns[name] = (mixed / 1000).astype("float32") if i < 14 else (mixed % 2000).astype("int32")
    return columns


@cached_on_disk
def table(job: Job, folder: Path) -> None:
    """Write the table in three formats: Arrow, Parquet (cast to float32), and CSV (first half only)."""
    import pyarrow as pa
    from pyarrow import csv, parquet

    whole = pa.table(values(np.arange(row_count(job))))
    (folder / "arrow").mkdir()
    for i in range(4):
        with pa.ipc.new_file(folder / "arrow" / f"{i}.arrow", whole.schema) as file:
            file.write_table(whole.slice(i * len(whole) // 4, len(whole) // 4), 65536)
    parquet.write_table(whole.cast(pa.schema((name, pa.float32()) for name in NAMES)), folder / "table.parquet", 131072)
    csv.write_csv(whole.slice(0, len(whole) // 2), folder / "table.csv")


def check(groups: Groups, batches: Iterable[Any]) -> None:
    for batch in batches:
        for group, names in groups.items():
            batch = {**batch, **dict(zip(names, np.asarray(batch[group]).T))}
        rows = np.asarray(batch["c0"]).astype("int64")
        require(len(set(rows)) == BATCH and np.median(abs(np.diff(rows))) > BATCH / 2, "the rows are not shuffled")
        for name, column in values(rows).items():
            require(np.array_equal(np.asarray(batch[name]).astype(column.dtype), column), f"column {name} is wrong")


def measure_rows(groups: Groups, job: Job, batches: Iterator[Any]) -> Iterator[Turn]:
    return check_and_measure(job, batches, BATCH, "rows", partial(check, groups))


def load_arrays(groups: Groups, job: Job) -> tuple[dict[str, Any], Any]:
    """Return the table's columns and matrices as in-memory arrays, and shuffled row indices for each batch.

    The competing loaders start from these arrays, and the time to prepare them is not measured.
    """
    import pyarrow as pa

    whole = pa.concat_tables(pa.ipc.open_file(file).read_all() for file in sorted(table(job).glob("arrow/*")))
    arrays = {name: np.array(whole[name]) for name in NAMES}
    for group, names in groups.items():
        arrays[group] = np.array([arrays.pop(name) for name in names], "float32" if "c1" in names else "int32").T.copy()
    return arrays, np.random.default_rng(0).permutation(row_count(job)).reshape(-1, BATCH)


def later_epochs(data: Path, **options: Any) -> Iterator[Any]:
    import shardfeed

    loader = shardfeed.Loader(data, BATCH, **options)
    return itertools.islice(epochs(loader), len(loader), None)


def columns_shardfeed(groups: Groups, job: Job) -> Iterator[Turn]:
    return measure_rows(
        groups, job, later_epochs(table(job) / "arrow", matrices=groups or None, pin_memory=should_pin())
    )


def columns_grain(groups: Groups, job: Job, threads: int) -> Iterator[Turn]:
    columns, order = load_arrays(groups, job)
    batches = grain_elements(
        order, lambda rows: {name: column.take(rows, 0) for name, column in columns.items()}, threads
    )
    return measure_rows(groups, job, iter(batches))


def columns_torch(groups: Groups, job: Job, workers: int, threads: int) -> Iterator[Turn]:
    import torch

    torch.set_num_threads(threads)
    columns, order = load_arrays(groups, job)
    tensors = {name: torch.from_numpy(column) for name, column in columns.items()}

    def read(rows: Any) -> Any:
        rows = torch.from_numpy(rows)
        return {name: column.index_select(0, rows) for name, column in tensors.items()}

    return measure_rows(
        groups, job, torch_batches(itertools.cycle(order), read, workers, batched=True, pin_memory=should_pin())
    )


def matrix_shardfeed(job: Job) -> Iterator[Turn]:
    return measure_rows(
        {"x": NAMES}, job, later_epochs(table(job) / "table.parquet", matrices={"x": None}, as_="numpy")
    )


def shuffled_rows(job: Job) -> Iterator[Any]:
    """Yield batches of row indices indefinitely, reshuffling for each epoch."""
    rng = np.random.default_rng(0)
    while True:
        yield from rng.permutation(row_count(job)).reshape(-1, BATCH)


def matrix_numpy(job: Job, output: str) -> Iterator[Turn]:
    arrays, _ = load_arrays({"x": NAMES}, job)
    matrix = arrays["x"]
    # The default mode="raise" would make np.take copy the data twice.
    options: dict[str, Any] = {"out": matrix[:BATCH].copy(), "mode": "clip"} if output == "reused" else {}
    return measure_rows({"x": NAMES}, job, ({"x": np.take(matrix, rows, 0, **options)} for rows in shuffled_rows(job)))


def csv_shardfeed(job: Job) -> Iterator[Turn]:
    import shardfeed

    meter = Meter()
    batches = iter(shardfeed.Loader(table(job) / "table.csv", BATCH, as_="numpy"))
    first = next(batches)  # the batch is shuffled, so it requires decoding the whole file
    figure = meter.rate(row_count(job) // 2, "rows")
    check({}, [first])
    require(np.ptp(first["c0"]) > 0.49 * row_count(job), "the batch was sampled from only part of the file")
    yield {"": figure}


def csv_pyarrow(job: Job, block_mib: int) -> Iterator[Turn]:
    from pyarrow import csv

    meter = Meter()
    whole = csv.read_csv(table(job) / "table.csv", csv.ReadOptions(block_size=block_mib << 20))
    figure = meter.rate(len(whole), "rows")
    check({}, [whole.take(np.random.default_rng(0).choice(row_count(job) // 2, BATCH, replace=False))])
    yield {"": figure}


def arrow_systems(groups: Groups) -> list[System]:
    settings = [{"workers": workers, "threads": threads} for workers, threads in ((0, 1), (0, CORES), (CORES, 1))]
    return [
        shardfeed_system(partial(columns_shardfeed, groups)),
        System("Grain", "grain", partial(columns_grain, groups), [{"threads": 0}, {"threads": CORES}]),
        System("DataLoader", "torch", partial(columns_torch, groups), settings),
    ]


RECIPES = [
    Recipe("columns", "40 Arrow columns as 40 arrays", arrow_systems({}), table),
    Recipe(
        "grouped", "40 Arrow columns as 3 arrays", arrow_systems({"floats": NAMES[1:14], "integers": NAMES[14:]}), table
    ),
    Recipe(
        "matrix",
        "40 columns as one matrix",
        [
            shardfeed_system(matrix_shardfeed),
            System("np.take", "numpy", matrix_numpy, [{"output": "new"}, {"output": "reused"}]),
        ],
        table,
    ),
    Recipe(
        "csv",
        "decoding CSV",
        [
            shardfeed_system(csv_shardfeed),
            System("pyarrow", "pyarrow", csv_pyarrow, [{"block_mib": 1}, {"block_mib": 8}], "pyarrow.csv"),
        ],
        table,
        cold=True,
    ),
]
