"""Tell one batch, or list of indices, from another by a number. States and seeds hold these numbers, so they must not change."""

from __future__ import annotations

from array import array
from collections.abc import Mapping
from typing import Any
from zlib import crc32

import numpy
import torch

from .._workers.tensors import is_dense

_MOST_NUMBERS = 128  # of an array
_MOST_ITEMS = 8  # of a list


def fingerprint(value: Any) -> int:
    """Return a checksum that is the same in each process. It reads only a sample of a large value, and only the type of an unknown one."""
    if isinstance(value, (list, tuple)):
        return _of_list(value)
    if isinstance(value, torch.Tensor):
        return _of_tensor(value)
    if isinstance(value, numpy.ndarray):
        return _of_array(value)
    if isinstance(value, Mapping):
        return sum(map(fingerprint, value.values())) & 0xFFFFFFFF  # the keys may come in any order
    if isinstance(value, bytes):
        return crc32(value[:4096], len(value))
    if isinstance(value, str):
        return crc32(value[:4096].encode("utf-8", "replace"), len(value))
    if isinstance(value, (int, float, range, slice, numpy.number)):
        return crc32(str(value).encode())
    return crc32(type(value).__name__.encode())


def extend(checksum: int, number: int) -> int:
    """Return the checksum of some fingerprints and one more."""
    return crc32(number.to_bytes(4, "little"), checksum)


def _of_list(items: Any) -> int:
    if items and isinstance(items[0], (int, numpy.integer)):
        try:
            return crc32(array("q", items))
        except (TypeError, OverflowError):
            pass
    checksum = len(items)
    for item in items[:: len(items) // _MOST_ITEMS + 1]:
        checksum = extend(checksum, fingerprint(item))
    return checksum


def _of_tensor(tensor: Any) -> int:
    try:
        return _of_array(tensor.numpy())
    except (TypeError, RuntimeError):  # such as bfloat16, which numpy lacks
        return _of_array(tensor.to(torch.float32).numpy(force=True)) if is_dense(tensor) else int(tensor.dim())


def _of_array(values: Any) -> int:
    sample = values.flat[:: values.size // _MOST_NUMBERS | 1]  # an odd step visits all columns of most shapes
    if values.dtype.kind not in "biufcSU":
        return _of_list(sample.tolist())
    return crc32(sample.tobytes(), values.size)
