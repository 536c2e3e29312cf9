"""Data generators, Datasets and batch checks for the recipes in waits.py and pace.py.

Most files are hard links, which the slow mount presents as separate files.
"""

import io
import os
import subprocess
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from .photos import CLASSES, generate_image, transform
from .recipe import Job, require

SCALE = int(os.environ.get("SHARDFEED_BENCH_SCALE", "1"))  # multiplies the number of files
IMAGE_BATCH, ROW_BATCH, SIDE, TOKENS, VOCABULARY = 32, 64, 16, 1024, 50_000
NUMBER_BATCH = 32


def command(*args: str | Path) -> None:
    subprocess.run([os.environ.get("SHARDFEED_COMMAND", "shardfeed"), *args], check=True, stdout=subprocess.DEVNULL)


def link_copies(file: Path, count: int) -> None:
    for number in range(1, count * SCALE):
        os.link(file, file.with_stem(f"{number:05}"))


def write_images(count: int, job: Job, folder: Path, padding: int = 0) -> None:
    """Write images so small that decoding them is almost free.

    padding is the number of filler bytes to add to each file, in two JPEG segments before the pixel data.
    """
    segment = b"\xff\xef" + (2 + padding // 2).to_bytes(2, "big") + np.random.default_rng(0).bytes(padding // 2)
    for label in range(CLASSES):
        file = folder / str(label) / "00000.jpg"
        file.parent.mkdir()
        generate_image(np.random.default_rng(label), label).resize((64, 48)).save(
            file, extra=2 * segment if padding else b""
        )
        link_copies(file, job.size(count, 256) // CLASSES)


def write_full_size_images(job: Job, folder: Path) -> None:
    """Write 4,096 images, each 500×375 pixels and about 90 KB."""
    for label in range(CLASSES):
        file = folder / str(label) / "00000.jpg"
        file.parent.mkdir()
        generate_image(np.random.default_rng(label), label).save(file, quality=90)
        link_copies(file, job.size(4096, 256) // CLASSES)


def check_images(batch: Any, count: int = IMAGE_BATCH, side: int = SIDE) -> None:
    images, labels = (batch["image"], batch["label"]) if hasattr(batch, "keys") else batch
    require(np.asarray(images).size == count * 3 * side * side, "the images have the wrong size")
    require(len(np.unique(labels)) > 2, "the images are not shuffled")


def token_rows(count: int, length: int, dtype: str) -> Any:
    """Return rows of random tokens. Each row starts with its row number and ends with a checksum."""
    rows = np.random.default_rng(0).integers(0, VOCABULARY, (count, length), np.dtype(dtype))
    rows[:, 0] = np.arange(count)
    rows[:, -1] = rows[:, :-1].sum(1) % VOCABULARY
    return rows


def check_rows(batch: Any) -> None:
    rows = np.asarray(next(iter(batch.values())))
    require(
        len(rows) == ROW_BATCH and np.array_equal(rows[:, -1], rows[:, :-1].sum(1) % VOCABULARY), "the rows are wrong"
    )
    require(np.ptp(rows[:, 0]) > ROW_BATCH, "the rows are not shuffled")


def write_tokens(job: Job, folder: Path) -> None:
    token_rows(job.size(32_768, 512), TOKENS, "uint16").tofile(folder / "00000.bin")
    link_copies(folder / "00000.bin", job.size(16, 2))


def write_tables(extension: str, job: Job, folder: Path, files: int = 32) -> None:
    """Write tables with 1 KiB rows. extension is "parquet", or "arrow" for the Hugging Face datasets layout."""
    import pyarrow as pa
    import pyarrow.parquet as pq

    table = pa.table({"input_ids": list(token_rows(job.size(16_000, 512), 256, "int32"))})
    file = folder / f"00000.{extension}"
    if extension == "parquet":
        pq.write_table(table, file, row_group_size=4000)
    else:
        with pa.ipc.new_stream(str(file), table.schema) as stream:
            stream.write_table(table, max_chunksize=1000)
    link_copies(file, job.size(files, 2))


def write_shards(job: Job, folder: Path) -> None:
    source = job.scratch / "source"
    source.mkdir()
    write_tables("arrow", job, source)
    command("convert", source, "--out", folder)


def image_folder(folder: Path, side: int = SIDE) -> Any:
    from torchvision import datasets
    from torchvision import transforms as t

    return datasets.ImageFolder(folder, t.Compose([t.RandomResizedCrop(side), t.RandomHorizontalFlip(), t.ToTensor()]))


class CustomImages:
    """A custom Dataset that opens image files in __getitem__, so that a loader can't prefetch them."""

    def __init__(self, folder: Path) -> None:
        stock = image_folder(folder)
        self.files, self.transform = stock.samples, stock.transform

    def __len__(self) -> int:
        return len(self.files)

    def __getitem__(self, index: int) -> tuple[Any, int]:
        file, label = self.files[index]
        return self.transform(Image.open(file).convert("RGB")), label


class FileImages(CustomImages):
    """A Dataset that does all I/O in its read method. full_size selects the ImageNet training transforms."""

    def __init__(self, folder: Path, full_size: bool = False) -> None:
        super().__init__(folder)
        self.folder = folder
        if full_size:
            self.transform = transform("training")

    def read(self, index: int) -> bytes:
        with open(self.files[index][0], "rb") as file:
            return file.read()

    def decode(self, index: int, content: bytes) -> tuple[Any, int]:
        return self.transform(Image.open(io.BytesIO(content)).convert("RGB")), self.files[index][1]

    def __getitem__(self, index: int) -> tuple[Any, int]:
        return self.decode(index, self.read(index))


class HTTPImages(FileImages):
    """A Dataset that lists a local folder, and downloads each image from s3.serve_minimal on a new connection."""

    def __init__(self, folder: Path, full_size: bool = False) -> None:
        super().__init__(folder, full_size)
        self.endpoint = os.environ["AWS_ENDPOINT_URL"]

    def key(self, index: int) -> str:
        return str(self.files[index][0]).removeprefix(f"{self.folder}/")

    def read(self, index: int) -> bytes:
        with urllib.request.urlopen(f"{self.endpoint}/photos/{self.key(index)}") as response:
            return bytes(response.read())


class S3Images(HTTPImages):
    """A Dataset that downloads its images with boto3."""

    def __init__(self, folder: Path, full_size: bool = False) -> None:
        import boto3
        from botocore.config import Config

        super().__init__(folder, full_size)
        config = Config(max_pool_connections=64, s3={"addressing_style": "path"})  # one connection per Grain thread
        self.client = boto3.client("s3", endpoint_url=self.endpoint, config=config)  # connects only after the fork

    def read(self, index: int) -> bytes:
        return bytes(self.client.get_object(Bucket="photos", Key=self.key(index))["Body"].read())


def with_read_ahead(dataset: type[FileImages], folder: Path, full_size: bool = False) -> Any:
    """Instantiate a subclass of dataset whose read method is decorated with shardfeed.read_ahead."""
    import shardfeed

    return type(dataset.__name__, (dataset,), {"read": shardfeed.read_ahead(dataset.read)})(folder, full_size)


class ThreadPoolImages:
    """A Dataset that reads a batch's images in a thread pool, and decodes them in order as they arrive."""

    def __init__(self, dataset: Callable[[Path], FileImages], folder: Path, threads: int) -> None:
        self.photos = dataset(folder)
        self.pool = ThreadPoolExecutor(threads)  # threads start on first use, so each worker gets a separate set

    def __len__(self) -> int:
        return len(self.photos)

    def __getitems__(self, indices: list[int]) -> list[tuple[Any, int]]:
        return list(map(self.photos.decode, indices, self.pool.map(self.photos.read, indices)))


class Numbers:
    """A Dataset of numbers and their squares. It calls simulate_work(index) for each sample."""

    def __init__(self, simulate_work: Callable[[int], None], batches: int = 10_000) -> None:
        self.simulate_work, self.batches = simulate_work, batches

    def __len__(self) -> int:
        return self.batches * NUMBER_BATCH

    def __getitem__(self, index: int) -> tuple[int, int]:
        self.simulate_work(index)
        return index, index**2


def sleep_for(seconds: float) -> Callable[[int], None]:
    return lambda number: time.sleep(seconds)


def sleep_unevenly(number: int) -> None:
    time.sleep(0.002 if number % 100 else 0.2)


def compute(number: int) -> None:
    sum(range(50_000))


def check_numbers(batch: Any) -> None:
    numbers, squares = map(np.asarray, batch)
    require(len(set(numbers)) == NUMBER_BATCH and np.array_equal(numbers**2, squares), "the rows are wrong")
    require(np.ptp(numbers) > NUMBER_BATCH, "the rows are not shuffled")


class Rows:
    """A Dataset that concatenates the rows of several numpy or Arrow arrays."""

    def __init__(self, parts: list[Any]) -> None:
        self.parts = parts
        self.starts = np.cumsum([0, *map(len, parts)])

    def __len__(self) -> int:
        return int(self.starts[-1])

    def __getitem__(self, index: int) -> dict[str, Any]:
        part = np.searchsorted(self.starts, index, "right") - 1
        row = self.parts[part][index - self.starts[part]]
        return {"input_ids": np.array(getattr(row, "values", row), "int32")}


def mapped_tokens(folder: Path) -> Rows:
    return Rows([np.memmap(file, "uint16", "r").reshape(-1, TOKENS) for file in sorted(folder.iterdir())])


def mapped_arrow(opener: str, folder: Path) -> Rows:
    """Return a Dataset over memory-mapped Arrow files. opener names the pyarrow.ipc function that opens them."""
    import pyarrow as pa

    tables = [getattr(pa.ipc, opener)(pa.memory_map(str(file))).read_all() for file in sorted(folder.glob("*.arrow"))]
    return Rows([chunk for table in tables for chunk in table["input_ids"].chunks])


def cached_parquet(folder: Path, num_proc: int = 0) -> Rows:
    """Decode the Parquet files into the empty cache directory with Hugging Face datasets, and return their rows."""
    from datasets import Dataset

    data = Dataset.from_parquet(
        str(folder / "*.parquet"), cache_dir=os.environ["SHARDFEED_CACHE"], num_proc=num_proc or None
    )
    return Rows(data.data["input_ids"].chunks)
