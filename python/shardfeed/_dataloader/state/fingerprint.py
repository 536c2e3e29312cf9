"""Checksums of batches, indices and Datasets. Saved states and seeds depend on these values, so they must not change.

The low 32 bits of a checksum ignore the values of tensors on a GPU, and seeds use only these bits. full_fingerprint
puts those values into the higher bits. A saved checksum may lack the higher bits, so compare with checksums_match.

_writing/fingerprint.py lists the package's other hashers.
"""

import struct
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import PurePath
from types import ModuleType
from typing import Any
from zlib import crc32

import numpy
import torch
from torch.utils.data import ConcatDataset, Subset

from ..._base.hints import Array, UserDataset
from ..._base.stand_ins import plain_type
from ..._batches.memory import is_dense

_MAX_NUMBERS = 128  # array elements or mapping values to sample
_MAX_ITEMS = 8  # list items to sample
_MAX_DEPTH = 8  # levels of nested containers to visit
_MAX_COPIED = 1 << 20  # a GPU tensor with more elements is sampled before it is copied to the CPU
_GPU_TYPES = "cuda", "mps", "xpu"
LOW_BITS = 0xFFFFFFFF

_OnGpu = Callable[[torch.Tensor], int]


def fingerprint(value: Any, depth: int = _MAX_DEPTH, on_gpu: _OnGpu = torch.Tensor.dim) -> int:
    """Return a checksum that is the same in each process. It reads only a sample of a large value.

    `depth` is the number of levels of nested containers that may still be visited. `on_gpu` returns the checksum of a
    tensor on a GPU.
    """
    if isinstance(value, (list, tuple)):
        return _list_checksum(value, depth, on_gpu)
    if isinstance(value, torch.Tensor):
        return _tensor_checksum(value, on_gpu)
    if isinstance(value, numpy.ndarray):
        return _array_checksum(value, depth, on_gpu)
    if isinstance(value, bytes):
        return crc32(value[:4096], len(value))
    if isinstance(value, str):
        return crc32(value[:4096].encode("utf-8", "replace"), len(value))
    if isinstance(value, (int, float, range, slice, numpy.generic, PurePath)):
        return crc32(str(value).encode())
    if plain_type(value) is list:  # a result of shardfeed.shared
        return _list_checksum(value, depth, on_gpu)
    if depth == 0:
        return 0
    if isinstance(value, Mapping):
        # Add up the values' checksums, so that their order does not matter. The mask keeps the sum within 32 bits.
        return sum(fingerprint(item, depth - 1, on_gpu) for item in islice(value.values(), _MAX_NUMBERS)) & 0xFFFFFFFF
    if isinstance(value, (type, ModuleType)) or callable(value):  # code, not data
        return 0
    # Any other object is represented by its dataclass fields, or else by its instance attributes.
    fields = {name: getattr(value, name, None) for name in getattr(type(value), "__dataclass_fields__", ())}
    attributes = fields or getattr(value, "__dict__", {})
    # Halve the depth, since the object may refer to large structures such as its Dataset.
    # Round up, since at depth 0 the attributes would not be read at all.
    return fingerprint(attributes, (depth + 1) // 2, on_gpu)


def full_fingerprint(value: object) -> int:
    """Return a checksum of `value` that includes GPU tensor data. Synchronize with the GPU only if there is any."""
    found = []

    def note(tensor: torch.Tensor) -> int:
        found.append(tensor)
        return tensor.dim()

    low = fingerprint(value, _MAX_DEPTH, note)
    return _pack_checksums(low, fingerprint(value, _MAX_DEPTH, _gpu_tensor_checksum)) if found else low


def checksums_match(saved: int | None, current: int | None) -> bool:
    """Report whether two checksums match. The upper 32 bits, for GPU data, are ignored if they are zero in `saved`."""
    return saved == current or (current is not None and saved == current & LOW_BITS)


def _pack_checksums(low: int, high: int) -> int:
    """Pack two 32-bit checksums into an int64 whose upper half is never zero."""
    return low | (high >> 1 or 1) << 32


def dataset_checksum(dataset: UserDataset) -> int:
    """Return a checksum of the Dataset's structure (lengths and Subset indices), without reading any samples."""
    if isinstance(dataset, Subset):
        return extend_checksum(dataset_checksum(dataset.dataset), full_fingerprint(dataset.indices))
    if isinstance(dataset, ConcatDataset):
        parts = [dataset_checksum(part) for part in dataset.datasets]
        low = fingerprint([part & LOW_BITS for part in parts])
        return _pack_checksums(low, fingerprint(parts)) if any(part > LOW_BITS for part in parts) else low
    return dataset_length(dataset) & 0xFFFFFFFF


def dataset_length(dataset: UserDataset) -> int:
    """Return the length of a map-style Dataset, or 0 if it has none."""
    with suppress(Exception):
        return len(dataset)
    return 0


def extend_checksum(checksum: int, value: int) -> int:
    """Return the running checksum updated with `value`."""
    if checksum | value <= LOW_BITS:
        return crc32(value.to_bytes(4, "little"), checksum)
    low = extend_checksum(checksum & LOW_BITS, value & LOW_BITS)
    return _pack_checksums(low, extend_checksum(checksum >> 32, value >> 32))


def as_int64(items: Sequence[object]) -> bytes | None:
    """Pack `items` as int64 bytes, or return None if any item is not an integer in that range."""
    try:
        return struct.pack(f"{len(items)}q", *items)  # faster than numpy or array
    except struct.error, TypeError:
        return None


def _list_checksum(items: Sequence[object], depth: int, on_gpu: _OnGpu) -> int:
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
        checksum = extend_checksum(checksum, fingerprint(item, depth - 1, on_gpu))
    return checksum


def _gpu_tensor_checksum(tensor: torch.Tensor) -> int:
    tensor = tensor.detach()
    is_strided = tensor.layout == torch.strided and not tensor.is_nested
    if is_strided and tensor.numel() > _MAX_COPIED:
        tensor = tensor.flatten()[:: (tensor.numel() // _MAX_NUMBERS) | 1]
    return fingerprint(tensor.cpu())


def _tensor_checksum(tensor: torch.Tensor, on_gpu: _OnGpu) -> int:
    try:
        return _array_checksum(tensor.numpy())
    except TypeError, RuntimeError:  # for example bfloat16, which numpy does not support
        if is_dense(tensor):
            return _array_checksum(tensor.to(torch.float32).numpy(force=True))
        if tensor.device.type in _GPU_TYPES:
            return on_gpu(tensor)
        return int(tensor.dim())  # the values are not readily available, as in a sparse tensor


def _array_checksum(values: Array, depth: int = 0, on_gpu: _OnGpu = torch.Tensor.dim) -> int:
    """Return a checksum of an array's size and of evenly spaced elements.

    An array of Python objects is treated as a list, and `depth` and `on_gpu` are passed to _list_checksum.
    """
    # Make the step odd. Row lengths are often powers of two, and an even step would then skip whole columns.
    step = (values.size // _MAX_NUMBERS) | 1
    sample = values.flat[::step]
    if values.dtype.kind not in "biufcSU":  # neither numbers nor strings
        return _list_checksum(sample.tolist(), depth, on_gpu)
    return crc32(sample.tobytes(), values.size)
