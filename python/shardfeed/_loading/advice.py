"""Warn of settings that are valid, but give other batches than the program expects."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from .._frameworks import trainer as trainers
from .._frameworks.accelerate import SPLIT_BATCHES
from .._options.warning import warn
from .reader import Reader
from .sampler import OwnSampler

_SHUFFLING_ORDERS = ("torch", "interleaved", "lanes", "streaming")


def check_order(order: str, shuffle: bool) -> None:
    """Warn if shuffle=False overrides an order."""
    if not shuffle and str(order).partition(":")[0] in _SHUFFLING_ORDERS:
        warn(f'order="{order}" has no effect with shuffle=False, which reads the rows in their stored order: leave out one of the two')


def check_first_batch(loader: Any, reader: Reader, own: OwnSampler | None, prepared: bool, batch: Any) -> bool:
    """Warn of what Accelerate or a Trainer would do for a DataLoader, and doesn't for this Loader. Report whether either uses it."""
    trainer = trainers.calling()
    if trainer is None and not prepared:
        return False
    problems = [] if trainer is None else list(_under_trainer(trainer, loader, reader, own, batch))
    if own is not None:
        problems.append(_overlap(own, reader.table["rows"], reader.place.world_size))
    for problem in filter(None, problems):
        warn(problem)
    return True


def _under_trainer(trainer: Any, loader: Any, reader: Reader, own: OwnSampler | None, batch: Any) -> Iterator[str]:
    groups = reader.source.files.groups if reader.source.files else ""
    if groups == "pack":
        yield trainers.leak(trainer, batch)
    if own is not None or not trainers.trains_on(trainer, loader):
        return
    if not groups:
        yield trainers.lost_groups(trainer)
    unsplit = reader.place.world_size > 1 and loader.batch_size == trainer.args.per_device_train_batch_size
    if unsplit and trainer.accelerator.split_batches:
        yield SPLIT_BATCHES


def _overlap(own: OwnSampler, rows: int, world: int) -> str:
    """Return a warning if the ranks draw more indices than there are rows, from a sampler that knows of no ranks."""
    drawn, in_batch = own.indices()
    if world == 1 or own.has_rank():
        return ""
    padding = in_batch * world  # a sampler that shards may fill the last batch of each rank
    if drawn * world < rows + padding and not drawn >= rows > 1:
        return ""
    return (
        f"the sampler gives each of {world} ranks {drawn} indices for {rows} rows, so ranks read the same rows: Accelerate and Trainer "
        "don't shard the sampler of a Loader. Use a DistributedSampler, or no sampler, or shardfeed.DataLoader. "
        "If each rank draws other rows, give the sampler an attribute rank"
    )
