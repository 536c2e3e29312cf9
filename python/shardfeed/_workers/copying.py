"""Copy a row, since the code that made it may fill the same dict or array for the next one."""

from __future__ import annotations

import copy
import sys
from collections.abc import MutableMapping
from dataclasses import is_dataclass
from types import SimpleNamespace
from typing import Any

import numpy

from .._base.hints import Sample
from .._batches.stored import Code, StoredFloat, StoredInt, StoredList
from .._feed import lazy_images, originals

_IMMUTABLE = frozenset({int, float, bool, str, bytes, type(None), Code, StoredInt, StoredFloat})


def copy_row(value: Sample) -> Sample:
    """Return a copy of containers, arrays, tensors and images. Other objects stay the same."""
    kind = type(value)
    if kind in _IMMUTABLE:
        return value
    if kind is dict:
        other = value.copy()
        for name, item in value.items():  # faster than a comprehension
            if type(item) not in _IMMUTABLE:
                other[name] = copy_row(item)
        return other
    if isinstance(value, numpy.ndarray):
        return value.copy()
    if kind is list:
        return value.copy() if _IMMUTABLE.issuperset(map(type, value)) else [copy_row(item) for item in value]
    if kind is tuple:
        return value if _IMMUTABLE.issuperset(map(type, value)) else tuple([copy_row(item) for item in value])
    return _of_other(value)


def _of_other(value: Sample) -> Sample:
    if isinstance(value, int):
        return value
    if (original := originals.unopened(value)) is not None:
        return original.image()
    if type(value) is StoredList:
        return StoredList(copy_row(list(value)), value.stored, value.column)
    if isinstance(value, numpy.generic):
        return value.copy() if isinstance(value, numpy.void) else value
    if _is_instance(value, "torch", "Tensor"):
        return value.detach().clone()
    if _is_instance(value, "PIL.Image", "Image"):
        return _of_image(value)
    if isinstance(value, tuple) and hasattr(value, "_make"):
        return value._make([copy_row(item) for item in value])
    if isinstance(value, memoryview):
        return bytes(value)
    if isinstance(value, (list, bytearray)) or type(value).__module__ == "array":
        return copy.deepcopy(value)
    if isinstance(value, dict) or (
        isinstance(value, MutableMapping) and isinstance(getattr(value, "data", None), dict)
    ):  # such as a UserDict
        other = copy.copy(value)
        for name, item in value.items():
            other[name] = copy_row(item)
        return other
    if (
        (is_dataclass(value) or isinstance(value, SimpleNamespace))
        and hasattr(value, "__dict__")
        and not isinstance(value, type)
    ):
        record = copy.copy(value)
        vars(record).update(copy_row(vars(value)))
        return record
    return value


def _is_instance(value: Sample, module: str, name: str) -> bool:
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def _of_image(image: Any) -> Any:
    original = originals.untouched(image)
    if original is not None:
        return original.image()
    if getattr(image, "tile", None) and not getattr(image, "is_animated", False):
        return image  # its pixels are still in its file
    content = lazy_images.content_of(image)
    memory = originals.memory_of(image)  # before the copy loads it, and closes its file
    other = image.copy() if content is None else lazy_images.lazy(content)
    originals.with_memory(other, *memory)
    other.copy_of = getattr(image, "copy_of", type(image))  # the plan of a write has this type
    if not getattr(image, "is_animated", False):  # write stores its file, if that has the same pixels
        other.format = image.format
        other.filename = getattr(image, "filename", "")
    return other
