"""Reseed the random number generators that worker_init_fn creates or seeds, such as those of MONAI's transforms.

Such a generator belongs to one worker, and advances with every batch that the worker builds. Normally we leave it
alone, so that it produces the same numbers as under PyTorch. There are two exceptions:

  - With num_workers="auto", timing decides which worker builds a batch, so we reseed the generators for each batch.
  - After a resume, new workers would start from their initial seeds and repeat earlier random numbers, so we derive
    new seeds from the resume position. The results differ from an uninterrupted run, and the user is warned.

A Snapshot pairs a generator with an earlier copy of it. Its is_unchanged() compares their next outputs, and its
has_advanced() tells a generator that was used from one that was reseeded.
"""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import numpy

from ..._base.hints import RandomGenerator, WorkerInit
from ..._random.seeds import seed_generator
from ..._random.states import generator_state, set_generator_state
from .generators import Snapshot, is_non_global_generator
from .reach import reachable

WARNING = (
    "Augmentation after this resume will differ from an uninterrupted run, because it uses random number generators "
    "that are seeded in worker_init_fn, and their states are not saved. They have been reseeded to avoid repeating "
    'earlier random numbers. For reproducible results, use num_workers="auto", or seed these generators for each '
    "sample with shardfeed.sample_seed()."
)
_WORDS = 624  # the state of random.Random is this many words, followed by the position of the next word to use
# The search limit is high, because a Dataset may cache many samples that are visited before its transforms.
_MAX_OBJECTS = 100_000


class Reseeding(NamedTuple):
    """Specifies when a worker reseeds the generators that its worker_init_fn has seeded."""

    for_each_batch: bool = False
    resumed_at: str = ""  # identifies the resume position, or is "" if the run isn't being resumed

    def make_reseeder(self, worker_init_fn: WorkerInit | None, roots: list[object]) -> InitGenerators | None:
        """Return an object that reseeds the RNGs that worker_init_fn sets up, or None if no reseeding is needed.

        `roots` contains the objects to search for RNGs, such as the Dataset.
        """
        if worker_init_fn is None:
            return None
        needs_new_seeds = self.for_each_batch or bool(self.resumed_at)
        return InitGenerators([*roots, worker_init_fn], self) if needs_new_seeds else None


class InitGenerators:
    """Finds and reseeds the generators that worker_init_fn has created or seeded. The search starts at `roots`."""

    def __init__(self, roots: list[object], reseeding: Reseeding) -> None:
        self._roots, self._reseeding = roots, reseeding
        self._generators: dict[int, RandomGenerator] = {}  # keyed by their index in the result of _reachable_generators
        self._unused: list[Snapshot] = []  # the generators that were reseeded for a resume, until they are first used
        self._batches = 0

    @contextmanager
    def record_seeded(self, worker_seed: int) -> Iterator[None]:
        """Wrap the call of worker_init_fn, and record which generators it creates or seeds.

        Each existing generator first gets a marker in its state. Seeding erases the marker, which has no effect on the
        generator's output.
        """
        snapshots = [Snapshot.of(each) for each in self._reachable_generators()]
        marked = [_MarkedGenerator(snapshot, _add_marker(snapshot.generator)) for snapshot in snapshots]
        yield  # worker_init_fn runs here

        # Record all generators, except those that existed before and that it has left untouched.
        untouched = [each for each in marked if each.is_untouched()]
        for each in untouched:
            each.remove_marker()
        untouched_ids = {id(each.generator) for each in untouched}
        self._generators = {
            number: each for number, each in enumerate(self._reachable_generators()) if id(each) not in untouched_ids
        }

        if not self._reseeding.for_each_batch:  # the reason is a resume, so reseed once, now
            self._seed(f"{worker_seed} {self._reseeding.resumed_at}")
            self._unused = [Snapshot.of(each) for each in self._generators.values()]

    def begin_batch(self, batch_id: str) -> None:
        """If per-batch reseeding is on, reseed the RNGs from batch_id, which must not depend on the worker."""
        if self._reseeding.for_each_batch:
            self._seed(batch_id)

    def end_batch(self) -> bool:
        """Report whether an RNG that was reseeded on resume has been used, in which case the caller issues WARNING.

        To save time, only batches 1, 2, 4, 8 and so on are checked.
        """
        self._batches += 1
        is_power_of_two = self._batches & (self._batches - 1) == 0
        if not self._unused or not is_power_of_two:
            return False
        changed = [each for each in self._unused if not each.is_unchanged()]
        self._unused = [each for each in self._unused if each.is_unchanged()]
        # Ignore generators that the user's code has seeded itself, because those may well be reproducible.
        return any(each.has_advanced() for each in changed)

    def _reachable_generators(self) -> list[RandomGenerator]:
        """Return the non-global random number generators that are reachable from the user's objects."""
        return list(filter(is_non_global_generator, reachable(self._roots, _MAX_OBJECTS)))

    def _seed(self, key: str) -> None:
        """Seed each tracked random number generator with a distinct seed derived from `key`."""
        for number, generator in self._generators.items():
            seed_generator(generator, f"{key} generator {number}")


class _MarkedGenerator:
    """Detects whether a generator gets used or seeded, even with the seed that it already had.

    For example, a Dataset creates Random(42), and worker_init_fn calls seed(42 + worker_id). In worker 0, the output
    stays the same, so only the erased marker reveals the seeding.

    Only random.Random and numpy's RandomState can be marked. For other types, such as torch.Generator, seeding is
    detected only if it changes the output.
    """

    def __init__(self, before_marking: Snapshot, marker: object) -> None:
        self.generator = before_marking.generator
        self._before_marking = before_marking
        self._marker = marker  # None for a type that can't be marked

    def is_untouched(self) -> bool:
        has_same_output = self._before_marking.is_unchanged()
        return has_same_output and _read_marker(self.generator) == self._marker

    def remove_marker(self) -> None:
        if self._marker is not None:
            unmarked_copy = self._before_marking.earlier
            set_generator_state(self.generator, generator_state(unmarked_copy))


def _add_marker(generator: Any) -> object:
    """Add a marker to an RNG's state, so that reseeding can be detected. The RNG's output is unaffected.

    Return the marker's value, or None if the RNG's type does not support markers.
    """
    if isinstance(generator, numpy.random.RandomState):
        state: Any = generator.get_state(legacy=False)
        if not state["has_gauss"]:  # the cached Gaussian value is unused, so it can serve as the marker
            state["gauss"] = 1.0
            generator.set_state(state)
    elif isinstance(generator, random.Random):
        version, words_and_position, next_normal = generator.getstate()
        position = words_and_position[_WORDS]
        if position == _WORDS:
            # Seeding leaves the position at the end, so that the next call computes new words. Compute them now and
            # rewind to the first one. The output is the same, and the position 0 serves as the marker.
            generator.getrandbits(32)
            _, words_and_position, _ = generator.getstate()
            generator.setstate((version, (*words_and_position[:_WORDS], 0), next_normal))
    return _read_marker(generator)


def _read_marker(generator: Any) -> object:
    """Return the RNG state field that is used to detect reseeding, or None if the RNG's type has no such field."""
    if isinstance(generator, numpy.random.RandomState):
        state: Any = generator.get_state(legacy=False)
        return state["gauss"]
    if isinstance(generator, random.Random):
        _, words_and_position, _ = generator.getstate()
        return words_and_position[_WORDS]  # the position
    return None
