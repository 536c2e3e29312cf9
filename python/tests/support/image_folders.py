"""Small torchvision datasets, and helpers that compare native (Go) batches with torchvision's.

Importing this module requires torchvision.
"""

import os
import warnings
from pathlib import Path

import numpy
import pytest
import torch
from PIL import Image
from torchvision import datasets
from torchvision import transforms as v1

from shardfeed import DataLoader

ROWS = 12
ROWS_IN_MEMORY = 12
NORMALIZE = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)


def make_random_image(number, size):
    """Return a smooth random RGB image, using `number` as the seed."""
    colors = numpy.random.default_rng(number).integers(0, 256, (9, 9, 3), "uint8")
    return Image.fromarray(colors).resize(size, Image.Resampling.BICUBIC)


def write_folder(root, size=lambda number: (70 + 3 * number, 90 - number), suffix="png"):
    """Write ROWS images into three class directories under `root`, and return `root`."""
    for number in range(ROWS):
        (root / str(number % 3)).mkdir(exist_ok=True, parents=True)
        make_random_image(number, size(number)).save(root / str(number % 3) / f"{number:02}.{suffix}")
    return root


@pytest.fixture(autouse=True)
def no_warnings():
    """Turn UserWarnings into errors, except for the warning about too many workers."""
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        warnings.filterwarnings("ignore", "This DataLoader will create")
        yield


def training_transform(*rest, size=40):
    """Return the standard ImageNet training transform, followed by the transforms in `rest`."""
    return v1.Compose(
        [v1.RandomResizedCrop(size), v1.RandomHorizontalFlip(), v1.ToTensor(), v1.Normalize(*NORMALIZE), *rest]
    )


def to_bitwise_comparable(value):
    """Convert a batch so that == compares its types, strides and raw bytes."""
    if isinstance(value, torch.Tensor):
        return type(value), value.dtype, value.shape, value.stride(), value.numpy().tobytes()
    if isinstance(value, Image.Image):
        return value.mode, value.size, value.tobytes()
    return (type(value), [to_bitwise_comparable(item) for item in value]) if isinstance(value, (list, tuple)) else value


def make_shuffled_loader(dataset, batch_size=4, **options):
    """Return a shuffling DataLoader with a fixed seed."""
    return DataLoader(dataset, batch_size, shuffle=True, generator=torch.Generator().manual_seed(5), **options)


def call_without_native(function):
    """Call `function` with native (Go) image processing disabled."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SHARDFEED_NATIVE", "0")
        return function()


def same_as_python(dataset, passes=1, **options):
    """Assert that native (Go) and Python image loading yield identical batches, and return the native stats."""
    loader, oracle = make_shuffled_loader(dataset, **options), make_shuffled_loader(dataset, **options)
    for _ in range(passes):
        assert to_bitwise_comparable(list(loader)) == call_without_native(lambda: to_bitwise_comparable(list(oracle)))
    assert oracle.stats()["native"]["samples"] == 0
    return loader.stats()["native"]


def engine_pids(parent=None):
    """Return the PIDs of the Go image processes and zombies that are children of `parent` (default: this process)."""
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            state, its_parent = stat.read_text().rpartition(")")[2].split()[:2]
            if int(its_parent) == (parent or os.getpid()) and (
                state == "Z" or b"--recipes-of" in stat.with_name("cmdline").read_bytes()
            ):
                found.append(int(stat.parent.name))
        except OSError:
            pass
    return found


def make_in_memory_dataset(name, transform, target_transform=None, members=None):
    """Create the torchvision dataset class `name` with random in-memory data, without reading any files.

    The arrays have the same layout as in the real dataset. If `members` is set, the result is an instance of a
    subclass with those attributes.
    """
    cls = getattr(datasets, name) if members is None else type("Own", (getattr(datasets, name),), members)
    data = cls.__new__(cls)
    datasets.VisionDataset.__init__(data, "none", transform=transform, target_transform=target_transform)
    pixels = numpy.random.default_rng(1).integers(0, 256, (ROWS_IN_MEMORY, 3, 20, 18), "uint8")
    labels = numpy.arange(ROWS_IN_MEMORY)
    if name == "QMNIST":
        data.data, data.targets, data.compat = (
            torch.tensor(pixels[:, 0]),
            torch.arange(8 * ROWS_IN_MEMORY).view(ROWS_IN_MEMORY, 8),
            True,
        )
    elif "MNIST" in name:
        data.data, data.targets = torch.tensor(pixels[:, 0]), torch.tensor(labels)
    elif name in ("SVHN", "STL10"):
        data.data, data.labels = pixels.transpose(0, 1, 3, 2), labels
    else:
        data.data, data.targets = pixels[:, 0] if name == "USPS" else pixels.transpose(0, 2, 3, 1), labels.tolist()
    return data
