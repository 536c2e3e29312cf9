from __future__ import annotations

import warnings
from functools import partial
from typing import Any, Callable, Iterator, Optional, Tuple

from .batch import apply
from .step import Step

Batches = Iterator[Tuple[Step, Any]]


def mover(pin_memory: bool, device: Any) -> Optional[Callable[[Batches], Batches]]:
    """Return a function that moves batches to pinned memory or to a device."""
    import torch

    if device is not None:
        target = torch.device(device)
        if target.type == "cuda":
            return partial(_copy_ahead, device=target)
        return partial(each, partial(_to, device=target))
    if not torch.cuda.is_available():
        warnings.warn("pin_memory does nothing: PyTorch finds no GPU", stacklevel=3)
        return None
    return _pin_ahead


def each(function: Callable[[Any], Any], batches: Batches) -> Batches:
    """Apply a function to each batch."""
    return map(lambda item: (item[0], function(item[1])), batches)


def _to(batch: Any, device: Any) -> Any:
    return apply(lambda value: value.to(device), batch, "to")


def _pin(batch: Any) -> Any:
    # PyTorch watches copies from its own pinned memory, but not from ours.
    return apply(lambda tensor: tensor.pin_memory(), batch, "pin_memory")


def _ahead(function: Callable[[Any], Any], batches: Batches) -> Batches:
    """Apply a function to each batch on another thread, while the loop uses the one before."""
    from concurrent.futures import ThreadPoolExecutor  # slow to import

    with ThreadPoolExecutor(1, "shardfeed-pin") as thread:
        started = each(partial(thread.submit, function), batches)
        ready = next(started, None)
        while ready is not None:
            try:
                following = next(started, None)
            except Exception:
                yield ready[0], ready[1].result()  # the loop gets all batches before an error
                raise
            yield ready[0], ready[1].result()
            ready = following


def _pin_ahead(batches: Batches) -> Batches:
    import torch

    gpu = torch.cuda.current_device() if torch.cuda.is_initialized() else None

    def pin(batch: Any) -> Any:
        if gpu is not None:  # a new thread would use GPU 0
            torch.cuda.set_device(gpu)
        return _pin(batch)

    return _ahead(pin, batches)


def _copy_ahead(batches: Batches, device: Any) -> Batches:
    """Copy each batch to a GPU while the loop uses the one before."""
    import torch

    copies: Any = torch.cuda.Stream(device)  # type: ignore[no-untyped-call]

    def copy(batch: Any) -> Any:
        torch.cuda.set_device(copies.device)  # a new thread would use GPU 0
        with torch.cuda.stream(copies):
            return apply(lambda tensor: tensor.to(device, non_blocking=True), _pin(batch), "record_stream"), copies.record_event()

    # Other objects hide their tensors from record_stream, so they move on the loop's stream.
    return each(lambda copied: _to(_hand_over(*copied), device), _ahead(copy, batches))


def _hand_over(batch: Any, copied: Any) -> Any:
    """Let the loop's stream use a batch once it is copied."""
    import torch

    def use(tensor: Any) -> None:
        stream = torch.cuda.current_stream(tensor.device)
        stream.wait_event(copied)
        tensor.record_stream(stream)

    apply(use, batch, "record_stream")
    return batch
