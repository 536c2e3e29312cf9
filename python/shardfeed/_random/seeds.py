"""Seed the global random number generators for the user's code."""

from __future__ import annotations

import random
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from hashlib import blake2b

import numpy.random

from .._base.warning import warn
from .states import get_states, keep_states, seed_torch
from .threads import BySample, claim_warning, claiming_generators, owns_generators

_IN_THREAD = (
    "This loader has no workers and is being iterated outside the main thread, where shardfeed cannot seed the global "
    "random number generators without affecting other threads. Your Dataset and transforms run unseeded, as in "
    "PyTorch. If they use random numbers, the augmentation is not reproducible after a restart, and a Stream cannot "
    "resume. Set num_workers to 1 or more to avoid this."
)
_BORROWED = (
    "To resume the %s, shardfeed had to temporarily rewind the global random number generators from a background "
    "thread. Any other thread that used them during that time will get the same random numbers again. To avoid this, "
    "give the %s its own generator."
)

_split = struct.Struct("<QQII").unpack
_generator = vars(random)["_inst"]
_seed_random = super(random.Random, _generator).seed  # random.seed, without its checks of the type
_current: BySample[int] = BySample()  # the result of sample_seed
_uses = 0


def sample_seed() -> int:
    """Return a 32-bit seed for the sample that is being read, or the batch that is being collated.

    Use it for a generator that a Dataset or transform owns: numpy.random.default_rng(sample_seed()).
    A DataLoader usually has one seed for a whole batch, so add the index there: numpy.random.default_rng([sample_seed(), index]).
    """
    global _uses
    _uses += 1
    seed = _current.get()
    if seed is None:
        raise RuntimeError(
            "sample_seed() was called while no sample was being loaded. Call it from a Dataset, transform or collate "
            "function that is run by a shardfeed Loader or DataLoader."
        )
    return seed


def seed_uses() -> int:
    """Return how often sample_seed was called."""
    return _uses


def seeder(*key: object) -> Callable[[int], None]:
    """Return a function that seeds random, numpy and torch from the key and a number."""
    template = _template(key)
    return lambda number: seed_from(template % number)


def seed_loader_worker(seed: int, epoch: int, rank: int, worker: int) -> int:
    """Seed the generators of a Loader's new worker, and return the seed that torch's get_worker_info is to show."""
    seeder("worker", seed, epoch, rank)(worker)
    return sample_seed()


def torch_seeder(*key: object) -> Callable[[int], int]:
    """Return a function that says which seed seeder gives torch, and seeds nothing."""
    template = _template(key)
    return lambda number: torch_seed(template % number)


def torch_seed(text: bytes, torch_mask: int = 2**64 - 1) -> int:
    """Return the seed that seed_from gives torch."""
    return _derive(text)[1] & torch_mask


def seed_from(text: bytes, torch_mask: int = 2**64 - 1) -> None:
    """Set sample_seed. If this thread owns the global generators, seed random, numpy and torch."""
    for_random, for_torch, for_numpy, for_sample = _derive(text)
    _current.replace(for_sample)
    if not owns_generators():
        return
    _seed_random(for_random)
    _generator.gauss_next = None
    numpy.random.seed(for_numpy)
    seed_torch(for_torch & torch_mask)


def set_sample_seed(text: bytes) -> None:
    """Set sample_seed as seed_from does, and seed nothing."""
    _current.replace(_derive(text)[3])


def _template(key: tuple[object, ...]) -> bytes:
    return " ".join(map(str, key)).encode() + b" %d"


def _derive(text: bytes) -> tuple[int, ...]:
    """Return the seeds of random, torch, numpy and sample_seed. Resumed runs rely on them, so they must not change."""
    # Each generator gets other bits: with one seed, numpy and torch draw the same numbers.
    return _split(blake2b(text, digest_size=24).digest())


class keeping_sample_seed:
    """A context that undoes set_sample_seed. As a class, it takes less time."""

    def __enter__(self) -> None:
        self._seed = _current.replace(None)

    def __exit__(self, *error: object) -> None:
        _current.replace(self._seed)


class keeping_seeds:
    """A context that undoes what seed_from, and the user's code after it, do. As a class, it takes less time."""

    def __enter__(self) -> None:
        self._restore = keep_states()
        self._seed = _current.replace(None)

    def __exit__(self, *error: object) -> None:
        _current.replace(self._seed)
        self._restore()


class ThreadWarning:
    """Warns once if a loader's code runs outside the main thread, where it either goes unseeded or takes the program's generators."""

    def __init__(self) -> None:
        self._has_warned = False

    def watching(self) -> AbstractContextManager[None]:
        """Return a context for the user's code. It warns if a generator has moved, though another thread may have drawn."""
        if not self._has_warned and claim_warning():
            self._has_warned = True
            warn(claim_warning())
        return nullcontext() if self._has_warned or owns_generators() else self._comparing()

    @contextmanager
    def _comparing(self) -> Iterator[None]:
        before = get_states()
        yield
        if not self._has_warned and get_states() != before:
            self._has_warned = True
            warn(_IN_THREAD)


@contextmanager
def borrowing_generators(user: str) -> Iterator[None]:
    """Let a thread other than the main one set the global generators, and warn. user names what can't resume otherwise."""
    with claiming_generators():
        yield
    warn(_BORROWED % (user, user))


@contextmanager
def like_a_worker() -> Iterator[None]:
    """Run the user's code as a worker would: with one thread of torch and no autocast, so that sums round alike.

    Afterwards, restore those settings and the generators.
    """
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
