"""Helpers for Loader._pass, the generator behind one `for batch in loader` loop (an iteration)."""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from .._batches.batch import Batch
from .._batches.moving import BatchMove, MoveHistory
from .._batches.step import Step
from .._frameworks import ActiveIteration
from .._running.stats import Times
from .arguments import advise_collate_rows
from .position import IterationProgress

if TYPE_CHECKING:
    import torch


class Start(NamedTuple):
    """An iteration that is about to read its first batch."""

    epoch: int
    skip: int  # the number of batches to skip at the start of the epoch
    steps: Iterator[Step] | None  # the custom sampler's steps, or None if Go does the sampling
    active: ActiveIteration  # describes the iteration to training frameworks
    progress: IterationProgress | None  # advances the saved position; None for Loader.epoch, which leaves it unchanged


def restore_epoch(step: Step, batch: object, epoch: int) -> Step:
    """Set the real epoch number on batch, and return a copy of step with that epoch.

    If a program repeats an epoch of its custom sampler, the batches are built under an artificial epoch number, so that
    they get different seeds (see Position.seed_epoch). The training loop must not see that number.
    """
    if isinstance(batch, Batch):
        batch.epoch = epoch
    return step._replace(epoch=epoch)


def collate_and_move(
    collate_fn: Callable[[object], object] | None,
    device: torch.device | None,
    history: MoveHistory,
    times: Times,
    batch: object,
) -> object:
    """Apply collate_fn to a batch read from files, and move the result to the device that Accelerate chose.

    collate_fn and device may each be None. The move comes last because collate_fn may require CPU tensors.
    """
    if collate_fn is not None:
        try:
            batch = times.time_collate(collate_fn, batch)
        except Exception as error:
            advise_collate_rows(error)  # adds a hint if collate_fn expected a list of rows
            raise
    if device is not None:
        batch = BatchMove(device, history).run(batch)
    return batch


def collate_unless_empty(collate: Callable[[Any], Any], batch: Any) -> Any:
    """Call collate on a batch, unless the batch is empty because drop_bad dropped all its rows."""
    # Such a Batch has neither columns nor row indices.
    is_empty = isinstance(batch, Batch) and not batch and len(batch._samples) == 0
    return batch if is_empty else collate(batch)
