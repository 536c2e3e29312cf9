"""Pickle the global random number generators by name, because a copy in another process would not be seeded.

Functions such as random.uniform and numpy.random.rand are bound methods, so they refer to these generators.
"""

import sys
from importlib import import_module
from typing import Any

from . import twisters


def reductions_by_id() -> dict[int, tuple[Any, ...]]:
    """Map the id() of each global generator to the value that Pickler.reducer_override should return for it."""
    names = ["random", "numpy", "numpy's bit generator"]
    if "torch" in sys.modules:
        names.append("torch")
    return {id(_generator_named(name)): (_generator_named, (name,)) for name in names}


def _generator_named(name: str) -> object:
    if name == "torch":
        return import_module("torch").default_generator
    if name == "random":
        return twisters.RANDOM
    return twisters.NUMPY if name == "numpy" else twisters.NUMPY._bit_generator
