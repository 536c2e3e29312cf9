"""Choose how a DataLoader moves its batches, from its device and pin_memory arguments. device.py does the moving."""

import sys
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from .device import _to, pin, pin_thread
from .gpu import GpuCopier
from .moving import MoveHistory

if TYPE_CHECKING:
    from concurrent.futures import ThreadPoolExecutor

    import torch


def unchanged(batch: object) -> object:
    return batch


class Transfer(NamedTuple):
    """The two stages that move a batch to pinned memory or to a device."""

    start: Callable[[Any], Any] = unchanged  # may run in the background, before the training loop asks for the batch
    finish: Callable[[Any], Any] = unchanged  # turns the result of start into the batch, on the training loop's thread
    new_thread: Callable[[], ThreadPoolExecutor] | None = None  # creates the thread for start, if it needs one
    max_started: int = sys.maxsize  # limits the batches between start and finish, including the one being delivered

    def run(self, batch: object) -> Any:
        """Move a batch on the calling thread."""
        return self.finish(self.start(batch))


def new_transfer(device: torch.device | None, pin_memory: bool, history: MoveHistory) -> Transfer | None:
    """Return the Transfer for a new iteration, or None if batches stay where they are. This may initialize CUDA."""
    if device is not None and device.type == "cuda":
        copier = GpuCopier(device, history)  # always copies through pinned memory
        # GPU memory is scarce, so copy only one batch ahead, however many the workers have finished.
        return Transfer(copier.start, copier.finish, copier.new_thread, max_started=2)
    pinning = Transfer(start=pin, new_thread=pin_thread) if pin_memory else None
    if device is None:
        return pinning
    return (pinning or Transfer())._replace(finish=partial(_to, device=device, history=history))
