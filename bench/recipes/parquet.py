"""Recipes that decode Parquet files containing token lists or chats into Arrow files."""

import os
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from .meter import Meter
from .recipe import Job, Recipe, System, Turn, shardfeed_system, require
from .wait_data import SCALE, command, link_copies

FILES = 6  # the total size stays below 256 MiB, so that shardfeed decodes every file when it opens the dataset


def tokens(rng: np.random.Generator) -> dict[str, Any]:
    ids = (100_000 ** rng.random(1 + int(rng.lognormal(5, 0.8)))).astype("int32")
    return {"input_ids": ids, "attention_mask": np.ones(len(ids), "int8"), "labels": ids.astype("int64")}


def chat(rng: np.random.Generator) -> dict[str, Any]:
    def text() -> str:
        return " ".join(f"w{word:.0f}" for word in 50_000 ** rng.random(int(rng.lognormal(4.5, 0.8)))) + '.\n"So."'

    return {"messages": [{"role": role, "content": text()} for role in ["user", "assistant"] * 2]}


def write(make_row: Callable[[np.random.Generator], dict[str, Any]], job: Job) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    rng = np.random.default_rng(0)
    table = pa.Table.from_pylist([make_row(rng) for _ in range(job.size(10_000, 50))])
    pq.write_table(table, job.scratch / "00000.parquet", 1000, compression="snappy")
    link_copies(job.scratch / "00000.parquet", FILES)


def measure_decoding(decode: Callable[[Path, Path], None], job: Job) -> Iterator[Turn]:
    """Measure the throughput of decode, and verify that it wrote every row to Arrow files in the cache directory."""
    import pyarrow as pa

    out = Path(os.environ["SHARDFEED_CACHE"])
    rows = FILES * SCALE * job.size(10_000, 50)
    meter = Meter()
    decode(job.scratch, out)
    figure = meter.rate(rows, "rows")
    require(sum(len(pa.ipc.open_file(file).read_all()) for file in out.rglob("*.arrow")) == rows, "rows are missing")
    yield {"": figure}


def decode_with_shardfeed(folder: Path, out: Path) -> None:
    command("inspect", folder / "*.parquet")


def decode_with_pyarrow(folder: Path, out: Path) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    for file in folder.glob("*.parquet"):
        table = pq.read_table(file)
        with pa.ipc.new_file(out / f"{file.stem}.arrow", table.schema) as writer:
            writer.write_table(table)


SYSTEMS = [
    shardfeed_system(partial(measure_decoding, decode_with_shardfeed)),
    System("pyarrow", "pyarrow", partial(measure_decoding, decode_with_pyarrow), module="pyarrow.dataset"),
]
RECIPES = [
    Recipe("parquet-tokens", "decoding token lists in Parquet", SYSTEMS, partial(write, tokens), cold=True),
    Recipe("parquet-chats", "decoding chats in Parquet", SYSTEMS, partial(write, chat), cold=True),
]
