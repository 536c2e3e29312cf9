from __future__ import annotations

import warnings
from functools import partial
from typing import Any, Callable, Iterator, Optional

from ._batch import Batch, apply


def mover(pin_memory: bool, device: Any) -> Optional[Callable[[Iterator[Batch]], Iterator[Batch]]]:
    """Return a function that moves batches to pinned memory or to a device."""
    import torch

    if device is not None:
        target = torch.device(device)
        if target.type == "cuda":
            return partial(_copy_ahead, device=target)
        return partial(map, partial(Batch.to, device=target))
    if not torch.cuda.is_available():
        warnings.warn("pin_memory does nothing: PyTorch finds no GPU", stacklevel=3)
        return None
    return partial(map, _pin)


def _pin(batch: Batch) -> Batch:
    # PyTorch watches copies from its own pinned memory, but not from ours.
    for name, value in batch.items():
        batch[name] = apply(lambda tensor: tensor.pin_memory(), value, "pin_memory")
    return batch


def _copy_ahead(batches: Iterator[Batch], device: Any) -> Iterator[Batch]:
    """Copy each batch to a GPU while the loop uses the one before."""
    import torch

    copies: Any = torch.cuda.Stream(device)  # type: ignore[no-untyped-call]
    ready = None
    for batch in batches:
        with torch.cuda.stream(copies):
            moved = _pin(batch).to(device, non_blocking=True)
            copied = copies.record_event()
        del batch  # so that its memory is used again
        if ready is not None:
            yield _hand_over(*ready)
        ready = moved, copied
        del moved
    if ready is not None:
        yield _hand_over(*ready)


def _hand_over(batch: Batch, copied: Any) -> Batch:
    """Let the loop's stream use a batch once it is copied."""
    import torch

    def use(tensor: Any) -> None:
        stream = torch.cuda.current_stream(tensor.device)
        stream.wait_event(copied)
        tensor.record_stream(stream)

    apply(use, list(batch.values()), "record_stream")
    return batch
