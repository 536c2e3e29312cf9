"""Recipes for unchanged PyTorch programs, beside loaders that need the program rewritten."""

from __future__ import annotations

import importlib
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

import numpy as np

from . import rewritten
from .images import DALI, TURBOLOADER, folder_loader, train_dali, train_turboloader
from .meter import epochs, steady
from .photos import BATCH, check_augmented, check_evaluation, check_training, photos
from .recipe import CORES, Job, Recipe, System, Turn, require

CHECKS = {"training": check_training, "augmented": check_augmented, "evaluation": check_evaluation}


def natively(loader: Any, check: Callable[[Iterable[Any]], None], batches: Iterable[Any]) -> None:
    """Check some batches of a loader, and that Python has made none of their samples."""
    check(batches)
    native = loader.stats()["native"]
    require(native["samples"] and not native["reason"], f"it doesn't run natively: {native}")


def folder_speed(module: str, work: str, job: Job, workers: int) -> Iterator[Turn]:
    """Measure the DataLoader of a module on an ImageFolder."""
    loader = folder_loader(module, photos(job), work, workers)
    check = partial(natively, loader, CHECKS[work]) if module == "shardfeed" else CHECKS[work]
    return steady(job, epochs(loader), BATCH, "images", check)


def on_folder(name: str, title: str, work: str, *others: System) -> Recipe:
    systems = [
        System("shardfeed", "shardfeed", partial(folder_speed, "shardfeed", work), [{"workers": CORES}], "shardfeed"),
        System("DataLoader", "torch", partial(folder_speed, "torch.utils.data", work), [{"workers": CORES}]),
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
        require((inputs.shape, inputs.dtype) == ((BATCH, 784), "float32") and (inputs.T == labels).all(), "the samples are wrong")


def tensors_speed(module: str, job: Job) -> Iterator[Turn]:
    """Measure the DataLoader of a module on a TensorDataset, without workers."""
    import torch

    data = torch.utils.data.TensorDataset(*map(torch.from_numpy, table(job)))
    loader = importlib.import_module(module).DataLoader(data, BATCH, shuffle=True)
    return steady(job, epochs(loader), BATCH, "samples", check_table)


def tensors_turboloader(job: Job) -> Iterator[Turn]:
    import torch
    import turboloader

    loader = turboloader.ArrayDataLoader(*table(job), batch_size=BATCH, shuffle=True)
    batches = ((torch.from_numpy(inputs), torch.from_numpy(labels)) for inputs, labels in epochs(loader))
    return steady(job, batches, BATCH, "samples", check_table)


RECIPES = [
    on_folder(
        "imagefolder",
        "unchanged ImageFolder: crop, flip",
        "training",
        System("DALI", "nvidia-dali-cuda130", train_dali, DALI),
        System("TurboLoader", "turboloader", train_turboloader, TURBOLOADER),
    ),
    # TurboLoader refuses to combine its random resized crop with other augmentation.
    on_folder(
        "augment",
        "unchanged, with RandAugment",
        "augmented",
        System("albumentations", "albumentations", rewritten.augmented_albumentations, [{"workers": CORES}, {"workers": 2 * CORES}]),
        System("DALI", "nvidia-dali-cuda130", rewritten.augmented_dali, DALI),
    ),
    on_folder(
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
