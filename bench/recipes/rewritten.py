"""torchvision's augmented and evaluation recipes, rewritten for other libraries."""

import math
from collections.abc import Iterator
from typing import Any

import numpy as np

from .images import dali_crops, dali_normalize, dali_pairs, turboloader_pairs
from .meter import epochs, check_and_measure
from .photos import (
    BATCH,
    HEIGHT,
    HUE,
    JITTER,
    MEAN,
    RESIZE,
    SIZE,
    STD,
    WIDTH,
    check_augmented,
    check_evaluation,
    photos,
)
from .pinning import should_pin
from .recipe import Job, Turn

MAGNITUDE = 9 / 30  # RandAugment's default
AREA, RATIO = (0.02, 0.33), (0.3, 3.3)  # RandomErasing's defaults


def rand_augment_albumentations() -> Any:
    """Return an Albumentations transform that approximates RandAugment.

    It picks two of the 14 operations with replacement. Magnitudes are sampled uniformly, up to torchvision's
    values.
    """
    import albumentations as a
    import cv2

    def within(limit: float, center: float = 0) -> tuple[float, float]:
        return center - limit * MAGNITUDE, center + limit * MAGNITUDE

    def warp(**how: Any) -> Any:
        return a.Affine(**how, interpolation=cv2.INTER_NEAREST, p=1)

    def enhance(name: str) -> Any:
        return a.ColorJitter(**{"brightness": 0, "contrast": 0, "saturation": 0, "hue": 0, name: within(0.9, 1)}, p=1)

    shear, shift, none = within(math.degrees(0.3)), within(150 / 331), (0, 0)
    operations = [
        a.NoOp(p=1),
        warp(shear={"x": shear, "y": none}),
        warp(shear={"x": none, "y": shear}),
        warp(translate_percent={"x": shift, "y": none}),
        warp(translate_percent={"x": none, "y": shift}),
        warp(rotate=within(30)),
        enhance("brightness"),
        enhance("saturation"),
        enhance("contrast"),
        a.Sharpen(alpha=(0, 0.9 * MAGNITUDE), lightness=(1, 1), p=1),
        a.Posterize(num_bits=7, p=1),
        a.Solarize(threshold_range=(1 - MAGNITUDE, 1 - MAGNITUDE), p=1),
        a.AutoContrast(p=1),
        a.Equalize(p=1),
    ]
    return a.SomeOf(operations, n=2, replace=True, p=1)


def augmented_albumentations(job: Job, workers: int) -> Iterator[Turn]:
    """Measure Albumentations with OpenCV decoding in PyTorch's DataLoader workers.

    OpenCV's bilinear filter saves time by not antialiasing.
    """
    import albumentations as a
    import cv2
    from torch.utils.data import DataLoader
    from torchvision.datasets import ImageFolder

    cv2.setNumThreads(0)
    steps = [
        a.RandomResizedCrop((SIZE, SIZE)),
        a.HorizontalFlip(),
        rand_augment_albumentations(),
        a.ColorJitter(JITTER, JITTER, JITTER, HUE, p=1),
        a.Normalize(MEAN, STD),
        a.Erasing(AREA, RATIO),
        a.ToTensorV2(),
    ]
    augment = a.Compose(steps, seed=0)
    data = ImageFolder(
        photos(job),
        lambda image: augment(image=image)["image"],
        loader=lambda name: cv2.imread(name, cv2.IMREAD_COLOR_RGB),
    )
    loader = DataLoader(data, BATCH, True, num_workers=workers, persistent_workers=True, pin_memory=should_pin())
    return check_and_measure(job, epochs(loader), BATCH, "images", check_augmented)


def augmented_dali(job: Job, decodes: str) -> Iterator[Turn]:
    """Measure DALI with its built-in RandAugment.

    DALI's color_twist is a single linear transform, so it does less work than ColorJitter.
    """
    from nvidia.dali import math as elementwise
    from nvidia.dali import types
    from nvidia.dali.auto_aug.rand_augment import rand_augment

    def steps(fn: Any, files: Any) -> Any:
        def uniform(low: float, high: float, **options: Any) -> Any:
            return fn.random.uniform(range=[low, high], **options)

        images = dali_crops(fn, files, decodes)
        images = rand_augment(images, n=2, m=9, shape=(SIZE, SIZE), fill_value=0, interp_type=types.INTERP_NN)
        factors = {name: uniform(1 - JITTER, 1 + JITTER) for name in ("brightness", "contrast", "saturation")}
        images = fn.color_twist(images, **factors, hue=uniform(-360 * HUE, 360 * HUE))
        images = dali_normalize(fn, images, mirror=fn.random.coin_flip())
        area = uniform(*AREA) * fn.random.coin_flip()
        ratio = elementwise.exp(uniform(math.log(RATIO[0]), math.log(RATIO[1])))
        sides = elementwise.min(elementwise.sqrt(fn.stack(area * ratio, area / ratio)), 1.0)
        return fn.erase(
            images, anchor=(1 - sides) * uniform(0, 1, shape=[2]), shape=sides, normalized=True, axis_names="HW"
        )

    return check_and_measure(job, dali_pairs(photos(job), steps, conditionals=True), BATCH, "images", check_augmented)


def evaluation_dali(job: Job, decodes: str) -> Iterator[Turn]:
    def steps(fn: Any, files: Any) -> Any:
        if decodes == "all":
            return dali_normalize(fn, fn.resize(fn.decoders.image(files), resize_shorter=RESIZE), crop=(SIZE, SIZE))
        side = HEIGHT * SIZE // RESIZE  # all images have the same size
        return dali_normalize(fn, fn.resize(fn.decoders.image_crop(files, crop=(side, side)), size=(SIZE, SIZE)))

    return check_and_measure(job, dali_pairs(photos(job), steps), BATCH, "images", check_evaluation)


def evaluation_turboloader(job: Job, antialias: bool) -> Iterator[Turn]:
    """Measure TurboLoader on the evaluation workload.

    Its fast path can only resize to a fixed size, so numpy does the cropping. This works because all images have
    the same size.
    """
    width = WIDTH * RESIZE // HEIGHT
    top, left = (RESIZE - SIZE) // 2, (width - SIZE) // 2
    resized = turboloader_pairs(job, image_size=(RESIZE, width), antialias=antialias)
    batches = (
        (np.ascontiguousarray(images[:, :, top : top + SIZE, left : left + SIZE]), labels) for images, labels in resized
    )
    return check_and_measure(job, batches, BATCH, "images", check_evaluation)
