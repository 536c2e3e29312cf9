"""Let PyTorch's samplers keep their order in 4 bytes a row, instead of a list that takes 47.

They make that list with randperm(...).tolist() or list(range(...)), and then only extend, slice and iterate it, which an array
does too. So while a loader draws indices, their two modules see stand-ins for the names torch and list. The samplers' own code
runs, also within a subclass or a framework's wrapper, so the rows and the generators' states are PyTorch's. Another thread that
uses a sampler meanwhile gets the same rows too.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import torch
from torch.utils.data import distributed, sampler

LARGE = 1 << 18  # rows, from which the memory matters
_MOST = 2**31 - 1  # that 4 bytes hold


def randperm(count: int, **options: Any) -> torch.Tensor:
    """Return torch.randperm. If that is large, its tolist returns an array with the same memory."""
    if not LARGE <= count <= _MOST or set(options) != {"generator"} or not torch.empty(0).is_cpu:
        return torch.randperm(count, **options)
    rows = array("i", [0]) * count
    order = torch.randperm(count, out=torch.frombuffer(rows, dtype=torch.int32), **options)
    vars(order)["tolist"] = lambda: rows
    return order


class _Torch:
    randperm = staticmethod(randperm)

    def multinomial(self, *args: Any, **options: Any) -> torch.Tensor:
        order = torch.multinomial(*args, **options)
        if order.is_cpu and order.dim() == 1:
            rows = order.numpy().data
            vars(order)["tolist"] = lambda: rows
        return order

    def __getattr__(self, name: str) -> Any:
        return getattr(torch, name)


def _list(items: Any = ()) -> Sequence[Any]:
    return array("i", items) if type(items) is range and LARGE <= items.stop <= _MOST else list(items)


@contextmanager
def compact_orders() -> Iterator[None]:
    """Return the context in which to call iter and next for a sampler."""
    if "list" in vars(distributed):
        yield
        return
    vars(distributed).update(torch=_Torch(), list=_list)
    vars(sampler).update(torch=_Torch())
    try:
        yield
    finally:
        vars(sampler).update(torch=torch)
        vars(distributed).update(torch=torch)
        vars(distributed).pop("list", None)
