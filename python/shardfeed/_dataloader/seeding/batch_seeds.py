"""Seed the random number generators for each batch of a map-style Dataset.

A batch's seed depends only on its place in the run, so it is the same in any worker and after resuming. The derivation
is a stored format. A seed is the 24-byte BLAKE2b hash of one of these strings:

    ROOT EPOCH REPEAT SHARD BATCH batch CHECKSUM
    ROOT EPOCH REPEAT SHARD BATCH POSITION ROW

Normally, the first string seeds the whole batch. For an ImageFolder, even inside a Subset or ConcatDataset, the second
string seeds each sample, and the first seeds only collate_fn. In little-endian order, the hash provides 64 bits for
random, 64 for torch (with the highest cleared), 32 for numpy, and 32 for sample_seed() and albumentations.

The first three parts depend on the sampler. If a sampler has set_epoch:

  - ROOT is initial_seed() of the loader's generator, or else of torch.
  - EPOCH is the sampler's `epoch` attribute, or else the checksum of the first batch.
  - REPEAT is the number of immediately preceding iterations with the same epoch.

Otherwise, ROOT is the base seed that PyTorch draws, EPOCH is the number of earlier iterations of the same persistent
workers, and REPEAT is 0. The other parts are:

  - SHARD is a sampler's process_index or rank. Failing that, it is the global rank if there are workers and a
    worker_init_fn, or else 0. For a Subset, "/" and the checksum of its first four indices follow.
  - BATCH counts from 0 in the epoch. If a subclass of the loader has its own __len__, BATCH wraps around at that
    length, and EPOCH increases instead.
  - CHECKSUM is the CRC-32 of the batch's indices as int64. fingerprint.py has the rule for other indices.
  - POSITION counts from 0 in the batch.
  - ROW is the index that the sampler yielded, or -1 if that index is neither an integer nor a tensor.

With skip_bad, the second string also reseeds the generators before a replacement is read. ROW is then the replacement.

corrections.py may change these strings for each generator separately. It takes ROOT, EPOCH and REPEAT from an earlier
iteration, or appends "+VIEW.VARIANT" to SHARD if either number is not 0. VIEW separates the loaders of a process, and
VARIANT separates ranks. sample_seed() and albumentations use the same string as torch.
"""

import random
from numbers import Integral
from typing import NamedTuple

import numpy
import torch

from ..._base.hints import Index
from ..._base.indices import format_rows, index_list
from ..._random.seeds import derive_seeds, sample_seed, seed_from, set_sample_seed
from ..._random.threads import owns_generators
from ..state.allowed_rows import AllowedRows
from ..state.fingerprint import LOW_BITS
from ..state.seed_history import SeedHistory, SeedKey
from . import augmenters
from .first_batch import FirstBatch, FirstBatchFinder

TORCH_MASK = 2**63 - 1  # keeps seeds within int64, since programs store torch.initial_seed() in tensors


class BatchTask(NamedTuple):
    """A request to load one batch from a map-style Dataset."""

    number: int  # the batch's number in the iteration, from 0
    indices: Index  # the indices that the sampler yielded
    checksum: int  # the checksum of the indices
    key: str  # "ROOT EPOCH REPEAT SHARD BATCH", from which the seeds are derived
    other_keys: tuple[str, str] | None = None  # the keys for random and numpy, if either differs from `key`

    # The remaining fields are used only with skip_bad. restarting_pool.py defines suspect, fatal and control rows.
    suspect_rows: tuple[Index, ...] = ()
    fatal_rows: tuple[Index, ...] = ()
    allowed_rows: AllowedRows | None = None  # set if the sampler's rows have changed since the workers started
    control_row: Index | None = None

    def describe(self) -> str:
        """Return a description of the batch and its rows for error messages."""
        return f"batch {self.number}, with the {format_rows(index_list(self.indices))}"


def batch_key(root: int, epoch: int, repeat: int, shard: str, batch: int) -> str:
    """Return the string that identifies a batch within a training run, from which its seeds are derived."""
    return f"{root} {epoch} {repeat} {shard} {batch}"


def with_corrected_keys(
    task: BatchTask, history: SeedHistory, default_key: SeedKey, extra_epochs: int, shard: str, batch: int
) -> BatchTask:
    """Return `task` with the keys that result from the corrections in `history`."""
    keys = []
    for name in "torch", "random", "numpy":
        root, epoch, repeat, view = history.key_for(name, default_key)
        variant = history.variants.get(name, 0) if history.variants else 0
        suffix = f"+{view}.{variant}" if view or variant else ""
        keys.append(batch_key(root, epoch + extra_epochs, repeat, shard + suffix, batch))
    for_torch, for_random, for_numpy = keys
    return task._replace(key=for_torch, other_keys=None if len(set(keys)) == 1 else (for_random, for_numpy))


def batch_seed_input(task: BatchTask) -> bytes:
    """Return the bytes that are hashed to produce the batch's random seed."""
    return f"{task.key} batch {task.checksum & LOW_BITS}".encode()


def sample_seed_input(task: BatchTask, offset: int, row: Index) -> bytes:
    """Return the bytes that are hashed to produce the random seed for the sample at `offset` in the batch."""
    if type(row) is int:
        number = row
    elif isinstance(row, (Integral, torch.Tensor)):
        number = int(row)
    else:
        number = -1
    return f"{task.key} {offset} {number}".encode()


class Seeder:
    """Seeds the generators for one reader. With `torch_seeds` (SHARDFEED_SEEDS=pytorch), it sets only sample_seed().

    With `finds_first_batch`, it also searches for the first batch that uses random numbers, which corrections.py
    compares between iterations. A generator was used if its state has changed since it was seeded, so the search must
    look at the states before each new seeding.
    """

    def __init__(self, torch_seeds: bool, finds_first_batch: bool) -> None:
        self._torch_seeds = torch_seeds
        self._finds_first_batch = finds_first_batch
        self._task: BatchTask  # set by begin_batch
        self._last_number: int | None = None  # the number of the last batch, or None before the first
        self.finder: FirstBatchFinder | None = None  # set only during the search

    def watch_for_rng_use(self) -> None:
        """Start watching for the first batch that uses random numbers, ignoring any batches loaded so far."""
        self._finds_first_batch = True
        self._last_number = None

    def begin_batch(self, task: BatchTask) -> None:
        """Decide whether to check this batch for RNG use, on which corrections to the seeds are based.

        Every reader checks from its first task, because any of them may get the iteration's first batch that uses
        random numbers. It stops once the finder is done or a new iteration begins.
        """
        self._task = task
        if self._last_number is None:
            if self._finds_first_batch and owns_generators():  # only the main thread seeds the generators
                self.finder = FirstBatchFinder()
        elif self.finder is not None:
            is_new_iteration = task.number <= self._last_number  # batch numbers restart in each iteration
            is_search_over = self.finder.is_done or is_new_iteration
            if is_search_over or not owns_generators():
                self.finder = None
        self._last_number = task.number

    def seed(self, text: bytes) -> None:
        """Seed the global RNGs from a hash of `text`.

        With SHARDFEED_SEEDS=pytorch, leave the RNGs alone, and set only the value that sample_seed() returns.
        """
        if self._torch_seeds:
            set_sample_seed(text)
            return
        if self.finder is not None:
            self.finder.detect_used_generators()
        if self._task.other_keys is None or not owns_generators():
            seed_from(text, TORCH_MASK)
        else:
            _seed_separately(text, self._task.key, *self._task.other_keys)
        if augmenters.is_albumentations_imported():
            augmenters.seed(sample_seed())
        if self.finder is not None:
            self.finder.save_seeded_states()

    def end_batch(self) -> FirstBatch | None:
        """Return a summary of the batch if it is the first one found to use random numbers, or else None."""
        return None if self.finder is None else self.finder.end_batch()


def _seed_separately(text: bytes, key: str, random_key: str, numpy_key: str) -> None:
    """Seed torch from `text`, which starts with `key`. For random and numpy, substitute their own keys."""
    rest = text[len(key) :]
    for_random, _, _, _ = derive_seeds(random_key.encode() + rest)
    _, _, for_numpy, _ = derive_seeds(numpy_key.encode() + rest)
    seed_from(text, TORCH_MASK)
    random.seed(for_random)
    numpy.random.seed(for_numpy)
