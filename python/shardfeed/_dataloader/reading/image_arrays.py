"""Run the transforms of torchvision's in-memory Datasets, such as CIFAR10 and MNIST, in Go.

A Plan splits a transform into the leading steps that Go can run, and the remaining steps (plan.rest), which run in
Python. Refusal is raised internally when Go cannot handle a batch; the caller then reads it in Python. A row is an
index into the Dataset, and an offset is a position in the batch.

These Datasets are seeded once per batch, so the samples consume torch's random numbers one after another. Go receives
the generator's state, transforms the samples in order, and reports how many 32-bit words each one consumed. We advance
the real generator by that amount before running any user code for the sample. If the user code also consumes random
numbers, Go used the wrong ones for the later samples, so Python recomputes them.

Go stops at the first sample that it cannot produce. Python reads that sample, and Go continues after it.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy
import torch

from ..._base.hints import Array, Index, Sample, Transform, UserDataset
from ..._data.wrappers import leaf_datasets
from ..._imaging import NativeRunner
from ..._imaging.engine import ImageRows, Series, Shape
from ..._native import Plan, Planner, arrays, folders
from ..._native.arguments import Refusal
from ..._native.plan import skip_draws
from ..._random.states import torch_state
from ..._random.threads import owns_generators
from .image_folder import has_image_folder
from .tensor_dataset import as_rows, map_subset_rows

_PILLOW_IMAGE = "picture"  # the Shape.Form of a Pillow image, as opposed to a tensor
_UNSUPPORTED_INDICES = "the indices from the sampler or a Subset are out of range or have an unsupported type"


def uses_array_reader(dataset: UserDataset) -> bool:
    """Report whether a Dataset contains an in-memory torchvision Dataset and no ImageFolder.

    An ImageFolder is seeded per sample, but ImageArrayReader requires one seed per batch.
    """
    return any(map(arrays.kind_of, leaf_datasets(dataset))) and not has_image_folder(dataset)


class _DatasetRows(NamedTuple):
    """The rows of a batch that come from one Dataset. A batch from a ConcatDataset can have several such parts."""

    dataset: UserDataset
    offsets: Array  # positions in the batch
    rows: Array  # indices into the Dataset


class _Batch(NamedTuple):
    """A batch to be transformed in Go. Each list contains one entry per sample."""

    series: Series  # the request to Go; its results are written to series.rows.array
    plans: list[Plan]
    targets: list[Sample]
    target_transforms: list[Transform]


class ArraySamples(NamedTuple):
    """The samples of a batch."""

    stacked: torch.Tensor | None  # the tensor of all images, or None if they are separate
    values: list[Sample]  # only the targets if `stacked` is set, otherwise whole samples


class ImageArrayReader:
    """Transforms in-memory images in Go. It inspects the Dataset for each batch, since the program may modify it."""

    def __init__(self, dataset: UserDataset, runner: NativeRunner) -> None:
        self._dataset = dataset
        self._planner = Planner(runner)
        self._runner = runner
        self._in_main_process = not runner.is_worker()  # if so, results are copied out of shared memory
        self._fallback_reason = ""  # why the rest of this iteration runs in Python, or ""

    def begin_iteration(self) -> None:
        """Re-enable the Go fast path for a new epoch, even if the previous epoch fell back to Python."""
        folders.refusal(self._dataset)  # called only to refresh the cached checks for patched Dataset classes
        self._fallback_reason = ""

    def read(
        self,
        indices: Index,
        may_stack: bool,
        begin_sample: Callable[[int], None],
        read_in_python: Callable[[int], Sample],
    ) -> ArraySamples | None:
        """Return the samples, or None if the caller must read them in Python. Seed the generators first.

        If `may_stack` is set, the images may be returned as one tensor. begin_sample(offset) is called before any user
        code runs for a sample. read_in_python(offset) must read one sample without Go.
        """
        try:
            batch = self._prepare(indices)
        except Refusal as refusal:
            reason = refusal.args[0]
            self._planner.drop_plans(reason)
            return None
        if may_stack and all(map(_is_stackable, set(batch.plans))):
            return self._read_stacked(batch, begin_sample, read_in_python)
        return self._read_separately(batch, begin_sample, read_in_python)

    def _read_separately(
        self, batch: _Batch, begin_sample: Callable[[int], None], read_in_python: Callable[[int], Sample]
    ) -> ArraySamples:
        """Return the batch as individual (image, target) samples, falling back to Python where Go fails."""
        count = len(batch.plans)
        samples: list[Sample] = []
        python_count = 0
        while len(samples) < count:
            start = len(samples)
            word_counts = self._transform_in_go(batch, start)
            samples += self._run_user_code(batch, start, word_counts, begin_sample, targets_only=False)
            offset = len(samples)
            if offset < count:  # Go has no valid result for this sample
                begin_sample(offset)
                samples.append(read_in_python(offset))
                python_count += 1
        self._runner.count(count - python_count, python_count)  # for stats()
        return ArraySamples(None, samples)

    def _read_stacked(
        self, batch: _Batch, begin_sample: Callable[[int], None], read_in_python: Callable[[int], Sample]
    ) -> ArraySamples:
        """Return the images as one tensor plus their targets, or as separate samples if any fell back to Python."""
        count = len(batch.plans)
        from_python: dict[int, Sample] = {}  # by offset
        offset = 0
        while offset < count:
            word_counts = self._transform_in_go(batch, offset)
            offset += self._transform_targets(batch, offset, word_counts, begin_sample)
            if offset < count:  # Go has no valid result for this sample
                begin_sample(offset)
                from_python[offset] = read_in_python(offset)
                offset += 1
        self._runner.count(count - len(from_python), len(from_python))  # for stats()
        if not from_python:
            stacked = torch.from_numpy(batch.series.rows.array)
            return ArraySamples(stacked.clone() if self._in_main_process else stacked, batch.targets)
        samples = [
            from_python[offset] if offset in from_python else (self._image(batch, offset), batch.targets[offset])
            for offset in range(count)
        ]
        return ArraySamples(None, samples)

    def _transform_in_go(self, batch: _Batch, start: int) -> list[int]:
        """Transform the images from `start` on in Go, and return how many 32-bit random numbers each consumed.

        Once the iteration has fallen back to Python, Go produces no samples.
        """
        return [] if self._fallback_reason else self._planner.run_series(batch.series, start)

    def _transform_targets(
        self, batch: _Batch, start: int, word_counts: list[int], begin_sample: Callable[[int], None]
    ) -> int:
        """Apply target_transform to the labels of the images that Go has transformed, beginning at offset `start`.

        word_counts[i] is the number of 32-bit random numbers that Go used for the i-th image. Return how many of these
        samples are usable.
        """
        if all(each is None for each in batch.target_transforms):  # no user code runs, so all results are valid
            skip_draws(sum(word_counts))  # advances torch's generator past the words that Go has consumed
            return len(word_counts)
        targets = self._run_user_code(batch, start, word_counts, begin_sample, targets_only=True)
        batch.targets[start : start + len(targets)] = targets
        return len(targets)

    def _run_user_code(
        self,
        batch: _Batch,
        start: int,
        word_counts: list[int],
        begin_sample: Callable[[int], None],
        targets_only: bool,
    ) -> list[Sample]:
        """Run the remaining Python transforms on Go's results from offset `start`.

        Return the (image, target) samples, or with `targets_only`, the targets. Stop after a sample whose transforms
        consumed random numbers that Go has used, because Go's later results are then invalid.
        """
        valid: list[Sample] = []
        for offset, words in enumerate(word_counts, start):
            begin_sample(offset)
            skip_draws(words)
            rest = batch.plans[offset].rest
            target_transform = batch.target_transforms[offset]
            runs_user_code = bool(rest) or target_transform is not None
            # User code can invalidate Go's results only if Go's transforms use random numbers too (series.draws).
            checks_rng = batch.series.draws and runs_user_code
            before = torch_state(torch.default_generator) if checks_rng else None
            image = None if targets_only else self._image(batch, offset)
            for transform in rest:  # empty with targets_only
                image = transform(image)
            target = batch.targets[offset]
            if target_transform is not None:
                target = target_transform(target)
            valid.append(target if targets_only else (image, target))
            if checks_rng and torch_state(torch.default_generator) != before:
                self._fallback_reason = "a Python transform uses torch's random number generator between samples"
                self._runner.note(self._fallback_reason)
                break
        return valid

    def _image(self, batch: _Batch, offset: int) -> Sample:
        """Return the transformed image at `offset`, converted to the type that torchvision would have returned."""
        array = batch.series.rows.array[offset]
        return batch.plans[offset].value(array.copy() if self._in_main_process else array, file=None)

    def _prepare(self, indices: Index) -> _Batch:
        """Build the request that transforms the images at `indices` in Go. Raise Refusal if they are unsupported."""
        rows = as_rows(indices)
        if self._fallback_reason:
            raise Refusal(self._fallback_reason)
        if rows is None:
            raise Refusal(_UNSUPPORTED_INDICES)
        parts = _group_by_dataset(self._dataset, numpy.arange(len(rows)), rows)

        # For each part, collect its plan, its targets, and Go's input: the operations to run and the raw images.
        sources, plans, targets = [], [], []
        for part in parts:
            images, part_targets = arrays.read(part.dataset, part.rows)
            plan = self._plan_transforms(part.dataset, images)
            plans.append(plan)
            sources.append((plan.spec["Ops"], images))
            targets += part_targets
        if len({plan.shape for plan in plans}) > 1:
            raise Refusal("the datasets in the ConcatDataset produce images of different shapes")
        is_random = any(plan.is_random for plan in plans)
        if is_random and not owns_generators():
            raise Refusal(
                "random transforms cannot be accelerated in this thread, as it shares the global random number "
                "generators with other threads"
            )

        part_of_sample = _part_indices(parts, len(rows))
        if len(parts) > 1:  # the targets are grouped by part, so put them back in batch order
            offsets = numpy.concatenate([part.offsets for part in parts])
            targets = [targets[k] for k in offsets.argsort().tolist()]
        target_transforms = [part.dataset.target_transform for part in parts]
        series = self._runner.engine.series(sources, part_of_sample, plans[0].shape, is_random)
        return _Batch(
            series, [plans[k] for k in part_of_sample], targets, [target_transforms[k] for k in part_of_sample]
        )

    def _plan_transforms(self, dataset: UserDataset, images: ImageRows) -> Plan:
        """Work out which of the Dataset's transforms to run in Go. Raise Refusal if they must all run in Python."""
        channels, height, width = images.side("c"), images.side("y"), images.side("x")
        plan = self._planner.plan(dataset.transform, input_shape=Shape(_PILLOW_IMAGE, channels, height, width))
        if plan is None:
            raise Refusal("")  # the planner has already recorded the reason
        if not plan.shape.Height:  # 0 means that the size depends on the image
            raise Refusal("the transforms do not produce images of a fixed size")
        if plan.rest and plan.shape.Form == _PILLOW_IMAGE:
            raise Refusal("a transform that runs in Python requires a Pillow image as its input")
        return plan


def _is_stackable(plan: Plan) -> bool:
    """Report whether the output images can stay in one tensor: they are not PIL images and need no Python steps."""
    return plan.shape.Form != _PILLOW_IMAGE and not plan.rest


def _part_indices(parts: list[_DatasetRows], count: int) -> list[int]:
    """Return, for each of a batch's `count` samples, the index of the element of `parts` that contains it.

    For example, if the parts contain the samples [0, 2] and [1], the result is [0, 1, 0].
    """
    part_numbers = numpy.zeros(count, numpy.int64)
    for number, part in enumerate(parts):
        part_numbers[part.offsets] = number
    return part_numbers.tolist()


def _group_by_dataset(dataset: UserDataset, offsets: Array, rows: Array) -> list[_DatasetRows]:
    """Resolve `rows` through any Subset and ConcatDataset wrappers, and group them by underlying Dataset."""
    class_name = folders.reader_of(dataset)
    if class_name == "Subset":
        inner_rows = map_subset_rows(dataset.indices, rows)
        if inner_rows is None:
            raise Refusal(_UNSUPPORTED_INDICES)
        return _group_by_dataset(dataset.dataset, offsets, inner_rows)
    if class_name != "ConcatDataset":
        return [_DatasetRows(dataset, offsets, rows)]
    # For Datasets of 10 and 5 rows, starts is [0, 10, 15], and row 12 is row 2 of Dataset 1.
    starts = numpy.array([0, *dataset.cumulative_sizes])
    if rows.min() < 0 or rows.max() >= starts[-1]:
        raise Refusal(_UNSUPPORTED_INDICES)
    dataset_numbers = starts.searchsorted(rows, "right") - 1
    parts = []
    for number in sorted(set(dataset_numbers.tolist())):
        chosen = dataset_numbers == number
        parts += _group_by_dataset(dataset.datasets[number], offsets[chosen], rows[chosen] - starts[number])
    return parts
