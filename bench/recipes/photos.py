"""Synthetic images whose pixels reveal which transforms a loader has applied.

Red increases from left to right, green from top to bottom, and blue with the class label. All three channels share
the same noise texture, which cancels out when one channel is subtracted from another.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from .recipe import Job, require
from .store import cached_on_disk

BATCH, SIZE, WIDTH, HEIGHT, CLASSES = 64, 224, 500, 375, 8
MEAN, STD = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
RESIZE, JITTER, HUE = 256, 0.4, 0.1  # the arguments of Resize and ColorJitter
LOW, RISE = 64, 128


def generate_image(rng: np.random.Generator, label: int) -> Image.Image:
    coarse = Image.fromarray(rng.integers(0, 61, (HEIGHT // 5, WIDTH // 5), "uint8")).resize(
        (WIDTH, HEIGHT), Image.Resampling.BICUBIC
    )
    texture = np.asarray(coarse) + rng.integers(-28, 29, (HEIGHT, WIDTH), "int16") + (LOW - 30)
    levels = np.arange(WIDTH) * RISE // WIDTH, np.arange(HEIGHT)[:, None] * RISE // HEIGHT, label * RISE // CLASSES
    return Image.fromarray(np.stack([(texture + level).clip(0, 255).astype("uint8") for level in levels], -1))


def write_images(folder: Path, count: int, extension: str, **options: int) -> None:
    """Write count images to folder, with one subdirectory per class. options are passed to Pillow's Image.save."""
    rng = np.random.default_rng(0)
    for i in range(count):
        (folder / str(i % CLASSES)).mkdir(exist_ok=True)
        generate_image(rng, i % CLASSES).save(folder / str(i % CLASSES) / f"{i:05}.{extension}", None, **options)


@cached_on_disk
def photos(job: Job, folder: Path) -> None:
    """Write JPEG files of about 90 KB each, close to the size of a typical ImageNet file."""
    write_images(folder, job.size(4096, 256), "jpg", quality=90)


@cached_on_disk
def png_photos(job: Job, folder: Path) -> None:
    write_images(folder, job.size(1024, 256), "png")


@cached_on_disk
def webp_photos(job: Job, folder: Path) -> None:
    write_images(folder, job.size(1024, 256), "webp", quality=80)


def transform(workload: str) -> Any:
    """Return the torchvision transforms for a workload: "training", "augmented" or "evaluation"."""
    from torchvision import transforms as t

    crop = [t.RandomResizedCrop(SIZE), t.RandomHorizontalFlip()]
    finish = [t.ToTensor(), t.Normalize(MEAN, STD)]
    steps = {
        "training": [*crop, *finish],
        "augmented": [*crop, t.RandAugment(), t.ColorJitter(JITTER, JITTER, JITTER, HUE), *finish, t.RandomErasing()],
        "evaluation": [t.Resize(RESIZE), t.CenterCrop(SIZE), *finish],
    }
    return t.Compose(steps[workload])


def list_images(job: Job) -> list[tuple[Path, int]]:
    """Return a (path, label) pair for each JPEG file, ordered so that the classes are interleaved."""
    return [(file, int(file.parent.name)) for file in sorted(photos(job).glob("*/*.jpg"), key=lambda file: file.name)]


def check_and_subsample(images: Any, normalized: bool) -> Any:
    """Validate a batch's shape, dtype and value range, and return every fourth pixel row and column.

    The result has NHWC layout and values from 0 to 255.
    """
    images = np.asarray(images)
    form = ((BATCH, 3, SIZE, SIZE), "float32") if normalized else ((BATCH, SIZE, SIZE, 3), "uint8")
    require(
        (images.shape, images.dtype) == form and images.flags.c_contiguous,
        f"{images.shape} {images.dtype} is not a contiguous {form}",
    )
    values = (
        (images.transpose(0, 2, 3, 1)[:, ::4, ::4] * STD + MEAN) * 255
        if normalized
        else images[:, ::4, ::4].astype(float)
    )
    require(
        -1 < values.min() < LOW and values.max() < 256, f"pixels range from {values.min():.0f} to {values.max():.0f}"
    )
    return values


def estimate_crops(batches: Iterable[Any], normalized: bool, shuffled: bool = True) -> Any:
    """Estimate each crop's width, height and horizontal center, as fractions of the original image size.

    A negative width means that the image was flipped.
    """
    found = []
    for images, labels in batches:
        red, green, blue = np.moveaxis((check_and_subsample(images, normalized) - LOW) / RISE, -1, 0)
        labels = np.asarray(labels).reshape(-1)
        require(np.array_equal(np.rint(blue.mean((1, 2)) * CLASSES), labels), "the images don't match their labels")
        require(len(set(labels)) > CLASSES // 2 or not shuffled, "the images are not shuffled")
        along = np.arange(0, SIZE, 4) / SIZE
        width, height = (np.polyfit(along, ramp.T, 1)[0] for ramp in ((red - blue).mean(1), (green - blue).mean(2)))
        found.append([width, height, red.mean((1, 2))])
    return np.concatenate(found, axis=1)


def check_training(batches: Iterable[Any]) -> None:
    """Check that the images were randomly cropped, flipped and normalized. Expects about 256 images."""
    width, height, _ = estimate_crops(batches, True)
    area, flipped = abs(width) * height, (width < 0).mean()
    require(
        0.35 < area.mean() < 0.55 and area.std() > 0.15, f"crops cover {area.mean():.2f} ± {area.std():.2f} of a photo"
    )
    require(0.3 < flipped < 0.7, f"{flipped:.0%} of the images are flipped")


def check_augmented(batches: Iterable[Any]) -> None:
    """Check that RandAugment and RandomErasing were applied. Expects about 256 images.

    These augmentations make it impossible to verify the crop and the class label.
    """
    erased, warped = [], []
    for images, labels in batches:
        images, labels = np.asarray(images), np.asarray(labels).reshape(-1)
        require(len(set(labels)) > CLASSES // 2, "the images are not shuffled")
        check_and_subsample(images, True)
        erased.append((images == 0).all(1).mean((1, 2)) > 0.01)
        corners = np.stack([images[:, :, y : y + 3, x : x + 3] for y in (0, SIZE - 3) for x in (0, SIZE - 3)], 1)
        filled = (np.ptp(corners, axis=(3, 4)) == 0) & (corners[..., 0, 0] < -0.5)  # dark, uniform corners
        warped.append(filled.all(2).any(1))
    require(0.3 < np.mean(erased) < 0.7, f"{np.mean(erased):.0%} of the images have an erased box")
    require(0.3 < np.mean(warped) < 0.8, f"{np.mean(warped):.0%} of the images are warped")


def check_evaluation(batches: Iterable[Any]) -> None:
    side = SIZE / RESIZE
    found = estimate_crops(batches, True, shuffled=False).T
    require(
        np.allclose(found, [side * HEIGHT / WIDTH, side, 0.5], atol=0.04),
        "the crop is not the center of the resized photo",
    )


def check_center(batches: Iterable[Any]) -> None:
    require(
        np.allclose(estimate_crops(batches, False).T, [HEIGHT / WIDTH, 1, 0.5], atol=0.04),
        "the crop is not the central square",
    )


CHECKS = {
    "training": check_training,
    "augmented": check_augmented,
    "evaluation": check_evaluation,
}  # keyed by the workload names that transform accepts
