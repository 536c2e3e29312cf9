"""Make a Loader work with Accelerate, the Trainer of transformers, Lightning and JAX.

A framework can't be told how another loader skips batches, stops shuffling or deals rows to ranks. So
install wraps the functions that assume a DataLoader. For other loaders, the wrappers
change nothing. No framework is imported unless the program uses it.
"""

from . import accelerate, lightning
from .accelerate import Pass, Rest
from .jax import to_jax

__all__ = ["Pass", "Rest", "hook_dataloaders", "install", "to_jax"]


def install() -> None:
    """Wrap the functions of the frameworks that are imported, each once."""
    accelerate.install()
    lightning.install()


def hook_dataloaders() -> None:
    """Make the frameworks keep the iterator and the state of a DataLoader, whenever they are imported."""
