"""Read the batches of a map-style Dataset, seeding the random number generators for each batch.

A batch's seed depends only on its place in the run, so it is the same in any worker and after resuming. The derivation
is a stored format. A seed is the 24-byte BLAKE2b hash of one of these strings:

    ROOT EPOCH REPEAT SHARD BATCH batch CHECKSUM
    ROOT EPOCH REPEAT SHARD BATCH POSITION ROW

Normally, the first string seeds the whole batch. For an ImageFolder, even inside a Subset or ConcatDataset, the second
string seeds each sample, and the first seeds only collate_fn. In little-endian order, the hash provides 64 bits for
random, 64 for torch (with the highest cleared), 32 for numpy, and 32 for sample_seed() and albumentations.

If a sampler has set_epoch:

  - ROOT is initial_seed() of the loader's generator, or else of torch.
  - EPOCH is the sampler's `epoch` attribute, or else the checksum of the first batch.
  - REPEAT is the number of immediately preceding iterations with the same epoch.

Otherwise, ROOT is the base seed that PyTorch draws, EPOCH is the number of earlier iterations of the same persistent
workers, and REPEAT is 0. In both cases:

  - SHARD is a sampler's process_index or rank. Failing that, it is the global rank if there are workers and a
    worker_init_fn, or else 0. For a Subset, "/" and the checksum of its first four indices follow.
  - BATCH counts from 0 in the epoch. If a subclass has its own __len__, batches beyond that length carry into EPOCH.
  - CHECKSUM is the CRC-32 of the batch's indices as int64. fingerprint.py has the rule for other indices.
  - POSITION counts from 0 in the batch.
  - ROW is the index that the sampler yielded, or -1 if that index is neither an integer nor a tensor.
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

_TORCH_MASK = 2**63 - 1  # keeps seeds within int64, since programs store torch.initial_seed() in tensors


class BatchTask(NamedTuple):
    """The task of making one batch."""

    number: int  # the batch's number in the iteration, from 0
    indices: Index  # the indices that the sampler yielded
    checksum: int  # the checksum of the indices
    key: str  # "ROOT EPOCH REPEAT SHARD BATCH", from which the seeds are derived

    def describe(self) -> str:
        """Name the batch, for an error."""
        return f"batch {self.number}"


class MapReader:
    """Runs BatchTasks, in a worker or in the main process.

    __call__ first tries `gather`, which indexes each tensor of a TensorDataset once. For any other batch, _run_task
    seeds the generators and calls _read, which chooses one of the following:

      - _read_arrays has Go transform the images of a torchvision Dataset that stores them in an array.
      - _read_single_image has Go read one image of an ImageFolder, for batch_size=None.
      - _read_by_row reads batches of an ImageFolder, with Go's help. Workers also use it for other Datasets, so that an
        error or timeout can report the row, and so that large arrays can be copied into the batch immediately.
      - PyTorch's fetcher reads everything else.

    Each of them returns the same batch as PyTorch would with the same seeds.

    Below, a row is an index from the sampler, and its offset is its place in the batch: the batch [70, 3, 12] has row 3
    at offset 1.
    """

    def __init__(self, spec: ReaderSpec, context: WorkerContext, generators: GeneratorWatch | None) -> None:
        self._spec = spec
        self._context = context
        self._generator_watch = generators  # detects generators that we do not seed
        has_default_collate = spec.batched and _is_default_collate(spec.collate_fn)
        self.runner = NativeRunner(spec.native, context.memory, context.workers)  # owns the Go process for images
        self._recorder = Recorder(self.runner)  # moves image operations in the user's code to Go
        collate_fn = spec.collate_fn
        if has_default_collate:
            collate_fn = torch_collator(stacking(context) if context.workers else _stack)
        self._collate = self._recorder.collator(collate_fn)
        self._fetcher: Any = fetch._MapDatasetFetcher(spec.dataset, spec.batched, self._collate, spec.drop_last)

        # _read_by_row replaces PyTorch's fetcher in two cases: for an ImageFolder, to seed each sample, and in a
        # worker, to track the current row. Both require that PyTorch would also read the rows one at a time.
        self._by_row = False  # whether to use it instead of PyTorch's fetcher
        self._seeds_samples = False  # whether each sample gets its own seed
        self._stacks_early = False  # whether to copy a sample's large arrays into the batch as soon as it is read
        if spec.batched and _torch_reads_by_row(spec.dataset):
            if has_image_folder(spec.dataset):
                self._by_row = True
                self._seeds_samples = True
            if context.workers > 0:
                self._by_row = True
                self._stacks_early = has_default_collate

        self._may_draw = may_draw(spec)  # whether reading a batch may use random numbers

        # Set up the fast paths that stack the samples themselves, instead of calling collate_fn.
        self._may_bypass_collate = has_default_collate and _has_only_stock_collators()
        self._gathers = False  # whether to try `gather`
        # `gather` requires a plain TensorDataset with default_collate, which is exactly when _may_draw is false.
        if self._may_bypass_collate and not self._may_draw:
            self._gathers = not spec.native.obstacle  # obstacle, if set, says why all fast paths are disabled

        # Go reads the images of two kinds of Dataset: an ImageFolder, and one that stores its images in an array.
        # With SHARDFEED_SEEDS=pytorch (spec.torch_seeds), an ImageFolder is excluded, because Go requires a seed per
        # sample to read it. The Recorder can still move its image operations to Go.
        has_images = (has_image_folder(spec.dataset) and not spec.torch_seeds) or uses_array_reader(spec.dataset)
        self._images = ImageFolderReader(spec.dataset, self.runner) if has_images else None

        # When the Dataset replaces a bad row, the Holdout keeps it from choosing a row outside this loader's split.
        self._holdout = Holdout(spec.dataset, spec.sampled)
        self.read_ahead = Scheduler(spec.dataset, context, partial(_rows_of, batched=spec.batched), self._holdout)

        # To warn about seeding, the main process may compare one batch between iterations (if spec.compares is set).
        # It uses the first batch that draws random numbers, which the "finder" identifies. See seed_warnings.py.
        self._last_number: int | None = None  # the number of the last task that _update_finder saw
        self._finder: FirstBatchFinder | None = None  # set only during the search
        self._needs_finder = spec.compares and self._may_draw  # becomes false for good when the search ends

        # Without workers, seeding a batch would disturb the training loop's random number generators. Each batch then
        # runs inside this context manager, which restores their state afterward.
        self._restoring_seeds: Callable[[], AbstractContextManager[None]] | None = None
        if self._may_draw and not context.workers:
            self._restoring_seeds = keeping_sample_seed if spec.torch_seeds else keeping_seeds

    def __call__(self, task: BatchTask) -> Result:
        if self._gathers:
            began = perf_counter()
            batch = gather(self._spec.dataset, task.indices, self._context)
            if batch is not None:
                # There is no failure, unseeded generator or mark. Positional arguments are faster than keywords.
                return Result(batch, None, perf_counter() - began, "", None, Report(len(task.indices)))
        if self._restoring_seeds is None:
            return self._run_task(task)
        with self._restoring_seeds():
            return self._run_task(task)

    def _run_task(self, task: BatchTask) -> Result:
        """Seed the generators and read a batch. An error is returned in the Result."""
        began = perf_counter()
        context, generators = self._context, self._generator_watch
        epoch_key = task.key.rpartition(" ")[0]  # the key without BATCH
        is_new_iteration = self.runner.note_batch(epoch_key, task.number)
        if is_new_iteration and self._images is not None:
            self._images.begin_iteration()
        if self._needs_finder:
            self._update_finder(task)
        finder = self._finder  # None unless we are still searching for the first batch that uses random numbers
        try:
            self.read_ahead.begin_batch(task)
            if generators is not None:
                generators.begin_batch()
            # Seed once for the whole batch, unless _begin_sample will seed each sample.
            if self._may_draw and not self._seeds_samples:
                self._seed(_batch_seed_text(task))
            with self._recorder.batch(self._size_of(task)), self._holdout:
                batch = self._read(task)
            first_random_batch = (
                None if finder is None else finder.end_batch(task.checksum, _batch_seed_text(task), batch)
            )
        except Exception as error:
            # Name the row that was being read, if it is known, or else the batch.
            where = task.describe() if context.status[CURRENT_ROW] == NO_ROW else f"row {context.status[CURRENT_ROW]}"
            return Result(failure=Failure(error, where), native=self._recorder.report())
        finally:
            read_ahead = self.read_ahead.end_batch()  # goes into the Result below
            augmenters.release()
            context.status[CURRENT_ROW] = NO_ROW
            context.stacker.partial_stacks.clear()
        if generators is not None:
            generators.look()  # sets generators.unseeded if the batch used a generator that we do not seed
        unseeded = "" if generators is None else generators.unseeded
        seconds = perf_counter() - began
        # The two Nones are the fields `failure` and `mark`. Positional arguments are faster than keywords.
        return Result(batch, None, seconds, unseeded, None, self._recorder.report(), first_random_batch, read_ahead)

    def _update_finder(self, task: BatchTask) -> None:
        """Start or end the search for the first batch that uses random numbers.

        Only the reader whose first task is batch 0 searches. It stops when the finder is done or the next iteration
        begins. Once this method leaves _finder as None, it is never called again.
        """
        if not owns_generators():  # this thread may not seed the global generators, so there is nothing to compare
            self._finder = None
        elif self._last_number is None:  # this is the first task, so the generators still have PyTorch's seeds
            if task.number == 0:
                self._finder = FirstBatchFinder()
        elif self._finder is not None:  # a search is in progress
            is_new_iteration = task.number <= self._last_number  # batch numbers restart in each iteration
            if self._finder.is_done or is_new_iteration:
                self._finder = None
        self._last_number = task.number
        self._needs_finder = self._finder is not None

    def _size_of(self, task: BatchTask) -> int:
        """Return the number of samples, for the statistics. A batch sampler may yield anything."""
        return len(task.indices) if self._spec.batched and type(task.indices) in (list, tuple, range) else 1

    def _read(self, task: BatchTask) -> Collated:
        """Read and collate a batch, with Go's help if the Dataset allows it."""
        if self._images is not None:
            if self._images.array_reader is not None:
                wrapped_batch = self._read_arrays(task, self._images.array_reader)
                if wrapped_batch is not None:
                    return wrapped_batch[0]
            elif not self._spec.batched:
                return self._read_single_image(task)
        # _read_by_row also handles batches from an ImageFolder.
        return self._read_by_row(task) if self._by_row else self._fetcher.fetch(task.indices)

    def _read_single_image(self, task: BatchTask) -> Collated:
        """Read one sample of an ImageFolder, for batch_size=None. task.indices is then a single row."""
        folder_samples = self._read_folder([task.indices], lambda _: torch_seed(_batch_seed_text(task), _TORCH_MASK))
        if folder_samples.native.has(0):  # Go has produced the image
            return self._collate(folder_samples.sample(0))
        return self._fetcher.fetch(task.indices)

    def _read_arrays(self, task: BatchTask, reader: ImageArrayReader) -> tuple[Collated] | None:
        """Return (batch,), or None if Go cannot read the batch. The tuple is needed because a batch may be None."""
        batched = self._spec.batched
        rows = _rows_of(task, batched)

        def begin_sample(offset: int) -> None:
            self._begin_sample(task, offset, rows[offset])

        def read_in_python(offset: int) -> Sample:
            return self._read_sample(rows[offset]) if batched else self._spec.dataset[rows[offset]]

        samples = reader.read(rows, self._may_bypass_collate, begin_sample, read_in_python)
        if samples is None:
            return None
        self._end_samples(task)
        if samples.stacked is not None:  # the images are one tensor already, and samples.values has only the targets
            return ([samples.stacked, self._collate(tuple(samples.values))],)
        return (self._collate(samples.values if batched else samples.values[0]),)

    def _read_folder(self, rows: list[Index], seed_of: Callable[[int], int]) -> FolderSamples:
        """Have Go produce an ImageFolder's images. In the result, native.has(offset) tells which ones it produced."""
        assert self._images is not None
        folder_samples = self._images.read(rows, seed_of)
        if self._finder is not None and rows:
            go_used_rng = folder_samples.native.has(0) and folder_samples.native.drawn(0)
            if go_used_rng:
                self._finder.add_torch()
        return folder_samples

    def _read_by_row(self, task: BatchTask) -> Collated:
        """Read a batch one sample at a time, using any images that Go can produce for an ImageFolder."""
        rows = list(task.indices)
        folder_samples = None
        if self._images is not None and self._seeds_samples:
            folder_samples = self._read_folder(
                rows, lambda offset: torch_seed(_sample_seed_text(task, offset, rows[offset]), _TORCH_MASK)
            )
            if self._may_bypass_collate and folder_samples.native.is_stacked:
                return self._collate_stacked(task, rows, folder_samples)
        stacker = self._context.stacker
        stacks_early = self._stacks_early
        samples = []
        for offset, row in enumerate(rows):
            self._begin_sample(task, offset, row)
            if folder_samples is not None and folder_samples.native.has(offset):
                sample = folder_samples.sample(offset)
            else:
                sample = self._read_sample(row)
            if stacks_early:
                sample = stacker.stack_early(sample, offset, len(rows))
                stacks_early = bool(stacker.partial_stacks)  # stop trying if the sample had no large arrays
            samples.append(sample)
        self._end_samples(task)
        return self._collate(samples)

    def _collate_stacked(self, task: BatchTask, rows: list[Index], folder_samples: FolderSamples) -> Collated:
        """Build default_collate's result from the images that Go has stacked. Python reads any rows that Go skipped."""
        native = folder_samples.native
        targets = []
        unstackable = {}  # whole samples whose images don't fit into the stack, by their offsets in the batch

        def begin(offset: int) -> None:
            self._begin_sample(task, offset, rows[offset])

        for offset, row in enumerate(rows):
            if native.has(offset):
                targets.append(folder_samples.target(offset, begin))
                continue
            begin(offset)
            sample = self._read_sample(row)
            # Copy the image now: the Dataset may use its memory again for the next row.
            fits = type(sample) is tuple and len(sample) == 2 and native.put(offset, sample[0])
            if fits:
                targets.append(sample[1])
            else:
                targets.append(None)  # a placeholder, to keep the later targets at their offsets
                unstackable[offset] = sample
        self._end_samples(task)
        if unstackable:  # the collator converts them, or raises its error
            pairs = zip(native.stacked, targets)
            return self._collate([unstackable.get(offset, pair) for offset, pair in enumerate(pairs)])
        return [native.stacked, self._collate(tuple(targets))]

    def _read_sample(self, row: Index) -> Sample:
        """Read one sample by calling the Dataset."""
        dataset = self._spec.dataset
        getitems = getattr(dataset, "__getitems__", None)  # PyTorch prefers this method, which Subset defines
        return getitems([row])[0] if getitems else dataset[row]

    def _begin_sample(self, task: BatchTask, offset: int, row: Index) -> None:
        """Publish the row for error messages, and seed the sample if necessary. Exit if the worker was told to."""
        status = self._context.status
        if status[MUST_EXIT]:
            raise SystemExit
        status[CURRENT_ROW] = row_in_status(row)
        if self._seeds_samples:
            self._seed(_sample_seed_text(task, offset, row))

    def _end_samples(self, task: BatchTask) -> None:
        """Prepare for collate_fn: no row is being read any more, and the batch's seed applies."""
        self._context.status[CURRENT_ROW] = NO_ROW
        if self._seeds_samples:
            self._seed(_batch_seed_text(task))

    def _seed(self, text: bytes) -> None:
        """Seed the generators from a seed string. With SHARDFEED_SEEDS=pytorch, set only sample_seed()."""
        if self._spec.torch_seeds:
            set_sample_seed(text)
            return
        if self._finder is not None:
            self._finder.look()  # notes which generators were used, before seeding erases the evidence
        seed_from(text, _TORCH_MASK)
        if augmenters.is_imported():
            augmenters.seed(sample_seed())
        if self._finder is not None:
            self._finder.seeded()


def may_draw(spec: ReaderSpec) -> bool:
    """Report whether reading a batch may use random numbers, which is the case if it runs any user code."""
    return not (spec.collate_fn is default_collate and _is_tensor_dataset(spec.dataset))


def sampled_rows(loader: TorchLoader) -> bytes:
    """Return the set of rows that the sampler may yield, for ReaderSpec.sampled."""
    dataset: UserDataset = loader.dataset
    if not replaces_rows(dataset):  # the set is used only to choose replacements for bad rows
        return ALL
    return known_rows(loader._index_sampler, len(dataset)) or ALL


def native_settings(loader: TorchLoader, tally: Tally) -> Settings:
    """Return the settings for image transforms in Go, and do the setup that forked workers can inherit."""
    if _is_tensor_dataset(loader.dataset):
        return tally.settings(1, 1)  # Go is not used, so the numbers of ranks do not matter
    local = local_ranks()
    settings = tally.settings(local, ranks_on_my_cores(local))
    if settings.obstacle or not loader.num_workers:  # Go cannot be used, or there are no workers to prepare for
        return settings
    has_used_go = bool(settings.verdicts)  # an earlier iteration has checked Go's results against Python's
    expects_go = has_used_go or has_image_folder(loader.dataset) or uses_array_reader(loader.dataset)
    if has_used_go:  # delayed until Go is known to be used, because it imports Pillow's JPEG plugin
        all_diversions(in_worker=True)
    if expects_go or "PIL.Image" in sys.modules:
        # Search for patched library functions now. In a forked worker, that would copy about 8 MB of shared pages.
        stock.search_before_forks()
    if expects_go:
        importlib.import_module(".._deferred.tensors", __package__)  # saves an import in every new worker
        check_before_forks()
    return settings


def _rows_of(task: BatchTask, batched: bool) -> Index:
    """Return the indices with which a task calls the Dataset."""
    return task.indices if batched else [task.indices]


def _batch_seed_text(task: BatchTask) -> bytes:
    return f"{task.key} batch {task.checksum}".encode()


def _sample_seed_text(task: BatchTask, offset: int, row: Index) -> bytes:
    if type(row) is int:
        number = row
    elif isinstance(row, (Integral, torch.Tensor)):
        number = int(row)
    else:
        number = -1
    return f"{task.key} {offset} {number}".encode()


def _stack(values: Sequence[Sample], collate_fn_map: object = None) -> Collated:
    return numpy.stack(values) if isinstance(values[0], numpy.ndarray) else collate.collate_tensor_fn(values)


def _torch_reads_by_row(dataset: UserDataset) -> bool:
    """Report whether PyTorch would read the rows of a batch one by one, rather than all at once with __getitems__."""
    subset_getitems = getattr(Subset, "__getitems__", None)  # None in old versions of PyTorch
    if subset_getitems is not None and getattr(type(dataset), "__getitems__", None) is subset_getitems:
        return _torch_reads_by_row(dataset.dataset)  # a Subset only forwards the rows to the Dataset that it wraps
    return not getattr(dataset, "__getitems__", None)


def _is_tensor_dataset(dataset: UserDataset) -> bool:
    """Report whether a Dataset is a TensorDataset, possibly inside Subsets. Subclasses do not count."""
    if type(dataset) is Subset:
        return _is_tensor_dataset(dataset.dataset)
    return type(dataset) is TensorDataset


def _is_default_collate(collate_fn: object) -> bool:
    """Report whether collate_fn is default_collate with its standard handlers, so torch_collator can replace it."""
    default_device = torch.empty(()).device  # the program may have called torch.set_default_device
    if default_device.type != "cpu" or collate_fn is not default_collate:
        return False
    handlers = collate.default_collate_fn_map  # the function that default_collate calls for each type
    return all(_is_stock_collator(handlers[kind]) for kind in (torch.Tensor, numpy.ndarray, int))


def _has_only_stock_collators() -> bool:
    """Report whether default_collate has no user-registered handlers, which might apply to tuples or images."""
    return all(map(_is_stock_collator, collate.default_collate_fn_map.values()))


def _is_stock_collator(handler: object) -> bool:
    """Report whether a handler of default_collate was defined by PyTorch or shardfeed, rather than by the user."""
    return getattr(handler, "__module__", None) in (collate.__name__, stacking.__module__)
