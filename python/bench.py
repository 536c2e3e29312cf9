"""Compare Loader with datasets and PyTorch's DataLoader, and with pyarrow.

    pip install torch datasets ./python
    python python/bench.py
"""

import os
import sys
import tempfile
import time
from pathlib import Path

import datasets
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import torch

# Use the installed package: the sources beside this file have no Go program.
if Path(sys.path[0]).resolve() == Path(__file__).resolve().parent:
    del sys.path[0]

import shardfeed
from shardfeed import Loader

BATCH = 64
rng = np.random.default_rng(0)
SETS = {
    "28×28 images": {
        "image": (rng.integers(0, 255, (60_000, 28, 28), np.uint8), datasets.Array2D((28, 28), "uint8")),
        "label": (rng.integers(0, 10, 60_000), datasets.Value("int64")),
    },
    "1,024 tokens": {
        "input_ids": (rng.integers(0, 50_000, (20_000, 1024), np.int32), datasets.List(datasets.Value("int32"), length=1024)),
    },
}


def rate(batches, skip: int, count: int) -> float:
    """Return the samples per second of count batches, after some to warm up."""
    for i, _ in enumerate(batches, 1):
        if i == skip:
            start = time.perf_counter()
        if i == skip + count:
            return BATCH * count / (time.perf_counter() - start)
    raise ValueError("too few batches")


def seconds(batches) -> float:
    """Return how long it takes to read all batches."""
    start = time.perf_counter()
    for _ in batches:
        pass
    return time.perf_counter() - start


def compare_parquet() -> None:
    """Read epochs from Parquet files, which are decoded during the first."""
    tables = {
        "1,024 tokens": {"input_ids": pa.FixedSizeListArray.from_arrays(rng.zipf(1.2, 60_000 * 1024).clip(max=50_000).astype(np.int32), 1024)},
        "40 columns": {f"c{i}": rng.random(2_000_000, np.float32) if i < 14 else rng.integers(0, 2000, 2_000_000, np.int32) for i in range(40)},
    }
    for name, columns in tables.items():
        table, size = pa.table(columns), 64 if len(columns) == 1 else 2048
        with tempfile.TemporaryDirectory() as folder:
            parquet, shards = Path(folder, "data.parquet"), Path(folder, "shards")
            pq.write_table(table, parquet, row_group_size=len(table) // 16)
            shardfeed.write(shards, table)
            arrow = Loader(shards, batch_size=size)
            for i in range(3):
                os.environ["SHARDFEED_CACHE"] = f"{folder}/{i}"
                scan = seconds(pq.ParquetFile(parquet).iter_batches())
                start = time.perf_counter()
                loader = Loader(parquet, batch_size=size)
                seconds(loader)
                first = time.perf_counter() - start
                later, from_arrow = min(seconds(loader) for _ in range(3)), min(seconds(arrow) for _ in range(3))
                print(f"{name} in Parquet: the first epoch takes {first / scan:.2f} times as long as pyarrow's scan, later ones {later / from_arrow:.2f} times as long as from Arrow")


def main() -> None:
    datasets.disable_progress_bars()
    compare_parquet()
    for name, columns in SETS.items():
        with tempfile.TemporaryDirectory() as folder:
            features = datasets.Features({column: kind for column, (_, kind) in columns.items()})
            datasets.Dataset.from_dict({column: values for column, (values, _) in columns.items()}, features).save_to_disk(folder)
            saved = datasets.load_from_disk(folder).with_format("torch")
            for _ in range(3):
                ours = rate(Loader(folder, batch_size=BATCH), 20, 280)
                theirs = max(rate(torch.utils.data.DataLoader(saved, BATCH, shuffle=True, num_workers=n), 20, 150) for n in (0, 2))
                print(f"{name}: {ours:,.0f} samples/s, datasets and DataLoader {theirs:,.0f}: {ours / theirs:.0f} times as fast")


if __name__ == "__main__":
    main()
