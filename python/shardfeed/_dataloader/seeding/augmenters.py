"""Seed albumentations transforms, which have had their own random number generators since version 1.4.19.

We do not call set_random_seed on each transform. That would make them all produce the same numbers, and a program may
have thousands of transforms, or create new ones for each sample. Instead, we install descriptors on their base classes.
While a sample is being read, these give all transforms the same two generators: one of numpy, and one of random.
"""

import random
import sys
from collections.abc import Callable
from dataclasses import dataclass, field

import numpy

from ..._base.hints import RandomGenerator
from ..._random.threads import BySample

_GENERATOR_FACTORIES: dict[str, Callable[[int], RandomGenerator]] = {
    "random_generator": numpy.random.default_rng,
    "py_random": random.Random,
}


@dataclass
class _Sample:
    """The seed and RNGs that all albumentations transforms share while one sample is read."""

    seed: int
    generators: dict[str, RandomGenerator] = field(default_factory=dict)  # created on first use, by attribute name
    seeded_by_user: dict[int, object] = field(default_factory=dict)  # transforms that the user has seeded, by id


# The sample that this thread is reading. It is set by seed(), and is None again after restore_own_rngs().
_sample: BySample[_Sample] = BySample()


def is_albumentations_imported() -> bool:
    """Report whether the albumentations package has been imported."""
    return "albumentations" in sys.modules


def seed(value: int) -> None:
    """Make all albumentations transforms use shared RNGs that are seeded with `value`, instead of their own."""
    _sample.replace(_Sample(value))
    # Install the descriptors on the two base classes, the first time that this is called.
    for class_name in "BaseCompose", "BasicTransform":
        base_class = getattr(sys.modules["albumentations"], class_name, None)
        if base_class is None or not hasattr(base_class, "set_random_state"):
            continue  # older versions use the global generators
        is_installed = "py_random" in vars(base_class)
        if not is_installed:
            for attribute in _GENERATOR_FACTORIES:
                setattr(base_class, attribute, _Generator(attribute))


def restore_own_rngs() -> None:
    """Switch albumentations transforms back to their own RNGs, undoing seed()."""
    if _sample.get() is not None:
        _sample.replace(None)


def was_rng_used() -> bool:
    """Report whether an albumentations transform has used the shared RNGs since the last call to seed()."""
    sample = _sample.get()
    return sample is not None and bool(sample.generators)


class _Generator:
    """A descriptor for a transform's generator attribute. It returns the shared generator while a sample is read."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, transform: object, kind: type | None = None) -> RandomGenerator:
        if transform is None:
            return self
        sample = _sample.get()
        if sample is not None and id(transform) not in sample.seeded_by_user:
            if self._name not in sample.generators:
                sample.generators[self._name] = _GENERATOR_FACTORIES[self._name](sample.seed)
            return sample.generators[self._name]
        # Otherwise, return the transform's own generator, which __set__ stored.
        try:
            return vars(transform)[self._name]
        except KeyError:
            raise AttributeError(self._name) from None

    def __set__(self, transform: object, generator: RandomGenerator) -> None:
        vars(transform)[self._name] = generator
        sample = _sample.get()
        if sample is None:
            return
        # Respect a seed that the Dataset sets itself, for example to augment an image and its mask identically.
        # The Dataset can do that with the transform's `seed`, or by passing generators to its set_random_state.
        has_seed = vars(transform).get("seed") is not None
        if has_seed or sys._getframe(1).f_code.co_name == "set_random_state":  # frame 1 made this assignment
            sample.seeded_by_user[id(transform)] = transform
