"""Let Lightning set the epoch of a Loader, turn off its shuffling, and follow it after a change."""

from __future__ import annotations

import sys
from typing import Any

from .wrapping import is_loader, wrap


def install() -> None:
    """Wrap the functions of Lightning, if it is imported under either of its names."""
    for package in "lightning.pytorch", "pytorch_lightning":
        wrap(sys.modules.get(package + ".trainer.connectors.data_connector"), "_update_dataloader", _overfitting)
        epoch_loop = getattr(sys.modules.get(package + ".loops.training_epoch_loop"), "_TrainingEpochLoop", None)
        wrap(epoch_loop, "reset", _following)
        for loop in "fit_loop", "evaluation_loop":
            wrap(sys.modules.get(f"{package}.loops.{loop}"), "_set_sampler_epoch", _setting_epoch)


def _overfitting(original: Any) -> Any:
    # For anything but a DataLoader, Lightning calls this only for overfit_batches.
    def update(dataloader: Any, *args: Any, **kwargs: Any) -> Any:
        return dataloader._in_fixed_order() if is_loader(dataloader) else original(dataloader, *args, **kwargs)

    return update


def _setting_epoch(original: Any) -> Any:
    # Lightning tells only the user's sampler. A state from the end of an epoch would then give an empty pass.
    def set_sampler_epoch(dataloader: Any, epoch: int) -> None:
        original(dataloader, epoch)
        if is_loader(dataloader):
            dataloader._position.set_epoch(epoch)

    return set_sampler_epoch


def _following(original: Any) -> Any:
    # Lightning ends an epoch by the count of batches in its checkpoint. With another length of the mixture or
    # another global batch size, that count isn't the Loader's, and the rest of the epoch would be left out.
    # With max_steps, it also keeps the count of an epoch that has ended, and would leave out all of the next.
    def reset(loop: Any) -> None:
        original(loop)
        loaders = loop.trainer.fit_loop._combined_loader.flattened
        if not loop.restarting or len(loaders) != 1 or not is_loader(loaders[0]):
            return
        position = loaders[0]._position
        if not position.is_loaded():
            return
        _, batch, _ = position.start(loaders[0]._reader)
        if (position.changed or batch == 0) and batch < loop.trainer.num_training_batches:
            count = loop.batch_progress.current
            count.ready = count.started = count.processed = count.completed = batch
            loop.batch_progress.is_last_batch = False
            epochs = loop.trainer.fit_loop.epoch_progress.current
            epochs.completed = epochs.processed  # as Lightning does without max_steps

    return reset
