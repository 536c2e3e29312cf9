"""Read the batches of a map-style Dataset, each with its seed.

The seeds are a stored format. They are the 24-byte BLAKE2b hash of one of these texts:

    ROOT EPOCH REPEAT SHARD BATCH batch CHECKSUM
    ROOT EPOCH REPEAT SHARD BATCH POSITION ROW

The first seeds a batch. For an ImageFolder, also within a Subset or ConcatDataset, the second seeds each sample, and the
first the collator. In little-endian order, the hash has 64 bits for random, 64 for torch of which the highest is cleared,
32 for numpy, and 32 for sample_seed() and albumentations.

  - ROOT: if a sampler has set_epoch, initial_seed() of the loader's generator, or of torch. Otherwise, the base seed that
    PyTorch draws.
  - EPOCH: if a sampler has set_epoch, its attribute epoch, or without that the checksum of the first batch. Otherwise, the
    earlier iterations of the same persistent workers.
  - REPEAT: if a sampler has set_epoch, how many iterations in a row had that epoch before. Otherwise, 0.
  - SHARD is a sampler's process_index or rank. Failing that, it is the global rank if there are workers and a
    worker_init_fn, or else 0. For a Subset, "/" and the checksum of its first four indices follow.
  - BATCH counts from 0 in the epoch. If a subclass has its own __len__, batches beyond that length carry into EPOCH.
  - CHECKSUM is the CRC-32 of the batch's indices as int64. fingerprint.py has the rule for other indices.
  - POSITION counts from 0 in the batch, and ROW is the index that the sampler gave.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from numbers import Integral
from time import perf_counter
from typing import Any, NamedTuple

import numpy
import torch
from torch.utils.data import Subset, TensorDataset, default_collate
from torch.utils.data._utils import collate, fetch

from .._base.hints import Collated, Index, Sample, UserDataset
from .._batches.collate import torch_collator
from .._data.bad_rows import ALL
from .._data.holdout import Holdout, replaces_rows
from .._deferred import Recorder, all_diversions
from .._feed.launch import check_before_forks
from .._imaging import NativeRunner, Report, Settings, Tally, stock
from .._random.seeds import keeping_sample_seed, keeping_seeds, sample_seed, seed_from, set_sample_seed, torch_seed
from .._random.threads import owns_generators
from .._running.ranks import local_ranks, ranks_on_my_cores
from .._running.samplers import known_rows
from .._workers.context import CURRENT_ROW, MUST_EXIT, NO_ROW, WorkerContext, row_in_status
from .._workers.errors import Failure
from .._workers.generators import GeneratorWatch
from .._workers.read_ahead.scheduler import Scheduler
from . import augmenters
from .image_arrays import ImageArrayReader
from .image_folder import FolderSamples, ImageFolderReader, has_image_folder, uses_array_reader
from .reader_spec import ReaderSpec, Result, stacking
from .sampler_stack import TorchLoader
from .seed_warnings import FirstBatchFinder
from .tensor_dataset import gather

_TORCH_MASK = 2**63 - 1  # programs put torch.initial_seed() into tensors


class BatchTask(NamedTuple):
    """The task of making one batch."""

    number: int  # in the iteration
    indices: Index  # as the sampler has yielded them
    checksum: int  # of the indices
    key: str  # ROOT EPOCH REPEAT SHARD BATCH of the seeds

    def describe(self) -> str:
        """Name the batch, for an error."""
        return f"batch {self.number}"


class MapReader:
    """Does BatchTasks. The module's docstring has the rule for its seeds, on which resumed runs rely.

    It reads a batch in the first of these ways that applies. All give the batch that PyTorch's fetcher would with these seeds.

     1. A TensorDataset is gathered with one call for each tensor (tensor_dataset.py).
     2. Go transforms the images of torchvision's Datasets (image_arrays.py and image_folder.py).
     3. A worker reads row by row, so that an error or a hang can name its row, and large arrays move into the batch at once.
     4. PyTorch's fetcher reads the batch.
    """

    def __init__(self, spec: ReaderSpec, context: WorkerContext, generators: GeneratorWatch | None) -> None:
        self._spec, self._context, self._generators = spec, context, generators
        is_default = spec.batched and _is_default(spec.collate_fn)
        self.runner = NativeRunner(spec.native, context.memory, context.workers)
        self._recorder = Recorder(self.runner)
        self._collate = self._recorder.collator(
            torch_collator(stacking(context) if context.workers else _stack) if is_default else spec.collate_fn
        )
        self._fetcher: Any = fetch._MapDatasetFetcher(spec.dataset, spec.batched, self._collate, spec.drop_last)
        by_row = spec.batched and _reads_by_row(spec.dataset)
        self._seeds_samples = by_row and has_image_folder(spec.dataset)
        self._by_row = self._seeds_samples or (by_row and context.workers > 0)
        self._stacks_early = self._by_row and context.workers > 0 and is_default
        self._may_draw = may_draw(spec)
        self._stacks = is_default and _has_only_stock_collators()
        self._gathers = self._stacks and not self._may_draw and not spec.native.obstacle
        # Go needs a seed for each file, and PyTorch's seeds give none. Such an ImageFolder gets deferred images instead.
        has_images = (has_image_folder(spec.dataset) and not spec.torch_seeds) or uses_array_reader(spec.dataset)
        self._images = ImageFolderReader(spec.dataset, self.runner) if has_images else None
        self._holdout = Holdout(spec.dataset, spec.sampled)
        self.read_ahead = Scheduler(spec.dataset, context, partial(_rows_of, batched=spec.batched), self._holdout)
        self._last_number: int | None = None  # of a task
        self._finder: FirstBatchFinder | None = None
        self._needs_finder = (
            spec.compares and self._may_draw
        )  # until one is done, or the first task has gone by without one
        self._keeping: Callable[[], AbstractContextManager[None]] | None = None
        if self._may_draw and not context.workers:  # the generators are the loop's
            self._keeping = keeping_sample_seed if spec.torch_seeds else keeping_seeds

    def __call__(self, task: BatchTask) -> Result:
        if self._gathers:
            began = perf_counter()
            batch = gather(self._spec.dataset, task.indices, self._context)
            if batch is not None:
                return Result(batch, None, perf_counter() - began, "", None, Report(len(task.indices)))
        if self._keeping is None:
            return self._answer(task)
        with self._keeping():
            return self._answer(task)

    def _answer(self, task: BatchTask) -> Result:
        began, context, generators = perf_counter(), self._context, self._generators
        epoch = task.key.rpartition(" ")[0]  # the key ends in the batch's number
        if self.runner.note_batch(epoch, task.number) and self._images is not None:
            self._images.begin_iteration()
        if self._needs_finder:
            self._finder = self._finder_for(task)
            self._needs_finder = self._finder is not None
        finder = self._finder
        try:
            self.read_ahead.begin_batch(task)
            if generators is not None:
                generators.begin_batch()
            if self._may_draw and not self._seeds_samples:
                self._seed(_text_of_batch(task))
            with self._recorder.batch(self._size_of(task)), self._holdout:
                batch = self._read(task)
            first = None if finder is None else finder.end_batch(task.checksum, _text_of_batch(task), batch)
        except Exception as error:
            where = task.describe() if context.status[CURRENT_ROW] == NO_ROW else f"row {context.status[CURRENT_ROW]}"
            return Result(failure=Failure(error, where), native=self._recorder.report())
        finally:
            read_ahead = self.read_ahead.end_batch()
            augmenters.release()
            context.status[CURRENT_ROW] = NO_ROW
            context.stacker.partial_stacks.clear()
        if generators is not None:
            generators.look()
        unseeded = "" if generators is None else generators.unseeded
        return Result(batch, None, perf_counter() - began, unseeded, None, self._recorder.report(), first, read_ahead)

    def _finder_for(self, task: BatchTask) -> FirstBatchFinder | None:
        """Return the FirstBatchFinder that watches a task, or None. Only a new reader's generators are as PyTorch would have them."""
        last, self._last_number = self._last_number, task.number
        if not owns_generators():
            return None
        if last is None:
            return FirstBatchFinder() if task.number == 0 else None
        is_looking = self._finder is not None and not self._finder.is_done and task.number > last
        return self._finder if is_looking else None

    def _size_of(self, task: BatchTask) -> int:
        """Return the number of samples, for the statistics. A batch sampler may yield anything."""
        return len(task.indices) if self._spec.batched and type(task.indices) in (list, tuple, range) else 1

    def _read(self, task: BatchTask) -> Collated:
        if self._images is not None:
            if self._images.array_reader is not None:
                if (batch := self._read_arrays(task, self._images.array_reader)) is not None:
                    return batch[0]
            elif not self._spec.batched:
                folder_samples = self._read_folder(
                    [task.indices], lambda _: torch_seed(_text_of_batch(task), _TORCH_MASK)
                )
                return (
                    self._collate(folder_samples.sample(0))
                    if folder_samples.native.has(0)
                    else self._fetcher.fetch(task.indices)
                )
        return self._read_by_row(task) if self._by_row else self._fetcher.fetch(task.indices)

    def _read_arrays(self, task: BatchTask, reader: ImageArrayReader) -> tuple[Collated] | None:
        """Return the batch in a tuple, since it may be any value. Return None if it must be read as usual."""
        batched = self._spec.batched
        rows = _rows_of(task, batched)

        def item(offset: int) -> Sample:
            return self._item(rows[offset]) if batched else self._spec.dataset[rows[offset]]

        samples = reader.read(rows, self._stacks, lambda offset: self._begin_sample(task, offset, rows[offset]), item)
        if samples is None:
            return None
        self._end_samples(task)
        if samples.stacked is not None:
            return ([samples.stacked, self._collate(tuple(samples.values))],)
        return (self._collate(samples.values if batched else samples.values[0]),)

    def _read_folder(self, rows: list[Index], seed_of: Callable[[int], int]) -> FolderSamples:
        assert self._images is not None
        folder_samples = self._images.read(rows, seed_of)
        if self._finder is not None and rows and folder_samples.native.has(0) and folder_samples.native.drawn(0):
            self._finder.add_torch()
        return folder_samples

    def _read_by_row(self, task: BatchTask) -> Collated:
        rows = list(task.indices)
        folder_samples = None
        if self._images is not None and self._seeds_samples:
            folder_samples = self._read_folder(
                rows, lambda offset: torch_seed(_text_of_sample(task, offset, rows[offset]), _TORCH_MASK)
            )
            if self._stacks and folder_samples.native.is_stacked:
                return self._collate_stacked(task, rows, folder_samples)
        stacker, samples, stacks_early = self._context.stacker, [], self._stacks_early
        for offset, row in enumerate(rows):
            self._begin_sample(task, offset, row)
            sample = (
                folder_samples.sample(offset)
                if folder_samples is not None and folder_samples.native.has(offset)
                else self._item(row)
            )
            if stacks_early:
                sample = stacker.stack_early(sample, offset, len(rows))
                stacks_early = bool(stacker.partial_stacks)
            samples.append(sample)
        self._end_samples(task)
        return self._collate(samples)

    def _collate_stacked(self, task: BatchTask, rows: list[Index], folder_samples: FolderSamples) -> Collated:
        """Return default_collate's batch, with the images that Go has stacked. Python reads the rows that Go has left out."""
        native = folder_samples.native
        targets = []
        misfits = {}  # whole samples whose images don't fit into the stack, by their offsets in the batch

        def begin(offset: int) -> None:
            self._begin_sample(task, offset, rows[offset])

        for offset, row in enumerate(rows):
            if native.has(offset):
                targets.append(folder_samples.target(offset, begin))
                continue
            begin(offset)
            sample = self._item(row)
            # Copy the image now: the Dataset may use its memory again for the next row.
            fits = type(sample) is tuple and len(sample) == 2 and native.put(offset, sample[0])
            targets.append(sample[1] if fits else None)
            if not fits:
                misfits[offset] = sample
        self._end_samples(task)
        if misfits:  # the collator converts them, or raises its error
            return self._collate(
                [misfits.get(offset, sample) for offset, sample in enumerate(zip(native.stacked, targets))]
            )
        return [native.stacked, self._collate(tuple(targets))]

    def _item(self, row: Index) -> Sample:
        dataset = self._spec.dataset
        together = getattr(dataset, "__getitems__", None)  # a Subset has it, and PyTorch then doesn't call __getitem__
        return together([row])[0] if together else dataset[row]

    def _begin_sample(self, task: BatchTask, offset: int, row: Index) -> None:
        status = self._context.status
        if status[MUST_EXIT]:
            raise SystemExit
        status[CURRENT_ROW] = row_in_status(row)
        if self._seeds_samples:
            self._seed(_text_of_sample(task, offset, row))

    def _end_samples(self, task: BatchTask) -> None:
        self._context.status[CURRENT_ROW] = NO_ROW
        if self._seeds_samples:
            self._seed(_text_of_batch(task))

    def _seed(self, text: bytes) -> None:
        if self._spec.torch_seeds:
            set_sample_seed(text)
            return
        if self._finder is not None:
            self._finder.look()
        seed_from(text, _TORCH_MASK)
        if augmenters.is_imported():
            augmenters.seed(sample_seed())
        if self._finder is not None:
            self._finder.seeded()


def may_draw(spec: ReaderSpec) -> bool:
    """Report whether a batch may draw random numbers, which is so if any code of the user's runs for it."""
    return not (spec.collate_fn is default_collate and _is_tensor_dataset(spec.dataset))


def sampled_rows(loader: TorchLoader) -> bytes:
    """Return the set of rows that the sampler may yield, for ReaderSpec.sampled."""
    dataset: UserDataset = loader.dataset
    if not replaces_rows(dataset):
        return ALL
    return known_rows(loader._index_sampler, len(dataset)) or ALL


def native_settings(loader: TorchLoader, tally: Tally) -> Settings:
    """Return the settings for the readers."""
    if _is_tensor_dataset(loader.dataset):
        return tally.settings(1, 1)
    local = local_ranks()
    settings = tally.settings(local, ranks_on_my_cores(local))
    if settings.obstacle or not loader.num_workers:
        return settings
    has_used_go = bool(settings.verdicts)
    expects_go = has_used_go or has_image_folder(loader.dataset) or uses_array_reader(loader.dataset)
    if has_used_go:  # this imports Pillow's plug-in for JPEG, so it waits until then
        all_diversions(in_worker=True)
    if expects_go or "PIL.Image" in sys.modules:  # a worker that had to search would copy about 8 MB of shared pages
        stock.search_before_forks()
    if expects_go:
        importlib.import_module(".._deferred.tensors", __package__)  # or each worker would, in each iteration
        check_before_forks()
    return settings


def _rows_of(task: BatchTask, batched: bool) -> Index:
    """Return the indices with which a task calls the Dataset."""
    return task.indices if batched else [task.indices]


def _text_of_batch(task: BatchTask) -> bytes:
    return f"{task.key} batch {task.checksum}".encode()


def _text_of_sample(task: BatchTask, offset: int, row: Index) -> bytes:
    number = row if type(row) is int else int(row) if isinstance(row, (Integral, torch.Tensor)) else -1
    return f"{task.key} {offset} {number}".encode()


def _stack(values: Sequence[Sample], collate_fn_map: object = None) -> Collated:
    return numpy.stack(values) if isinstance(values[0], numpy.ndarray) else collate.collate_tensor_fn(values)


def _reads_by_row(dataset: UserDataset) -> bool:
    """Report whether PyTorch would read the rows of a batch one by one."""
    if getattr(type(dataset), "__getitems__", None) is getattr(Subset, "__getitems__", ()):
        return _reads_by_row(dataset.dataset)
    return not getattr(dataset, "__getitems__", None)


def _is_tensor_dataset(dataset: UserDataset) -> bool:
    return _is_tensor_dataset(dataset.dataset) if type(dataset) is Subset else type(dataset) is TensorDataset


def _is_default(collate_fn: object) -> bool:
    """Report whether a collator is default_collate with PyTorch's functions for tensors, arrays and ints, so that torch_collator can replace it."""
    if torch.empty(()).device.type != "cpu":
        return False
    functions = (collate.default_collate_fn_map[kind] for kind in (torch.Tensor, numpy.ndarray, int))
    return collate_fn is default_collate and all(
        getattr(each, "__module__", None) in (collate.__name__, stacking.__module__) for each in functions
    )


def _has_only_stock_collators() -> bool:
    """Report whether default_collate has no function of the program's, which might take a tuple or a tv_tensors.Image."""
    modules = {getattr(each, "__module__", None) for each in collate.default_collate_fn_map.values()}
    return modules <= {collate.__name__, stacking.__module__}
