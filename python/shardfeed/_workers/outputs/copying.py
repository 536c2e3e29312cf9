"""Copy a row, because the code that produced it may reuse the same dict or array for the next row.

Rows from shardfeed's files contain some special values:

  - Code and StoredList are numbers and lists that remember their type in the file.
  - An image may have an "original", which represents its encoded bytes and can create the image again.
  - A lazy image is decoded only when its pixels are used.
"""

import copy
from collections.abc import MutableMapping
from dataclasses import is_dataclass
from types import SimpleNamespace
from typing import Any

import numpy

from ..._base.hints import Sample
from ..._batches.stored import Code, StoredList
from ..._data.wrappers import torch_class
from ..._feed import lazy_images, originals

_IMMUTABLE = frozenset({int, float, bool, str, bytes, type(None), Code})


def copy_row(value: Sample) -> Sample:
    """Recursively copy containers, arrays, tensors and images. Other objects are returned as they are."""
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
    return _copy_other(value)


def _copy_other(value: Sample) -> Sample:
    """Copy a value whose type has no fast path in copy_row."""
    if isinstance(value, int):  # a subclass such as an IntEnum, which is treated as immutable too
        return value
    if (
        original := originals.original_if_unopened(value)
    ) is not None:  # an image whose encoded bytes haven't been read yet
        return original.image()
    if type(value) is StoredList:
        return StoredList(copy_row(list(value)), value.stored, value.column)
    if isinstance(value, numpy.generic):  # NumPy scalars are immutable, except for structured ones (void)
        return value.copy() if isinstance(value, numpy.void) else value
    if isinstance(value, torch_class("Tensor", "torch")):
        return value.detach().clone()
    if originals.is_image(value):
        return _copy_image(value)
    if isinstance(value, tuple) and hasattr(value, "_make"):  # a named tuple
        return value._make([copy_row(item) for item in value])
    if isinstance(value, memoryview):
        return bytes(value)
    if isinstance(value, (list, bytearray)) or type(value).__module__ == "array":
        return copy.deepcopy(value)
    if _is_dict_like(value):
        other = copy.copy(value)
        for name, item in value.items():
            other[name] = copy_row(item)
        return other
    if _is_record(value):
        record = copy.copy(value)
        vars(record).update(copy_row(vars(value)))
        return record
    return value


def _is_dict_like(value: Sample) -> bool:
    """Report whether a value is a dict, or a wrapper around one such as a UserDict."""
    if isinstance(value, dict):
        return True
    return isinstance(value, MutableMapping) and isinstance(getattr(value, "data", None), dict)


def _is_record(value: Sample) -> bool:
    """Report whether a value is a dataclass instance or a SimpleNamespace, with its fields in __dict__."""
    if not (is_dataclass(value) or isinstance(value, SimpleNamespace)):
        return False
    return hasattr(value, "__dict__") and not isinstance(value, type)


def _copy_image(image: Any) -> Any:
    """Copy a Pillow image, if possible without decoding it.

    The copy remembers the file that the image came from, so that write() can store that file instead of re-encoding.
    """
    original = originals.untouched(image)  # None if the image has no original, or has been decoded or edited
    if original is not None:
        return original.image()  # a new image from the same encoded bytes
    is_unloaded = getattr(image, "tile", None)  # Pillow empties this list when it loads the pixels
    # Copying an unloaded image would decode it, so share it instead. An animated image must be copied nonetheless,
    # because the code that produced it may seek to another frame.
    if is_unloaded and not getattr(image, "is_animated", False):
        return image
    lazy_content = lazy_images.content_of(image)  # None unless this is an unmodified lazy image
    # Capture the user's metadata edits and the link to the source file first, because image.copy() closes that file.
    edited_info, link_attributes = originals.capture_link_state(image)
    other = image.copy() if lazy_content is None else lazy_images.make_lazy_image(lazy_content)
    originals.with_memory(other, edited_info, link_attributes)  # gives both to the copy
    other.copy_of = getattr(image, "copy_of", type(image))  # write() needs the image's class, which copy() loses
    if not getattr(image, "is_animated", False):  # the copy of an animation is one frame, so it doesn't match the file
        other.format = image.format
        other.filename = getattr(image, "filename", "")
    return other
