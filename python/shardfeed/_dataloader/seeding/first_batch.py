"""Find the first batch of an iteration that uses random numbers, and describe it.

corrections.py compares these descriptions, so that per-batch seeding does not change the meaning of a program.
A "generator" is one of the global random number generators, which are named "random", "numpy" and "torch".
"""

from collections.abc import Sequence
from typing import NamedTuple

from ..._random.states import States, checksums, get_states
from ..._workers.inspection.generators import rngs_used_since
from ..._workers.tasks.context import INITIAL_RNG_STATES, Status
from . import augmenters

MAX_BATCHES = 8  # the number of batches to watch for the use of random numbers


class FirstBatch(NamedTuple):
    """Describes the first batch of an iteration that used random numbers."""

    used: frozenset[str]  # the names of the generators that the batch used
    origins: dict[str, int]  # for every generator, a checksum of the state that it would have had in PyTorch


def publish_origins(status: Status) -> None:
    """Write checksums of the generators to a worker's status array. Call this right after worker_init_fn."""
    for index, checksum in enumerate(checksums(get_states()).values(), INITIAL_RNG_STATES.start):
        status[index] = checksum


def published_origins(status: Sequence[int]) -> dict[str, int]:
    """Return the checksums that publish_origins has written to `status`, or {} if there are none."""
    values = status[INITIAL_RNG_STATES]
    return dict(zip(States._fields, values)) if any(values) else {}


class FirstBatchFinder:
    """Watches batches until one uses random numbers. Create it while the generators still have PyTorch's seeds."""

    def __init__(self) -> None:
        self.is_done = False
        self._pytorch_states = get_states()  # the generator states that PyTorch would have started with
        self._shardfeed_states: States | None = None  # the states after our latest seeding, until they are checked
        self._used_generators: set[str] = set()  # the names of the generators that were used
        self._batches = 0

    def save_seeded_states(self) -> None:
        """Save the RNG states just after seeding, so that later use of the RNGs can be detected."""
        self._shardfeed_states = get_states()

    def detect_used_generators(self) -> None:
        """Record which generators have been used since the last call to save_seeded_states."""
        if self._shardfeed_states is not None:
            self._used_generators.update(rngs_used_since(self._shardfeed_states, exclude=self._used_generators))
            self._shardfeed_states = None
        if augmenters.was_rng_used():  # an albumentations transform has used random numbers
            self.mark_torch_used()

    def mark_torch_used(self) -> None:
        """Treat torch's RNG as used. Call this when Go or albumentations generates random numbers in its place."""
        self._used_generators.add("torch")

    def end_batch(self) -> FirstBatch | None:
        """Return a description of the batch that was just built if it used random numbers, or else None."""
        self.detect_used_generators()
        self._batches += 1
        self.is_done = bool(self._used_generators) or self._batches == MAX_BATCHES
        if not self._used_generators:
            return None
        return FirstBatch(frozenset(self._used_generators), checksums(self._pytorch_states))
