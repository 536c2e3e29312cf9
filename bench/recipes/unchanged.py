"""Recipes that compare unmodified PyTorch programs with versions rewritten for other loaders.

A run of shardfeed counts only if Go ran all transforms for over 99% of the samples. The other loaders do different
work. DALI runs on the CPU, and its color_twist does less than ColorJitter. albumentations resizes without antialiasing,
and picks 2 of 14 similar operations in place of RandAugment. TurboLoader reads the images from one tar file, and
cannot combine its random crop with other augmentations. For in-memory tensors, TurboLoader indexes the arrays
directly, so it has no sampler or Dataset overhead.
"""

import importlib
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

import numpy as np

from . import rewritten
from .images import DALI, TURBOLOADER, folder_loader, check_native, measure_torchvision, train_dali, train_turboloader
from .meter import epochs, check_and_measure
from .photos import BATCH, CHECKS, photos
from .pinning import should_pin
from .recipe import CORES, Job, Recipe, System, Turn, require


def measure_shardfeed(workload: str, job: Job, workers: int) -> Iterator[Turn]:
    loader = folder_loader("shardfeed", photos(job), workload, workers)
    return check_and_measure(job, epochs(loader), BATCH, "images", partial(check_native, loader, CHECKS[workload]))


def image_folder_recipe(name: str, title: str, workload: str, *others: System) -> Recipe:
    systems = [
        System("shardfeed", "shardfeed", partial(measure_shardfeed, workload), [{"workers": CORES}], "shardfeed"),
        System("DataLoader", "torch", partial(measure_torchvision, workload), [{"workers": CORES}]),
        *others,
    ]
    return Recipe(name, title, systems, photos)


def table(job: Job) -> tuple[Any, Any]:
    """Return rows of 784 floats, and their labels. Each value equals its row's label."""
    labels = np.arange(job.size(60_000 // BATCH, 8) * BATCH)
    return np.repeat(labels.astype("float32")[:, None], 784, axis=1), labels


def check_table(batches: Iterable[Any]) -> None:
    for inputs, labels in batches:
        inputs, labels = np.asarray(inputs), np.asarray(labels)
        require((np.diff(labels) < 0).any(), "the samples are not shuffled")
        require(
            inputs.shape == (BATCH, 784) and inputs.dtype == np.float32 and (inputs.T == labels).all(),
            "the samples are wrong",
        )


def tensors_speed(module: str, job: Job) -> Iterator[Turn]:
    """Measure the throughput of the named module's DataLoader on a TensorDataset, without workers."""
    import torch

    data = torch.utils.data.TensorDataset(*map(torch.from_numpy, table(job)))
    loader = importlib.import_module(module).DataLoader(data, BATCH, shuffle=True, pin_memory=should_pin())
    check = partial(check_native, loader, check_table) if module == "shardfeed" else check_table
    return check_and_measure(job, epochs(loader), BATCH, "samples", check)


def tensors_turboloader(job: Job) -> Iterator[Turn]:
    import torch
    import turboloader

    loader = turboloader.ArrayDataLoader(*table(job), batch_size=BATCH, shuffle=True)
    batches = ((torch.from_numpy(inputs), torch.from_numpy(labels)) for inputs, labels in epochs(loader))
    return check_and_measure(job, batches, BATCH, "samples", check_table)


RECIPES = [
    image_folder_recipe(
        "imagefolder",
        "unchanged ImageFolder: crop, flip",
        "training",
        System("DALI", "nvidia-dali-cuda130", train_dali, DALI),
        System("TurboLoader", "turboloader", train_turboloader, TURBOLOADER),
    ),
    # TurboLoader is omitted, because it cannot combine its random resized crop with other augmentations.
    image_folder_recipe(
        "augment",
        "unchanged, with RandAugment",
        "augmented",
        System(
            "albumentations",
            "albumentations",
            rewritten.augmented_albumentations,
            [{"workers": CORES}, {"workers": 2 * CORES}],
        ),
        System("DALI", "nvidia-dali-cuda130", rewritten.augmented_dali, DALI),
    ),
    image_folder_recipe(
        "evaluation",
        "unchanged evaluation: resize, crop",
        "evaluation",
        System("DALI", "nvidia-dali-cuda130", rewritten.evaluation_dali, DALI),
        System("TurboLoader", "turboloader", rewritten.evaluation_turboloader, TURBOLOADER),
    ),
    Recipe(
        "tensors",
        "unchanged TensorDataset, 784 floats",
        [
            System("shardfeed", "shardfeed", partial(tensors_speed, "shardfeed"), module="shardfeed"),
            System("DataLoader", "torch", partial(tensors_speed, "torch.utils.data")),
            System("TurboLoader", "turboloader", tensors_turboloader),
        ],
    ),
]
