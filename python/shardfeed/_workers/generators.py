"""Notice if the user's code draws from a random generator of its own, which we don't seed."""

from __future__ import annotations

import copy
import random
import sys
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Any

import numpy

from .._base.hints import RandomGenerator
from .._random.states import States, copies, get_states
from .reach import reachable

WARNING = (
    "Your Dataset, transform or collate function uses its own random number generator (%s), which shardfeed does not "
    "seed. A resumed run will get different random numbers, and multiple workers will all produce the same numbers. "
    "Seed the generator for each sample with shardfeed.sample_seed(), as in numpy.random.default_rng(sample_seed()). "
    "For MONAI, call transform.set_random_state(sample_seed()). For albumentations, call "
    "transform.set_random_state(numpy.random.default_rng(sample_seed()), random.Random(sample_seed()))."
)
_NEAR = (
    1 << 22
)  # bytes. A generator whose next output lies within so many of its earlier state has advanced, and wasn't seeded.


class GeneratorWatch:
    """Watches the generators that the user's code can reach. It looks during the batches 1, 2, 4, 8 and so on.

    A generator whose state has advanced is unseeded. One whose state has jumped was seeded by the code, which is what we ask for.
    in_loop says that the code runs in the loop's process, which may use the same generators between batches.
    """

    def __init__(self, code: list[object], in_loop: bool) -> None:
        self.unseeded = ""  # the type of a generator that has advanced from its earlier state, or ""
        self._code, self._in_loop = code, in_loop
        self._watched: list[
            tuple[RandomGenerator, RandomGenerator]
        ] = []  # generators, each with a copy of its earlier state
        self._known: dict[int, RandomGenerator] = {}  # all that were found, by their ids
        self._suspects: set[int] = set()
        self._batches = 0
        self._looking = False

    @contextmanager
    def seeding(self) -> Iterator[None]:
        """Don't watch the generators that worker_init_fn seeds or makes within this context."""
        self._find()
        before = self._watched
        yield
        self._find()
        self._watched = unchanged(before)

    def begin_batch(self) -> None:
        """Count a batch, and find the generators that are new."""
        self._batches += 1
        self._looking = self._batches & (self._batches - 1) == 0 and not self.unseeded
        if not self._looking:
            return
        if self._in_loop:
            self._watched = [(each, copy_of(each)) for each, _ in self._watched]
        self._find()

    def look(self) -> None:
        """Compare the generators with their earlier states."""
        if not self._looking:
            return
        watched = unchanged(self._watched)
        for each, before in self._watched:
            if _output(each, 16) == _output(before, 16) or not has_advanced(each, before):
                continue
            if hasattr(each, "bit_generator") or id(each) in self._suspects:
                self.unseeded = f"{type(each).__module__.split('._')[0]}.{type(each).__name__}"
            else:  # the code may have given it the seed that it had, so look once more
                self._suspects.add(id(each))
                watched.append((each, copy_of(each)))
        self._watched = watched

    def _find(self) -> None:
        found = {id(each): each for each in reachable(self._code) if is_own(each) and id(each) not in self._known}
        self._known.update(found)
        self._watched = self._watched + [(each, copy_of(each)) for each in found.values()]


def drawn_from(before: States, but: Collection[str]) -> list[str]:
    """Name the global generators that have advanced from these states, and weren't seeded. Those in but aren't checked."""
    now = get_states()
    moved = [name for name, old, new in zip(States._fields, before, now) if old != new and name not in but]
    if not moved:
        return []
    earlier, later = copies(before), copies(now)
    return [name for name in moved if name not in later or has_advanced(later[name], earlier[name])]


def unchanged(watched: list[tuple[RandomGenerator, RandomGenerator]]) -> list[tuple[RandomGenerator, RandomGenerator]]:
    """Return the generators that still have the state of their copies."""
    return [(each, before) for each, before in watched if _output(each, 16) == _output(before, 16)]


def is_own(value: Any) -> bool:
    """Report whether a value is a random generator, other than the global ones that we seed."""
    kind, torch = type(value), sys.modules.get("torch")
    if torch is not None and kind is torch.Generator:
        return value is not torch.default_generator and value.device.type == "cpu"
    if kind is numpy.random.Generator:
        return value.bit_generator is not numpy.random.mtrand._rand._bit_generator
    return (
        kind in (random.Random, numpy.random.RandomState)
        and value is not vars(random)["_inst"]
        and value is not numpy.random.mtrand._rand
    )


def copy_of(generator: RandomGenerator) -> RandomGenerator:
    """Return a new generator with the same state."""
    if hasattr(generator, "initial_seed"):
        return type(generator)().set_state(generator.get_state())
    return copy.copy(generator) if isinstance(generator, random.Random) else copy.deepcopy(generator)


def _output(generator: RandomGenerator, size: int) -> bytes:
    """Return bytes that tell a generator's state: the next that it would give, or torch's state."""
    if hasattr(generator, "initial_seed"):
        return bytes(generator.get_state().numpy())
    other = copy_of(generator)
    return bytes(other.randbytes(size) if isinstance(other, random.Random) else other.bytes(size))


def has_advanced(generator: RandomGenerator, before: RandomGenerator) -> bool:
    """Report whether a generator has changed by drawing numbers, and not by a new seed."""
    if hasattr(generator, "initial_seed"):
        return bool(generator.initial_seed() == before.initial_seed())
    if isinstance(generator, numpy.random.Generator):  # it has no method seed, and a new state has another increment
        now, then = (each.bit_generator.state["state"].get("inc") for each in (generator, before))
        if now is not None:
            return bool(now == then)
    following = _output(generator, 16)
    return any(
        following in _output(before, size) for size in (_NEAR >> 8, _NEAR)
    )  # the first is faster, and mostly enough
