"""Warn if shardfeed's per-batch seeding changes the meaning of a program.

For most programs, any sequence of random numbers will do. But some rely on two batches getting the same numbers, as in
evaluations with fixed noise. Others rely on different numbers, as for two augmented views of an image.

So in each iteration, the code that reads the Dataset describes the first batch that uses random numbers, as a
FirstBatch (first_batch.py). The main process compares it with those of earlier iterations and other ranks. It warns if
two batches with the same rows get identical random numbers from shardfeed but would not from PyTorch, or the reverse:

    Compared with           shardfeed's numbers   PyTorch's numbers   Warning
    an earlier iteration    different             the same            _NEW_NOISE
    another loader          the same              different           _EQUAL_VIEWS
    another rank            the same              different           _EQUAL_RANKS

A FirstBatch has checksums of its indices (`rows`) and of its values (`content`), and the string from which shardfeed
derived its seeds (`seed`). Its `origins` identify the states that the global random number generators (of random,
numpy and torch) would have had in PyTorch.
"""

from __future__ import annotations

import gc
import inspect
import os
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from torch.utils.data.dataloader import _BaseDataLoaderIter as TorchIterator

from ..._base.hints import UserDataset
from ..._base.warning import warn
from ..._data.holdout import unwrap_subsets
from ..._running.gathering import set_if_absent
from ..state.fingerprint import dataset_checksum
from ..state.record import Record
from ..state.sampler_stack import SamplerStack, TorchLoader
from .first_batch import FirstBatch

_MAX_SEEN = 16  # the number of iterations to remember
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
    "Rank %d uses the same random numbers for the same rows as rank %d, because shardfeed derives its seeds only from "
    f"torch's seed. With PyTorch's DataLoader, the ranks would get different numbers. {_ADVICE}, or call "
    "torch.manual_seed with a different seed on each rank."
)

_seen: list[_SeenIteration] = []  # the latest iteration of each loader in this process


class SeedComparer:
    """Warns if a loader's random numbers repeat where PyTorch's would differ, or the reverse."""

    def __init__(self) -> None:
        self.has_warned = False

    def add(
        self, batch: FirstBatch, record: Record, setup: LoaderSetup, iterator: TorchIterator, is_first: bool
    ) -> None:
        """Check an iteration's FirstBatch, and warn if necessary.

        `record`, `setup` and `iterator` describe the iteration. `is_first` is set for the loader's first iteration.
        """
        current = _SeenIteration(batch, record, setup, iterator, self, is_first)
        warning = _compare_with_earlier(current)
        if warning:
            gc.collect()  # check again without the loaders and iterators that only reference cycles keep alive
            warning = _compare_with_earlier(current)
        ranks_may_read_same_rows = record.world_size > 1 and not setup.is_sharded
        if is_first and ranks_may_read_same_rows:
            warning = _compare_with_other_rank(batch, record.rank, current.data_checksum) or warning
        # Remember this iteration in place of this loader's previous one.
        of_others = [earlier for earlier in _seen if earlier.comparer() is not self]
        _seen[:] = [*of_others[-_MAX_SEEN:], current]
        if warning:
            self.has_warned = True
            warn(warning)


class _SeenIteration:
    """A summary of an iteration, kept for comparison with later ones."""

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
        self.has_workers = bool(record.workers)
        self.base_seed = record.base_seed  # the seed that PyTorch draws when an iteration starts
        self.data_checksum = dataset_checksum(iterator._dataset)
        self.comparer = weakref.ref(comparer)  # identifies the loader; returns None once the loader is gone
        self._setup = setup
        self._given_at_batch = record.given  # the number of batches delivered up to and including `batch`
        self._record = weakref.ref(record)
        self._iterator = weakref.ref(iterator)

    def is_loader_collected(self) -> bool:
        """Report whether this iteration's loader has been garbage collected."""
        return self.comparer() is None

    def has_different_loader(self, other: _SeenIteration) -> bool:
        """Report whether two iterations belong to different loaders."""
        return self.comparer() is not other.comparer()

    def has_just_started(self) -> bool:
        """Report whether this iteration is still running, and has advanced at most one batch since it was seen.

        If so, the program may be reading it in step with a newer iteration, as in zip(loader_a, loader_b).
        """
        record = self._record()
        if self._iterator() is None or record is None:
            return False
        batches_delivered_since = record.given - self._given_at_batch
        return batches_delivered_since <= _MAX_AHEAD and not record.ended

    def is_similar_to(self, earlier: _SeenIteration) -> bool:
        """Report whether an earlier iteration started with the same rows, and so can be compared with this one.

        If its loader no longer exists, it counts only if the same code probably created both loaders.
        """
        if earlier.is_loader_collected() and not self._setup.is_similar_to(earlier._setup):
            return False
        same_rows = self.batch.rows == earlier.batch.rows and self.data_checksum == earlier.data_checksum
        return same_rows and self.has_workers == earlier.has_workers


def _compare_with_earlier(current: _SeenIteration) -> str:
    """Check this iteration's seeding against similar earlier iterations. Return a warning message or ""."""
    alike = [earlier for earlier in _seen if current.is_similar_to(earlier)]
    if any(earlier.is_loader_collected() and earlier.base_seed == current.base_seed for earlier in alike):
        # The program has reseeded and started over, so ignore the loaders that it has discarded.
        alike = [earlier for earlier in alike if not earlier.is_loader_collected()]
    warnings = (_seeding_warning(current, earlier) for earlier in alike)
    return next(filter(None, warnings), "")


def _seeding_warning(current: _SeenIteration, earlier: _SeenIteration) -> str:
    """Return a warning if shardfeed's seeding changes whether two iterations get the same random numbers, or ""."""
    states_match = current.batch.compare_rng_states(earlier.batch)  # one bool for each generator that both batches used
    if len(states_match) == 0:
        return ""
    shardfeed_repeats = current.batch.seed == earlier.batch.seed
    if shardfeed_repeats:
        return _EQUAL_VIEWS if _has_duplicate_augmentation(current, earlier, states_match) else ""
    return _NEW_NOISE if _would_match_in_pytorch(current, earlier, states_match) else ""


def _has_duplicate_augmentation(current: _SeenIteration, earlier: _SeenIteration, states_match: list[bool]) -> bool:
    """Report whether two loaders that shardfeed seeded identically were probably meant to augment differently.

    `states_match` indicates, for each RNG, whether PyTorch would have started both batches from the same state.
    """
    if current.has_workers:  # one generator in a different state is enough
        torch_would_vary = not all(states_match)
    else:
        torch_would_vary = not _is_reseeded(current, earlier)
    return torch_would_vary and _may_be_paired_loaders(current, earlier)


def _would_match_in_pytorch(current: _SeenIteration, earlier: _SeenIteration, states_match: list[bool]) -> bool:
    """Report whether two differing batches would have been given the same random numbers by PyTorch's DataLoader.

    `states_match` indicates, for each RNG, whether PyTorch would have started both batches from the same state.
    """
    if _may_be_notebook_rerun(current, earlier):
        return False
    if current.has_workers:  # one generator in the same state is enough
        torch_would_repeat = any(states_match)
    else:
        torch_would_repeat = _is_reseeded(current, earlier) and any(states_match)
    batches_differ = current.batch.content != earlier.batch.content
    return torch_would_repeat and batches_differ


def _is_reseeded(current: _SeenIteration, earlier: _SeenIteration) -> bool:
    """Report whether the program has set the same seed before two iterations without workers.

    Equal generator states prove nothing here, because we restore the generators after each batch. But each iteration
    advances them by drawing a base seed, so two equal base seeds show that the program has reseeded in between.

    Loaders that are read together never count as reseeded. In PyTorch, each would advance the generators between the
    other's batches, so their numbers would differ anyway.
    """
    return current.base_seed == earlier.base_seed and not earlier.has_just_started()


def _may_be_paired_loaders(current: _SeenIteration, earlier: _SeenIteration) -> bool:
    """Report whether two loaders may be meant to give different augmented views of each sample.

    That is plausible if the earlier loader has run only once, or if the two are being read together. Otherwise, the
    program is reading an epoch again, and wants the same random numbers.
    """
    return current.has_different_loader(earlier) and (earlier.is_first or earlier.has_just_started())


def _may_be_notebook_rerun(current: _SeenIteration, earlier: _SeenIteration) -> bool:
    """Report whether a new loader has the same seed as an earlier one, as when a notebook cell is run again."""
    return current.has_different_loader(earlier) and current.base_seed == earlier.base_seed


def _compare_with_other_rank(batch: FirstBatch, rank: int, data_checksum: int) -> str:
    """Compare a batch with the first rank that reported the same seed, and return a warning or "".

    This never waits for other ranks, since they may not iterate over this loader.
    """
    own: list[Any] = [rank, batch.origins]
    other_rank, origins = set_if_absent(f"seed/{batch.seed}/{data_checksum}", own) or own
    if other_rank != rank and not all(batch.compare_rng_states(batch._replace(origins=origins))):
        return _EQUAL_RANKS % (rank, other_rank)
    return ""


class LoaderSetup:
    """Identifies loaders that were probably created by the same code. It does not keep the Dataset alive."""

    def __init__(self, loader: TorchLoader, samplers: SamplerStack) -> None:
        self.is_sharded = samplers.rank() is not None  # whether the sampler gives each rank its own rows
        init = getattr(loader.worker_init_fn, "func", loader.worker_init_fn)  # unwrap a functools.partial
        self._init = getattr(init, "__code__", None)  # the same for all closures made from one definition
        dataset = unwrap_subsets(loader.dataset)
        root = dataset_root(dataset)
        split = [inspect.getattr_static(dataset, name, None) for name in ("split", "train")]  # torchvision's attributes
        self._files = None if root is None else (root, str(split))
        self._dataset: Callable[[], object] = lambda: None
        with suppress(TypeError):  # a list has no weak references
            self._dataset = weakref.ref(dataset)

    def is_similar_to(self, other: LoaderSetup) -> bool:
        """Report whether two loaders have the same Dataset, worker_init_fn or files."""
        dataset = self._dataset()
        same_dataset = dataset is not None and dataset is other._dataset()
        same_init = self._init is not None and self._init is other._init
        if same_dataset or same_init:
            return True
        return self._files is not None and self._files == other._files


def dataset_root(dataset: UserDataset) -> str | None:
    """Return the Dataset's `root` directory, if it has one, as torchvision's Datasets do."""
    root = inspect.getattr_static(dataset, "root", None)
    return os.fspath(root) if isinstance(root, (str, os.PathLike)) else None
