from __future__ import annotations

import warnings
from functools import partial
from typing import TYPE_CHECKING, Any, Callable, Iterator, Optional, Tuple

from .batch import apply
from .step import Step

if TYPE_CHECKING:
    from concurrent.futures import ThreadPoolExecutor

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


def pin(batch: Any) -> Any:
    """Return a batch in pinned memory, with the types that PyTorch's DataLoader gives it."""
    from torch.utils.data._utils.pin_memory import pin_memory

    return pin_memory(batch)  # type: ignore[no-untyped-call]


def pin_thread() -> ThreadPoolExecutor:
    """Return one thread for pin, on the current device of the caller. It starts with its first task."""
    from concurrent.futures import ThreadPoolExecutor  # slow to import

    import torch

    if hasattr(torch, "accelerator") and torch.accelerator.is_available():
        select = partial(torch.accelerator.set_device_index, torch.accelerator.current_device_index())
    else:
        select = partial(torch.cuda.set_device, torch.cuda.current_device() if torch.cuda.is_available() else -1)
    return ThreadPoolExecutor(1, "shardfeed-pin", _prepare_thread, (select,))


def _prepare_thread(select_device: Callable[[], None]) -> None:
    """Give this thread its device, and keep its copies to one core."""
    import ctypes

    import torch

    select_device()  # a new thread would use GPU 0
    # torch.set_num_threads would also apply to all threads that start later. OpenMP's setting is for this one.
    if torch.get_num_threads() > 1 and torch.backends.openmp.is_available():  # type: ignore[no-untyped-call]
        ctypes.CDLL(torch._C.__file__).omp_set_num_threads(1)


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

    def on_gpu(batch: Any) -> Any:
        if gpu is not None:  # a new thread would use GPU 0
            torch.cuda.set_device(gpu)
        return _pin(batch)

    return _ahead(on_gpu, batches)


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
