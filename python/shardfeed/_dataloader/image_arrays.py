"""Have Go make the batches of torchvision's Datasets that hold their images in memory, such as CIFAR10 and MNIST.

These are seeded once for each batch, so the samples draw from torch's generator one after the other. Go gets the state of
the generator, makes the samples in order, and says how many 32-bit words each has drawn. We skip those words in the real
generator before any of the program's code runs for the sample. If that code draws too, Go's later samples have had the wrong
numbers, and Python makes them again.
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

_UNUSUAL_ROWS = "the indices from the sampler or a Subset are out of range or have an unsupported type"


class _DatasetRows(NamedTuple):
    """The rows of a batch that are in one Dataset."""

    dataset: UserDataset
    offsets: Array  # in the batch
    rows: Array


class _Batch(NamedTuple):
    """A batch for Go. The lists have a value for each sample."""

    series: Series
    plans: list[Plan]
    targets: list[Sample]
    target_transforms: list[Transform]


class ArraySamples(NamedTuple):
    """The samples of a batch."""

    stacked: torch.Tensor | None  # the tensor of all images, or None if they are separate
    values: list[Sample]  # the targets if there is a stack, and else the whole samples


class ImageArrayReader:
    """Inspects the reader's copy of the Dataset for each batch. With in_loop, results are copied out of shared memory."""

    def __init__(self, dataset: UserDataset, planner: Planner) -> None:
        self._dataset = dataset
        self._planner = planner
        self._runner = planner.runner
        self._in_loop = not planner.runner.is_worker()
        self._obstacle = ""  # why Python reads the rest of this iteration, or ""

    def begin_iteration(self) -> None:
        """Try Go again, even if the last iteration had to do without."""
        self._obstacle = ""

    def read(
        self, indices: Index, stacks: bool, begin: Callable[[int], None], item: Callable[[int], Sample]
    ) -> ArraySamples | None:
        """Return the samples, or None if they must be read as usual. Seed the generators first.

        stacks allows one tensor for all images. begin is called with a sample's offset in the batch before the program's code
        runs for it. item reads the sample at an offset in Python.
        """
        try:
            batch = self._prepare(indices)
        except Refusal as refusal:
            self._planner.drop_plans(refusal.args[0])
            return None
        plans = set(batch.plans)
        stacks = stacks and all(plan.shape.Form != "picture" and not plan.rest for plan in plans)
        values: dict[int, Sample] = {}  # whole samples
        count, offset, native = len(batch.plans), 0, 0
        while offset < count:
            drawn = [] if self._obstacle else self._planner.run_series(batch.series, offset)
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
            return ArraySamples(stacked.clone() if self._in_loop else stacked, batch.targets)
        return ArraySamples(
            None, [values[k] if k in values else (self._image(batch, k), batch.targets[k]) for k in range(count)]
        )

    def _finish(
        self,
        batch: _Batch,
        start: int,
        drawn: list[int],
        begin: Callable[[int], None],
        samples: dict[int, Sample] | None,
    ) -> int:
        """Run the rest of the program's transforms on Go's samples from start. Return how many had the right random numbers."""
        for offset, words in enumerate(drawn, start):
            begin(offset)
            skip_draws(words)
            rest, target_transform = batch.plans[offset].rest, batch.target_transforms[offset]
            watches = batch.series.draws and (bool(rest) or target_transform is not None)
            before = torch_state(torch.default_generator) if watches else None
            image = None if samples is None else self._image(batch, offset)
            for transform in rest:
                image = transform(image)
            if target_transform is not None:
                batch.targets[offset] = target_transform(batch.targets[offset])
            if samples is not None:
                samples[offset] = image, batch.targets[offset]
            if watches and torch_state(torch.default_generator) != before:
                self._obstacle = "a Python transform uses torch's random number generator between samples"
                self._runner.note(self._obstacle)
                return offset + 1 - start
        return len(drawn)

    def _image(self, batch: _Batch, offset: int) -> Sample:
        array = batch.series.rows.array[offset]
        return batch.plans[offset].value(array.copy() if self._in_loop else array, None)

    def _prepare(self, indices: Index) -> _Batch:
        rows = as_rows(indices)
        if self._obstacle or rows is None:
            raise Refusal(self._obstacle or _UNUSUAL_ROWS)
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
        numbers = order.tolist()
        if len(parts) > 1:
            targets = [targets[k] for k in numpy.concatenate([part.offsets for part in parts]).argsort().tolist()]
        target_transforms = [part.dataset.target_transform for part in parts]
        series = self._runner.engine.series(sources, numbers, plans[0].shape, draws)
        return _Batch(series, [plans[k] for k in numbers], targets, [target_transforms[k] for k in numbers])

    def _plan(self, dataset: UserDataset, images: ImageRows) -> Plan:
        plan = self._planner.plan(dataset.transform, input_shape=Shape("picture", *map(images.side, "cyx")))
        if plan is None:
            raise Refusal("")  # the planner has noted why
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
            raise Refusal(_UNUSUAL_ROWS)
        return _parts(dataset.dataset, offsets, inner)
    if reader != "ConcatDataset":
        return [_DatasetRows(dataset, offsets, rows)]
    starts = numpy.array([0, *dataset.cumulative_sizes])
    if rows.min() < 0 or rows.max() >= starts[-1]:
        raise Refusal(_UNUSUAL_ROWS)
    numbers = starts.searchsorted(rows, "right") - 1
    parts = []
    for number in sorted(set(numbers.tolist())):
        chosen = numbers == number
        parts += _parts(dataset.datasets[number], offsets[chosen], rows[chosen] - starts[number])
    return parts
