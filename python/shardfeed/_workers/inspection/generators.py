"""Detect user code that uses its own random number generator without seeding it for each sample.

shardfeed seeds only the global generators, so such code isn't reproducible. To detect it, we compare each generator
with an earlier copy. If it has advanced along the same sequence of numbers, it is unseeded. If it has jumped to a
different sequence, the user's code has seeded it, which is fine.

Code that calls generator.seed(0) before each use can also look as if it had advanced, if 0 was the initial seed. But
such a generator tends to end up in the same state each time, whereas an unseeded one keeps advancing. A generator that
has a seed method is therefore only a suspect when it first advances, and is reported if it advances again.
"""

import copy
import random
import sys
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import numpy

from ..._base.hints import RandomGenerator
from ..._random.states import States, copies, get_states
from .reach import reachable

WARNING = (
    "Your Dataset, transform or collate function uses its own random number generator (%s), which shardfeed does not "
    "seed. A resumed run will get different random numbers, and multiple workers will all produce the same numbers. "
    "Seed the generator for each sample with shardfeed.sample_seed(), as in numpy.random.default_rng(sample_seed()). "
    "For MONAI, call transform.set_random_state(sample_seed()). For albumentations, call "
    "transform.set_random_state(numpy.random.default_rng(sample_seed()), random.Random(sample_seed()))."
)
# How many bytes of an earlier copy's output has_advanced searches for a generator's next output.
_SEARCH_BYTES = 1 << 22
_COMPARED_BYTES = 16  # the length of the output that is compared to tell whether two generators are equal


class Snapshot(NamedTuple):
    """A generator, and a copy of it from an earlier moment."""

    generator: RandomGenerator
    earlier: RandomGenerator

    @staticmethod
    def of(generator: RandomGenerator) -> Snapshot:
        return Snapshot(generator, _clone(generator))

    def is_unchanged(self) -> bool:
        """Report whether the random number generator would still produce the same numbers as its saved copy."""
        return _peek_bytes(self.generator, _COMPARED_BYTES) == _peek_bytes(self.earlier, _COMPARED_BYTES)

    def has_advanced(self) -> bool:
        """Report whether the RNG reached its current state by generating numbers, rather than by being reseeded.

        Call this only if the state has changed since the snapshot was taken.
        """
        generator, earlier = self
        if _is_torch(generator):
            return bool(generator.initial_seed() == earlier.initial_seed())
        if isinstance(generator, numpy.random.Generator):
            # The state of NumPy's default algorithm, PCG, has an increment that only reseeding changes.
            increment = generator.bit_generator.state["state"].get("inc")
            earlier_increment = earlier.bit_generator.state["state"].get("inc")
            if increment is not None:
                return bool(increment == earlier_increment)
        # If the generator has only advanced, its next bytes occur somewhere in the output of the earlier copy.
        # Try a short search first, which is faster and usually enough.
        following = _peek_bytes(generator, _COMPARED_BYTES)
        return any(following in _peek_bytes(earlier, size) for size in (_SEARCH_BYTES // 256, _SEARCH_BYTES))


class GeneratorWatch:
    """Watches the generators that are reachable from the objects in `roots`, during batches 1, 2, 4, 8 and so on.

    Call begin_batch() before building a batch, and then check_usage() to check which generators the batch has used.

    If in_main_process is true, the training loop may use the same generators between batches.
    """

    def __init__(self, roots: list[object], in_main_process: bool) -> None:
        self.unseeded = ""  # the type name of an unseeded generator, once one is found
        self._roots, self._in_main_process = roots, in_main_process
        self._watched: list[Snapshot] = []  # the generators that may still turn out to be unseeded
        # Every generator found so far, by id. This keeps a search from adding back one that was dropped from _watched.
        self._known: dict[int, RandomGenerator] = {}
        self._suspects: set[int] = set()  # the ids of generators that seem to have advanced once
        self._batches = 0
        self._is_checking = False  # whether the current batch is checked

    @contextmanager
    def exclude_seeded_rngs(self) -> Iterator[None]:
        """Return a context for running worker_init_fn. RNGs that it creates or changes are not reported as unseeded."""
        self._watch_new_generators()
        before_init = list(self._watched)
        yield  # worker_init_fn runs here
        self._watch_new_generators()  # marks its new generators as known, so that later searches skip them
        self._watched = [each for each in before_init if each.is_unchanged()]

    def begin_batch(self) -> None:
        """Count a new batch. Before batches 1, 2, 4, 8 and so on, search the user's objects for new RNGs to monitor."""
        self._batches += 1
        is_power_of_two = self._batches & (self._batches - 1) == 0
        self._is_checking = is_power_of_two and not self.unseeded
        if not self._is_checking:
            return
        if self._in_main_process:  # take new copies, to ignore what the training loop did between batches
            self._watched = [Snapshot.of(each.generator) for each in self._watched]
        self._watch_new_generators()

    def check_usage(self) -> None:
        """Check whether user code has used an RNG without seeding it. If so, store its type name in self.unseeded."""
        if not self._is_checking:
            return
        unused = [each for each in self._watched if each.is_unchanged()]
        # A generator that has changed without advancing is seeded by the user's code, and needs no further watching.
        advanced = [each.generator for each in self._watched if not each.is_unchanged() and each.has_advanced()]
        new_suspects = []
        for generator in advanced:
            # Every type has a seed method except numpy.random.Generator, which is recognized by its bit_generator.
            has_seed_method = not hasattr(generator, "bit_generator")
            if has_seed_method and id(generator) not in self._suspects:
                self._suspects.add(id(generator))
                new_suspects.append(Snapshot.of(generator))
            else:
                public_module = type(generator).__module__.split("._")[0]
                self.unseeded = f"{public_module}.{type(generator).__name__}"
        self._watched = unused + new_suspects

    def _watch_new_generators(self) -> None:
        """Search the user's objects for random number generators, and snapshot any that have not been seen before."""
        found = {
            id(each): each
            for each in reachable(self._roots)
            if is_non_global_generator(each) and id(each) not in self._known
        }
        self._known.update(found)
        self._watched = self._watched + [Snapshot.of(each) for each in found.values()]


def rngs_used_since(before: States, exclude: Collection[str]) -> list[str]:
    """Return the names of the global RNGs used since the `before` states were saved, except those in `exclude`."""
    now = get_states()
    changed = [name for name, old, new in zip(States._fields, before, now) if old != new and name not in exclude]
    if not changed:
        return []
    # Rebuild generators from both sets of states, by name. If one cannot be rebuilt, assume that it has advanced.
    earlier, later = copies(before), copies(now)
    return [name for name in changed if name not in later or Snapshot(later[name], earlier[name]).has_advanced()]


def is_non_global_generator(value: Any) -> bool:
    """Report whether `value` is a CPU random number generator other than Python's, NumPy's or torch's global one."""
    # The global ones are torch.default_generator, numpy.random.mtrand._rand and random._inst.
    kind, torch = type(value), sys.modules.get("torch")
    if torch is not None and kind is torch.Generator:
        return value is not torch.default_generator and value.device.type == "cpu"
    if kind is numpy.random.Generator:
        return value.bit_generator is not numpy.random.mtrand._rand._bit_generator
    if kind not in (random.Random, numpy.random.RandomState):
        return False
    return value is not vars(random)["_inst"] and value is not numpy.random.mtrand._rand


def _is_torch(generator: RandomGenerator) -> bool:
    return hasattr(generator, "initial_seed")


def _clone(generator: RandomGenerator) -> RandomGenerator:
    """Return an independent copy of a random number generator."""
    if _is_torch(generator):
        return type(generator)().set_state(generator.get_state())
    return copy.copy(generator) if isinstance(generator, random.Random) else copy.deepcopy(generator)


def _peek_bytes(generator: RandomGenerator, size: int) -> bytes:
    """Return a generator's next `size` bytes without advancing it. For a torch generator, return its state instead."""
    if _is_torch(generator):
        return bytes(generator.get_state().numpy())
    other = _clone(generator)
    return bytes(other.randbytes(size) if isinstance(other, random.Random) else other.bytes(size))
