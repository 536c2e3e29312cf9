"""Read the arrays of torchvision's Datasets that hold their images in memory, as their __getitem__ would."""

import sys
from typing import Any, NamedTuple

import numpy

from .._base.hints import Array, Sample, UserDataset
from .._data.wrappers import torch_class
from .._imaging import causes, originals
from .._imaging.engine import ImageRows
from .arguments import Refusal
from .folders import is_sequence


class _DatasetLayout(NamedTuple):
    """Describes how one of torchvision's in-memory Dataset classes stores its images and labels."""

    module: str
    targets: str  # the name of the attribute that holds the labels
    axes: dict[int, str]  # maps dataset.data.ndim to the axis order of one image, such as "yxc"
    is_tensor: bool = False


# Keyed by the class that defines __getitem__. FashionMNIST, KMNIST, EMNIST and CIFAR100 inherit theirs.
_LAYOUTS = {
    "QMNIST": _DatasetLayout("torchvision.datasets.mnist", "targets", {3: "yx"}, is_tensor=True),
    "MNIST": _DatasetLayout("torchvision.datasets.mnist", "targets", {3: "yx"}, is_tensor=True),
    "CIFAR10": _DatasetLayout("torchvision.datasets.cifar", "targets", {3: "yx", 4: "yxc"}),
    "SVHN": _DatasetLayout("torchvision.datasets.svhn", "labels", {4: "cyx"}),
    "STL10": _DatasetLayout("torchvision.datasets.stl10", "labels", {4: "cyx"}),
    "USPS": _DatasetLayout("torchvision.datasets.usps", "targets", {3: "yx"}),
}
# A subclass that defines one of these may run custom code for each row.
_HOOKS = frozenset("__getattribute__ __getitems__ data targets labels compat transform target_transform".split())
_MAX_SIDE = 1024  # the maximum image width and height


def kind_of(dataset: UserDataset) -> str:
    """Return the name of the in-memory torchvision class, such as "MNIST", that dataset is an instance of.

    Return "" if it is not an instance of a supported class.
    """
    return next(
        (name for name, layout in _LAYOUTS.items() if isinstance(dataset, torch_class(name, layout.module))), ""
    )


def read(dataset: UserDataset, rows: Array) -> tuple[ImageRows, list[Sample]]:
    """Return the images and targets at the indexes in rows, without calling dataset.__getitem__.

    Raise Refusal if the dataset is unsupported, and must be read in Python.
    """
    name = kind_of(dataset)
    _check_unmodified(dataset, name)
    try:
        return _select_images(dataset.data, _LAYOUTS[name], rows), _read_targets(dataset, name, rows)
    except (
        AttributeError,
        IndexError,
        OverflowError,
        RuntimeError,
        TypeError,
        ValueError,
    ) as error:  # Python then reads the rows, and raises the same error
        raise Refusal(f"the data or targets of {name} have an unsupported format ({error})") from None


def _check_unmodified(dataset: UserDataset, name: str) -> None:
    """Raise Refusal unless dataset reads samples with the unmodified code of the named torchvision class."""
    cls = type(dataset)
    if not name:
        raise Refusal(f"{cls.__module__}.{cls.__qualname__} is not a supported in-memory torchvision dataset")
    module = _LAYOUTS[name].module
    stock_reader = getattr(sys.modules[module], name).__getitem__
    if not originals.is_original(stock_reader, module, name, "__getitem__"):
        raise Refusal(causes.patched(f"{name}.__getitem__", stock_reader))
    if cls.__getitem__ is not stock_reader or hasattr(dataset, "__getitems__"):
        raise Refusal(f"{cls.__name__} defines a custom __getitem__ or __getitems__")
    for base in cls.__mro__[:-1]:
        if not _HOOKS.isdisjoint(vars(base)):
            raise Refusal(f"the Dataset class {base.__name__} overrides {min(_HOOKS.intersection(vars(base)))}")
    names = vars(sys.modules[module])
    converter = names.get("_Image_fromarray")
    if converter is not None and not originals.is_original(converter, "torchvision.utils", "", "_Image_fromarray"):
        raise Refusal(causes.patched(f"{module}._Image_fromarray", converter))
    for alias, expected in ("Image", sys.modules["PIL.Image"]), ("np", numpy):
        if names.get(alias, expected) is not expected:
            raise Refusal(causes.patched(f"{module}.{alias}", names[alias]))


def _select_images(data: Any, layout: _DatasetLayout, rows: Array) -> ImageRows:
    if type(data) not in ((sys.modules["torch"].Tensor,) if layout.is_tensor else (numpy.ndarray, numpy.memmap)):
        raise TypeError(f"dataset.data has unsupported type {type(data).__name__}")
    array = data.numpy() if layout.is_tensor else numpy.asarray(data)
    if array.dtype != numpy.uint8 or array.ndim not in layout.axes:
        raise TypeError(
            f"dataset.data has an unsupported dtype or number of dimensions: {array.dtype}, ndim={array.ndim}"
        )
    if not -len(array) <= rows.min() <= rows.max() < len(array):
        raise IndexError("a sample index is out of range for dataset.data")
    axes = layout.axes[array.ndim]
    # CIFAR, SVHN and STL10 hold transposed views. Copying them in memory order is many times faster.
    order = sorted(range(1, array.ndim), key=lambda axis: -array.strides[axis])
    images = ImageRows(array.transpose(0, *order), "".join(axes[axis - 1] for axis in order), rows)
    if ("c" in axes and images.side("c") != 3) or not all(1 <= side <= _MAX_SIDE for side in array.shape[1:]):
        raise ValueError(f"dataset.data has unsupported shape {array.shape}")
    return images


def _read_targets(dataset: UserDataset, name: str, rows: Array) -> list[Sample]:
    values = getattr(dataset, _LAYOUTS[name].targets)
    if values is None and name == "STL10":
        return [None] * len(rows)
    if not is_sequence(values):
        raise TypeError(f"expected the targets to be a sequence, but got {type(values).__name__}")
    if name == "CIFAR10" or (name == "QMNIST" and not dataset.compat):
        return [values[row] for row in rows.tolist()]
    torch = sys.modules["torch"]
    if type(values) is torch.Tensor and values.dtype is torch.int64:
        values = values.numpy()  # indexing an array is faster than indexing a tensor
    if name == "QMNIST":
        return [int(values[row][0]) for row in rows.tolist()]
    return [int(values[row]) for row in rows.tolist()]
