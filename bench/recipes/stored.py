"""Recipes for images, tokens and tables saved by Hugging Face datasets or pyarrow."""

from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from .meter import Meter, epochs, measure_throughput
from .pinning import should_pin
from .recipe import Figure, Job, Recipe, System, Turn, shardfeed_system, require
from .store import cached_on_disk

BATCH = 64
SAVED = {"images": "28×28 images", "tokens": "1,024 tokens"}
PARQUET = {"tokens": "1,024 tokens", "columns": "40 columns"}


@cached_on_disk
def saved(job: Job, folder: Path) -> None:
    from datasets import Array2D, Dataset, Features, List, Value, disable_progress_bars

    disable_progress_bars()
    rng, rows = np.random.default_rng(0), job.size(20_000, 640)
    images = {"image": rng.integers(0, 255, (3 * rows, 28, 28), np.uint8), "label": rng.integers(0, 10, 3 * rows)}
    Dataset.from_dict(images, Features(image=Array2D((28, 28), "uint8"), label=Value("int64"))).save_to_disk(
        folder / "images"
    )
    tokens = {"input_ids": rng.integers(0, 50_000, (rows, 1024), np.int32)}
    Dataset.from_dict(tokens, Features(input_ids=List(Value("int32"), length=1024))).save_to_disk(folder / "tokens")


def saved_shardfeed(name: str, job: Job) -> Iterator[Turn]:
    import shardfeed

    return measure_throughput(
        job,
        epochs(shardfeed.Loader(saved(job) / name, BATCH, drop_last=True, pin_memory=should_pin())),
        BATCH,
        "samples",
    )


def saved_datasets(name: str, job: Job, workers: int) -> Iterator[Turn]:
    from datasets import load_from_disk
    from torch.utils.data import DataLoader

    data = load_from_disk(saved(job) / name).with_format("torch")
    loader = DataLoader(
        data, BATCH, True, num_workers=workers, drop_last=True, persistent_workers=workers > 0, pin_memory=should_pin()
    )
    return measure_throughput(job, epochs(loader), BATCH, "samples")


@cached_on_disk
def parquet(job: Job, folder: Path) -> None:
    """Write two tables, each as a Parquet file and as Arrow shards."""
    import pyarrow as pa
    import pyarrow.parquet as pq
    import shardfeed

    rng, rows = np.random.default_rng(0), job.size(2_000_000, 8192)
    ids = rng.zipf(1.2, job.size(60_000, 640) * 1024).clip(max=50_000).astype(np.int32)
    numbers = {
        f"c{i}": rng.random(rows, np.float32) if i < 14 else rng.integers(0, 2000, rows, np.int32) for i in range(40)
    }
    for name, table in (
        ("tokens", pa.table({"input_ids": pa.FixedSizeListArray.from_arrays(ids, 1024)})),
        ("columns", pa.table(numbers)),
    ):
        pq.write_table(table, folder / f"{name}.parquet", row_group_size=len(table) // 16)
        shardfeed.write(folder / name, table)


def time_epoch(meter: Meter, batches: Iterable[Any]) -> Figure:
    """Consume all batches, and return the time elapsed since meter was created."""
    require(sum(1 for _ in batches), "the epoch is empty")
    return Figure(meter.seconds(), "s")


def read_epochs(name: str, extension: str, job: Job) -> Iterator[Turn]:
    import shardfeed

    data, meter = parquet(job) / (name + extension), Meter()
    loader = shardfeed.Loader(data, BATCH if name == "tokens" else 2048)
    first = time_epoch(meter, loader)
    yield {
        "first epoch": first,
        "later epochs": min((time_epoch(Meter(), loader) for _ in range(3)), key=lambda figure: figure.value),
    }


def scan(name: str, job: Job) -> Iterator[Turn]:
    from pyarrow.parquet import ParquetFile

    file = parquet(job) / f"{name}.parquet"
    yield {"first epoch": time_epoch(Meter(), ParquetFile(file).iter_batches())}


def saved_dataset_recipe(name: str) -> Recipe:
    theirs = System("datasets", "datasets", partial(saved_datasets, name), [{"workers": 0}, {"workers": 2}], "datasets")
    return Recipe(
        f"hf-{name}",
        f"{SAVED[name]} from save_to_disk",
        [shardfeed_system(partial(saved_shardfeed, name)), theirs],
        saved,
    )


def parquet_recipe(name: str) -> Recipe:
    systems = [
        shardfeed_system(partial(read_epochs, name, ".parquet")),
        System("pyarrow", "pyarrow", partial(scan, name)),
        System("shardfeed on Arrow", "shardfeed", partial(read_epochs, name, ""), module="shardfeed"),
    ]
    return Recipe(f"pq-{name}", f"{PARQUET[name]} in Parquet", systems, parquet, cold=True)


RECIPES = [*map(parquet_recipe, PARQUET), *map(saved_dataset_recipe, SAVED)]
