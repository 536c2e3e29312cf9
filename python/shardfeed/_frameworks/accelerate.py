"""Let Accelerate, and so the Trainer of transformers, prepare a Loader, skip its batches and gather its rows."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from typing import Any

import numpy

from .._base.warning import warn
from .._batches.step import Step, slots
from . import accelerate_checkpoints, schedule
from .protocols import LoaderLike
from .wrapping import Function, around, has_wrapper, is_loader

SPLIT_BATCHES = (
    "split_batches has no effect on a Loader, because its batch_size is per rank. Disable split_batches and divide "
    "batch_size by the number of processes, or use shardfeed.DataLoader."
)
_MICRO_BATCH = "train_micro_batch_size_per_gpu"


@around
def preparing(original: Function, accelerator: Any, *objects: object, **kwargs: Any) -> object:
    placements = kwargs.get("device_placement") or [None] * len(objects)
    for each, placement in zip(objects, placements):
        if is_loader(each):
            _prepare(accelerator, each, placement)
    _tell_deepspeed(accelerator, objects)
    return original(accelerator, *objects, **kwargs)


@around
def preparing_one(original: Function, accelerator: Any, data_loader: object, *args: Any, **kwargs: Any) -> object:
    if not is_loader(data_loader):
        return original(accelerator, data_loader, *args, **kwargs)
    _prepare(accelerator, data_loader, args[0] if args else kwargs.get("device_placement"))
    return data_loader


def _prepare(accelerator: Any, loader: LoaderLike, placement: bool | None) -> None:
    if accelerator.split_batches and loader._reader.ranks.find().world_size > 1 and not loader._prepared:
        warn(SPLIT_BATCHES)
    steps = accelerator.gradient_accumulation_steps
    if steps > 1 and loader._reader.accumulation() > 1:  # otherwise the loop may accumulate by itself, or evaluate
        loader._compare_accumulation(steps, "the Accelerator's gradient_accumulation_steps")
    accelerate_checkpoints.keep(accelerator, loader)
    moves = accelerator.device_placement if placement is None else placement
    loader._prepare(accelerator.device if moves and accelerator.device.type != "cpu" else None)


def _tell_deepspeed(accelerator: Any, objects: tuple[object, ...]) -> None:
    """Fill in a micro-batch size of "auto", which Accelerate does only if it gets a DataLoader."""
    sizes = [each.batch_size for each in objects if is_loader(each) and each.batch_sampler is None and each.batch_size]
    if not sizes or accelerator.distributed_type != "DEEPSPEED":
        return
    plugin = accelerator.state.deepspeed_plugin
    if plugin.is_auto(_MICRO_BATCH) and not any(
        isinstance(each, sys.modules["torch"].utils.data.DataLoader) for each in objects
    ):
        plugin.deepspeed_config[_MICRO_BATCH] = min(sizes) if plugin.is_train_batch_min else max(sizes)


@around
def stepping(original: Function, scheduler: Any, *args: object, **kwargs: object) -> object:
    state = scheduler.gradient_state
    current = state.active_dataloader
    for_each_process = scheduler.step_with_optimizer and not scheduler.split_batches
    if isinstance(current, ActiveIteration) and current.told_length and for_each_process and state.sync_gradients:
        processes = sys.modules["accelerate"].PartialState().num_processes
        if processes > 1:
            schedule.check(scheduler, current.told_length, processes, state.num_steps)
    return original(scheduler, *args, **kwargs)


@around
def skipping(original: Function, dataloader: object, num_batches: int = 0, *args: object, **kwargs: object) -> object:
    if is_loader(dataloader):
        return Rest(dataloader, num_batches)
    return original(dataloader, num_batches, *args, **kwargs)


class Rest:
    """A Loader without the first batches of its next epoch, which aren't read."""

    def __init__(self, loader: LoaderLike, skip: int) -> None:
        self._loader, self._skip = loader, skip

    def __iter__(self) -> Iterator[object]:
        self._loader._skip_to(self._skip)
        yield from self._loader

    def __len__(self) -> int:
        return max(0, len(self._loader) - self._skip)

    def __bool__(self) -> bool:
        return self._loader._endless or len(self) > 0

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_loader"), name)


@around
def gathering(original: Function, *args: object, **kwargs: object) -> object:
    gathered = original(*args, **kwargs)
    if sys._getframe(2).f_code.co_name != "gather_for_metrics":  # frame 1 is the function that wrap has made
        return gathered
    accelerate = sys.modules["accelerate"]
    current = getattr(_gradient_state(), "active_dataloader", None)
    if not isinstance(current, ActiveIteration) or current.world_size != accelerate.PartialState().num_processes:
        return gathered
    if original.__name__ == "gather_object":
        return current.true_rows(gathered) if current.world_size > 1 else gathered
    return accelerate.utils.recursively_apply(current.true_rows, gathered)


class ActiveIteration:
    """One iteration over a Loader. Within a with statement, it is Accelerate's active dataloader.

    Accelerate asks that object whether the epoch ends, for accumulate. The wrapper of gather asks it for the true rows.
    """

    step: Step  # of the batch that the loop has
    end_of_dataloader = False  # Accelerator.accumulate steps after the last batch
    remainder = 0  # true_rows leaves nothing for Accelerate to remove
    told_length: int | None = None  # what len(loader) has returned, if that is the share of one of several ranks

    def __init__(self, request: Mapping[str, Any], table: Mapping[str, Any], world_size: int) -> None:
        """request is what the Go process was asked for, and table its answer."""
        rows, tail = table["rows"], request["Tail"]
        self.world_size = 0 if request["OwnSampler"] else world_size  # its padding is unknown
        self._slots, self._buckets = table["slots"], table["buckets"]
        self._global_batch = request["BatchSize"] * world_size
        self._rows = rows - rows % world_size if tail == "drop" else rows
        self._padding = -rows % world_size if tail == "pad" else 0
        self._state = _gradient_state()

    def __enter__(self) -> None:
        if self._state is not None:
            self._state._add_dataloader(self)

    def __exit__(self, *error: object) -> None:
        if self._state is not None and self._state.initialized:
            self._state._remove_dataloader(self)

    def true_rows(self, gathered: Any) -> Any:
        """Put a tensor or list with the rows of all ranks into the epoch's order, without padding.

        Each rank pads its own rows, so padding isn't only at the end. Values that don't
        have an item for each row are returned unchanged.
        """
        if self._buckets:
            return self._without_repeated_buckets(gathered) if self._padding and self.step.last else gathered
        left = self._rows - self.step.number * self._global_batch
        # Trainer repeats the loss batch_size times, even for a short batch.
        lengths = min(left + self._padding, self._global_batch), self._global_batch
        if getattr(gathered, "ndim", 1) == 0 or len(gathered) not in lengths:
            return gathered
        if self.world_size == 1:
            return gathered[:left]
        world, size = self.world_size, len(gathered)
        if self._slots:
            order = [
                rank * size // world + k
                for rank in range(world)
                for k in range(len(slots(min(left, size), rank, world)))
            ]
        else:
            order = numpy.argsort(numpy.argsort(numpy.arange(size) % world, kind="stable"))[:left].tolist()
        return _take(gathered, order)

    def _without_repeated_buckets(self, gathered: Any) -> Any:
        rows = len(self.step.samples)  # only this rank knows
        true = sys.modules["accelerate"].utils.gather_object([k < rows - self.step.padded for k in range(rows)])
        if getattr(gathered, "ndim", 1) == 0 or len(gathered) != len(true):
            return gathered
        return _take(gathered, numpy.flatnonzero(true).tolist())


def _take(rows: Any, order: list[int]) -> Any:
    return [rows[i] for i in order] if isinstance(rows, list) else rows[order]


def _gradient_state() -> Any:
    """Return the GradientState of Accelerate, or None if Accelerate isn't imported or its patches don't fit."""
    if not has_wrapper(getattr(sys.modules.get("accelerate.accelerator"), "gather_object", None), gathering):
        return None
    return sys.modules["accelerate.state"].GradientState()
