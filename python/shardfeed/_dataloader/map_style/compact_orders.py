"""Reduce the memory that PyTorch's samplers use for their list of indices from 48 to 4 bytes per row.

The samplers build that list with randperm(...).tolist() or list(range(...)), and then only extend, slice and iterate
over it. An array.array supports the same operations. So while a loader takes indices from a sampler, we shadow the
names `torch` and `list` in PyTorch's two sampler modules with versions that produce arrays.

The samplers' own code still runs, even in a subclass or a framework's wrapper, so the indices and the random numbers
are the same as in PyTorch. This is also true for another thread that uses a sampler at the same time.
"""

from array import array
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import torch
from torch.utils.data import distributed, sampler

from ..._base.devices import default_device_type

LARGE = 1 << 18  # the number of rows at which the saving starts to matter
_MAX_INT32 = 2**31 - 1


def randperm(count: int, **options: Any) -> torch.Tensor:
    """Call torch.randperm. For a large result, tolist() returns an array that shares the tensor's memory."""
    # The samplers pass only `generator`. An array cannot back a tensor if torch's default device is a GPU.
    can_use_array = LARGE <= count <= _MAX_INT32 and set(options) == {"generator"} and default_device_type() == "cpu"
    if not can_use_array:
        return torch.randperm(count, **options)
    # Let torch write the permutation into an array's memory, and override tolist on this one tensor.
    rows = array("i", [0]) * count
    order = torch.randperm(count, out=torch.frombuffer(rows, dtype=torch.int32), **options)
    vars(order)["tolist"] = lambda: rows
    return order


class _Torch:
    """Replaces the torch module inside PyTorch's sampler modules."""

    randperm = staticmethod(randperm)

    def multinomial(self, *args: Any, **options: Any) -> torch.Tensor:
        """Call torch.multinomial. For a 1-D CPU result, tolist() returns a memoryview instead of a copy."""
        order = torch.multinomial(*args, **options)
        if order.is_cpu and order.dim() == 1:
            rows = order.numpy().data
            vars(order)["tolist"] = lambda: rows
        return order

    def __getattr__(self, name: str) -> Any:
        return getattr(torch, name)


def _list(items: Any = ()) -> Sequence[Any]:
    """Behave like list(), but return a compact int32 array for a large range."""
    if type(items) is range and LARGE <= items.stop <= _MAX_INT32:
        return array("i", items)
    return list(items)


@contextmanager
def compact_orders() -> Iterator[None]:
    """Return a context in which PyTorch's samplers store their indices in arrays instead of lists, to save memory."""
    if "list" in vars(distributed):  # the replacements are already installed
        yield
        return
    # Set global variables in torch.utils.data.distributed and torch.utils.data.sampler.
    vars(distributed).update(torch=_Torch(), list=_list)
    vars(sampler).update(torch=_Torch())
    try:
        yield
    finally:
        vars(sampler).update(torch=torch)
        vars(distributed).update(torch=torch)
        vars(distributed).pop("list", None)
