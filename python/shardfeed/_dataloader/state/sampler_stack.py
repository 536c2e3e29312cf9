"""Find and control what determines a loader's order: its nested samplers, and their epoch, rank and generators.

"Generator" means a random number generator. The global generators are those of random, numpy and torch. "Own"
generators are the separate ones that the loader or a sampler has as attributes.
"""

import sys
from collections.abc import Iterator, Sized
from contextlib import contextmanager, suppress
from numbers import Integral
from typing import Any, NamedTuple

import torch
from torch.utils.data import DataLoader, IterableDataset, RandomSampler

from ..._base.devices import is_own_cuda_generator
from ..._base.hints import RandomGenerator, Sample, UserDataset
from ..._random.states import States, generator_state, get_states, keeping_cuda_states, set_generator_state, set_states
from ..._random.threads import settable_torch_generator
from ..._running.samplers import getattr_or_none, instance_dict, nested_samplers, wrapped_samplers
from ..._workers.inspection.generators import is_non_global_generator

TorchLoader = DataLoader[Sample]  # PyTorch's class or ours
_GeneratorState = Any  # the format depends on the type of generator
_CUDA_KIND = "cuda.Generator"  # the stored type name of a CUDA generator
_REPLACEMENT_BLOCK = 32  # how many indices PyTorch's RandomSampler draws at once if it samples with replacement


class Snapshot(NamedTuple):
    """The generator states and the epoch at one moment. The class and field names are stored in checkpoints."""

    states: States  # the states of the global generators
    own: list[tuple[str, _GeneratorState]]  # the type name and state of each generator in SamplerStack.generators()
    epoch: int | None

    def rng_changed_since(self, earlier: Snapshot) -> bool:
        """Report whether any RNG state differs between this snapshot and `earlier`."""
        return self.states != earlier.states or self.own != earlier.own


class SamplerStack:
    """A sampler or IterableDataset (`outer`) and all samplers nested in it, which together are its members.

    For example, a BatchSampler around a DistributedSampler has two members, and the inner one has the epoch and the
    rank. `generator` and `dataset` are the loader's attributes of the same names.
    """

    def __init__(self, outer: Any, generator: torch.Generator | None = None, dataset: UserDataset = None) -> None:
        self.dataset = dataset
        self.skip = 0  # the number of batches that Accelerate's SkipBatchSampler leaves out
        # Unwrap any SkipBatchSamplers, without importing Accelerate.
        while type(outer) is getattr(sys.modules.get("accelerate.data_loader"), "SkipBatchSampler", None):
            self.skip += outer.skip_batches
            outer = outer.batch_sampler
        self.outer = outer
        self.generator = generator
        self.tracks_cuda = True  # whether generators() includes CUDA generators
        self.members = nested_samplers(outer, wrapped_samplers)
        self.epoch_sampler: Any = _find_epoch_sampler(self.members)  # the member that has set_epoch, or None
        self._has_epoch_attribute = _int_attribute(self.epoch_sampler, "epoch") is not None

    @staticmethod
    def of(loader: TorchLoader) -> SamplerStack:
        """Collect a DataLoader's sampler (or IterableDataset) and the samplers nested inside it."""
        return SamplerStack(
            loader.dataset if isinstance(loader.dataset, IterableDataset) else loader._index_sampler,
            loader.generator,
            loader.dataset,
        )

    @property
    def is_iterable(self) -> bool:
        """Whether the loader reads an IterableDataset, which takes the place of the sampler."""
        return isinstance(self.dataset, IterableDataset)

    def epoch(self) -> int | None:
        """Return the sampler's current epoch, or None if no sampler has both set_epoch and an `epoch` attribute."""
        return int(self.epoch_sampler.epoch) if self._has_epoch_attribute else None

    def set_epoch(self, epoch: int | None) -> None:
        """Set the sampler's epoch, unless `epoch` is None or unchanged, or the sampler has no `epoch` attribute."""
        if self._has_epoch_attribute and epoch not in (None, self.epoch()):
            self.epoch_sampler.set_epoch(epoch)

    def length(self, start: Snapshot, sized: Sized | None = None) -> int | None:
        """Return len(sized), by default the length of the outer sampler, or None if it has no length.

        Some samplers shuffle to compute their length, so the generators are temporarily set to the snapshot `start`.
        """
        with self.preserve_state(), suppress(Exception):
            self.restore(start._replace(epoch=None))  # None leaves the current epoch unchanged
            return len(self.outer if sized is None else sized)
        return None  # len raised an exception

    def uses_rng_after(self, batches: int) -> bool:
        """Report whether PyTorch's RandomSampler uses its own generator again after the given number of batches.

        It draws whole blocks of indices, and then one more block for the remainder. Without replacement, that last
        block is a permutation of all rows, even if no remainder is needed.
        """
        sampler = next(filter(_is_random_sampler, self.members), None)
        if sampler is None or sampler.generator is None:
            return False
        samples: int = sampler.num_samples
        if sampler.replacement:
            rows_in_last_block = samples % _REPLACEMENT_BLOCK or _REPLACEMENT_BLOCK
        else:
            rows_in_last_block = samples % len(sampler.data_source)
        rows_taken = batches * (_int_attribute(self.outer, "batch_size") or 1)
        return rows_taken <= samples - rows_in_last_block

    def rank(self) -> int | None:
        """Return the data-parallel rank that the samplers are configured for, or None if they have no rank."""
        ranks = (_int_attribute(member, name) for member in self.members for name in ("process_index", "rank"))
        return next((rank for rank in ranks if rank is not None), None)

    def is_sharded_by_accelerate(self) -> bool:
        """Report whether Accelerate shards the batches, in which case it copies rank 0's generator to all ranks."""
        return any(_int_attribute(member, "process_index") is not None for member in self.members)

    def attribute_values(self) -> list[Any]:
        """Return the values of every sampler's instance attributes."""
        return [value for member in self.members for value in instance_dict(member).values()]

    def generators(self) -> list[RandomGenerator]:
        """Return the distinct RNGs that belong to the loader and its samplers, excluding the global RNGs."""
        held = [self.generator, *self.attribute_values()]
        by_id = {id(value): value for value in held if is_non_global_generator(value)}
        if self.tracks_cuda:  # these come last, so that the others have the same indices as in older checkpoints
            by_id.update((id(value), value) for value in held if is_own_cuda_generator(value))
        return list(by_id.values())

    def track_generators_of(self, start: Snapshot) -> None:
        """Ignore CUDA generators if the saved snapshot `start` lacks their states.

        Resuming must then advance them from the states that the program set. Rewinding them would change the rows.
        """
        self.tracks_cuda = any(kind == _CUDA_KIND for kind, _ in start.own)

    def own_rng_states(self) -> list[tuple[str, _GeneratorState]]:
        """Return the type name and state of each RNG that belongs to the loader or its samplers."""
        return [(_generator_type(generator), generator_state(generator)) for generator in self.generators()]

    def set_own_rng_states(self, states: list[tuple[str, _GeneratorState]]) -> None:
        """Restore the RNGs of the loader and its samplers from a result of own_rng_states.

        The two lists may not match, because some samplers create their generator only in __iter__. A state is ignored
        unless a generator of the saved type exists at its index.
        """
        for generator, (kind, state) in zip(self.generators(), states):
            if _generator_type(generator) == kind:
                set_generator_state(generator, state)

    def snapshot(self) -> Snapshot:
        """Capture the current RNG states and the sampler's epoch."""
        return Snapshot(get_states(), self.own_rng_states(), self.epoch())

    def restore(self, snapshot: Snapshot) -> None:
        """Restore the sampler's epoch and the RNG states, in that order because set_epoch may reseed the RNGs."""
        self.set_epoch(snapshot.epoch)
        self.set_own_rng_states(snapshot.own)
        set_states(snapshot.states)

    @contextmanager
    def preserve_state(self) -> Iterator[None]:
        """Return a context manager that restores the RNG states and the sampler's epoch on exit."""
        with settable_torch_generator(), keeping_cuda_states():
            snapshot = self.snapshot()
            try:
                yield
            finally:
                self.restore(snapshot)


def _is_random_sampler(sampler: object) -> bool:
    return isinstance(sampler, RandomSampler) and type(sampler).__iter__ is RandomSampler.__iter__


def _find_epoch_sampler(members: list[Any]) -> Any:
    """Return the first sampler with a set_epoch method, or None. Prefer one that also has an `epoch` attribute."""
    candidates = [member for member in members if callable(getattr_or_none(member, "set_epoch"))]
    for member in candidates:
        if _int_attribute(member, "epoch") is not None:
            return member
    return candidates[0] if candidates else None


def _int_attribute(member: object, name: str) -> int | None:
    """Return an attribute's value if it is an integer, or else None."""
    value = getattr_or_none(member, name)
    return int(value) if isinstance(value, Integral) else None


def _generator_type(generator: RandomGenerator) -> str:
    """Return a generator's type name. For a numpy Generator, that is the name of its algorithm, such as PCG64."""
    if is_own_cuda_generator(generator):
        return _CUDA_KIND
    return type(getattr(generator, "bit_generator", generator)).__name__
