"""Decide which arrays of a batch share memory, and gather tensors in pinned memory, so that one copy moves many.

An array keeps all memory alive that it is a view of. Loops collect labels, so those must not share memory with images.

The pinned memory is PyTorch's, because its allocator reuses memory only after the copies from it are done. It wouldn't
do that for the Loader's shared memory.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Hashable, Sequence
from typing import TYPE_CHECKING, Any

from .containers import leaves, map_leaves

if TYPE_CHECKING:
    import torch

LARGE = 1 << 16  # bytes: is_minor holds only beside a column of at least this size

_ALIGNMENT = 256  # as CUDA aligns allocations
_SMALL = 1 << 14  # bytes


def is_dense(value: object) -> bool:
    """Report whether a value is an ordinary tensor in CPU memory, so that its bytes, type and shape describe it fully."""
    torch = sys.modules.get("torch")
    if (
        torch is None
        or not isinstance(value, torch.Tensor)
        or type(value).__torch_dispatch__ is not torch.Tensor.__torch_dispatch__
    ):
        return False
    return bool(value.is_cpu and value.layout == torch.strided) and not (
        value.requires_grad or value.is_quantized or value.is_nested
    )


def is_plain(value: object) -> bool:
    """Report whether a value is a dense tensor that isn't empty and isn't of a subclass."""
    import torch

    return type(value) is torch.Tensor and is_dense(value) and value.numel() > 0


def is_minor(size: int, largest: int) -> bool:
    """Report whether a column is so much smaller than the largest of its batch that a copy of it costs little."""
    return largest >= LARGE and size * 8 <= largest


def size_class(tensor: torch.Tensor) -> int:
    """Return a number that tensors share only if both are small, or neither has four times the bytes of the other."""
    size: int = tensor.numel() * tensor.element_size()
    return math.ceil(math.log2(max(size, _SMALL)) / 2)


class Allocation:
    """Copies of some tensors, in one allocation that has a region for each type."""

    def __init__(self, tensors: list[torch.Tensor]) -> None:
        import torch

        sizes: dict[torch.dtype, int] = {}  # in bytes, by type
        self._layouts = []  # of the tensors within the regions
        for tensor in tensors:
            start = sizes.get(tensor.dtype, 0)
            # empty_like keeps a layout such as channels_last, and gives a dense one to slices and expanded tensors.
            strides = tensor.stride() if tensor.is_contiguous() else torch.empty_like(tensor).stride()
            self._layouts.append((tensor.dtype, start // tensor.element_size(), tensor.shape, strides))
            end = start + tensor.numel() * tensor.element_size()
            sizes[tensor.dtype] = end + -end % _ALIGNMENT
        self._sizes = sizes
        self._memory = torch.empty(sum(sizes.values()), dtype=torch.uint8, device="cpu", pin_memory=True)
        self._use(self._memory.split(list(sizes.values())))  # type: ignore[no-untyped-call]
        for view, tensor in zip(self.tensors, tensors):
            view.copy_(tensor)

    def move(self, device: torch.device) -> None:
        """Start to copy the allocation to a device, on the current CUDA stream. regions and tensors then refer to the copy."""
        regions = self._memory.to(device, non_blocking=True).split(list(self._sizes.values()))  # type: ignore[no-untyped-call]
        # torch.save refuses tensors of different types in one storage. A copy within the device takes little time.
        self._use(regions if len(regions) == 1 else [region.clone() for region in regions])

    def _use(self, regions: Sequence[torch.Tensor]) -> None:
        # Unlike a slice, each tensor has its own version, so a change in place doesn't disturb the gradients of others.
        # They share their region's storage: record_stream and the pinned allocator would ignore a storage for a part.
        self.regions = regions
        typed = {dtype: region.view(dtype) for dtype, region in zip(self._sizes, regions)}
        self.tensors = [
            typed[dtype]
            .new_empty(0)
            .set_(typed[dtype].untyped_storage(), typed[dtype].storage_offset() + start, shape, strides)
            for dtype, start, shape, strides in self._layouts
        ]


class Gathered:
    """A batch whose tensors are copied into pinned memory. blocks has the Allocations, by key.

    key_of gives the same key to tensors that are to share an allocation, and None to leaves that stay outside.
    """

    def __init__(self, batch: object, is_leaf: Callable[[object], bool], key_of: Callable[[object], Hashable]) -> None:
        self._batch, self._is_leaf = batch, is_leaf
        found = leaves(batch, is_leaf)
        self._keys = [key_of(leaf) for leaf in found]
        groups: dict[Hashable, list[Any]] = {}
        for key, leaf in zip(self._keys, found):
            groups.setdefault(key, []).append(leaf)
        self.outside = groups.pop(None, [])
        self.blocks = {key: Allocation(tensors) for key, tensors in groups.items()}

    def batch(self, convert: Callable[[object], object] = lambda leaf: leaf) -> object:
        """Return the batch with the copies of its tensors, and with the other leaves converted."""
        keys = iter(self._keys)
        tensors = {key: iter(allocation.tensors) for key, allocation in self.blocks.items()}

        def replace(leaf: object) -> object:
            key = next(keys)
            return convert(leaf) if key is None else next(tensors[key])

        return map_leaves(replace, self._batch, self._is_leaf)
