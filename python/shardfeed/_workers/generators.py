"""Notice if the user's code draws from a random generator of its own, which the Loader doesn't seed."""

from __future__ import annotations

import copy
import random
import sys
from typing import Any

import numpy

from .._source import Source
from .reach import reachable

WARNING = (
    "your Dataset, transform or collator draws from a random generator of its own (%s), which the Loader doesn't seed: "
    "workers repeat each other's numbers, and a resumed run draws others. Seed it for each sample from shardfeed.sample_seed(), "
    "as in numpy.random.default_rng(sample_seed()), or with albumentations, transform.set_random_seed(sample_seed())"
)
_NEAR = 1 << 22  # bytes of output within which a generator has gone on, and wasn't seeded


class Generators:
    """Watches the generators that the user's code can reach, during the batches 1, 2, 4, 8 and so on."""

    def __init__(self, source: Source) -> None:
        self.unseeded = ""  # the type of a generator that has gone on from its earlier state
        self._watched = [(each, _copy(each)) for each in reachable(source) if _is_own(each)]
        self._batches = 0
        self._watching = False

    def forget_changed(self) -> None:
        """Stop watching the generators that worker_init_fn has seeded."""
        self._watched = [(each, before) for each, before in self._watched if _output(each, 16) == _output(before, 16)]

    def begin_batch(self) -> None:
        """Note their states. Without workers, the loop may have used them since the last batch."""
        self._batches += 1
        self._watching = self._batches & (self._batches - 1) == 0
        if self._watching:
            self._watched = [(each, _copy(each)) for each, _ in self._watched]

    def look(self) -> None:
        """Compare their states with those at the start of the batch."""
        if not self._watching:
            return
        for each, before in self._watched:
            if _output(each, 16) != _output(before, 16) and _has_gone_on(each, before):
                self.unseeded = f"{type(each).__module__.split('._')[0]}.{type(each).__name__}"
        self.forget_changed()


def _is_own(value: Any) -> bool:
    """Report whether a value is a generator, and none of those that the Loader seeds."""
    kind, torch = type(value), sys.modules.get("torch")
    if torch is not None and kind is torch.Generator:
        return value is not torch.default_generator and value.device.type == "cpu"
    if kind is numpy.random.Generator:
        return value.bit_generator is not numpy.random.mtrand._rand._bit_generator
    return kind in (random.Random, numpy.random.RandomState) and value is not vars(random)["_inst"] and value is not numpy.random.mtrand._rand


def _copy(generator: Any) -> Any:
    if hasattr(generator, "initial_seed"):
        return type(generator)().set_state(generator.get_state())
    return copy.deepcopy(generator)


def _output(generator: Any, size: int) -> bytes:
    """Return bytes that tell a generator's state: the next that it would give, or torch's state."""
    if hasattr(generator, "initial_seed"):
        return bytes(generator.get_state().numpy())
    other = _copy(generator)
    return bytes(other.randbytes(size) if isinstance(other, random.Random) else other.bytes(size))


def _has_gone_on(generator: Any, before: Any) -> bool:
    """Report whether a generator has changed by drawing numbers, and not by a new seed."""
    if hasattr(generator, "initial_seed"):
        return bool(generator.initial_seed() == before.initial_seed())
    if isinstance(generator, numpy.random.Generator):  # it has no method seed, and a new state has another increment
        now, then = (each.bit_generator.state["state"].get("inc") for each in (generator, before))
        if now is not None:
            return bool(now == then)
    return _output(generator, 16) in _output(before, _NEAR)
