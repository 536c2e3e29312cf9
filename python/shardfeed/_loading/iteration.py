"""The parts of Loader._pass that don't need the Loader."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from .._batches.batch import Batch, apply
from .._batches.step import Step
from .._frameworks import ActiveIteration
from .._running.stats import Times
from .arguments import advise_collate_rows
from .position import Claim

if TYPE_CHECKING:
    import torch


class Start(NamedTuple):
    """An iteration that is about to read its first batch."""

    epoch: int
    skip: int  # the batches of the epoch that it leaves out
    steps: Iterator[Step] | None  # of the user's sampler, or None if Go has the sampler
    active: ActiveIteration
    claim: Claim | None  # None for Loader.epoch, which doesn't move the position


def relabel(step: Step, batch: object, epoch: int) -> Step:
    """Give a batch its true epoch in place of the result of Position.seed_epoch, and return its step with that epoch."""
    if isinstance(batch, Batch):
        batch.epoch = epoch
    return step._replace(epoch=epoch)


def finish(
    collate_fn: Callable[[object], object] | None, device: torch.device | None, times: Times, batch: object
) -> object:
    """Call the collate_fn of a Loader that reads files, and move the result to the device from Accelerate's prepare.

    Either may be None. The move comes last because collate_fn may need the CPU.
    """
    if collate_fn is not None:
        try:
            batch = times.call(collate_fn, batch)
        except Exception as error:
            advise_collate_rows(error)
            raise
    if device is not None:
        batch = apply(lambda value: value.to(device), batch, "to")
    return batch


def collate_unless_empty(collate: Callable[[Any], Any], batch: Any) -> Any:
    """Call the collate_fn of files, except for the empty Batch of a step whose rows were all dropped."""
    is_empty = isinstance(batch, Batch) and not batch and len(batch._samples) == 0
    return batch if is_empty else collate(batch)
