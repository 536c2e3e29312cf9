"""Let Accelerate, and so the Trainer of transformers, skip the batches of a Loader and gather its rows."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from typing import Any

import numpy

from .._batches.step import Step, slots
from .wrapping import is_loader, wrap, wrap_in_place


def install() -> None:
    """Wrap the functions of Accelerate, if it is imported."""
    wrap_in_place(sys.modules.get("accelerate.data_loader"), "skip_first_batches", _skipping)
    accelerator = sys.modules.get("accelerate.accelerator")
    wrap(getattr(accelerator, "Accelerator", None), "gather", _gathering)
    wrap(accelerator, "gather_object", _gathering)


def _skipping(original: Any) -> Any:
    # The original builds a DataLoader, which would lose the order, the rank and the options.
    def skip_first_batches(dataloader: Any, num_batches: int = 0, *args: Any, **kwargs: Any) -> Any:
        if is_loader(dataloader):
            return Rest(dataloader, num_batches)
        return original(dataloader, num_batches, *args, **kwargs)

    return skip_first_batches


class Rest:
    """A Loader without the first batches of its next epoch, which aren't read."""

    def __init__(self, loader: Any, skip: int) -> None:
        self._loader, self._skip = loader, skip

    def __iter__(self) -> Iterator[Any]:
        self._loader._skip_to(self._skip)
        yield from self._loader

    def __len__(self) -> int:
        return max(0, len(self._loader) - self._skip)

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_loader"), name)


def _gathering(original: Any) -> Any:
    # gather_for_metrics itself can't be wrapped: a Trainer binds it before it asks for a Loader.
    def gather(*args: Any, **kwargs: Any) -> Any:
        gathered = original(*args, **kwargs)
        if sys._getframe(1).f_code.co_name != "gather_for_metrics":
            return gathered
        accelerate = sys.modules["accelerate"]
        current = getattr(_gradient_state(), "active_dataloader", None)
        if not isinstance(current, Pass) or current.world_size != accelerate.PartialState().num_processes:
            return gathered
        if original.__name__ == "gather_object":
            return current.true_rows(gathered) if current.world_size > 1 else gathered
        return accelerate.utils.recursively_apply(current.true_rows, gathered)

    return gather


class Pass:
    """A pass over a Loader. Within a with statement, it is Accelerate's active dataloader."""

    step: Step  # of the batch that the loop has
    end_of_dataloader = False  # Accelerator.accumulate steps after the last batch
    remainder = 0  # true_rows leaves nothing for Accelerate to cut off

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
            order = [rank * size // world + k for rank in range(world) for k in range(len(slots(min(left, size), rank, world)))]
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
    """Return the GradientState of Accelerate, or None if Accelerate isn't imported."""
    state: Any = getattr(sys.modules.get("accelerate.state"), "GradientState", None)
    return state() if hasattr(state, "_add_dataloader") else None
