"""Make Loader and DataLoader work with Accelerate, the Trainer of transformers, Lightning and JAX.

A framework can't be told how another loader skips batches, stops shuffling or deals rows to ranks. So
install wraps the functions that assume a DataLoader. hook_dataloaders wraps those that would lose our
DataLoader's iterator or state. For other loaders, the wrappers change nothing.

patches lists all these functions, versions checks them, and installing wraps them. The wrappers are in a module
for each framework. No framework is imported unless the program uses it.
"""

from .accelerate import ActiveIteration, Rest
from .installing import hook_dataloaders, install
from .jax import to_jax

__all__ = ["ActiveIteration", "Rest", "hook_dataloaders", "install", "to_jax"]
