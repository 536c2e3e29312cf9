"""Ensures that every system delivers its batches in pinned memory if there is a GPU, as in real training."""

import itertools
from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np


def should_pin() -> bool:
    """Report whether an accelerator is available, for use as a loader's pin_memory argument.

    Call this only in a system's child process, because processes forked after the call can't use the GPU.
    """
    import torch

    return bool(getattr(torch, "accelerator", torch.cuda).is_available())  # older versions lack torch.accelerator


def ensure_pinned(batches: Iterator[Any]) -> Iterator[Any]:
    """Return an iterator over batches in pinned memory, for loaders that have no pin_memory option.

    The batches pass through unchanged if the first one is already pinned, or if there is no accelerator.
    """
    if not should_pin():
        return batches
    first = next(batches)
    batches = itertools.chain([first], batches)
    return batches if is_pinned(first) else map(pin, batches)


def is_pinned(batch: Any) -> bool:
    """Report whether all arrays of a batch are in pinned memory."""
    if isinstance(batch, Mapping):
        return all(map(is_pinned, batch.values()))
    if isinstance(batch, (list, tuple)):
        return all(map(is_pinned, batch))
    return bool(batch.is_pinned()) if hasattr(batch, "is_pinned") else np.isscalar(batch)


def pin(batch: Any) -> Any:
    """Return a batch with pinned tensors in place of its arrays."""
    import torch

    if isinstance(batch, Mapping):
        return {name: pin(value) for name, value in batch.items()}
    if isinstance(batch, (list, tuple)):
        return [pin(value) for value in batch]
    return batch if np.isscalar(batch) else torch.from_numpy(np.asarray(batch)).pin_memory()
