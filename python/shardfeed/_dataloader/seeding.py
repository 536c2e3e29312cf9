"""Choose between our seeds and PyTorch's.

By default, each batch of a map-style Dataset gets a seed that follows from its place in the run, so the augmentation
repeats after a restart, with any number of workers. PyTorch seeds each worker once, and without workers not at all.
With SHARDFEED_SEEDS=pytorch, so do we.
"""

from __future__ import annotations

import os
from hashlib import blake2b

from .record import Record


def wants_torch_seeds() -> bool:
    """Report whether SHARDFEED_SEEDS asks for PyTorch's seeds."""
    choice = os.environ.get("SHARDFEED_SEEDS", "")
    if choice not in ("", "shardfeed", "pytorch"):
        raise ValueError(f"SHARDFEED_SEEDS is {choice!r}: set it to pytorch, or to shardfeed, which is the default")
    return choice == "pytorch"


def seed_of_resumed_workers(record: Record, root: int) -> int:
    """Return the base seed for workers that join a run which had others. With the saved seed, they would repeat its first draws."""
    text = f"{record.base_seed} {root} {record.passes} {record.given}"
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "little") >> 2
