"""Run the transforms of torchvision's in-memory Datasets, such as CIFAR10 and MNIST, in Go.

A Plan splits a transform into the leading steps that Go can run, and the remaining steps (plan.rest), which run in
Python. Refusal is raised internally when Go cannot handle a batch; the caller then reads it in Python. A row is an
index into the Dataset, and an offset is a position in the batch.

These Datasets are seeded once per batch, so the samples consume torch's random numbers one after another. Go receives
the generator's state, transforms the samples in order, and reports how many 32-bit words each one consumed. We advance
the real generator by that amount before running any user code for the sample. If the user code also consumes random
numbers, Go used the wrong ones for the later samples, so Python recomputes them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import numpy
import torch

from .._base.hints import Array, Index, Sample, Transform, UserDataset
from .._imaging.engine import ImageRows, Series, Shape
from .._native import Plan, Planner, arrays, folders
from .._native.arguments import Refusal
from .._native.plan import skip_draws
from .._random.states import torch_state
from .._random.threads import owns_generators
from .tensor_dataset import as_rows, rows_in

_UNSUPPORTED_INDICES = "the indices from the sampler or a Subset are out of range or have an unsupported type"


class _DatasetRows(NamedTuple):
    """The rows of a batch that are in one Dataset."""

    dataset: UserDataset
    offsets: Array  # positions in the batch
    rows: Array  # indices into the Dataset


class _Batch(NamedTuple):
    """A batch for Go. The lists have a value for each sample."""

    series: Series  # the request to Go; its results are written to series.rows.array
    plans: list[Plan]
    targets: list[Sample]
    target_transforms: list[Transform]


class ArraySamples(NamedTuple):
    """The samples of a batch."""

    stacked: torch.Tensor | None  # the tensor of all images, or None if they are separate
    values: list[Sample]  # only the targets if `stacked` is set, otherwise whole samples


class ImageArrayReader:
    """Reads batches with Go's help. It inspects the Dataset for each batch, since the program may modify it."""

    def __init__(self, dataset: UserDataset, planner: Planner) -> None:
        self._dataset = dataset
        self._planner = planner
        self._runner = planner.runner
        self._in_main_process = not planner.runner.is_worker()  # if so, results are copied out of shared memory
        self._fallback_reason = ""  # why the rest of this iteration runs in Python, or ""

    def begin_iteration(self) -> None:
        """Try Go again, even if the last iteration fell back to Python."""
        self._fallback_reason = ""

    def read(
        self, indices: Index, stacks: bool, begin: Callable[[int], None], item: Callable[[int], Sample]
    ) -> ArraySamples | None:
        """Return the samples, or None if the caller must read them in Python. Seed the generators first.

        If `stacks` is set, the images may be returned as one tensor. begin(offset) is called before any user code runs
        for a sample. item(offset) must read one sample in Python.
        """
        try:
            batch = self._prepare(indices)
        except Refusal as refusal:
            self._planner.drop_plans(refusal.args[0])
            return None
        plans = set(batch.plans)
        # The form "picture" means a Pillow image, which cannot be stacked.
        stacks = stacks and all(plan.shape.Form != "picture" and not plan.rest for plan in plans)
        values: dict[int, Sample] = {}  # finished (image, target) samples, by offset
        count = len(batch.plans)
        offset = 0
        native = 0  # the number of samples that Go has produced
        # Go runs until it reaches a sample that it cannot produce. Python reads that sample, and Go continues after it.
        while offset < count:
            # drawn has one entry per sample that Go produced: the number of random words that it consumed.
            drawn = [] if self._fallback_reason else self._planner.run_series(batch.series, offset)
            if stacks and all(each is None for each in batch.target_transforms):
                skip_draws(sum(drawn))
                used = len(drawn)
            else:
                used = self._finish(batch, offset, drawn, begin, None if stacks else values)
            native += used
            offset += used
            if offset < count:
                begin(offset)
                values[offset] = item(offset)
                offset += 1
        self._runner.count(native, count - native)
        if stacks and not values:
            stacked = torch.from_numpy(batch.series.rows.array)
            return ArraySamples(stacked.clone() if self._in_main_process else stacked, batch.targets)
        samples = [values[k] if k in values else (self._image(batch, k), batch.targets[k]) for k in range(count)]
        return ArraySamples(None, samples)

    def _finish(
        self,
        batch: _Batch,
        start: int,
        drawn: list[int],
        begin: Callable[[int], None],
        samples: dict[int, Sample] | None,
    ) -> int:
        """Run the remaining Python transforms on Go's results from offset `start`, and return how many are valid.

        Whole samples are stored in `samples`. If that is None, only the targets are transformed.
        """
        for offset, words in enumerate(drawn, start):
            begin(offset)
            skip_draws(words)
            rest = batch.plans[offset].rest
            target_transform = batch.target_transforms[offset]
            runs_user_code = bool(rest) or target_transform is not None
            checks_rng = batch.series.draws and runs_user_code
            before = torch_state(torch.default_generator) if checks_rng else None
            image = None if samples is None else self._image(batch, offset)
            for transform in rest:
                image = transform(image)
            if target_transform is not None:
                batch.targets[offset] = target_transform(batch.targets[offset])
            if samples is not None:
                samples[offset] = image, batch.targets[offset]
            if checks_rng and torch_state(torch.default_generator) != before:
                self._fallback_reason = "a Python transform uses torch's random number generator between samples"
                self._runner.note(self._fallback_reason)
                return offset + 1 - start
        return len(drawn)

    def _image(self, batch: _Batch, offset: int) -> Sample:
        array = batch.series.rows.array[offset]
        return batch.plans[offset].value(array.copy() if self._in_main_process else array, None)

    def _prepare(self, indices: Index) -> _Batch:
        """Build the request to Go for a batch, or raise Refusal."""
        rows = as_rows(indices)
        if self._fallback_reason or rows is None:
            raise Refusal(self._fallback_reason or _UNSUPPORTED_INDICES)
        parts = _parts(self._dataset, numpy.arange(len(rows)), rows)
        sources, plans, targets = [], [], []
        for part in parts:
            images, own_targets = arrays.read(part.dataset, part.rows)
            plans.append(self._plan(part.dataset, images))
            sources.append((plans[-1].spec["Ops"], images))
            targets += own_targets
        if len({plan.shape for plan in plans}) > 1:
            raise Refusal("the datasets in the ConcatDataset produce images of different shapes")
        draws = any(plan.is_random for plan in plans)
        if draws and not owns_generators():
            raise Refusal(
                "the transforms use a random number generator that other threads may be using at the same time"
            )
        order = numpy.zeros(len(rows), numpy.int64)
        for number, part in enumerate(parts):
            order[part.offsets] = number
        numbers = order.tolist()  # for each sample, the index of its part
        if len(parts) > 1:  # the targets are grouped by part, so put them back in batch order
            offsets = numpy.concatenate([part.offsets for part in parts])
            targets = [targets[k] for k in offsets.argsort().tolist()]
        target_transforms = [part.dataset.target_transform for part in parts]
        series = self._runner.engine.series(sources, numbers, plans[0].shape, draws)
        return _Batch(series, [plans[k] for k in numbers], targets, [target_transforms[k] for k in numbers])

    def _plan(self, dataset: UserDataset, images: ImageRows) -> Plan:
        channels, height, width = map(images.side, "cyx")
        plan = self._planner.plan(dataset.transform, input_shape=Shape("picture", channels, height, width))
        if plan is None:
            raise Refusal("")  # the planner has already recorded the reason
        if not plan.shape.Height:
            raise Refusal("the transforms produce images of random sizes")
        if plan.rest and plan.shape.Form == "picture":
            raise Refusal("a Python transform requires the Pillow image as its input")
        return plan


def _parts(dataset: UserDataset, offsets: Array, rows: Array) -> list[_DatasetRows]:
    """Follow some rows through Subsets and ConcatDatasets, and group them by the Dataset that holds them."""
    reader = folders.reader_of(dataset)
    if reader == "Subset":
        inner = rows_in(dataset.indices, rows)
        if inner is None:
            raise Refusal(_UNSUPPORTED_INDICES)
        return _parts(dataset.dataset, offsets, inner)
    if reader != "ConcatDataset":
        return [_DatasetRows(dataset, offsets, rows)]
    starts = numpy.array([0, *dataset.cumulative_sizes])
    if rows.min() < 0 or rows.max() >= starts[-1]:
        raise Refusal(_UNSUPPORTED_INDICES)
    numbers = starts.searchsorted(rows, "right") - 1
    parts = []
    for number in sorted(set(numbers.tolist())):
        chosen = numbers == number
        parts += _parts(dataset.datasets[number], offsets[chosen], rows[chosen] - starts[number])
    return parts
