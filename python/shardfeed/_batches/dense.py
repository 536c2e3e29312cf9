"""Tell tensors whose memory can be copied as it is from the others."""

from __future__ import annotations

import sys
from typing import Any


def is_dense(value: Any) -> bool:
    """Report whether a value is a tensor that is no more than an array in this machine's memory."""
    torch = sys.modules.get("torch")
    if torch is None or not isinstance(value, torch.Tensor) or type(value).__torch_dispatch__ is not torch.Tensor.__torch_dispatch__:
        return False
    return bool(value.is_cpu and value.layout == torch.strided) and not (value.requires_grad or value.is_quantized or value.is_nested)


def final_type(value: Any) -> type:
    """Return the type of a value. For a pending tensor of _deferred, return the type that it will have once it is computed."""
    return getattr(type(value), "_shardfeed_ordinary", type(value))
