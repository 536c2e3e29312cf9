"""Warn if the default seeds change what a program means.

To most programs, one sequence of random numbers is as good as another. But some need two batches to have the same numbers,
such as those of two evaluations, and some need different numbers, such as two views of an image.

So in each iteration, a reader describes the first batch that draws: which generators its code drew from, our seed, and the
state that PyTorch would have given each generator. The loop compares that FirstBatch with those of earlier iterations, and
of other ranks. Two batches with the same rows get a warning if our seeds make them alike and PyTorch's don't, or the reverse.
"""

from __future__ import annotations

import gc
import inspect
import json
import os
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import torch
from torch.utils import dlpack
from torch.utils.data.dataloader import _BaseDataLoaderIter as TorchIterator

from .._base.hints import Collated, UserDataset
from .._base.warning import warn
from .._batches.containers import leaves
from .._data.holdout import innermost
from .._random.states import States, checksums, get_states
from .._workers.generators import drawn_from
from . import augmenters
from .fingerprint import fingerprint, of_dataset
from .record import Record
from .sampler_stack import SamplerStack, TorchLoader

_MOST_SEEN = 16  # iterations to remember
_MOST_BATCHES = 8  # in which a reader looks for draws
_MOST_AHEAD = 1  # batches. If a loop reads two loaders together, one may be this far ahead.
_CURE = "Set SHARDFEED_SEEDS=pytorch to seed exactly as PyTorch does"
_EQUAL_VIEWS = (
    "This DataLoader uses the same random numbers for the same rows as another DataLoader, so two augmented views of "
    f"a sample will be identical. In PyTorch they would differ. {_CURE}, or pass each loader a differently seeded "
    "generator."
)
_NEW_NOISE = (
    "The program sets the same seed for each iteration over this dataset (for example, to evaluate with fixed "
    "noise), but shardfeed seeds each batch itself, so this iteration uses different random numbers than the "
    f"previous one. {_CURE}."
)
_EQUAL_RANKS = (
    "Rank %d uses the same random numbers for the same rows as rank %d, because shardfeed derives its seeds only "
    f"from torch's seed. In PyTorch they would differ. {_CURE}, or call torch.manual_seed with a different seed on "
    "each rank."
)


class FirstBatch(NamedTuple):
    """The random numbers of the first batch of an iteration that draws any."""

    rows: int  # a checksum of the indices
    seed: str  # ours
    origins: dict[
        str, int
    ]  # for each generator that the code drew from, a checksum of the state that PyTorch would have given it
    content: int  # a checksum of the batch

    def shared_origins(self, other: FirstBatch) -> list[bool]:
        """Report for each generator that both drew from whether PyTorch would have given them the same numbers."""
        return [origin == other.origins[name] for name, origin in self.origins.items() if name in other.origins]


class FirstBatchFinder:
    """Watches the first batches of a reader, until one draws. Create it while the generators are as PyTorch would have them."""

    def __init__(self) -> None:
        self.is_done = False
        self._origin = get_states()
        self._seeded: States | None = None
        self._names: set[str] = set()  # of the generators that the code has drawn from
        self._batches = 0

    def seeded(self) -> None:
        """Note that the generators have got our seeds."""
        self._seeded = get_states()

    def look(self) -> None:
        """Note which generators have been drawn from since the last call of seeded."""
        if self._seeded is not None:
            self._names.update(drawn_from(self._seeded, but=self._names))
            self._seeded = None
        if augmenters.has_drawn():
            self.add_torch()

    def add_torch(self) -> None:
        """Count a draw for torch's generator, though it hasn't moved: Go or albumentations has drawn in its place."""
        self._names.add("torch")

    def end_batch(self, rows: int, seed: bytes, batch: Collated) -> FirstBatch | None:
        """Describe a batch if it has drawn."""
        self.look()
        self._batches += 1
        self.is_done = bool(self._names) or self._batches == _MOST_BATCHES
        if not self._names:
            return None
        origins = checksums(self._origin)
        content = 0
        with suppress(Exception):  # a batch may be any object, and a warning isn't worth an error
            content = fingerprint([_alias(leaf) for leaf in leaves(batch, _is_leaf)])
        return FirstBatch(rows, seed.decode(), {name: origins[name] for name in self._names}, content)


def _is_leaf(value: object) -> bool:
    """Stop at the program's own containers, which may be long or lazy."""
    return type(value) not in (list, tuple, dict)


def _alias(value: object) -> object:
    """Return another tensor with the same memory. A checksum calls numpy() on it, which would stop the loop from resizing the original."""
    return dlpack.from_dlpack(dlpack.to_dlpack(value.detach())) if torch.is_tensor(value) else value  # type: ignore[attr-defined]


def root_of(dataset: UserDataset) -> str | None:
    """Return the folder of a Dataset, if it names one as those of torchvision do."""
    root = inspect.getattr_static(dataset, "root", None)
    return os.fspath(root) if isinstance(root, (str, os.PathLike)) else None


class LoaderSetup:
    """What tells whether two loaders were made by the same part of a program. It keeps no Dataset alive."""

    def __init__(self, loader: TorchLoader, samplers: SamplerStack) -> None:
        self.is_sharded = samplers.rank() is not None
        init = getattr(loader.worker_init_fn, "func", loader.worker_init_fn)  # of a partial
        self._init = getattr(init, "__code__", None)
        dataset = innermost(loader.dataset)
        root = root_of(dataset)
        split = [inspect.getattr_static(dataset, name, None) for name in ("split", "train")]  # as torchvision's have
        self._files = None if root is None else (root, str(split))
        self._dataset: Callable[[], object] = lambda: None
        with suppress(TypeError):  # a list has no weak references
            self._dataset = weakref.ref(dataset)

    def is_like(self, other: LoaderSetup) -> bool:
        """Report whether the two share their Dataset, its files, or their worker_init_fn, as the loaders that one function makes do."""
        pairs = (self._dataset(), other._dataset()), (self._init, other._init)
        return any(ours is not None and ours is theirs for ours, theirs in pairs) or (
            self._files is not None and self._files == other._files
        )


class _SeenIteration:
    """What is remembered of an iteration, to compare later ones with it."""

    def __init__(
        self,
        batch: FirstBatch,
        record: Record,
        setup: LoaderSetup,
        iterator: TorchIterator,
        comparer: SeedComparer,
        is_first: bool,
    ) -> None:
        self.batch = batch
        self.is_first = is_first  # of its loader
        self.in_loop = not record.workers
        self.base_seed = record.base_seed
        self.data = of_dataset(iterator._dataset)
        self.comparer = weakref.ref(comparer)
        self._setup = setup
        self._given = record.given
        self._record = weakref.ref(record)
        self._iterator = weakref.ref(iterator)

    def is_beginning(self) -> bool:
        """Report whether the loop is still at the start of this iteration, as it is if it reads two loaders together."""
        record = self._record()
        return (
            self._iterator() is not None
            and record is not None
            and record.given <= self._given + _MOST_AHEAD
            and not record.ended
        )

    def is_like(self, earlier: _SeenIteration) -> bool:
        """Report whether an earlier iteration began with the same rows, and its loader still exists or was set up alike."""
        if earlier.comparer() is None and not self._setup.is_like(earlier._setup):
            return False
        return (self.batch.rows, self.data, self.in_loop) == (earlier.batch.rows, earlier.data, earlier.in_loop)


_seen: list[_SeenIteration] = []  # the latest of each loader, in this process


class SeedComparer:
    """Compares the first batches of one loader with earlier ones, until it has warned."""

    def __init__(self) -> None:
        self.has_warned = False

    def add(
        self, batch: FirstBatch, record: Record, setup: LoaderSetup, iterator: TorchIterator, is_first: bool
    ) -> None:
        """Take the first batch of an iteration. is_first says that the loader has had no other iteration."""
        this = _SeenIteration(batch, record, setup, iterator, self, is_first)
        warning = _difference_from_earlier(this)
        if warning:
            gc.collect()  # loaders and iterators that only a cycle keeps are no longer the program's
            warning = _difference_from_earlier(this)
        if is_first and record.world_size > 1 and not setup.is_sharded:
            warning = _difference_between_ranks(batch, record.rank, this.data) or warning
        of_others = [earlier for earlier in _seen if earlier.comparer() is not self]
        _seen[:] = [*of_others[-_MOST_SEEN:], this]
        if warning:
            self.has_warned = True
            warn(warning)


def _difference_from_earlier(this: _SeenIteration) -> str:
    """Return the warning for an iteration and any earlier one, or ""."""
    alike = [earlier for earlier in _seen if this.is_like(earlier)]
    if any(earlier.comparer() is None and earlier.base_seed == this.base_seed for earlier in alike):
        alike = [
            earlier for earlier in alike if earlier.comparer() is not None
        ]  # the program has seeded and begun again
    warnings = (_difference(this, earlier) for earlier in alike)
    return next(filter(None, warnings), "")


def _difference(this: _SeenIteration, earlier: _SeenIteration) -> str:
    """Return the warning for two iterations that begin with the same rows, or ""."""
    shared = this.batch.shared_origins(earlier.batch)
    if not shared:
        return ""
    if this.in_loop:
        # We set the generators back after each batch, so equal states prove nothing. But each iteration draws its base seed.
        is_seeded_again = this.base_seed == earlier.base_seed and not earlier.is_beginning()
        has_fixed_noise = is_seeded_again and any(shared)
        has_other_noise = not is_seeded_again
    else:
        has_fixed_noise = any(shared)
        has_other_noise = not all(shared)
    has_same_loader = earlier.comparer() is this.comparer()
    if this.batch.seed != earlier.batch.seed:
        is_run_again = (
            not has_same_loader and this.base_seed == earlier.base_seed
        )  # as a notebook does, perhaps from another epoch
        return (
            _NEW_NOISE if has_fixed_noise and not is_run_again and this.batch.content != earlier.batch.content else ""
        )
    if has_same_loader or not (earlier.is_first or earlier.is_beginning()):
        return ""  # a program that reads an epoch again, or restarts at it, wants the same numbers
    return _EQUAL_VIEWS if has_other_noise else ""


def _difference_between_ranks(batch: FirstBatch, rank: int, data: int) -> str:
    """Compare a batch with that of the first rank that had its seed. This waits for no rank, since the others may not read the loader."""
    with suppress(AttributeError, RuntimeError, ValueError):  # the store is private to torch, and may have ended
        store = torch.distributed.distributed_c10d._get_default_store()
        first = store.compare_set(f"shardfeed/seed/{batch.seed}/{data}", "", json.dumps([rank, batch.origins]))
        other_rank, origins = json.loads(first)
        if other_rank != rank and not all(batch.shared_origins(batch._replace(origins=origins))):
            return _EQUAL_RANKS % (rank, other_rank)
    return ""
