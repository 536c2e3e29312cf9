"""Group the tensors of a batch into a few pinned allocations, so that one transfer to the GPU moves many tensors.

Only tensors of similar size are grouped, because a view keeps its whole allocation alive. Otherwise, a training loop
that collects the labels of every batch would also keep all the images in memory.

The pinned memory comes from PyTorch's allocator, which does not reuse it until pending transfers have finished. Pinning
the Loader's own shared memory would not give that guarantee.
"""

import math
import sys
from collections.abc import Callable, Hashable, Sequence
from typing import TYPE_CHECKING, Any

from .containers import leaves, map_leaves

if TYPE_CHECKING:
    import torch

LARGE = 1 << 16  # The minimum size in bytes of a large column: see is_cheap_to_copy.

_ALIGNMENT = 256  # In bytes. This matches the alignment of CUDA allocations.
_SMALL = 1 << 14  # All tensors of up to this many bytes are in the same size class.


def is_dense(value: object) -> bool:
    """Report whether value is an ordinary CPU tensor, fully described by its bytes, dtype and shape."""
    torch = sys.modules.get("torch")
    if torch is None or not isinstance(value, torch.Tensor):
        return False
    if type(value).__torch_dispatch__ is not torch.Tensor.__torch_dispatch__:
        return False  # The subclass overrides tensor operations.
    if not value.is_cpu or value.layout != torch.strided:
        return False
    return not (value.requires_grad or value.is_quantized or value.is_nested)


def is_plain(value: object) -> bool:
    """Report whether value is a non-empty dense CPU tensor whose type is exactly torch.Tensor."""
    import torch

    return type(value) is torch.Tensor and is_dense(value) and value.numel() > 0


def is_cheap_to_copy(size: int, largest: int) -> bool:
    """Report whether a column is cheap to copy compared with the batch's largest column. Sizes are in bytes."""
    return largest >= LARGE and size * 8 <= largest


def size_class(tensor: torch.Tensor) -> int:
    """Return a key for grouping tensors by size. Above _SMALL, each class spans a factor of four.

    For example, tensors of 20 KiB and 60 KiB have the same class, and one of 100 KiB has the next.
    """
    size: int = tensor.numel() * tensor.element_size()
    return math.ceil(math.log2(max(size, _SMALL)) / 2)


class Allocation:
    """Copies of several tensors in one pinned allocation, which is divided into one region per dtype.

    The attribute tensors lists the copies, and regions lists the byte tensors that back them.
    """

    def __init__(self, tensors: list[torch.Tensor]) -> None:
        import torch

        sizes: dict[torch.dtype, int] = {}  # The size of each region, in bytes.
        self._layouts = []  # The dtype, offset within its region, shape and strides of each tensor.
        for tensor in tensors:
            start = sizes.get(tensor.dtype, 0)
            # empty_like keeps a layout such as channels_last, and gives a dense one to slices and expanded tensors.
            strides = tensor.stride() if tensor.is_contiguous() else torch.empty_like(tensor).stride()
            self._layouts.append((tensor.dtype, start // tensor.element_size(), tensor.shape, strides))
            end = start + tensor.numel() * tensor.element_size()
            sizes[tensor.dtype] = end + -end % _ALIGNMENT  # Round up to the alignment.
        self._sizes = sizes
        self._memory = torch.empty(sum(sizes.values()), dtype=torch.uint8, device="cpu", pin_memory=True)
        self._set_regions(self._memory.split(list(sizes.values())))  # type: ignore[no-untyped-call]
        for view, tensor in zip(self.tensors, tensors):
            view.copy_(tensor)

    def move(self, device: torch.device) -> None:
        """Start copying to a device on the current CUDA stream, and point regions and tensors at the copy."""
        regions = self._memory.to(device, non_blocking=True).split(list(self._sizes.values()))  # type: ignore[no-untyped-call]
        # torch.save rejects tensors of different dtypes that share a storage, so give each region its own. Cloning on
        # the device is cheap.
        self._set_regions(regions if len(regions) == 1 else [region.clone() for region in regions])

    def _set_regions(self, regions: Sequence[torch.Tensor]) -> None:
        """Set self.regions, and rebuild self.tensors on top of them."""
        self.regions = regions
        typed_regions = {dtype: region.view(dtype) for dtype, region in zip(self._sizes, regions)}
        self.tensors: list[torch.Tensor] = []
        for dtype, start, shape, strides in self._layouts:
            region = typed_regions[dtype]
            offset = region.storage_offset() + start
            # Use set_ instead of slicing. Slices share autograd's version counter, so modifying one in place would
            # break the backward pass of the others. Pass the whole storage, because record_stream and the pinned
            # allocator do not track a slice of a storage.
            self.tensors.append(region.new_empty(0).set_(region.untyped_storage(), offset, shape, strides))


class Gathered:
    """A batch whose tensors have been copied into pinned memory.

    key_of is called for each leaf of the batch (see containers.py). Tensors with the same key share the Allocation
    blocks[key]. Leaves whose key is None are not copied, and are listed in the attribute outside.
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
        """Rebuild the batch from the copied tensors. convert is applied to the leaves that were not copied."""
        keys = iter(self._keys)
        tensors = {key: iter(allocation.tensors) for key, allocation in self.blocks.items()}

        def replace(leaf: object) -> object:
            key = next(keys)
            return convert(leaf) if key is None else next(tensors[key])

        return map_leaves(replace, self._batch, self._is_leaf)
