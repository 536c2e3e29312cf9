"""Checksums of batches, indices and Datasets. Saved states and seeds depend on these values, so they must not change.

_writing/fingerprint.py lists the package's other hashers.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import PurePath
from types import ModuleType
from zlib import crc32

import numpy
import torch
from torch.utils.data import ConcatDataset, Subset

from ..._base.hints import Array, UserDataset
from ..._batches.memory import is_dense

_MAX_NUMBERS = 128  # array elements or mapping values to sample
_MAX_ITEMS = 8  # list items to sample
_MAX_DEPTH = 8  # levels of nested containers to visit


def fingerprint(value: object, depth: int = _MAX_DEPTH) -> int:
    """Return a checksum that is the same in each process. It reads only a sample of a large value.

    `depth` is the number of levels of nested containers that may still be visited.
    """
    if isinstance(value, (list, tuple)):
        return _of_list(value, depth)
    if isinstance(value, torch.Tensor):
        return _of_tensor(value)
    if isinstance(value, numpy.ndarray):
        return _of_array(value, depth)
    if isinstance(value, bytes):
        return crc32(value[:4096], len(value))
    if isinstance(value, str):
        return crc32(value[:4096].encode("utf-8", "replace"), len(value))
    if isinstance(value, (int, float, range, slice, numpy.generic, PurePath)):
        return crc32(str(value).encode())
    if depth == 0:
        return 0
    if isinstance(value, Mapping):
        # Add up the values' checksums, so that their order does not matter. The mask keeps the sum within 32 bits.
        return sum(fingerprint(item, depth - 1) for item in islice(value.values(), _MAX_NUMBERS)) & 0xFFFFFFFF
    if isinstance(value, (type, ModuleType)) or callable(value):  # code, not data
        return 0
    # Any other object is represented by its dataclass fields, or else by its instance attributes.
    fields = {name: getattr(value, name, None) for name in getattr(type(value), "__dataclass_fields__", ())}
    attributes = fields or getattr(value, "__dict__", {})
    # Halve the depth, since the object may refer to large structures such as its Dataset.
    # Round up, since at depth 0 the attributes would not be read at all.
    return fingerprint(attributes, (depth + 1) // 2)


def dataset_checksum(dataset: UserDataset) -> int:
    """Return a checksum of a map-style Dataset's length, ConcatDataset parts and Subset indices. No sample is read."""
    if isinstance(dataset, Subset):
        return extend(dataset_checksum(dataset.dataset), fingerprint(dataset.indices))
    if isinstance(dataset, ConcatDataset):
        return fingerprint([dataset_checksum(part) for part in dataset.datasets])
    return rows_in(dataset) & 0xFFFFFFFF


def rows_in(dataset: UserDataset) -> int:
    """Return the length of a map-style Dataset, or 0 if it has none."""
    with suppress(Exception):
        return len(dataset)
    return 0


def extend(checksum: int, number: int) -> int:
    """Add a fingerprint to a running checksum."""
    return crc32(number.to_bytes(4, "little"), checksum)


def as_int64(items: Sequence[object]) -> bytes | None:
    """Pack integers as int64, or return None if an item is not such an integer."""
    try:
        return struct.pack(f"{len(items)}q", *items)  # faster than numpy or array
    except (struct.error, TypeError):
        return None


def _of_list(items: Sequence[object], depth: int) -> int:
    """Return a checksum of all items if they are integers, and otherwise of a few evenly spaced items."""
    if items and isinstance(items[0], (int, numpy.integer)):
        packed = as_int64(items)
        if packed is not None:
            return crc32(packed)
    checksum = len(items)
    if depth == 0:
        return checksum
    step = len(items) // _MAX_ITEMS + 1
    for item in items[::step]:
        checksum = extend(checksum, fingerprint(item, depth - 1))
    return checksum


def _of_tensor(tensor: torch.Tensor) -> int:
    try:
        return _of_array(tensor.numpy())
    except (TypeError, RuntimeError):  # for example bfloat16, which numpy does not support
        if is_dense(tensor):
            return _of_array(tensor.to(torch.float32).numpy(force=True))
        return int(tensor.dim())  # the values are not readily available, as in a sparse tensor


def _of_array(values: Array, depth: int = 0) -> int:
    """Return a checksum of an array's size and of evenly spaced elements."""
    # Make the step odd. Row lengths are often powers of two, and an even step would then skip whole columns.
    step = (values.size // _MAX_NUMBERS) | 1
    sample = values.flat[::step]
    if values.dtype.kind not in "biufcSU":  # neither numbers nor strings
        return _of_list(sample.tolist(), depth)
    return crc32(sample.tobytes(), values.size)
