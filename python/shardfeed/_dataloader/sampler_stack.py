"""Find what decides the order of an iteration: the nested samplers, their epoch, their rank and their generators."""

from __future__ import annotations

import random
import sys
from collections.abc import Iterator, Sized
from contextlib import contextmanager, suppress
from itertools import repeat
from numbers import Integral
from typing import Any, NamedTuple, TypeVar

import numpy
import torch
from torch.utils.data import DataLoader, IterableDataset, Sampler

from .._base.hints import RandomGenerator, Sample, UserDataset
from .._random.states import States, get_states, set_states, set_torch_state, torch_state, without_arrays
from .._random.threads import settable_torch_generator
from .._running.samplers import nested_samplers
from .._workers.generators import is_own

TorchLoader = DataLoader[Sample]  # PyTorch's class or ours
_GeneratorState = Any  # as the generator's own methods give and take it
_Item = TypeVar("_Item")


class Snapshot(NamedTuple):
    """The generators and the epoch at one moment. A replay restores them. The names of the class and its fields are stored."""

    states: States  # of the global generators
    own: list[tuple[str, _GeneratorState]]  # the kind and state of each of SamplerStack.generators
    epoch: int | None

    def has_drawn_since(self, earlier: Snapshot) -> bool:
        """Report whether a generator has changed."""
        return self.states != earlier.states or self.own != earlier.own


class SamplerStack:
    """A sampler or an IterableDataset, with the samplers that it wraps. All these are its members.

    A BatchSampler around a DistributedSampler has two members, for example, and the inner one has the epoch and the rank.
    generator and dataset are the loader's.
    """

    def __init__(self, outer: Any, generator: torch.Generator | None = None, dataset: UserDataset = None) -> None:
        self.dataset = dataset
        self.skip = 0  # the number of batches that Accelerate's SkipBatchSampler leaves out
        while type(outer) is getattr(sys.modules.get("accelerate.data_loader"), "SkipBatchSampler", None):
            self.skip += outer.skip_batches
            outer = outer.batch_sampler
        self.outer = outer
        self.generator = generator
        self.members = nested_samplers(outer, _wrapped_samplers)
        settable = [member for member in self.members if callable(_attribute(member, "set_epoch"))]
        # The member that has set_epoch, or None. It may lack an attribute epoch.
        self.epoch_sampler: Any = next(
            (member for member in settable if _integer(member, "epoch") is not None), settable[0] if settable else None
        )
        self._shows_epoch = _integer(self.epoch_sampler, "epoch") is not None

    @staticmethod
    def of(loader: TorchLoader) -> SamplerStack:
        """Return the stack of a DataLoader."""
        return SamplerStack(
            loader.dataset if isinstance(loader.dataset, IterableDataset) else loader._index_sampler,
            loader.generator,
            loader.dataset,
        )

    def epoch(self) -> int | None:
        """Return the epoch that was set, or None if no member has an attribute for it."""
        return int(self.epoch_sampler.epoch) if self._shows_epoch else None

    def set_epoch(self, epoch: int | None) -> None:
        """Set the epoch, unless it is None, or is set already, or can't be read back."""
        if self._shows_epoch and epoch not in (None, self.epoch()):
            self.epoch_sampler.set_epoch(epoch)

    def length(self, start: Snapshot, sized: Sized | None = None) -> int | None:
        """Return the length of the sampler, or of sized, or None if it has none.

        Some samplers shuffle to find their length, so this runs with the generators of start, and undoes its draws.
        """
        with self.undoing_draws(), suppress(Exception):
            self.restore(start._replace(epoch=None))
            return len(self.outer if sized is None else sized)
        return None

    def rank(self) -> int | None:
        """Return the data-parallel rank for which a member shards, or None."""
        ranks = (_integer(member, name) for member in self.members for name in ("process_index", "rank"))
        return next((rank for rank in ranks if rank is not None), None)

    def is_synchronized(self) -> bool:
        """Report whether Accelerate shards the batches. It then gives the samplers of all ranks the generator of rank 0."""
        return any(_integer(member, "process_index") is not None for member in self.members)

    def attribute_values(self) -> list[Any]:
        """Return the values of all members' instance attributes."""
        return [value for member in self.members for value in _attributes(member).values()]

    def generators(self) -> list[RandomGenerator]:
        """Return the generators of the loader and of the members, each once."""
        held = [self.generator, *self.attribute_values()]
        return list({id(value): value for value in held if is_own(value)}.values())

    def own_states(self) -> list[tuple[str, _GeneratorState]]:
        """Return the kind and state of each generator."""
        return [(_kind(generator), generator_state(generator)) for generator in self.generators()]

    def set_own_states(self, states: list[tuple[str, _GeneratorState]]) -> None:
        """Set the generators, as far as they exist and have the saved kinds. Some samplers make theirs only when they start."""
        for generator, (kind, state) in zip(self.generators(), states):
            if _kind(generator) == kind:
                set_generator_state(generator, state)

    def snapshot(self) -> Snapshot:
        """Return the generators' states and the epoch."""
        return Snapshot(get_states(), self.own_states(), self.epoch())

    def restore(self, snapshot: Snapshot) -> None:
        """Set the epoch, and then the generators, which set_epoch may seed."""
        self.set_epoch(snapshot.epoch)
        self.set_own_states(snapshot.own)
        set_states(snapshot.states)

    @contextmanager
    def undoing_draws(self) -> Iterator[None]:
        """Undo what the code in this context draws, and an epoch that it sets."""
        with settable_torch_generator():
            snapshot = self.snapshot()
            try:
                yield
            finally:
                self.restore(snapshot)


def remaining_items(iterator: Iterator[_Item]) -> Iterator[_Item]:
    """Wrap a sampler's iterator so that only its __next__ is called. Its __iter__ may be missing, or may restart the sampler."""
    return map(next, repeat(iterator))


def _wrapped_samplers(member: object) -> list[object]:
    """Return the attributes of an object that are samplers, by their names or their classes."""
    attributes = _attributes(member)
    inner = [
        value for name, value in attributes.items() if name.endswith("sampler") or issubclass(type(value), Sampler)
    ]
    inner.append(
        _attributes(attributes.get("dataset")).get("_sampler")
    )  # Lightning shards a sampler as if it were a Dataset
    return inner


def _attributes(value: object) -> dict[str, Any]:
    return getattr(value, "__dict__", {})


def _attribute(member: object, name: str) -> object:
    with suppress(Exception):  # a __getattr__ of the user's may raise anything
        return getattr(member, name)
    return None


def _integer(member: object, name: str) -> int | None:
    value = _attribute(member, name)
    return int(value) if isinstance(value, Integral) else None


def _kind(generator: RandomGenerator) -> str:
    return type(getattr(generator, "bit_generator", generator)).__name__


def generator_state(generator: RandomGenerator) -> _GeneratorState:
    """Return the state of a generator of torch, random or numpy."""
    if isinstance(generator, torch.Generator):
        return torch_state(generator)
    if isinstance(generator, random.Random):
        return generator.getstate()
    if isinstance(generator, numpy.random.Generator):
        return without_arrays(generator.bit_generator.state)
    return without_arrays(generator.get_state(legacy=False))


def set_generator_state(generator: RandomGenerator, state: _GeneratorState) -> None:
    """Give a generator a result of generator_state."""
    if isinstance(generator, torch.Generator):
        set_torch_state(generator, state)
    elif isinstance(generator, random.Random):
        generator.setstate(state)
    elif isinstance(generator, numpy.random.Generator):
        generator.bit_generator.state = state
    else:
        generator.set_state(state)
