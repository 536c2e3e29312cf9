"""Make Loader and DataLoader work with Accelerate, the Trainer of transformers, Lightning and JAX.

A framework can't be told how another loader skips batches, stops shuffling or deals rows to ranks. So
install wraps the functions that assume a DataLoader. hook_dataloaders wraps those that would lose our
DataLoader's iterator or state. For other loaders, the wrappers change nothing.
No framework is imported unless the program uses it.
"""

import functools
import sys

from . import accelerate, accelerate_checkpoints, accelerate_dataloader, fabric, lightning, lightning_dataloader, trainer_checkpoints
from .accelerate import Pass, Rest
from .importing import ACCELERATE, FABRIC, LIGHTNING, TRAINER, after_import
from .jax import to_jax

__all__ = ["Pass", "Rest", "hook_dataloaders", "install", "to_jax"]


def install() -> None:
    """Wrap the functions of the frameworks that are imported, each once."""
    accelerate.install()
    lightning.install()
    if hasattr(sys.modules.get(TRAINER), "Trainer"):
        _hook_trainer()


@functools.cache
def _hook_trainer() -> None:
    trainer_checkpoints.install(sys.modules[TRAINER])


def hook_dataloaders() -> None:
    """Make the frameworks keep the iterator and the state of a DataLoader, whenever they are imported."""
    after_import(ACCELERATE, _hook_accelerate)
    after_import(TRAINER, trainer_checkpoints.install)
    for name in FABRIC:
        after_import(name, fabric.install)
    for name in LIGHTNING:
        after_import(name, lightning_dataloader.install)


def _hook_accelerate(package: object) -> None:
    if accelerate_dataloader.install(package):
        accelerate_checkpoints.install(package)
