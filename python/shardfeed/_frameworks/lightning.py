"""Let Lightning set the epoch of a Loader, and turn off its shuffling."""

from __future__ import annotations

import sys
from typing import Any

from .wrapping import is_loader, wrap


def install() -> None:
    """Wrap the functions of Lightning, if it is imported under either of its names."""
    for package in "lightning.pytorch", "pytorch_lightning":
        wrap(sys.modules.get(package + ".trainer.connectors.data_connector"), "_update_dataloader", _overfitting)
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
