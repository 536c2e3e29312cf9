"""Recipes for a local folder of images."""

from __future__ import annotations

import io
import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from .adapters import dali_batches, spdl_batches, spdl_decoder
from .meter import Meter, epochs, steady
from .photos import BATCH, HEIGHT, MEAN, SIZE, STD, check_center, check_training, listing, photos
from .recipe import CORES, Figure, Job, Recipe, System, Turn, ours, require
from .store import kept


def pairs(batches: Iterable[Any]) -> Iterator[Any]:
    return ((batch["image"], batch["label"]) for batch in batches)


def training_loader(data: str | Path, **options: Any) -> Any:
    import shardfeed

    images = shardfeed.Images(SIZE, crop="random", flip=True, layout="chw", dtype="float32", mean=MEAN, std=STD)
    return shardfeed.Loader(data, BATCH, images=images, **options)


def training_transform(decoder: str = "torchvision") -> Callable[[bytes], Any]:
    """Return the training recipe for the bytes of a JPEG file. It resizes uint8, as torchvision advises."""
    import torch
    from torchvision.io import decode_jpeg
    from torchvision.transforms import v2

    crop, flip = v2.RandomResizedCrop(SIZE), v2.RandomHorizontalFlip()
    mean, std = (255 * torch.tensor(values).view(3, 1, 1) for values in (MEAN, STD))

    def transform(file: bytes) -> Any:
        if decoder == "Pillow":
            image = v2.functional.pil_to_tensor(crop(Image.open(io.BytesIO(file))))
        else:
            image = crop(decode_jpeg(torch.frombuffer(file, dtype=torch.uint8)))
        return flip(image.contiguous()).float().sub_(mean).div_(std)

    return transform


def train_shardfeed(job: Job) -> Iterator[Turn]:
    return steady(job, pairs(epochs(training_loader(photos(job)))), BATCH, "images", check_training)


def train_torch(job: Job, decoder: str, workers: int) -> Iterator[Turn]:
    from torch.utils.data import DataLoader
    from torchvision.datasets import ImageFolder

    data = ImageFolder(photos(job), training_transform(decoder), loader=lambda name: Path(name).read_bytes())
    return steady(job, epochs(DataLoader(data, BATCH, True, num_workers=workers, persistent_workers=True)), BATCH, "images", check_training)


def dali_pairs(job: Job, steps: Callable[[Any, Any], Any]) -> Iterator[Any]:
    def outputs(fn: Any) -> Any:
        files, labels = fn.readers.file(file_root=str(photos(job)), shuffle_after_epoch=True)
        return steps(fn, files), labels

    return ((images.as_tensor(), labels.as_tensor()) for images, labels in dali_batches(BATCH, outputs))


def train_dali(job: Job, decodes: str) -> Iterator[Turn]:
    def steps(fn: Any, files: Any) -> Any:
        if decodes == "crop":
            images = fn.resize(fn.decoders.image_random_crop(files), size=(SIZE, SIZE))
        else:
            images = fn.random_resized_crop(fn.decoders.image(files), size=(SIZE, SIZE))
        return fn.crop_mirror_normalize(images, mean=[255 * v for v in MEAN], std=[255 * v for v in STD], mirror=fn.random.coin_flip())

    return steady(job, dali_pairs(job, steps), BATCH, "images", check_training)


def resize_shardfeed(job: Job) -> Iterator[Turn]:
    import shardfeed

    return steady(job, pairs(epochs(shardfeed.Loader(photos(job), BATCH, image_size=SIZE))), BATCH, "images", check_center)


def resize_dali(job: Job, decodes: str) -> Iterator[Turn]:
    def steps(fn: Any, files: Any) -> Any:
        if decodes == "crop":
            return fn.resize(fn.decoders.image_crop(files, crop=(HEIGHT, HEIGHT)), size=(SIZE, SIZE))
        return fn.resize_crop_mirror(fn.decoders.image(files), resize_shorter=SIZE, crop=(SIZE, SIZE))

    return steady(job, dali_pairs(job, steps), BATCH, "images", check_center)


def shuffled(length: int) -> Iterator[list[int]]:
    """Yield the rows of each batch, in endless epochs."""
    rng = np.random.default_rng(0)
    while True:
        yield from rng.permutation(length).reshape(-1, BATCH).tolist()


def resize_spdl(job: Job, threads: int) -> Iterator[Turn]:
    files, decode = listing(job), spdl_decoder(f"{HEIGHT}:{HEIGHT}", SIZE, SIZE)

    def read(rows: list[int]) -> Any:
        return decode(files[row][0].read_bytes() for row in rows), np.array([files[row][1] for row in rows])

    return steady(job, spdl_batches(shuffled(len(files)), read, threads), BATCH, "images", check_center)


def icon_count(job: Job) -> int:
    return job.size(200_000, 2000)


@kept
def icons(job: Job, folder: Path) -> None:
    """Write JPEG files of 32×32 pixels in 200 classes. The mean of an image is its label plus 20."""
    rng = np.random.default_rng(0)
    for label in range(200):
        file = io.BytesIO()
        Image.fromarray(rng.integers(label, label + 41, (32, 32, 3), "uint8")).save(file, "JPEG", quality=90)
        (folder / f"{label:03}").mkdir()
        for i in range(icon_count(job) // 200):
            (folder / f"{label:03}" / f"{i:04}.jpg").write_bytes(file.getvalue())


def first_icons(meter: Meter, batches: Iterator[Any]) -> Turn:
    images, labels = map(np.asarray, next(batches))
    seconds = meter.seconds()
    require(images.size == BATCH * 3 * 32 * 32 and np.allclose(images.mean((1, 2, 3)), labels + 20, atol=2), "the images are wrong")
    require(len(set(labels)) > BATCH // 2, "the images are not shuffled")
    return {"first batch": Figure(seconds, "s")}


def icons_shardfeed(job: Job) -> Iterator[Turn]:
    import shardfeed

    meter = Meter()
    batches = pairs(shardfeed.Loader(icons(job), BATCH, image_size=32))
    turn = first_icons(meter, batches)
    require(BATCH + sum(len(labels) for _, labels in batches) == icon_count(job), "the epoch lacks images")
    cached = sum(512 * path.stat().st_blocks for path in Path(os.environ["SHARDFEED_CACHE"]).rglob("*"))
    yield {**turn, "cache after an epoch": Figure(cached / icon_count(job), "bytes an image")}


def icons_torch(job: Job, workers: int) -> Iterator[Turn]:
    from torch.utils.data import DataLoader
    from torchvision import datasets, transforms

    meter = Meter()
    yield first_icons(meter, iter(DataLoader(datasets.ImageFolder(icons(job), transforms.PILToTensor()), BATCH, True, num_workers=workers)))


DALI = [{"decodes": "crop"}, {"decodes": "all"}]
TORCH = [{"decoder": name, "workers": n} for name, n in (("torchvision", CORES), ("torchvision", 2 * CORES), ("Pillow", CORES))]
RECIPES = [
    Recipe(
        "train",
        "JPEG to random crop, flip, float32",
        [ours(train_shardfeed), System("DataLoader", "torch", train_torch, TORCH), System("DALI", "nvidia-dali-cuda130", train_dali, DALI)],
        photos,
    ),
    Recipe(
        "resize",
        "JPEG to 224×224 uint8",
        [
            ours(resize_shardfeed),
            System("SPDL", "spdl-io", resize_spdl, [{"threads": CORES}, {"threads": 2 * CORES}]),
            System("DALI", "nvidia-dali-cuda130", resize_dali, DALI),
        ],
        photos,
    ),
    Recipe(
        "files",
        "a folder of 200,000 small images",
        [ours(icons_shardfeed), System("ImageFolder", "torchvision", icons_torch, [{"workers": 0}, {"workers": CORES}])],
        icons,
        cold=True,
    ),
]
