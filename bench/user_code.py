"""Compare loaders that run the same Dataset and transforms, with 2 persistent workers each.

    pip install ./python torch torchvision grain spdl-core
    python bench/user_code.py [--memory] [WORK ...]

Each measurement is a new process, and the systems take turns. Ratios are medians over the rounds.
"""

from __future__ import annotations

import argparse
import importlib.util
import itertools
import json
import multiprocessing
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy
import torch
from PIL import Image
from torchvision import datasets, transforms

import shardfeed

BATCH, WORKERS, PHOTOS = 64, 2, 512
WORK = {"small": "784 floats", "large": "3×224×224 floats", "folder": "ImageFolder", "augment": "photos, RandAugment and ColorJitter"}
CROP = [transforms.RandomResizedCrop(224), transforms.RandomHorizontalFlip()]
AUGMENT = [transforms.RandAugment(), transforms.ColorJitter(0.4, 0.4, 0.4, 0.1)]
FINISH = [transforms.ToTensor(), transforms.Normalize([0.5] * 3, [0.2] * 3)]
Epoch = Callable[[], Iterable[Any]]  # yields pairs of inputs and labels

torch.set_num_threads(1)  # also in the workers of systems that don't set it


class Ready:
    """Samples that cost next to nothing."""

    def __init__(self, length: int, *shape: int) -> None:
        self.length, self.values = length, torch.rand(64, *shape)

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, i: int) -> tuple[torch.Tensor, int]:
        return self.values[i % 64] * 2, i


def write_photos(folder: Path) -> None:
    """Write JPEG files of 500×375 pixels and about 100 KB, as ImageNet has."""
    rng = numpy.random.default_rng(0)
    for i in range(PHOTOS):
        smooth = Image.fromarray(rng.integers(30, 226, (24, 32, 3), "uint8")).resize((500, 375), Image.Resampling.BICUBIC)
        pixels = (numpy.asarray(smooth) + rng.integers(-24, 25, (375, 500, 1))).clip(0, 255).astype("uint8")
        (folder / str(i % 8)).mkdir(parents=True, exist_ok=True)
        Image.fromarray(pixels).save(folder / str(i % 8) / f"{i}.jpg", quality=90)


def dataset(work: str, photos: str) -> Any:
    if work in ("small", "large"):
        return Ready(32000, 784) if work == "small" else Ready(3200, 3, 224, 224)
    return datasets.ImageFolder(photos, transforms.Compose(CROP + (AUGMENT if work == "augment" else []) + FINISH))


def of_torch(work: str, photos: str) -> Epoch:
    loader = torch.utils.data.DataLoader(dataset(work, photos), BATCH, shuffle=True, num_workers=WORKERS, persistent_workers=True)
    return lambda: loader


def of_shardfeed(work: str, photos: str) -> Epoch:
    if work != "augment":
        loader = shardfeed.Loader(dataset(work, photos), BATCH, num_workers=WORKERS)
        return lambda: loader
    transform = {"image": transforms.Compose(AUGMENT + FINISH)}
    loader = shardfeed.Loader(photos, BATCH, num_workers=WORKERS, image_size=224, image_crop="random", image_flip=True, transform=transform)
    return lambda: ((batch["image"], batch["label"]) for batch in loader)


def as_numpy(sample: Any) -> Any:
    return sample[0].numpy(), sample[1]


def of_grain(work: str, photos: str) -> Epoch:
    grain, data = importlib.import_module("grain"), dataset(work, photos)
    importlib.import_module("absl.flags").FLAGS.mark_as_parsed()
    samples = grain.MapDataset.source(data).shuffle(0).repeat().map(as_numpy).to_iter_dataset(grain.ReadOptions(0, 0))
    batches = iter(samples.batch(BATCH).mp_prefetch(grain.MultiprocessingOptions(WORKERS, 2)))
    return lambda: itertools.islice(batches, len(data) // BATCH)


_data: Any = None  # that forked workers inherit


def read(rows: list[int]) -> Any:
    return torch.utils.data.default_collate([_data[row] for row in rows])


def of_spdl(work: str, photos: str, executor: Any = None) -> Epoch:
    global _data
    _data = dataset(work, photos)

    def epoch() -> Iterator[Any]:
        builder = importlib.import_module("spdl.pipeline").PipelineBuilder().add_source(torch.randperm(len(_data)).view(-1, BATCH).tolist())
        builder.pipe(read, concurrency=WORKERS * (2 if executor else 1), executor=executor, output_order="input")
        pipeline = builder.add_sink(2).build(num_threads=WORKERS)
        with pipeline.auto_stop():
            yield from pipeline.get_iterator(timeout=60)

    return epoch


SYSTEMS: dict[str, Callable[[str, str], Epoch]] = {
    "torch": of_torch,
    "shardfeed": of_shardfeed,
    "grain": of_grain,
    "spdl threads": of_spdl,
    "spdl processes": lambda work, photos: of_spdl(work, photos, ProcessPoolExecutor(WORKERS, multiprocessing.get_context("fork"))),
}


def rate(epoch: Epoch) -> float:
    """Return the samples per second of the epochs after the first."""
    sum(1 for _ in epoch())
    began, samples = time.perf_counter(), 0
    while time.perf_counter() - began < 2:
        samples += sum(len(labels) for _, labels in epoch())
    return samples / (time.perf_counter() - began)


def pss(pid: int | str) -> float:
    """Return the proportional set size of a process and its descendants, in MB."""
    total = int(Path(f"/proc/{pid}/smaps_rollup").read_text().split("Pss:")[1].split()[0]) * 1024 / 1e6
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):  # the thread has ended
            total += sum(map(pss, children.read_text().split()))
    return total


def memory(epoch: Epoch) -> list[float]:
    """Return the mean PSS in each of 20 epochs, of a loop that reads its batches."""
    means = []
    for _ in range(20):
        sizes = []
        for step, (inputs, _) in enumerate(epoch()):
            inputs.sum()
            if step in (3, 5, 7, 20, 30, 40):
                sizes.append(pss("self"))
        means.append(statistics.mean(sizes))
    return means


def measure(what: str, system: str, work: str, folder: str) -> Any:
    command = [sys.executable, __file__, work, "--child", what, system, f"{folder}/photos"]
    return json.loads(subprocess.check_output(command, env={**os.environ, "SHARDFEED_CACHE": f"{folder}/cache"}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("work", nargs="*", default=list(WORK), help=", ".join(WORK))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--memory", action="store_true", help="measure PSS over 20 epochs instead of speed")
    parser.add_argument("--child", nargs=3, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if set(args.work) - set(WORK):
        parser.error(f"choose from {', '.join(WORK)}")
    if args.child:
        what, system, photos = args.child
        print(json.dumps({"rate": rate, "memory": memory}[what](SYSTEMS[system](args.work[0], photos))))
        return
    systems = [name for name in SYSTEMS if importlib.util.find_spec(name.split()[0])]
    with tempfile.TemporaryDirectory() as folder:
        if {"folder", "augment"} & set(args.work):
            write_photos(Path(folder, "photos"))
        for work in args.work:
            print(WORK[work], flush=True)
            if args.memory:
                for system in systems[:2]:
                    sizes = measure("memory", system, work, folder)
                    print(f"  {system:15} PSS {numpy.mean(sizes[1:6]):.0f} MB in epochs 2 to 6, {numpy.mean(sizes[15:]):.0f} MB in 16 to 20")
                continue
            rates = numpy.array([[measure("rate", system, work, folder) for system in systems] for _ in range(args.rounds)]).T
            for system, own, ratios in zip(systems, rates, rates / rates[0]):
                spread = f"({ratios.min():.2f} to {ratios.max():.2f})"
                print(f"  {system:15} {numpy.median(own):9,.0f} samples/s  {numpy.median(ratios):5.2f} × DataLoader {spread}")
    for name in sorted(SYSTEMS.keys() - systems):
        print(f"{name}: not installed", file=sys.stderr)


if __name__ == "__main__":
    main()
