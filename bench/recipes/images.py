"""Recipes for a local folder of images.

The photos are baseline JPEG files of 500×375 pixels and about 90 KB, which need no libjpeg-turbo. The PNG and WebP
recipes use libdeflate and libwebp.
"""

import importlib
import io
import itertools
import os
import tarfile
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from .adapters import dali_batches, spdl_batches, spdl_decoder
from .meter import Meter, epochs, check_and_measure
from .photos import (
    BATCH,
    CHECKS,
    HEIGHT,
    MEAN,
    SIZE,
    STD,
    check_augmented,
    check_center,
    check_training,
    list_images,
    photos,
    png_photos,
    transform,
    webp_photos,
)
from .pinning import should_pin
from .recipe import CORES, Figure, Job, Recipe, System, Turn, shardfeed_system, require
from .store import cached_on_disk


def image_label_pairs(batches: Iterable[Any]) -> Iterator[Any]:
    return ((batch["image"], batch["label"]) for batch in batches)


def training_loader(data: str | Path, **options: Any) -> Any:
    import shardfeed

    images = shardfeed.Images(SIZE, crop="random", flip=True, layout="chw", dtype="float32", mean=MEAN, std=STD)
    return shardfeed.Loader(data, BATCH, images=images, pin_memory=should_pin(), **options)


def training_transform(decoder: str = "torchvision") -> Callable[[bytes], Any]:
    """Return a function that decodes JPEG bytes and applies a random crop, a random flip and normalization.

    The image is resized while it is still uint8, as torchvision recommends.
    """
    import torch
    from torchvision.io import decode_jpeg
    from torchvision.transforms import v2

    crop, flip = v2.RandomResizedCrop(SIZE), v2.RandomHorizontalFlip()
    mean, std = (255 * torch.tensor(values).view(3, 1, 1) for values in (MEAN, STD))

    def prepare(file: bytes) -> Any:
        if decoder == "Pillow":
            image = v2.functional.pil_to_tensor(crop(Image.open(io.BytesIO(file))))
        else:
            image = crop(decode_jpeg(torch.frombuffer(file, dtype=torch.uint8)))
        return flip(image.contiguous()).float().sub_(mean).div_(std)

    return prepare


def train_shardfeed(job: Job, data: Callable[[Job], Path] = photos) -> Iterator[Turn]:
    return check_and_measure(
        job, image_label_pairs(epochs(training_loader(data(job)))), BATCH, "images", check_training
    )


def folder_loader(module: str, folder: Path, workload: str, workers: int) -> Any:
    """Create the named module's DataLoader over an ImageFolder, as a typical torchvision program does."""
    from torchvision.datasets import ImageFolder

    data = ImageFolder(folder, transform(workload))
    return importlib.import_module(module).DataLoader(
        data, BATCH, workload != "evaluation", num_workers=workers, persistent_workers=True, pin_memory=should_pin()
    )


def check_native(loader: Any, check: Callable[[Iterable[Any]], None], batches: Iterable[Any]) -> None:
    """Call check on batches, then verify that loader computed nearly all samples entirely in native code."""
    check(batches)
    native = loader.stats()["native"]
    is_native = native and not native["reason"] and native["samples"] > 100 * native["python_samples"]
    require(is_native, f"the transforms did not run natively: {native}")


def measure_torchvision(workload: str, job: Job, workers: int, data: Callable[[Job], Path] = photos) -> Iterator[Turn]:
    return check_and_measure(
        job, epochs(folder_loader("torch.utils.data", data(job), workload, workers)), BATCH, "images", CHECKS[workload]
    )


def augmented_loader(job: Job, native: bool) -> Iterator[Turn]:
    import shardfeed

    loader = shardfeed.Loader(
        photos(job),
        BATCH,
        transform={"image": transform("augmented")},
        native=native,
        num_workers=CORES,
        persistent_workers=True,
        pin_memory=should_pin(),
    )
    check = partial(check_native, loader, check_augmented) if native else check_augmented
    return check_and_measure(job, image_label_pairs(epochs(loader)), BATCH, "images", check)


def train_torch(job: Job, decoder: str, workers: int) -> Iterator[Turn]:
    from torch.utils.data import DataLoader
    from torchvision.datasets import ImageFolder

    data = ImageFolder(photos(job), training_transform(decoder), loader=lambda name: Path(name).read_bytes())
    return check_and_measure(
        job,
        epochs(DataLoader(data, BATCH, True, num_workers=workers, persistent_workers=True, pin_memory=should_pin())),
        BATCH,
        "images",
        check_training,
    )


def dali_pairs(folder: Path, steps: Callable[[Any, Any], Any], conditionals: bool = False) -> Iterator[Any]:
    def outputs(fn: Any) -> Any:
        files, labels = fn.readers.file(file_root=str(folder), shuffle_after_epoch=True)
        return steps(fn, files), labels

    return ((images.as_tensor(), labels.as_tensor()) for images, labels in dali_batches(BATCH, outputs, conditionals))


def dali_crops(fn: Any, files: Any, decodes: str) -> Any:
    """Return DALI random resized crops. decodes selects whether to decode only the "crop" or "all" of the image."""
    if decodes == "crop":
        return fn.resize(fn.decoders.image_random_crop(files), size=(SIZE, SIZE))
    return fn.random_resized_crop(fn.decoders.image(files), size=(SIZE, SIZE))


def dali_normalize(fn: Any, images: Any, **options: Any) -> Any:
    return fn.crop_mirror_normalize(images, mean=[255 * v for v in MEAN], std=[255 * v for v in STD], **options)


def train_dali(job: Job, decodes: str, data: Callable[[Job], Path] = photos) -> Iterator[Turn]:
    def steps(fn: Any, files: Any) -> Any:
        return dali_normalize(fn, dali_crops(fn, files, decodes), mirror=fn.random.coin_flip())

    return check_and_measure(job, dali_pairs(data(job), steps), BATCH, "images", check_training)


@cached_on_disk
def archive(job: Job, folder: Path) -> None:
    """Write the images to a single tar file, which is the input format that TurboLoader requires."""
    with tarfile.open(folder / "photos.tar", "w", format=tarfile.USTAR_FORMAT) as tar:
        for file, _ in list_images(job):
            tar.add(file, file.name)


def turboloader_pairs(job: Job, **options: Any) -> Iterator[Any]:
    """Yield normalized images and their labels from TurboLoader's fast path, which uses all cores."""
    import turboloader

    labels = np.array([label for _, label in list_images(job)])
    normalize = turboloader.ImageNetNormalize()
    loader = turboloader.DataLoader(
        str(archive(job) / "photos.tar"), BATCH, shuffle=True, transform=normalize, output_format="pytorch", **options
    )
    for epoch in itertools.count():
        loader.set_epoch(epoch)
        for images, metadata in loader:
            yield images, labels[metadata["indices"]]


def train_turboloader(job: Job, antialias: bool) -> Iterator[Turn]:
    return check_and_measure(
        job,
        turboloader_pairs(job, image_size=SIZE, train_aug=True, antialias=antialias),
        BATCH,
        "images",
        check_training,
    )


def resize_shardfeed(job: Job) -> Iterator[Turn]:
    import shardfeed

    return check_and_measure(
        job,
        image_label_pairs(epochs(shardfeed.Loader(photos(job), BATCH, image_size=SIZE, pin_memory=should_pin()))),
        BATCH,
        "images",
        check_center,
    )


def resize_dali(job: Job, decodes: str) -> Iterator[Turn]:
    def steps(fn: Any, files: Any) -> Any:
        if decodes == "crop":
            return fn.resize(fn.decoders.image_crop(files, crop=(HEIGHT, HEIGHT)), size=(SIZE, SIZE))
        return fn.resize_crop_mirror(fn.decoders.image(files), resize_shorter=SIZE, crop=(SIZE, SIZE))

    return check_and_measure(job, dali_pairs(photos(job), steps), BATCH, "images", check_center)


def shuffled_index_batches(length: int) -> Iterator[list[int]]:
    """Yield batches of indices from range(length) indefinitely, reshuffling for each epoch."""
    rng = np.random.default_rng(0)
    while True:
        yield from rng.permutation(length).reshape(-1, BATCH).tolist()


def resize_spdl(job: Job, threads: int) -> Iterator[Turn]:
    files, decode = list_images(job), spdl_decoder(f"{HEIGHT}:{HEIGHT}", SIZE, SIZE)

    def read(rows: list[int]) -> Any:
        return decode(files[row][0].read_bytes() for row in rows), np.array([files[row][1] for row in rows])

    return check_and_measure(
        job, spdl_batches(shuffled_index_batches(len(files)), read, threads), BATCH, "images", check_center
    )


def icon_count(job: Job) -> int:
    return job.size(200_000, 2000)


@cached_on_disk
def icons(job: Job, folder: Path) -> None:
    """Write 32×32 JPEG files in 200 classes. Each image's mean pixel value is its label plus 20."""
    rng = np.random.default_rng(0)
    for label in range(200):
        file = io.BytesIO()
        Image.fromarray(rng.integers(label, label + 41, (32, 32, 3), "uint8")).save(file, "JPEG", quality=90)
        (folder / f"{label:03}").mkdir()
        for i in range(icon_count(job) // 200):
            (folder / f"{label:03}" / f"{i:04}.jpg").write_bytes(file.getvalue())


def time_first_batch(meter: Meter, batches: Iterator[Any]) -> Turn:
    images, labels = map(np.asarray, next(batches))
    seconds = meter.seconds()
    require(
        images.size == BATCH * 3 * 32 * 32 and np.allclose(images.mean((1, 2, 3)), labels + 20, atol=2),
        "the images are wrong",
    )
    require(len(set(labels)) > BATCH // 2, "the images are not shuffled")
    return {"first batch": Figure(seconds, "s")}


def icons_shardfeed(job: Job) -> Iterator[Turn]:
    import shardfeed

    meter = Meter()
    batches = image_label_pairs(shardfeed.Loader(icons(job), BATCH, image_size=32))
    turn = time_first_batch(meter, batches)
    require(
        BATCH + sum(len(labels) for _, labels in batches) == icon_count(job), "the epoch has the wrong number of images"
    )
    cached = sum(512 * path.stat().st_blocks for path in Path(os.environ["SHARDFEED_CACHE"]).rglob("*"))
    yield {**turn, "cache after an epoch": Figure(cached / icon_count(job), "bytes an image")}


def icons_torch(job: Job, workers: int) -> Iterator[Turn]:
    from torch.utils.data import DataLoader
    from torchvision import datasets, transforms

    meter = Meter()
    yield time_first_batch(
        meter,
        iter(DataLoader(datasets.ImageFolder(icons(job), transforms.PILToTensor()), BATCH, True, num_workers=workers)),
    )


def image_format_recipe(name: str, data: Callable[[Job], Path]) -> Recipe:
    """Return the training benchmark for a non-JPEG format. It omits TurboLoader, which decodes only JPEG."""
    systems = [
        shardfeed_system(partial(train_shardfeed, data=data)),
        System("DataLoader", "torch", partial(measure_torchvision, "training", data=data), [{"workers": CORES}]),
        System("DALI", "nvidia-dali-cuda130", partial(train_dali, data=data), DALI),
    ]
    return Recipe(name.lower(), f"{name} to random crop, flip, float32", systems, data)


DALI = [{"decodes": "crop"}, {"decodes": "all"}]
TURBOLOADER = [{"antialias": False}, {"antialias": True}]
TORCH = [
    {"decoder": name, "workers": n}
    for name, n in (("torchvision", CORES), ("torchvision", 2 * CORES), ("Pillow", CORES))
]
RECIPES = [
    Recipe(
        "native",
        "Loader(native=True), RandAugment",
        [
            shardfeed_system(partial(augmented_loader, native=True)),
            System("without native", "shardfeed", partial(augmented_loader, native=False), module="shardfeed"),
            System("DataLoader", "torch", partial(measure_torchvision, "augmented"), [{"workers": CORES}]),
        ],
        photos,
    ),
    Recipe(
        "train",
        "JPEG to random crop, flip, float32",
        [
            shardfeed_system(train_shardfeed),
            System("DataLoader", "torch", train_torch, TORCH),
            System("DALI", "nvidia-dali-cuda130", train_dali, DALI),
            System("TurboLoader", "turboloader", train_turboloader, TURBOLOADER),
        ],
        photos,
    ),
    image_format_recipe("PNG", png_photos),
    image_format_recipe("WebP", webp_photos),
    Recipe(
        "resize",
        "JPEG to 224×224 uint8",
        [
            shardfeed_system(resize_shardfeed),
            System("SPDL", "spdl-io", resize_spdl, [{"threads": CORES}, {"threads": 2 * CORES}]),
            System("DALI", "nvidia-dali-cuda130", resize_dali, DALI),
        ],
        photos,
    ),
    Recipe(
        "files",
        "a folder of 200,000 small images",
        [
            shardfeed_system(icons_shardfeed),
            System("ImageFolder", "torchvision", icons_torch, [{"workers": 0}, {"workers": CORES}]),
        ],
        icons,
        cold=True,
    ),
]
