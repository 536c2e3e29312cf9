"""Build one batch of a map-style Dataset: read its samples, and collate them.

BatchBuilder does this in Python. Its two subclasses have Go produce the images of torchvision's Datasets, and fall back
to Python for the rest. All three return the same batch as PyTorch would with the same seeds.

A row is an index from the sampler, and its offset is its place in the batch: the batch [70, 3, 12] has row 3 at
offset 1. spec.batched is False for batch_size=None, and task.indices is then a single row.
"""

from collections.abc import Callable
from typing import Any

from torch.utils.data import Subset
from torch.utils.data._utils import fetch

from ..._base.hints import Collated, Index, Sample, UserDataset
from ..._base.indices import indices_like
from ..._data.blame import is_bad_row
from ..._imaging import NativeRunner
from ..._random.seeds import torch_seed
from ..._workers.outputs.errors import Failure
from ..._workers.tasks.context import (
    CURRENT_OFFSET,
    CURRENT_ROW,
    MUST_EXIT,
    NO_ROW,
    WorkerContext,
    clear_row,
    encode_row,
)
from ..seeding.batch_seeds import TORCH_MASK, BatchTask, Seeder, batch_seed_input, sample_seed_input
from .bad_rows import BadRows
from .collating import Collation
from .image_arrays import ImageArrayReader, uses_array_reader
from .image_folder import FolderSamples, ImageFolderReader, has_image_folder
from .reader_spec import ReaderSpec


def builder_for(
    spec: ReaderSpec, context: WorkerContext, seeder: Seeder, collation: Collation, runner: NativeRunner
) -> BatchBuilder:
    """Return the fastest BatchBuilder that supports the Dataset."""
    # Go requires a seed per sample to read an ImageFolder, and SHARDFEED_SEEDS=pytorch does not provide one.
    if has_image_folder(spec.dataset) and not spec.torch_seeds:
        return _FolderBatchBuilder(spec, context, seeder, collation, runner)
    if uses_array_reader(spec.dataset):
        return _ArrayBatchBuilder(spec, context, seeder, collation, runner)
    return BatchBuilder(spec, context, seeder, collation)


class BatchBuilder:
    """Builds batches in Python, either with PyTorch's fetcher or with our own loop over the rows.

    Our loop has three uses. For an ImageFolder, it seeds each sample. In a worker, it publishes the current row for
    error messages, and copies large arrays into the batch as soon as they are read. With skip_bad, it replaces bad
    rows.
    """

    def __init__(self, spec: ReaderSpec, context: WorkerContext, seeder: Seeder, collation: Collation) -> None:
        self._spec = spec
        self._context = context
        self._seeder = seeder
        self._collation = collation
        self._collate = collation.function
        self._fetcher: Any = fetch._MapDatasetFetcher(spec.dataset, spec.batched, self._collate, spec.drop_last)
        may_loop = spec.batched and _torch_reads_by_row(spec.dataset)  # our loop must call the Dataset as PyTorch does
        self.seeds_samples = may_loop and has_image_folder(spec.dataset)  # if not, the caller seeds the whole batch
        needs_single_rows = context.workers > 0 or spec.recovery.skip_bad > 0
        self._uses_own_loop = self.seeds_samples or (may_loop and needs_single_rows)
        self._bad_rows: BadRows | None = None  # set during build_with_replacements

    def begin_iteration(self) -> None:
        """Prepare for a new epoch. The default implementation does nothing."""

    def build(self, task: BatchTask) -> Collated:
        """Read and collate a batch."""
        if self._uses_own_loop:
            return self._build_by_row(task, list(task.indices), go_samples=None)
        return self._fetcher.fetch(task.indices)

    def build_with_replacements(self, task: BatchTask, bad_rows: BadRows) -> Collated:
        """Read and collate a batch, substituting other rows for any that fail to load."""
        if not self._uses_own_loop:
            return self._collate(self._getitems_with_replacements(task, bad_rows))
        self._bad_rows = bad_rows
        try:
            if task.fatal_rows:  # a subclass would pass those rows to Go, and then to the user's transforms
                return self._build_by_row(task, list(task.indices), go_samples=None)
            return self.build(task)
        except Failure:
            raise
        except Exception as error:
            was_loading_row = self._context.status[CURRENT_OFFSET] != NO_ROW
            if not was_loading_row or not is_bad_row(error):
                raise
            # A Python transform has failed on an image from Go. Start over without Go, so that the row is replaced.
            self._context.stacker.partial_stacks.clear()
            self._seeder.seed(batch_seed_input(task))
            return self._build_by_row(task, list(task.indices), go_samples=None)
        finally:
            self._bad_rows = None

    def _getitems_with_replacements(self, task: BatchTask, bad_rows: BadRows) -> Any:
        """Call __getitems__. If it fails, find and replace the bad rows one at a time, and call it again."""
        getitems = self._spec.dataset.__getitems__
        rows = list(task.indices)
        if not task.fatal_rows:
            try:
                return getitems(task.indices)
            except BaseException as error:
                if not is_bad_row(error):
                    raise
        for offset, row in enumerate(rows):
            self._begin_sample(task, offset, row)
            rows[offset], _ = bad_rows.read(offset, row, lambda index: getitems(indices_like(task.indices, [index])))
        clear_row(self._context.status)
        self._seeder.seed(batch_seed_input(task))
        return getitems(indices_like(task.indices, rows))

    def _build_by_row(self, task: BatchTask, rows: list[Index], go_samples: FolderSamples | None) -> Collated:
        """Build a batch one sample at a time, calling the Dataset for samples that Go has not already decoded."""
        stacker = self._context.stacker
        stacks_early = self._context.workers > 0 and self._collation.is_default
        samples = []
        for offset, row in enumerate(rows):
            self._begin_sample(task, offset, row)
            if go_samples is not None and go_samples.native.has(offset):
                sample = go_samples.sample(offset)
            elif self._bad_rows is None:  # the common case, in which the call of _read_sample would be noticeable
                sample = self._call_dataset(row)
            else:
                sample = self._read_sample(offset, row)
            if stacks_early:  # copy the sample's large arrays into the batch now
                sample = stacker.stack_early(sample, offset, len(rows))
                stacks_early = bool(stacker.partial_stacks)  # stop trying if the sample had no large arrays
            samples.append(sample)
        self._prepare_to_collate(task)
        return self._collate(samples)

    def _begin_sample(self, task: BatchTask, offset: int, row: Index) -> None:
        """Record the current row for error messages, and seed the RNGs if needed. Exit if shutdown was requested."""
        status = self._context.status
        if status[MUST_EXIT]:
            raise SystemExit
        status[CURRENT_ROW] = encode_row(row)
        status[CURRENT_OFFSET] = offset
        if self.seeds_samples:
            self._seeder.seed(sample_seed_input(task, offset, row))

    def _read_sample(self, offset: int, row: Index) -> Sample:
        """Read one sample in Python. With skip_bad, a different row is substituted if this one fails to load."""
        if self._bad_rows is None:
            return self._call_dataset(row)
        _, sample = self._bad_rows.read(offset, row, self._call_dataset)
        return sample

    def _call_dataset(self, row: Index) -> Sample:
        dataset = self._spec.dataset
        getitems = getattr(dataset, "__getitems__", None)  # PyTorch prefers this method, which Subset defines
        return getitems([row])[0] if getitems else dataset[row]

    def _prepare_to_collate(self, task: BatchTask) -> None:
        """Prepare to call collate_fn: clear the current row, and switch from per-sample seeds to the batch seed."""
        clear_row(self._context.status)
        if self.seeds_samples:
            self._seeder.seed(batch_seed_input(task))


def _torch_reads_by_row(dataset: UserDataset) -> bool:
    """Report whether PyTorch would read the rows of a batch one by one, rather than all at once with __getitems__."""
    if getattr(type(dataset), "__getitems__", None) is Subset.__getitems__:
        return _torch_reads_by_row(dataset.dataset)  # a Subset only forwards the rows to the Dataset that it wraps
    return not getattr(dataset, "__getitems__", None)


class _FolderBatchBuilder(BatchBuilder):
    """Builds ImageFolder batches by decoding and transforming the files in Go.

    Go's results arrive as FolderSamples, in which native.has(offset) tells whether Go has produced that image.
    """

    def __init__(
        self, spec: ReaderSpec, context: WorkerContext, seeder: Seeder, collation: Collation, runner: NativeRunner
    ) -> None:
        super().__init__(spec, context, seeder, collation)
        self._images = ImageFolderReader(spec.dataset, runner)

    def begin_iteration(self) -> None:
        self._images.begin_iteration()

    def build(self, task: BatchTask) -> Collated:
        if not self._spec.batched:
            return self._build_single_sample(task)
        if not self.seeds_samples:  # the Dataset has its own __getitems__, which must get all rows at once
            return self._fetcher.fetch(task.indices)
        rows = list(task.indices)

        def get_seed(offset: int) -> int:
            return torch_seed(sample_seed_input(task, offset, rows[offset]), TORCH_MASK)

        go_samples = self._transform_in_go(rows, get_seed)
        # If Go has written the images into one tensor, use it, provided that collate_fn would only stack them anyway.
        if self._collation.may_bypass and go_samples.native.is_stacked:
            return self._build_from_stack(task, rows, go_samples)
        return self._build_by_row(task, rows, go_samples)

    def _build_single_sample(self, task: BatchTask) -> Collated:
        go_samples = self._transform_in_go([task.indices], lambda _: torch_seed(batch_seed_input(task), TORCH_MASK))
        if go_samples.native.has(0):
            return self._collate(go_samples.sample(0))
        return self._fetcher.fetch(task.indices)

    def _transform_in_go(self, rows: list[Index], get_seed: Callable[[int], int]) -> FolderSamples:
        """Decode and transform the supported images in Go. get_seed(i) returns the torch seed for rows[i]."""
        go_samples = self._images.read(rows, get_seed)
        # The finder, if set, looks for the first batch that uses random numbers. It sees only Python's generators, so
        # tell it if Go has used random numbers for the batch's first image.
        finder = self._seeder.finder
        if finder is not None and rows:
            go_used_rng = go_samples.native.has(0) and go_samples.native.drawn(0)
            if go_used_rng:
                finder.mark_torch_used()
        return go_samples

    def _build_from_stack(self, task: BatchTask, rows: list[Index], go_samples: FolderSamples) -> Collated:
        """Collate a batch whose images Go has already stacked into a tensor, reading any missing rows in Python."""
        native = go_samples.native
        targets = []
        unstackable = {}  # whole samples whose images don't fit into the stack, by their offsets in the batch

        def begin(offset: int) -> None:
            self._begin_sample(task, offset, rows[offset])

        for offset, row in enumerate(rows):
            if native.has(offset):
                targets.append(go_samples.target(offset, begin))
                continue
            begin(offset)
            sample = self._read_sample(offset, row)
            # Copy the image now: the Dataset may use its memory again for the next row.
            fits = type(sample) is tuple and len(sample) == 2 and native.put(offset, sample[0])
            if fits:
                targets.append(sample[1])
            else:
                targets.append(None)  # a placeholder, to keep the later targets at their offsets
                unstackable[offset] = sample
        self._prepare_to_collate(task)
        if unstackable:  # let collate_fn combine these samples with the others, or raise its usual error
            pairs = zip(native.stacked, targets)
            return self._collate([unstackable.get(offset, pair) for offset, pair in enumerate(pairs)])
        return [native.stacked, self._collate(tuple(targets))]


class _ArrayBatchBuilder(BatchBuilder):
    """Builds batches for in-memory torchvision Datasets, such as CIFAR10, by transforming the images in Go."""

    def __init__(
        self, spec: ReaderSpec, context: WorkerContext, seeder: Seeder, collation: Collation, runner: NativeRunner
    ) -> None:
        super().__init__(spec, context, seeder, collation)
        self._images = ImageArrayReader(spec.dataset, runner)

    def begin_iteration(self) -> None:
        self._images.begin_iteration()

    def build(self, task: BatchTask) -> Collated:
        batched = self._spec.batched
        rows = rows_of(task, batched)

        def begin_sample(offset: int) -> None:
            self._begin_sample(task, offset, rows[offset])

        def read_in_python(offset: int) -> Sample:
            return self._read_sample(offset, rows[offset]) if batched else self._spec.dataset[rows[offset]]

        may_stack = self._collation.may_bypass  # whether Go may stack the images in place of collate_fn
        samples = self._images.read(rows, may_stack, begin_sample, read_in_python)
        if samples is None:  # Go cannot read this batch
            return super().build(task)
        self._prepare_to_collate(task)
        if samples.stacked is not None:  # the images are one tensor already, and samples.values has only the targets
            return [samples.stacked, self._collate(tuple(samples.values))]
        return self._collate(samples.values if batched else samples.values[0])


def rows_of(task: BatchTask, batched: bool) -> Index:
    """Return the task's Dataset indices as a sequence, even if batching is disabled."""
    return task.indices if batched else [task.indices]
