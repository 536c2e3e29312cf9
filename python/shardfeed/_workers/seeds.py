"""Seed the global random number generators for the user's code."""

from __future__ import annotations

import random
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from hashlib import blake2b

import numpy.random

from .states import get_states, set_states

_split = struct.Struct("<QQII").unpack
_current: int | None = None


def sample_seed() -> int:
    """Return a 32-bit seed for the sample that is being read, or the batch that is being collated.

    Use it for a generator that a Dataset or transform owns: numpy.random.default_rng(sample_seed()).
    """
    if _current is None:
        raise RuntimeError("no sample is being read: call sample_seed in a Dataset, transform or collator that a Loader or DataLoader runs")
    return _current


def seeder(*key: object, torch_bits: int = 64) -> Callable[[int], None]:
    """Return a function that seeds random, numpy and torch from the key and a number.

    Resumed runs rely on these seeds, so the derivation must not change.
    """
    template = " ".join(map(str, key)).encode() + b" %d"
    torch_mask = (1 << torch_bits) - 1
    modules, seed_numpy = sys.modules, numpy.random.seed
    generator = vars(random)["_inst"]
    seed_random = super(random.Random, generator).seed  # random.seed, without its checks of the type

    def seed(number: int) -> None:
        global _current
        # Each generator gets other bits: with one seed, numpy and torch draw the same numbers.
        for_random, for_torch, for_numpy, _current = _split(blake2b(template % number, digest_size=24).digest())
        seed_random(for_random)
        generator.gauss_next = None
        seed_numpy(for_numpy)
        torch = modules.get("torch")
        if torch is not None:  # torch.manual_seed also seeds all GPUs, which is slow
            torch.default_generator.manual_seed(for_torch & torch_mask)

    return seed


@contextmanager
def keeping_seeds() -> Iterator[None]:
    """Undo what a seeder, and the user's code after it, do within this context."""
    global _current
    states, current = get_states(), _current
    try:
        yield
    finally:
        _current = current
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
