"""Recipes that compare the CPU time of single Go operations with that of the usual Python libraries, on one thread.

bench/operations has shardfeed's side of each operation, under the same name.

The ratios depend on the CPU. safetensors copies each loaded tensor, as shardfeed does. convert also fills the cache,
computes checksums and syncs its output, which Polars does not.
"""

import io
import os
import resource
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from . import photos
from .pace import build_go
from .recipe import Figure, Job, Recipe, System, Turn
from .user_code import use_one_thread
from .wait_data import command

BATCH = 64
TENSOR_VALUES = 400_000  # the float32 values in each tensor of a checkpoint

Repeat = Callable[[], object]  # runs one repetition
Prepare = Callable[..., Repeat]  # takes the directory of the files, the number of items, and a setting's options


def write_nothing(folder: Path, count: int) -> None:
    pass


@dataclass
class Operation:
    name: str
    title: str
    count: int  # the items in one repetition
    unit: str
    peer: str  # a key of PEERS
    prepare_peer: Prepare
    write: Callable[[Path, int], None] = write_nothing  # writes the input files for a number of items
    units_per_item: float = 1
    has_memory_formats: bool = False  # whether the peer takes the option channels_last
    prepare_command: Prepare | None = None  # shardfeed's side, if that is the command instead of bench/operations

    def items(self, job: Job) -> int:
        return job.size(self.count, min(self.count, 2))

    def turn(self, job: Job, cpu_seconds: float) -> Turn:
        return {"": Figure(self.items(job) * self.units_per_item / cpu_seconds, self.unit)}


# The trainer


def torch_input(shape: tuple[int, ...], channels_last: bool) -> Any:
    import torch

    use_one_thread()
    return torch.rand(shape).to(memory_format=torch.channels_last if channels_last else torch.contiguous_format)


def resnet(folder: Path, count: int, channels_last: bool) -> Repeat:
    import torch
    import torchvision

    net = torchvision.models.resnet18().eval().requires_grad_(False)
    if channels_last:
        net = net.to(memory_format=torch.channels_last)
    return partial(torch.inference_mode()(net.forward), torch_input((count, 3, 224, 224), channels_last))


def resnet_step(folder: Path, count: int, channels_last: bool) -> Repeat:
    import torch
    import torchvision

    net = torchvision.models.resnet18()
    if channels_last:
        net = net.to(memory_format=torch.channels_last)
    optimizer = torch.optim.SGD(net.parameters(), 0.001, fused=True)
    images, labels = torch_input((count, 3, 224, 224), channels_last), torch.zeros(count, dtype=torch.int64)

    def step() -> None:
        optimizer.zero_grad()
        torch.autograd.backward(torch.nn.functional.cross_entropy(net(images), labels))
        optimizer.step()

    return step


def mlp(folder: Path, count: int) -> Repeat:
    import torch
    from torch.nn import Linear, ReLU, Sequential

    net = Sequential(Linear(784, 1024), ReLU(), Linear(1024, 1024), ReLU(), Linear(1024, 10))
    return partial(torch.inference_mode()(net.forward), torch_input((count, 784), channels_last=False))


def max_pool(folder: Path, count: int, channels_last: bool) -> Repeat:
    import torch

    x = torch_input((count, 64, 112, 112), channels_last).requires_grad_()
    dy = torch_input((count, 64, 56, 56), channels_last)
    return lambda: torch.autograd.grad(torch.nn.functional.max_pool2d(x, 3, stride=2, padding=1), x, dy)


def save_checkpoint(folder: Path, count: int) -> Repeat:
    from safetensors.numpy import save_file

    tensors = {f"layer{i}": np.random.default_rng(i).random(TENSOR_VALUES, np.float32) for i in range(count)}

    def save() -> None:
        save_file(tensors, folder / "model.safetensors")
        with open(folder / "model.safetensors", "rb") as file:
            os.fsync(file.fileno())  # shardfeed syncs its checkpoints too

    return save


def load_checkpoint(folder: Path, count: int) -> Repeat:
    from safetensors.torch import load_file

    use_one_thread()
    save_checkpoint(folder, count)()
    # load_file only maps the file, and clone reads it.
    return lambda: [tensor.clone() for tensor in load_file(folder / "model.safetensors").values()]


# Images


def write_progressive(folder: Path, count: int) -> None:
    photos.write_images(folder, count, "jpg", quality=90, progressive=True)


def write_small_png(folder: Path, count: int) -> None:
    """Write a Parquet file of 32x32 images, in the layout of Hugging Face's CIFAR-10."""
    import pyarrow as pa
    import pyarrow.parquet as pq

    photo, rows = photos.generate_image(np.random.default_rng(0), 0), []
    for top, left in np.random.default_rng(0).integers(0, 300, (count, 2)).tolist():
        photo.crop((left, top, left + 32, top + 32)).save(file := io.BytesIO(), "PNG")
        rows.append({"bytes": file.getvalue(), "path": f"{top}-{left}.png"})
    metadata = {"huggingface": '{"info": {"features": {"image": {"_type": "Image"}}}}'}
    pq.write_table(pa.table({"image": rows}, metadata=metadata), folder / "images.parquet")


def decode_batches(decode: Callable[[Any], Any], files: list[Any]) -> Repeat:
    import cv2

    def epoch() -> None:
        for start in range(0, len(files), BATCH):
            np.stack([decode(file) for file in files[start : start + BATCH]])

    cv2.setNumThreads(1)
    return epoch


def progressive_jpeg(folder: Path, count: int) -> Repeat:
    import cv2

    side = photos.HEIGHT * 224 // 256
    top, left = (photos.HEIGHT - side) // 2, (photos.WIDTH - side) // 2

    def decode(file: Path) -> Any:
        pixels: Any = cv2.imread(str(file))
        return cv2.resize(pixels[top : top + side, left : left + side], (224, 224))

    return decode_batches(decode, sorted(folder.glob("*/*.jpg")))


def small_png(folder: Path, count: int) -> Repeat:
    import cv2
    import pyarrow.parquet as pq

    rows = pq.read_table(folder / "images.parquet")["image"].to_pylist()
    files = [np.frombuffer(row["bytes"], np.uint8) for row in rows]
    return decode_batches(lambda file: cv2.imdecode(file, cv2.IMREAD_COLOR), files)


# Orders and rows


def weighted_order(folder: Path, count: int) -> Repeat:
    import torch

    weights = torch_input((count,), channels_last=False).double()
    return partial(torch.multinomial, weights, count, replacement=True)


def bucketed_order(folder: Path, count: int) -> Repeat:
    rng = np.random.default_rng(0)
    lengths = rng.integers(1, 513, count, np.int16)

    def epoch() -> Any:
        shuffled = rng.permutation(count)
        return shuffled[lengths[shuffled].argsort(kind="stable")]

    return epoch


def large_rows(folder: Path, count: int) -> Repeat:
    rng, images = np.random.default_rng(0), np.ones((count, 3 * 224 * 224), np.uint8)

    def epoch() -> None:
        for samples in np.split(rng.permutation(count), range(BATCH, count, BATCH)):
            images.take(samples, axis=0)

    return epoch


# Converting


def write_reviews(folder: Path, count: int) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    rng = np.random.default_rng(0)
    words = np.array([f"w{number}" for number in range(50_000)], object)
    texts = [" ".join(words[(len(words) ** rng.random(n)).astype(int) - 1]) for n in rng.integers(5, 60, count)]
    table = pa.table({"id": np.arange(count), "score": rng.random(count), "text": texts})
    pq.write_table(table, folder / "reviews.parquet", 100_000, compression="snappy")


def convert_with_shardfeed(folder: Path, count: int) -> Repeat:
    os.environ.update(GOMAXPROCS="1", SHARDFEED_CACHE=str(folder / "converted" / "cache"))

    def convert() -> None:
        command("convert", folder / "reviews.parquet", "--out", folder / "converted" / "shards")
        shutil.rmtree(folder / "converted")

    return convert


def convert_with_polars(folder: Path, count: int) -> Repeat:
    os.environ["POLARS_MAX_THREADS"] = "1"
    import polars as pl

    return lambda: pl.read_parquet(folder / "reviews.parquet").write_ipc(folder / "reviews.arrow")


# The pip distribution of each peer.
PEERS = {
    "PyTorch": "torch",
    "safetensors": "safetensors",
    "OpenCV": "opencv-python-headless",
    "NumPy": "numpy",
    "Polars": "polars",
}
TENSOR_GB = 4 * TENSOR_VALUES / 1e9
OPERATIONS = [
    Operation(
        "resnet18-training", "training ResNet-18", 8, "images/s", "PyTorch", resnet_step, has_memory_formats=True
    ),
    Operation("resnet18-inference", "ResNet-18 inference", 8, "images/s", "PyTorch", resnet, has_memory_formats=True),
    Operation("mlp-row", "MLP inference on one row", 1, "rows/s", "PyTorch", mlp),
    Operation("max-pool", "3×3 max pooling", 8, "images/s", "PyTorch", max_pool, has_memory_formats=True),
    Operation("progressive-jpeg", "progressive JPEG", 64, "images/s", "OpenCV", progressive_jpeg, write_progressive),
    Operation("small-png", "32×32 PNG", 2048, "images/s", "OpenCV", small_png, write_small_png),
    Operation("weighted-order", "a weighted order", 5_000_000, "samples/s", "PyTorch", weighted_order),
    Operation("bucketed-order", "a bucketed order", 2_000_000, "samples/s", "NumPy", bucketed_order),
    Operation("large-rows", "pipeline.Own with large rows", 1024, "rows/s", "NumPy", large_rows),
    Operation(
        "checkpoint-save", "saving a checkpoint", 50, "GB/s", "safetensors", save_checkpoint, units_per_item=TENSOR_GB
    ),
    Operation(
        "checkpoint-load", "loading a checkpoint", 50, "GB/s", "safetensors", load_checkpoint, units_per_item=TENSOR_GB
    ),
    Operation(
        "convert-parquet",
        "converting Parquet",
        200_000,
        "rows/s",
        "Polars",
        convert_with_polars,
        write_reviews,
        prepare_command=convert_with_shardfeed,
    ),
]


def cpu_time() -> float:
    """Return the CPU seconds of this process and of its finished children."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


def measure_python(operation: Operation, prepare: Prepare, job: Job, **setting: Any) -> Iterator[Turn]:
    repeat = prepare(job.scratch / "data", operation.items(job), **setting)
    repeat()  # fills caches
    while True:
        began, count = cpu_time(), 0
        while not count or cpu_time() - began < job.seconds:
            repeat()
            count += 1
        yield operation.turn(job, (cpu_time() - began) / count)


def measure_go(operation: Operation, job: Job) -> Iterator[Turn]:
    while True:
        with tempfile.TemporaryDirectory(dir=job.scratch) as empty:
            folder = empty if operation.write is write_nothing else job.scratch / "data"
            flags = [f"-n={operation.items(job)}", f"-dir={folder}", f"-time={job.seconds:f}s"]
            seconds = float(subprocess.check_output([str(job.root / "operations"), *flags, operation.name]))
        yield operation.turn(job, seconds)


def write_inputs(operation: Operation, job: Job) -> None:
    if not operation.prepare_command:
        build_go(job, job.root, "operations")
    (job.scratch / "data").mkdir()
    operation.write(job.scratch / "data", operation.items(job))


def make_recipe(operation: Operation) -> Recipe:
    run: Callable[..., Iterator[Turn]] = partial(measure_go, operation)
    if operation.prepare_command:
        run = partial(measure_python, operation, operation.prepare_command)
    peer = System(operation.peer, PEERS[operation.peer], partial(measure_python, operation, operation.prepare_peer))
    if operation.has_memory_formats:
        peer.settings = [{"channels_last": False}, {"channels_last": True}]
    systems = [System("shardfeed", "shardfeed", run), peer]
    title = f"{operation.title}, per second of CPU time"
    return Recipe(f"go-{operation.name}", title, systems, partial(write_inputs, operation), trials=1)


RECIPES = [make_recipe(operation) for operation in OPERATIONS]
