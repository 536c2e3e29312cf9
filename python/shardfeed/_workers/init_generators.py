"""Give new seeds to the random generators that worker_init_fn makes or seeds, as those of MONAI's transforms.

Such a generator belongs to one worker, and advances with each batch that the worker happens to make. Two cases need help:

  - With "auto", timing decides which worker makes a batch. So the generators are seeded for each batch.
  - After a resume, new workers would start from their first seeds again, and repeat the numbers that the run has used.
    So the generators get seeds that depend on the position. That differs from an uninterrupted run, so the user is warned.

Otherwise the generators are left alone, and give the same numbers as under PyTorch.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import blake2b
from typing import Any, NamedTuple

import numpy

from .._base.hints import RandomGenerator, WorkerInit
from .._random.states import generator_state, set_generator_state
from .generators import copy_of, has_advanced, is_own, unchanged
from .reach import reachable

WARNING = (
    "Augmentation after this resume will differ from an uninterrupted run, because it uses random number generators "
    "that are seeded in worker_init_fn, and their states are not saved. They have been reseeded to avoid repeating "
    'earlier random numbers. For reproducible results, use num_workers="auto", or seed these generators for each '
    "sample with shardfeed.sample_seed()."
)
_WORDS = 624  # in the state of random.Random. Its position among them follows.
_MOST_OBJECTS = (
    100_000  # to search. A Dataset that caches its samples has many objects nearer to it than its transforms.
)


class Reseeding(NamedTuple):
    """When a worker gives new seeds to the generators of its worker_init_fn."""

    for_each_batch: bool = False
    resumed_at: str = ""  # names the position at which the workers resume a run, or is "" if they don't

    def generators_of(self, init: WorkerInit | None, code: list[object]) -> InitGenerators | None:
        """Return the object that reseeds the generators of init, the worker_init_fn, or None if they never need new seeds."""
        needs_new_seeds = self.for_each_batch or bool(self.resumed_at)
        return InitGenerators([*code, init], self) if init is not None and needs_new_seeds else None


class InitGenerators:
    """The generators that worker_init_fn has made or seeded, as far as some code can reach them."""

    def __init__(self, code: list[object], reseeding: Reseeding) -> None:
        self._code, self._reseeding = code, reseeding
        self._generators: dict[int, RandomGenerator] = {}  # by their numbers among all generators of the code
        self._unused: list[
            tuple[RandomGenerator, RandomGenerator]
        ] = []  # reseeded for a resume, each with a copy from then
        self._batches = 0

    @contextmanager
    def finding(self, worker_seed: int) -> Iterator[None]:
        """Return a context in which to call worker_init_fn."""
        before = [(each, copy_of(each)) for each in self._all()]
        marks = {id(each): _mark(each) for each, _ in before}
        yield
        untouched = {id(each) for each, _ in unchanged(before) if _marked_part(each) == marks[id(each)]}
        for generator, original in before:
            if id(generator) in untouched and marks[id(generator)] is not None:
                set_generator_state(generator, generator_state(original))  # removes the mark
        self._generators = {number: each for number, each in enumerate(self._all()) if id(each) not in untouched}
        if not self._reseeding.for_each_batch:
            self._seed(f"{worker_seed} {self._reseeding.resumed_at}")
            self._unused = [(each, copy_of(each)) for each in self._generators.values()]

    def begin_batch(self, key: str) -> None:
        """Seed the generators if each batch needs that. key names the batch, and is the same in any worker."""
        if self._reseeding.for_each_batch:
            self._seed(key)

    def end_batch(self) -> bool:
        """Report whether the code has used the seeds of a resume. This looks after the batches 1, 2, 4, 8 and so on."""
        self._batches += 1
        if not self._unused or self._batches & (self._batches - 1):
            return False
        still_unused = unchanged(self._unused)
        # A generator that has changed without advancing was seeded by the code itself, which may well be reproducible.
        changed = [pair for pair in self._unused if not any(pair[0] is each for each, _ in still_unused)]
        self._unused = still_unused
        return any(has_advanced(each, before) for each, before in changed)

    def _all(self) -> list[RandomGenerator]:
        return list(filter(is_own, reachable(self._code, _MOST_OBJECTS)))

    def _seed(self, key: str) -> None:
        generator: Any
        for number, generator in self._generators.items():
            seed = int.from_bytes(blake2b(f"{key} generator {number}".encode(), digest_size=4).digest(), "little")
            if isinstance(generator, numpy.random.Generator):
                generator.bit_generator.state = type(generator.bit_generator)(seed).state
            elif _is_legacy_with_another_algorithm(generator):  # its method seed refuses to work
                generator.set_state(
                    numpy.random.RandomState(type(generator._bit_generator)(seed)).get_state(legacy=False)
                )
            else:
                getattr(generator, "manual_seed", generator.seed)(seed)


def _is_legacy_with_another_algorithm(generator: Any) -> bool:
    return isinstance(generator, numpy.random.RandomState) and not isinstance(
        generator._bit_generator, numpy.random.MT19937
    )


def _mark(generator: Any) -> object:
    """Change how a generator stores its state, but not its next numbers. Return the part of the state that has the mark.

    Seeding removes the mark. That reveals a worker_init_fn which gives a generator the seed that it had, as seed + worker_id
    does in worker 0. A torch.Generator has no place for a mark, so GeneratorWatch reports it as unseeded in that case.
    """
    if isinstance(generator, numpy.random.RandomState):
        state: Any = generator.get_state(legacy=False)
        if not state["has_gauss"]:  # so this value is never used
            state["gauss"] = 1.0
            generator.set_state(state)
    elif isinstance(generator, random.Random):
        version, words_and_position, next_normal = generator.getstate()
        if (
            words_and_position[_WORDS] == _WORDS
        ):  # the next call computes new words and starts at the first, so do that now
            generator.getrandbits(32)
            generator.setstate((version, (*generator.getstate()[1][:_WORDS], 0), next_normal))
    return _marked_part(generator)


def _marked_part(generator: Any) -> object:
    if isinstance(generator, numpy.random.RandomState):
        state: Any = generator.get_state(legacy=False)
        return state["gauss"]
    return generator.getstate()[1][_WORDS] if isinstance(generator, random.Random) else None
