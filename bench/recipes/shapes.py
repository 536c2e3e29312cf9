"""Recipes that compare the CPU time of shardfeed.DataLoader and PyTorch's DataLoader.

The Datasets are defined in shape_datasets.py and tensor_datasets.py.

Each shape is a Dataset and a transform of a kind that public training programs have. Both loaders have one persistent
worker for each core. A run counts only if shardfeed's first two batches are bitwise identical to its batches with
SHARDFEED_NATIVE=0.
"""

import importlib
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any
from unittest import mock

import numpy as np

from . import shape_datasets as datasets
from . import tensor_datasets as tensors
from .meter import Meter
from .photos import photos
from .pinning import should_pin
from .recipe import CORES, COST, NATIVE, Figure, Job, Recipe, System, Turn, require
from .user_code import use_one_thread


@dataclass
class ResizableSampler:
    """A sampler that draws random indices with replacement. Its length may be changed between epochs."""

    rows: int
    length: int

    def __len__(self) -> int:
        return self.length

    def __iter__(self) -> Iterator[int]:
        yield from np.random.default_rng(0).integers(self.rows, size=self.length).tolist()


def leaves(batch: Any) -> list[Any]:
    if isinstance(batch, dict):
        batch = list(batch.values())
    return [leaf for part in batch for leaf in leaves(part)] if isinstance(batch, (list, tuple)) else [batch]


def first_batches(module: str, dataset: Any, batch: int) -> list[Any]:
    """Return the tensors in the first two batches from the named module's DataLoader, using fixed seeds."""
    import torch

    options = {
        "sampler": ResizableSampler(len(dataset), 2 * batch),
        "generator": torch.Generator().manual_seed(0),
        "num_workers": 1,
    }
    return leaves(list(importlib.import_module(module).DataLoader(dataset, batch, **options)))


def check(dataset: Any, batch: int) -> None:
    """Check that shardfeed's batches are identical to those computed in Python with the same seeds."""
    ours = first_batches("shardfeed", dataset, batch)
    with mock.patch.dict(os.environ, SHARDFEED_NATIVE="0"):
        has_same_seeds = os.environ.get("SHARDFEED_SEEDS") == "pytorch"
        plain = first_batches("torch.utils.data" if has_same_seeds else "shardfeed", dataset, batch)
    is_same = len(ours) == len(plain) and all(a.dtype == b.dtype and a.equal(b) for a, b in zip(ours, plain))
    require(is_same, "the batches differ from Python's")


def native_share(loader: Any) -> Figure:
    native = loader.stats()["native"]
    if not native or not native["samples"]:
        return Figure(0, "%")
    return Figure(100 * native["samples"] / (native["samples"] + native["python_samples"]), "%")


def measure_epochs(module: str, make: Callable[[Job], Any], batch: int, seeds: str, job: Job) -> Iterator[Turn]:
    """Yield the CPU time per sample, measured over whole epochs so that every batch the workers build is counted."""
    use_one_thread()
    if seeds:
        os.environ["SHARDFEED_SEEDS"] = seeds
    dataset = make(job)
    if module == "shardfeed":
        check(dataset, batch)
    step = CORES * batch
    sampler = ResizableSampler(len(dataset), step)
    loader = importlib.import_module(module).DataLoader(
        dataset, batch, sampler=sampler, num_workers=CORES, persistent_workers=True, pin_memory=should_pin()
    )

    def run_epoch() -> Figure:
        meter = Meter()
        require(sum(len(leaves(each)[0]) for each in loader) == sampler.length, "samples are missing")
        return meter.rate(sampler.length, "samples")

    run_epoch()  # starts the workers
    for share in 0.25, 1:  # calibrate the epoch length twice, because a short epoch gives only a rough speed
        sampler.length = step * max(1, round(run_epoch().value * share * job.seconds / step))
    while True:
        turn = {COST: Figure(run_epoch().cpu or 0, "s")}
        if module == "shardfeed":
            turn[NATIVE] = native_share(loader)
        yield turn


def recipe(name: str, title: str, make: Callable[[Job], Any], batch: int, *needs: str, seeds: str = "") -> Recipe:
    systems = [
        System("shardfeed", "shardfeed", partial(measure_epochs, "shardfeed", make, batch, seeds), module="shardfeed"),
        System("DataLoader", "torch", partial(measure_epochs, "torch.utils.data", make, batch, seeds)),
    ]
    return Recipe(name, title, systems, lambda job: (photos(job), datasets.masks(job)), needs=needs)


CLASSIC = [
    recipe("shape-folder", "ImageFolder with stock transforms", datasets.standard_image_folder, 32),
    recipe("shape-timm", "ImageFolder with timm's recipe", datasets.timm_recipe, 32, "timm.data"),
    recipe("shape-function", "ImageFolder with a function first", datasets.function_first, 32),
    recipe("shape-2-views", "two views, with Pillow's blur", partial(datasets.multi_view_dataset, 0.08, 0), 8),
    recipe("shape-10-views", "two large and eight small views", partial(datasets.multi_view_dataset, 0.4, 8), 8),
    recipe("shape-own", "a Dataset that calls Image.open", datasets.custom_dataset, 32),
    recipe("shape-datasets", "Hugging Face's datasets with a transform", datasets.hugging_face, 16, "datasets"),
    recipe("shape-mask", "a photo and its mask", datasets.segmentation, 8),
    recipe("shape-cifar", "CIFAR10 with crop and flip", datasets.cifar, 128),
    recipe("shape-opencv", "OpenCV and albumentations", datasets.opencv, 32, "cv2", "albumentations"),
]
TENSORS = [
    recipe(
        "shape-processor", "an image processor of transformers, after paste", tensors.processor, 16, "transformers>=5"
    ),
    recipe(
        "shape-slow-processor", "the same with a processor that uses Pillow", tensors.slow_processor, 16, "transformers"
    ),
    recipe("shape-patches", "an image processor that cuts patches", tensors.patch_dataset, 4, "transformers>=5"),
    recipe("shape-decode", "a Dataset with decode_image and v2", tensors.decode_image_dataset, 32, "torchvision>=0.20"),
    recipe(
        "shape-decode-folder", "ImageFolder with decode_image and v2", tensors.decoded_folder, 32, "torchvision>=0.20"
    ),
    recipe("shape-to-image", "a Dataset with ToImage first", tensors.to_image_first, 32, "torchvision>=0.17"),
    recipe("shape-tensor-blur", "ten views, with torchvision's blur", tensors.blurred_views, 4),
    recipe("shape-small-views", "two views of a small image, blurred as tensors", tensors.small_views, 32),
    recipe("shape-numpy", "a Dataset that crops and scales with numpy", tensors.numpy_dataset, 16),
]
GROUPS = {  # command-line aliases that each select several recipes
    "shapes": [each.name for each in CLASSIC + TENSORS],
    "classic-shapes": [each.name for each in CLASSIC],
    "tensor-shapes": [each.name for each in TENSORS],
}
RECIPES = [
    *CLASSIC,
    *TENSORS,
    recipe(
        "torch-seeds",
        "ImageFolder with stock transforms and PyTorch's seeds",
        datasets.standard_image_folder,
        32,
        seeds="pytorch",
    ),
    recipe("own-text", "a Dataset of texts", datasets.text, 64),
    recipe("own-audio", "a Dataset that decodes FLAC", datasets.audio, 16, "soundfile"),
]
