"""Seed the global random number generators for the user's code."""

from __future__ import annotations

import random
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from hashlib import blake2b

import numpy.random

from .._states import get_states, set_states

_split = struct.Struct("<QQII").unpack
_generator = vars(random)["_inst"]
_seed_random = super(random.Random, _generator).seed  # random.seed, without its checks of the type
_current: int | None = None
_uses = 0


def sample_seed() -> int:
    """Return a 32-bit seed for the sample that is being read, or the batch that is being collated.

    Use it for a generator that a Dataset or transform owns: numpy.random.default_rng(sample_seed()).
    """
    global _uses
    _uses += 1
    if _current is None:
        raise RuntimeError("no sample is being read: call sample_seed in a Dataset, transform or collator that a Loader or DataLoader runs")
    return _current


def seed_uses() -> int:
    """Return how often sample_seed was called."""
    return _uses


def seeder(*key: object) -> Callable[[int], None]:
    """Return a function that seeds random, numpy and torch from the key and a number."""
    template = _template(key)
    return lambda number: seed_from(template % number)


def torch_seeder(*key: object) -> Callable[[int], int]:
    """Return a function that says which seed seeder gives torch, and seeds nothing."""
    template = _template(key)
    return lambda number: torch_seed(template % number)


def torch_seed(text: bytes, torch_mask: int = 2**64 - 1) -> int:
    """Return the seed that seed_from gives torch."""
    return _derive(text)[1] & torch_mask


def seed_from(text: bytes, torch_mask: int = 2**64 - 1) -> None:
    """Seed random, numpy and torch."""
    global _current
    for_random, for_torch, for_numpy, _current = _derive(text)
    _seed_random(for_random)
    _generator.gauss_next = None
    numpy.random.seed(for_numpy)
    torch = sys.modules.get("torch")
    if torch is not None:  # torch.manual_seed also seeds all GPUs, which is slow
        torch.default_generator.manual_seed(for_torch & torch_mask)


def _template(key: tuple[object, ...]) -> bytes:
    return " ".join(map(str, key)).encode() + b" %d"


def _derive(text: bytes) -> tuple[int, ...]:
    """Return the seeds of random, torch, numpy and sample_seed. Resumed runs rely on them, so they must not change."""
    # Each generator gets other bits: with one seed, numpy and torch draw the same numbers.
    return _split(blake2b(text, digest_size=24).digest())


class keeping_seeds:
    """A context that undoes what seed_from, and the user's code after it, do. As a class, it takes less time."""

    def __enter__(self) -> None:
        self._saved = get_states(), _current

    def __exit__(self, *error: object) -> None:
        global _current
        states, _current = self._saved
        set_states(states)


@contextmanager
def like_a_worker() -> Iterator[None]:
    """Give torch one thread and no autocast, so that sums round as in a worker. Then restore it and the generators."""
    torch = sys.modules.get("torch")
    if torch is not None:
        threads = torch.get_num_threads()
        torch.set_num_threads(1)
    try:
        with keeping_seeds(), nullcontext() if torch is None else torch.autocast("cpu", enabled=False):
            yield
    finally:
        if torch is not None:
            torch.set_num_threads(threads)
