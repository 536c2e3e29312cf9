"""Warn if shardfeed's per-batch seeding changes the meaning of a program.

For most programs, any sequence of random numbers will do. But some rely on two batches getting the same numbers, as in
evaluations with fixed noise. Others rely on different numbers, as for two augmented views of an image.

So in each iteration, the code that reads the Dataset describes the first batch that uses random numbers, as a
FirstBatch. The main process compares it with those of earlier iterations and other ranks. It warns if two batches with
the same rows get identical random numbers from shardfeed but would not from PyTorch, or the reverse:

    Compared with           shardfeed's numbers   PyTorch's numbers   Warning
    an earlier iteration    different             the same            _NEW_NOISE
    another loader          the same              different           _EQUAL_VIEWS
    another rank            the same              different           _EQUAL_RANKS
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
from .fingerprint import dataset_checksum, fingerprint
from .record import Record
from .sampler_stack import SamplerStack, TorchLoader

_MAX_SEEN = 16  # the number of iterations to remember
_MAX_BATCHES = 8  # the number of batches to watch for the use of random numbers
_MAX_AHEAD = 1  # how many batches one loader may be ahead of another that is read together with it
_ADVICE = "Set SHARDFEED_SEEDS=pytorch to seed exactly as PyTorch does"
_EQUAL_VIEWS = (
    "This DataLoader uses the same random numbers for the same rows as another DataLoader, so two augmented views of "
    f"a sample will be identical. In PyTorch they would differ. {_ADVICE}, or pass each loader a differently seeded "
    "generator."
)
_NEW_NOISE = (
    "The program sets the same seed for each iteration over this dataset (for example, to evaluate with fixed "
    "noise), but shardfeed seeds each batch itself, so this iteration uses different random numbers than the "
    f"previous one. {_ADVICE}."
)
_EQUAL_RANKS = (
    "Rank %d uses the same random numbers for the same rows as rank %d, because shardfeed derives its seeds only "
    f"from torch's seed. In PyTorch they would differ. {_ADVICE}, or call torch.manual_seed with a different seed on "
    "each rank."
)


class FirstBatch(NamedTuple):
    """Describes the first batch of an iteration that used random numbers."""

    rows: int  # a checksum of the indices
    seed: str  # the string from which shardfeed derived the batch's seeds
    # For each generator that the batch used, a checksum of the state that it would have had in PyTorch.
    origins: dict[str, int]
    content: int  # a checksum of the batch

    def shared_origins(self, other: FirstBatch) -> list[bool]:
        """For each generator that both batches used, report whether PyTorch would have produced the same numbers."""
        return [origin == other.origins[name] for name, origin in self.origins.items() if name in other.origins]


class FirstBatchFinder:
    """Watches batches until one uses random numbers. Create it while the generators still have PyTorch's seeds."""

    def __init__(self) -> None:
        self.is_done = False
        self._pytorch_states = get_states()  # the generator states that PyTorch would have started with
        self._shardfeed_states: States | None = None  # the states after our latest seeding, until look() checks them
        self._used_generators: set[str] = set()  # the names of the generators that were used
        self._batches = 0

    def seeded(self) -> None:
        """Remember the generator states just after shardfeed has seeded them."""
        self._shardfeed_states = get_states()

    def look(self) -> None:
        """Record which generators have been used since the last call to seeded()."""
        if self._shardfeed_states is not None:
            self._used_generators.update(drawn_from(self._shardfeed_states, but=self._used_generators))
            self._shardfeed_states = None
        if augmenters.has_drawn():
            self.add_torch()

    def add_torch(self) -> None:
        """Count torch's generator as used, because Go or albumentations generated random numbers in its place."""
        self._used_generators.add("torch")

    def end_batch(self, rows: int, seed: bytes, batch: Collated) -> FirstBatch | None:
        """Return a description of the batch if it used random numbers, or else None."""
        self.look()
        self._batches += 1
        self.is_done = bool(self._used_generators) or self._batches == _MAX_BATCHES
        if not self._used_generators:
            return None
        origins = checksums(self._pytorch_states)
        content = 0
        with suppress(Exception):  # a batch may be any object, and a warning isn't worth an error
            content = fingerprint([_alias(leaf) for leaf in leaves(batch, _is_leaf)])
        return FirstBatch(rows, seed.decode(), {name: origins[name] for name in self._used_generators}, content)


def _is_leaf(value: object) -> bool:
    """Stop at the program's own containers, which may be long or lazy."""
    return type(value) not in (list, tuple, dict)


def _alias(value: object) -> object:
    """Return a new tensor that shares the memory. Checksums call numpy(), which would make the original unresizable."""
    return dlpack.from_dlpack(dlpack.to_dlpack(value.detach())) if torch.is_tensor(value) else value  # type: ignore[attr-defined]


def root_of(dataset: UserDataset) -> str | None:
    """Return the Dataset's `root` directory, if it has one, as torchvision's Datasets do."""
    root = inspect.getattr_static(dataset, "root", None)
    return os.fspath(root) if isinstance(root, (str, os.PathLike)) else None


class LoaderSetup:
    """Identifies loaders that were probably created by the same code. It does not keep the Dataset alive."""

    def __init__(self, loader: TorchLoader, samplers: SamplerStack) -> None:
        self.is_sharded = samplers.rank() is not None
        init = getattr(loader.worker_init_fn, "func", loader.worker_init_fn)  # unwrap a functools.partial
        self._init = getattr(init, "__code__", None)
        dataset = innermost(loader.dataset)
        root = root_of(dataset)
        split = [inspect.getattr_static(dataset, name, None) for name in ("split", "train")]  # torchvision's attributes
        self._files = None if root is None else (root, str(split))
        self._dataset: Callable[[], object] = lambda: None
        with suppress(TypeError):  # a list has no weak references
            self._dataset = weakref.ref(dataset)

    def is_like(self, other: LoaderSetup) -> bool:
        """Report whether two loaders have the same Dataset, worker_init_fn or files."""
        dataset = self._dataset()
        same_dataset = dataset is not None and dataset is other._dataset()
        same_init = self._init is not None and self._init is other._init
        if same_dataset or same_init:
            return True
        return self._files is not None and self._files == other._files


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
        self.is_first = is_first  # whether this is its loader's first iteration
        self.in_loop = not record.workers  # whether the main process reads the batches
        self.base_seed = record.base_seed  # the seed that PyTorch draws when an iteration starts
        self.data = dataset_checksum(iterator._dataset)
        self.comparer = weakref.ref(comparer)  # identifies the loader; returns None once the loader is gone
        self._setup = setup
        self._given = record.given  # the number of batches delivered up to and including `batch`
        self._record = weakref.ref(record)
        self._iterator = weakref.ref(iterator)

    def loader_is_gone(self) -> bool:
        """Report whether this iteration's loader has been garbage collected."""
        return self.comparer() is None

    def is_beginning(self) -> bool:
        """Report whether this iteration is still at its start, as when the program reads two loaders together."""
        record = self._record()
        if self._iterator() is None or record is None:
            return False
        return record.given <= self._given + _MAX_AHEAD and not record.ended

    def is_like(self, earlier: _SeenIteration) -> bool:
        """Report whether an earlier iteration started with the same rows, in a live or similarly configured loader."""
        if earlier.loader_is_gone() and not self._setup.is_like(earlier._setup):
            return False
        return (self.batch.rows, self.data, self.in_loop) == (earlier.batch.rows, earlier.data, earlier.in_loop)


_seen: list[_SeenIteration] = []  # the latest iteration of each loader in this process


class SeedComparer:
    """Compares the first batches of one loader with earlier ones, until it has warned."""

    def __init__(self) -> None:
        self.has_warned = False

    def add(
        self, batch: FirstBatch, record: Record, setup: LoaderSetup, iterator: TorchIterator, is_first: bool
    ) -> None:
        """Check an iteration's FirstBatch, and warn if necessary.

        `is_first` is set for the loader's first iteration.
        """
        this = _SeenIteration(batch, record, setup, iterator, self, is_first)
        warning = _difference_from_earlier(this)
        if warning:
            gc.collect()  # check again without the loaders and iterators that only reference cycles keep alive
            warning = _difference_from_earlier(this)
        if is_first and record.world_size > 1 and not setup.is_sharded:
            warning = _difference_between_ranks(batch, record.rank, this.data) or warning
        # Remember this iteration in place of this loader's previous one.
        of_others = [earlier for earlier in _seen if earlier.comparer() is not self]
        _seen[:] = [*of_others[-_MAX_SEEN:], this]
        if warning:
            self.has_warned = True
            warn(warning)


def _difference_from_earlier(this: _SeenIteration) -> str:
    """Return the warning for an iteration and any earlier one, or ""."""
    alike = [earlier for earlier in _seen if this.is_like(earlier)]
    if any(earlier.loader_is_gone() and earlier.base_seed == this.base_seed for earlier in alike):
        # The program has reseeded and started over, so ignore the loaders that it has discarded.
        alike = [earlier for earlier in alike if not earlier.loader_is_gone()]
    warnings = (_difference(this, earlier) for earlier in alike)
    return next(filter(None, warnings), "")


def _difference(this: _SeenIteration, earlier: _SeenIteration) -> str:
    """Return the warning for two iterations that begin with the same rows, or ""."""
    states_match = this.batch.shared_origins(earlier.batch)  # one bool for each generator that both batches used
    if len(states_match) == 0:
        return ""
    # Work out what PyTorch would have done. With several generators, it may repeat some numbers and vary others.
    if this.in_loop:
        # Without workers, we restore the generators after each batch, so equal states alone prove nothing. Each
        # iteration draws a base seed, however, and equal base seeds show that the program has reseeded.
        # Loaders that are read together are an exception: in PyTorch, each would advance the generators for the other.
        is_seeded_again = this.base_seed == earlier.base_seed and not earlier.is_beginning()
        torch_would_repeat = is_seeded_again and any(states_match)
        torch_would_vary = not is_seeded_again
    else:
        torch_would_repeat = any(states_match)
        torch_would_vary = not all(states_match)
    is_other_loader = earlier.comparer() is not this.comparer()

    if this.batch.seed != earlier.batch.seed:  # shardfeed used different random numbers
        if is_other_loader and this.base_seed == earlier.base_seed:
            return ""  # rerunning a notebook cell creates a new loader with the same seed, perhaps at a different epoch
        batches_differ = this.batch.content != earlier.batch.content
        return _NEW_NOISE if torch_would_repeat and batches_differ else ""

    # shardfeed used the same random numbers. That matters if two loaders should give different views of each sample,
    # which is plausible if the earlier loader has run only once, or if the two are being read together.
    may_be_second_view = is_other_loader and (earlier.is_first or earlier.is_beginning())
    if not may_be_second_view:
        return ""  # a program that reads an epoch again, or restarts at it, wants the same numbers
    return _EQUAL_VIEWS if torch_would_vary else ""


def _difference_between_ranks(batch: FirstBatch, rank: int, data: int) -> str:
    """Compare a batch with the first rank that reported the same seed, and return a warning or "".

    This never waits for other ranks, since they may not iterate over this loader.
    """
    with suppress(AttributeError, RuntimeError, ValueError):  # the store is a private API, and may have shut down
        store = torch.distributed.distributed_c10d._get_default_store()
        # The first rank to arrive sets the key, and every rank gets that rank's value back.
        first = store.compare_set(f"shardfeed/seed/{batch.seed}/{data}", "", json.dumps([rank, batch.origins]))
        other_rank, origins = json.loads(first)
        other_batch = batch._replace(origins=origins)
        if other_rank != rank and not all(batch.shared_origins(other_batch)):
            return _EQUAL_RANKS % (rank, other_rank)
    return ""
