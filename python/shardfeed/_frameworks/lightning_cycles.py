"""Map Lightning's epoch numbers to those of a training Loader.

With several training loaders, Lightning restarts the shorter ones until the longest is exhausted. Each of these
cycles counts as one epoch of the Loader. With 3 cycles, for example, Lightning's epoch 0 covers the Loader's
epochs 0 to 2, and its epoch 1 covers 3 to 5. If any loader has no length, the number of cycles is unknown, and the
Loader simply keeps incrementing its epoch.
"""

import math
from typing import Any
from weakref import WeakKeyDictionary, ref

from .._base.warning import ResumeWarning, warn
from .protocols import LoaderLike
from .wrapping import Function, around, is_loader

_loops: WeakKeyDictionary[object, ref[Any]] = WeakKeyDictionary()  # the fit loop of each training Loader


def register_fit_loop(loop: Any) -> None:
    """Record that the training Loaders of the Lightning fit loop `loop` belong to that loop."""
    for loader in filter(is_loader, loop._combined_loader.flattened):
        _loops[loader] = ref(loop)


def _cycles_per_epoch(loop: Any, loader: LoaderLike) -> float:
    """Return how many times Lightning iterates over `loader` per epoch, or infinity if that is unknown."""
    combined = loop._combined_loader
    if combined._mode != "max_size_cycle" or len(combined.flattened) == 1:
        return 1
    try:
        return int(max(1, math.ceil(max(combined.limits) / max(1, len(loader)))))
    except TypeError, OverflowError:  # one of the loaders has no length
        return math.inf


def first_epoch(loop: Any, loader: LoaderLike, state: dict[str, Any]) -> int:
    """Return the Loader's epoch number at the start of Lightning's current epoch.

    `state` is the Loader's state at the end of Lightning's previous epoch.
    """
    epoch: int = loop.epoch_progress.current.processed
    cycles = _cycles_per_epoch(loop, loader)
    if loader._sampler_epoch() is not None:  # a custom sampler receives Lightning's epoch, as in PyTorch
        return epoch
    if cycles == math.inf:
        return int(max(epoch, state["epoch"] + (state["batch"] > 0)))
    return epoch * int(cycles)


@around
def on_set_epoch(original: Function, dataloader: object, epoch: int, *args: object, **kwargs: object) -> None:
    """Wrap Lightning's _set_sampler_epoch so that it also sets the epoch of a shardfeed Loader."""
    original(dataloader, epoch, *args, **kwargs)
    if is_loader(dataloader) and not dataloader._endless:
        dataloader._position.set_epoch(epoch)


@around
def on_set_training_epoch(original: Function, dataloader: object, epoch: int, *args: object, **kwargs: object) -> None:
    """Set a training Loader's epoch, accounting for Lightning cycling through short loaders several times per epoch."""
    loop = _loops[dataloader]() if is_loader(dataloader) and dataloader in _loops else None
    if loop is None or not is_loader(dataloader) or dataloader._endless:
        on_set_epoch(original)(dataloader, epoch, *args, **kwargs)
        return
    position, progress = dataloader._position, loop.epoch_loop.batch_progress
    trained = progress.current.processed
    is_resuming = loop.restarting and position.is_loaded()
    resumes_mid_epoch = is_resuming and 0 < trained < loop.max_batches and not progress.is_last_batch
    if _cycles_per_epoch(loop, dataloader) > 1:
        saved_epoch, saved_batch = position.epoch_and_batch()
        first = first_epoch(loop, dataloader, {"epoch": saved_epoch, "batch": saved_batch})
        warn_if_epoch_is_behind(loop, dataloader, saved_epoch)
        if resumes_mid_epoch:
            if dataloader._own is not None:
                original(dataloader, epoch, *args, **kwargs)
            return
        epoch = first
    on_set_epoch(original)(dataloader, epoch, *args, **kwargs)
    if resumes_mid_epoch and loop._combined_loader._mode == "max_size" and not position.epoch_and_batch()[1]:
        # The loader was exhausted, and yields nothing more in this epoch.
        position.move_to(epoch, len(dataloader), dataloader._reader)


def warn_if_epoch_is_behind(loop: Any, loader: LoaderLike, saved_epoch: int) -> None:
    """Warn if `saved_epoch` is lower than the total number of trained batches implies.

    The saved run then reset the Loader's epoch to Lightning's at each epoch, instead of counting the cycles.
    """
    cycles = _cycles_per_epoch(loop, loader)
    if not loader._position.is_loaded() or cycles in (1, math.inf) or loader._sampler_epoch() is not None:
        return
    epochs, batch = divmod(loop.epoch_loop.batch_progress.total.processed - 1, max(loop._combined_loader.limits))
    if saved_epoch < epochs * cycles + batch // len(loader):
        warn(
            "Later epochs will be shuffled differently than in the saved run, although an epoch in progress is not "
            "affected. The saved run did not count each cycle of the shorter Loader as an epoch, but this run does.",
            ResumeWarning,
        )
