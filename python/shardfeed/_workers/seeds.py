"""Seed the global random number generators for the user's code."""

from __future__ import annotations

import pickle
import random
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from hashlib import blake2b

import numpy.random

_split = struct.Struct("<QQII").unpack
_current: int | None = None


def sample_seed() -> int:
    """Return a 32-bit seed for the sample that is being read, or the batch that is being collated.

    Use it for a generator that a Dataset or transform owns: numpy.random.default_rng(sample_seed()).
    """
    if _current is None:
        raise RuntimeError("no sample is being read: call sample_seed in a Dataset, transform or collator that a Loader runs")
    return _current


def seeder(*key: object) -> Callable[[int], None]:
    """Return a function that seeds random, numpy and torch from the key and a number.

    Resumed runs rely on these seeds, so the derivation must not change.
    """
    template = " ".join(map(str, key)).encode() + b" %d"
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
            torch.default_generator.manual_seed(for_torch)

    return seed


def states() -> list[object]:
    """Return a value that changes if one of the global generators draws a number."""
    torch = sys.modules.get("torch")
    return [random.getstate(), pickle.dumps(numpy.random.get_state()), None if torch is None else torch.get_rng_state().tolist()]


@contextmanager
def like_a_worker() -> Iterator[None]:
    """Give torch one thread and no autocast, so that sums round as in a worker. Then restore it and the generators."""
    global _current
    torch = sys.modules.get("torch")
    of_random, of_numpy, current = random.getstate(), numpy.random.get_state(), _current
    if torch is not None:
        of_torch, threads = torch.get_rng_state(), torch.get_num_threads()
        torch.set_num_threads(1)
    try:
        with nullcontext() if torch is None else torch.autocast("cpu", enabled=False):
            yield
    finally:
        _current = current
        random.setstate(of_random)
        numpy.random.set_state(of_numpy)
        if torch is not None:
            torch.set_rng_state(of_torch)
            torch.set_num_threads(threads)
