"""Seed the transforms of albumentations, which have generators of their own since version 1.4.19.

A program may have thousands, or make them for each sample. So we don't look for them: while a sample is read,
their classes hand out one pair of generators. With set_random_seed, each would draw the same numbers instead.
"""

from __future__ import annotations

import random
import sys
from collections.abc import Callable
from dataclasses import dataclass, field

import numpy

from .._base.hints import RandomGenerator
from .._random.threads import BySample

_MAKERS: dict[str, Callable[[int], RandomGenerator]] = {
    "random_generator": numpy.random.default_rng,
    "py_random": random.Random,
}


@dataclass
class _Sample:
    """What the transforms share while one sample is read."""

    seed: int
    generators: dict[str, RandomGenerator] = field(default_factory=dict)  # for that seed, by attribute
    seeded_by_user: dict[int, object] = field(default_factory=dict)  # transforms, by id


_sample: BySample[_Sample] = BySample()


def is_imported() -> bool:
    """Report whether the program uses albumentations."""
    return "albumentations" in sys.modules


def seed(number: int) -> None:
    """Let all transforms draw from this seed, until the next call or release."""
    _sample.replace(_Sample(number))
    for name in "BaseCompose", "BasicTransform":
        kind = getattr(sys.modules["albumentations"], name, None)
        if kind is not None and hasattr(kind, "set_random_state") and "py_random" not in vars(kind):
            for attribute in _MAKERS:
                setattr(kind, attribute, _Generator(attribute))


def release() -> None:
    """Give the transforms their own generators back."""
    if _sample.get() is not None:
        _sample.replace(None)


def has_drawn() -> bool:
    """Report whether a transform has used the generators since the last call of seed."""
    sample = _sample.get()
    return sample is not None and bool(sample.generators)


class _Generator:
    """The attribute of a transform that holds a generator."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, transform: object, kind: type | None = None) -> RandomGenerator:
        if transform is None:
            return self
        sample = _sample.get()
        if sample is not None and id(transform) not in sample.seeded_by_user:
            if self._name not in sample.generators:
                sample.generators[self._name] = _MAKERS[self._name](sample.seed)
            return sample.generators[self._name]
        try:
            return vars(transform)[self._name]
        except KeyError:
            raise AttributeError(self._name) from None

    def __set__(self, transform: object, generator: RandomGenerator) -> None:
        vars(transform)[self._name] = generator
        # A Dataset may seed a transform itself, to treat two images alike.
        sample = _sample.get()
        if sample is not None and (
            vars(transform).get("seed") is not None or sys._getframe(1).f_code.co_name == "set_random_state"
        ):
            sample.seeded_by_user[id(transform)] = transform
