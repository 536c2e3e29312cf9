"""Seed the global random number generators before the user's code runs.

A key that describes the position in the run, such as b"sample 42 0 all 17", is hashed into four seeds: one each for
random, torch and numpy, and one that the user's code can get from sample_seed().

Only the thread that "owns" the global generators may seed them. That is normally the main thread, but another thread
can "claim" them temporarily (threads.py).
"""

import random
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from hashlib import blake2b
from typing import Any

import numpy.random

from .._base.warning import warn
from .states import get_states, restore_states, save_states, seed_torch
from .threads import BySample, claiming_generators, this_thread
from .twisters import RANDOM

_BACKGROUND_THREAD_WARNING = (
    "This loader has no workers and is being iterated outside the main thread, so shardfeed cannot seed it without "
    "affecting other threads. Random augmentation is not reproducible after a restart, and a Stream with a random "
    "transform cannot resume. Set num_workers to 1 or more."
)
_REWIND_WARNING = (
    "To resume the %s, shardfeed had to temporarily rewind the global random number generators from a background "
    "thread. Any other thread that used them during that time will get the same random numbers again. To avoid this, "
    "give the %s its own generator."
)

_SavedSeeds = tuple[tuple[Any, ...] | None, int | None]  # the result of save_states, and sample_seed

_NOT_WATCHING = nullcontext()
_EMPTY_HASH = blake2b(digest_size=24)  # copying it is faster than creating a hash
_split = struct.Struct("<QQII").unpack  # splits a 24-byte hash into two 64-bit and two 32-bit seeds
_seed_random = super(random.Random, RANDOM).seed  # like random.seed, but without its slow type checks
_current: BySample[int] = BySample()  # the value that sample_seed returns
_uses = 0  # the number of calls to sample_seed


def sample_seed() -> int:
    """Return a reproducible 32-bit seed for the sample that is being loaded, or the batch that is being collated.

    Use it to seed a random number generator that your Dataset or transform creates itself:

        rng = numpy.random.default_rng(shardfeed.sample_seed())

    A DataLoader usually has one seed for a whole batch, so combine it with the sample's index there:

        rng = numpy.random.default_rng([shardfeed.sample_seed(), index])

    Raises RuntimeError if it is called while no sample is being loaded.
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
    """Return the number of times that sample_seed has been called."""
    return _uses


def seeder(*key: object) -> Callable[[int], None]:
    """Return a function that appends a number, such as a sample's position, to the key, and then calls seed_from."""
    template = _template(key)
    return lambda number: seed_from(template % number)


def seed_loader_worker(seed: int, epoch: int, rank: int, worker: int) -> int:
    """Seed the generators of a Loader's new worker, and return the value for torch's get_worker_info().seed."""
    seeder("worker", seed, epoch, rank)(worker)
    return sample_seed()


def seed_from(text: bytes, torch_mask: int = 2**64 - 1) -> None:
    """Set sample_seed from a key. If this thread owns the global generators, also seed random, numpy and torch.

    torch_mask selects the bits of torch's seed to keep, for callers that need the seed to fit in an int64.
    """
    for_random, for_torch, for_numpy, for_sample = derive_seeds(text)
    _current.replace(for_sample)
    if not this_thread.owns:
        return
    _seed_random(for_random)
    RANDOM.gauss_next = None  # discards the number that random.gauss may have cached
    numpy.random.seed(for_numpy)
    seed_torch(for_torch & torch_mask)


def seed_generator(generator: Any, key: str) -> None:
    """Seed a random, numpy or torch generator from `key`. Resumed runs rely on these exact values."""
    seed = int.from_bytes(blake2b(key.encode(), digest_size=4).digest(), "little")
    if isinstance(generator, numpy.random.Generator):
        generator.bit_generator.state = type(generator.bit_generator)(seed).state
    elif _is_non_mt19937_random_state(generator):  # RandomState.seed supports only MT19937
        seeded = numpy.random.RandomState(type(generator._bit_generator)(seed))
        generator.set_state(seeded.get_state(legacy=False))
    else:  # the method is named manual_seed in torch, and seed elsewhere
        getattr(generator, "manual_seed", generator.seed)(seed)


def _is_non_mt19937_random_state(generator: Any) -> bool:
    if not isinstance(generator, numpy.random.RandomState):
        return False
    return not isinstance(generator._bit_generator, numpy.random.MT19937)


def torch_seed(text: bytes, torch_mask: int = 2**64 - 1) -> int:
    """Return the seed that seed_from gives torch, without seeding anything."""
    _, for_torch, _, _ = derive_seeds(text)
    return for_torch & torch_mask


def torch_seeder(*key: object) -> Callable[[int], int]:
    """Return a function that appends a number to the key, and returns torch_seed of the result. It seeds nothing."""
    template = _template(key)
    return lambda number: torch_seed(template % number)


def set_sample_seed(text: bytes) -> None:
    """Set the value of sample_seed as seed_from does, without seeding the global generators."""
    _, _, _, for_sample = derive_seeds(text)
    _current.replace(for_sample)


def _template(key: tuple[object, ...]) -> bytes:
    """Return a format for the key and a number. For example, ("sample", 42) gives b"sample 42 %d"."""
    return " ".join(map(str, key)).encode() + b" %d"


def derive_seeds(text: bytes) -> tuple[int, ...]:
    """Return the seeds for random, torch, numpy and sample_seed. Resumed runs rely on these exact values."""
    # Each generator needs a different seed, because numpy and torch produce the same numbers from the same seed.
    hashed = _EMPTY_HASH.copy()
    hashed.update(text)
    return _split(hashed.digest())


def save_seeds(with_generators: bool) -> _SavedSeeds:
    """Clear sample_seed. Return its earlier value for restore_seeds, optionally with the global generators' states."""
    return save_states() if with_generators else None, _current.replace(None)


def restore_seeds(saved: _SavedSeeds) -> None:
    """Undo all seeding since a call of save_seeds."""
    states, seed = saved
    _current.replace(seed)
    if states is not None:
        restore_states(states)


class keeping_seeds:
    """A context that clears sample_seed, and restores it and the global generators on exit."""

    def __enter__(self) -> None:
        self._saved = save_seeds(with_generators=True)

    def __exit__(self, *error: object) -> None:
        restore_seeds(self._saved)


class ThreadWarning:
    """Warns once if a loader runs user code outside the main thread, where seeding isn't safe.

    There are two cases. Normally that code runs unseeded, and gets a warning only if it uses random numbers. A thread
    that has claimed the generators does seed them. Its claim may come with its own warning, which is issued at once.
    """

    def __init__(self) -> None:
        self._has_warned = False

    def watching(self) -> AbstractContextManager[None]:
        """Return a context for the user's code, which warns if any thread uses a global generator meanwhile."""
        if not self._has_warned:
            message = this_thread.claim_warning  # "" unless this thread has claimed the generators with a warning
            if message:
                self._has_warned = True
                warn(message)
        if self._has_warned or this_thread.owns:
            return _NOT_WATCHING
        return self._warning_if_generators_change()

    @contextmanager
    def _warning_if_generators_change(self) -> Iterator[None]:
        before = get_states()
        yield
        if not self._has_warned and get_states() != before:
            self._has_warned = True
            warn(_BACKGROUND_THREAD_WARNING)


@contextmanager
def borrowing_generators(user: str) -> Iterator[None]:
    """Let a background thread set the global generators, and warn afterwards. `user` names what is being resumed."""
    with claiming_generators():
        yield
    warn(_REWIND_WARNING % (user, user))


@contextmanager
def like_a_worker() -> Iterator[None]:
    """Run the user's code with one torch thread and no autocast, so that results are rounded as in a worker.

    Afterwards, restore those settings and the global generators.
    """
    torch = sys.modules.get("torch")
    if torch is not None:
        threads = torch.get_num_threads()
        torch.set_num_threads(1)
    try:
        no_autocast = nullcontext() if torch is None else torch.autocast("cpu", enabled=False)
        with keeping_seeds(), no_autocast:
            yield
    finally:
        if torch is not None:
            torch.set_num_threads(threads)
