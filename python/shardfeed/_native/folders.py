"""Find the ImageFolder and the file behind a row of a Dataset."""

import sys
from collections.abc import Iterator
from typing import Any

import numpy

from .._base.hints import Index, UserDataset
from .._base.stand_ins import plain_type
from .._data.wrappers import resolve_concat_index
from .._imaging import causes, originals
from .loaders import tensor_loader

_FOLDERS = "torchvision.datasets.folder"
_DATASETS = "torch.utils.data.dataset"
# The supported Dataset classes, each mapped to the class that defines its __getitem__. ImageNet is torchvision's
# subclass of ImageFolder, and only lists its files differently.
_SUPPORTED_CLASSES = {
    (_FOLDERS, "ImageFolder"): (_FOLDERS, "DatasetFolder"),
    ("torchvision.datasets.imagenet", "ImageNet"): (_FOLDERS, "DatasetFolder"),
    (_DATASETS, "Subset"): (_DATASETS, "Subset"),
    (_DATASETS, "ConcatDataset"): (_DATASETS, "ConcatDataset"),
}
_SEQUENCES = (list, tuple, range, numpy.ndarray)
_INTEGERS = frozenset((numpy.int32, numpy.int64, numpy.longlong, numpy.uint32, numpy.uint64))

# Caches the result of _verify_class for each class found to be unmodified.
_verified_classes: dict[type, tuple[str, object, object]] = {}


def locate(dataset: UserDataset, row: Index) -> tuple[UserDataset, int] | None:
    """Return the ImageFolder that contains a row and the row's index in it, or None if Python must read it."""
    try:
        while True:
            index = row if type(row) is int else _to_int(row)
            reader = reader_of(dataset)
            if reader == "DatasetFolder":
                count = len(dataset.samples)
                return (
                    (dataset, index % count)
                    if -count <= index < count and not _folder_fallback_reason(dataset)
                    else None
                )
            if reader == "Subset" and is_sequence(dataset.indices):
                dataset, row = dataset.dataset, dataset.indices[index]
            elif reader == "ConcatDataset":
                dataset, row = resolve_concat_index(dataset, index)
            else:
                return None
    except AttributeError, IndexError, TypeError:  # Python then reads the row, and raises the usual error
        return None


def refusal(dataset: UserDataset) -> str:
    """Return the reason why Go cannot load every row of dataset, or "" if it can."""
    _verified_classes.clear()  # the cache would miss a function whose code was replaced in place
    return next(filter(None, map(_leaf_fallback_reason, _leaf_datasets(dataset))), "")


def _leaf_datasets(dataset: UserDataset) -> Iterator[UserDataset]:
    reader = reader_of(dataset)
    if reader == "Subset" and is_sequence(dataset.indices):
        yield from _leaf_datasets(dataset.dataset)
    elif reader == "ConcatDataset":
        for part in dataset.datasets:
            yield from _leaf_datasets(part)
    else:
        yield dataset


def _to_int(row: Index) -> int:
    if type(row) in _INTEGERS:
        return int(row)
    torch = sys.modules.get("torch")
    if torch is None or type(row) is not torch.Tensor:
        raise TypeError(row)
    if row.ndim == 0 and row.dtype in (torch.int64, torch.int32):
        return int(row)
    raise TypeError(row)


def is_sequence(values: object) -> bool:
    """Return whether values is a list, tuple, range, array or tensor, so that indexing runs no user code."""
    return plain_type(values) in _SEQUENCES or type(values) is getattr(sys.modules.get("torch"), "Tensor", None)


def reader_of(dataset: UserDataset) -> str:
    """Return the name of the library class that implements dataset's __getitem__, such as "Subset".

    Return "" if the dataset's class is unsupported or has been patched.
    """
    cls = type(dataset)
    verified = _verified_classes.get(cls)
    if verified is None or cls.__getitem__ is not verified[1]:
        verified = _verify_class(cls)
    if verified is None:
        return ""
    getitems = getattr(dataset, "__getitems__", None)
    if getitems is None:
        return verified[0] if verified[2] is None else ""
    return verified[0] if getattr(getitems, "__self__", None) is dataset and getitems.__func__ is verified[2] else ""


def _verify_class(cls: Any) -> tuple[str, object, object] | None:
    """Check that cls is a supported Dataset class whose __getitem__ and __getitems__ are unpatched.

    If so, cache and return the name of the class that defines them, and the two methods. Otherwise, return None.
    """
    if (cls.__module__, cls.__qualname__) not in _SUPPORTED_CLASSES or not originals.is_original_class(cls):
        return None
    module, reader = _SUPPORTED_CLASSES[cls.__module__, cls.__qualname__]
    if not originals.is_original(cls.__getitem__, module, reader, "__getitem__"):
        return None
    getitems = getattr(cls, "__getitems__", None)
    if getitems is not None and not originals.is_original(getitems, module, reader, "__getitems__"):
        return None
    _verified_classes[cls] = (reader, cls.__getitem__, getitems)
    return _verified_classes[cls]


def _leaf_fallback_reason(dataset: UserDataset) -> str:
    cls, reader = type(dataset), reader_of(dataset)
    if reader == "DatasetFolder":
        return _folder_fallback_reason(dataset)
    if reader == "Subset":
        return f"Subset.indices has unsupported type {type(dataset.indices).__name__}"
    if (cls.__module__, cls.__qualname__) in _SUPPORTED_CLASSES:
        is_stock = originals.is_original(
            cls.__getitem__, *_SUPPORTED_CLASSES[cls.__module__, cls.__qualname__], "__getitem__"
        )
        return causes.patched(cls.__name__, getattr(dataset, "__getitems__", cls) if is_stock else cls.__getitem__)
    for base in cls.__mro__:
        if (base.__module__, base.__qualname__) in _SUPPORTED_CLASSES:
            return f"{cls.__module__}.{cls.__qualname__} is a subclass of {base.__name__}"
    return f"{cls.__module__}.{cls.__qualname__} is not an ImageFolder"


def _folder_fallback_reason(folder: UserDataset) -> str:
    module = sys.modules[_FOLDERS]  # stock.changed checks this module's functions for patches
    if (
        folder.loader is not module.default_loader
        and folder.loader is not module.pil_loader
        and tensor_loader(folder.loader) is None
    ):
        return "the ImageFolder uses a custom loader"
    if plain_type(folder.samples) not in _SEQUENCES:
        return f"ImageFolder.samples has unsupported type {type(folder.samples).__name__}"
    return ""
