"""Decide whether a saved iteration can resume with a different world size.

Some samplers put all rows into one global order that is independent of the world size, and deal it out to the ranks
like cards. A Share describes the part that one rank gets. With a global batch size of 6, step 0 consists of the first
six rows, however many ranks there are:

    order      a b c d e f | g h i j k l
    2 ranks    ace   bdf   | gik   hjl
    3 ranks    ad  be  cf  | gj  hk  il

So each new rank only has to skip as many batches as the saved rank had consumed. To verify that the order is unchanged,
it recomputes the saved rank's share and compares the checksum. A DistributedSampler can also resume with a different
global batch size, if the consumed rows fill a whole number of new steps: one step of 6 rows is two steps of 3.

Share.kind says what is dealt out: single "rows" as above (DistributedSampler), or whole "batches" or "parts" of each
batch (Accelerate). It is "all" for a single rank without sharding, and "unknown" for any other sampler.

This works only for known implementations of __iter__. For example, a subclass that assigns each rank a contiguous block
would put different rows in each step.

A Record describes one iteration. Its `given` counts the batches that the training loop has received, and `drawn` those
taken from the sampler, including prefetched ones.
"""

import copy
from array import array
from contextlib import suppress
from dataclasses import replace
from importlib import import_module
from itertools import chain, islice
from typing import Any

from torch.utils.data import BatchSampler, DistributedSampler

from .fingerprint import checksums_match, extend_checksum, full_fingerprint
from .record import UNRECORDED_SHARE, Progress, Record, Share
from .sampler_stack import SamplerStack

# Known implementations of __iter__, each named by its top-level package and its class.
BATCHING = {"torch.BatchSampler", "torchdata.BatchSampler", "shardfeed.EagerBatchSampler"}
# Accelerate's BatchSamplerShard. Its base class is listed too, because has_known_iter checks the whole class hierarchy.
BATCH_SAMPLER_SHARD = {"torch.BatchSampler", "accelerate.BatchSamplerShard"}
# Samplers whose indices are always integers. A wrapper, in contrast, yields whatever the sampler inside it does.
_YIELDING_INTEGERS = {
    "torch.DistributedSampler",
    "torchdata.StatefulDistributedSampler",
    "torch.RandomSampler",
    "accelerate.SeedableRandomSampler",
}
_DISTRIBUTED_SAMPLERS = {
    "torch.DistributedSampler",
    "torchdata.StatefulDistributedSampler",
    "lightning.DistributedSamplerWrapper",
    "lightning_fabric.DistributedSamplerWrapper",
}


def share_of(samplers: SamplerStack, world_size: int) -> Share:
    """Describe how the samplers shard the dataset for this rank."""
    share, _ = _share_and_row_sampler(samplers, world_size)
    return share


def _share_and_row_sampler(samplers: SamplerStack, world_size: int) -> tuple[Share, Any]:
    """Return this rank's share of the data, and the sampler that yields individual indices (None if unknown)."""
    outer = samplers.outer  # the sampler that the loader iterates over, usually a batch sampler
    with suppress(AttributeError, TypeError):  # a subclass may lack the usual attributes
        if has_known_iter(outer, BATCHING):
            sampler = outer.sampler
            size = int(outer.batch_size)
            if has_known_iter(sampler, _DISTRIBUTED_SAMPLERS):
                return _distributed_share(sampler, size, bool(outer.drop_last)), sampler
            if world_size == 1 and samplers.rank() is None:  # no sampler has a rank, so none shards
                return Share(kind="all", rank=0, ranks=1, global_batch=size, drop_last=bool(outer.drop_last)), sampler
        elif has_known_iter(outer, BATCH_SAMPLER_SHARD) and has_known_iter(outer.batch_sampler, BATCHING):
            return _accelerate_share(outer), outer.batch_sampler.sampler
    return Share("unknown"), None


def _distributed_share(sampler: Any, batch_size: int, drop_last: bool) -> Share:
    """Describe how a DistributedSampler shards the data. `batch_size` and `drop_last` are the BatchSampler's."""
    ranks = int(sampler.num_replicas)
    return Share(
        kind="rows",
        rank=int(sampler.rank),
        ranks=ranks,
        global_batch=batch_size * ranks,
        drop_last=drop_last,
        pads=not sampler.drop_last,
    )


def _accelerate_share(shard: Any) -> Share:
    """Describe how Accelerate's BatchSamplerShard divides batches among ranks."""
    ranks = int(shard.num_processes)
    return Share(
        kind="parts" if shard.split_batches else "batches",
        rank=int(shard.process_index),
        ranks=ranks,
        global_batch=int(shard.batch_size if shard.split_batches else shard.batch_size * ranks),
        drop_last=bool(shard.drop_last),
        pads=bool(shard.even_batches),
    )


def has_only_known_samplers(samplers: SamplerStack, world_size: int) -> bool:
    """Report whether all samplers are ours or from PyTorch, torchdata or Accelerate, which make no collective calls."""
    _, row_sampler = _share_and_row_sampler(samplers, world_size)
    return has_known_iter(row_sampler, _YIELDING_INTEGERS | {"torch.SequentialSampler", "shardfeed.EagerRandomSampler"})


def has_known_iter(sampler: object, known: set[str]) -> bool:
    """Report whether every __iter__ in a sampler's class hierarchy is listed in `known`."""
    methods = [vars(cls)["__iter__"] for cls in type(sampler).__mro__ if "__iter__" in vars(cls)]
    names = set()
    for method in methods:
        package = getattr(method, "__module__", "").partition(".")[0]
        class_name = method.__qualname__.partition(".")[0]
        names.add(f"{package}.{class_name}")
    names.discard("torch.Sampler")  # the abstract base class
    return bool(names) and names <= known


def saved_share(saved: Record, record: Record) -> Share | None:
    """Return the saved rank's Share if the world size has changed and both shardings are known, or else None.

    `saved` is from the checkpoint, and `record` describes the current iteration.
    """
    old, new = saved.share, record.share
    if old == UNRECORDED_SHARE:
        if saved.world_size == record.world_size:
            return None
        # Assume the same kind of sharding. The checksum will verify it.
        old = new._replace(rank=saved.rank, ranks=saved.world_size)
    if "unknown" in (old.kind, new.kind):
        return None
    if old.kind == "all" and new.kind == "all":  # neither run is sharded
        return None
    ranks_changed = saved.world_size != record.world_size or old.ranks != new.ranks
    return old if ranks_changed else None


def rescale_position(saved: Record, record: Record) -> Record | None:
    """Convert a DistributedSampler's saved position to a new global batch size.

    Return None if the size is unchanged, or if the position cannot be converted.
    """
    old, new = saved.share, record.share
    if saved.over:  # a finished epoch needs no conversion
        return None
    both_shard_rows = old.kind == "rows" and new.kind == "rows"
    if not both_shard_rows or old.global_batch == new.global_batch:
        return None
    consumed_rows = saved.given * old.global_batch
    steps, extra_rows = divmod(consumed_rows, new.global_batch)
    if extra_rows:
        return None
    return replace(saved, progress=Progress(given=steps), drawn=steps, exhausted=False, epochs={})


class Order:
    """The global order of a saved iteration, up to the last batch that was taken from the sampler.

    Creating an Order sets the samplers' epoch and random number generators to their saved values.
    """

    def __init__(self, samplers: SamplerStack, saved: Record, world_size: int) -> None:
        share, sampler = _share_and_row_sampler(samplers, world_size)
        samplers.restore(saved.start)  # the generator states from before iter(sampler)
        samplers.set_epoch(saved.epoch)
        sampler = copy.copy(sampler)  # use a copy, since the sampler may count its iterations
        if share.kind == "rows":  # turn off sharding, to get the rows of all ranks
            sampler.rank = 0
            sampler.num_replicas = 1
            sampler.num_samples = sampler.total_size = len(sampler.dataset)
        self._total_rows = samplers.length(saved.start, sampler)  # the rows in the whole order, or None if unknown

        # Read the rows through a copy of the batch sampler (for Accelerate, the one inside its wrapper). It then calls
        # iter(sampler) at the same moment as in the saved run: either in its __iter__, or in the first next().
        batching = copy.copy(getattr(samplers.outer, "batch_sampler", samplers.outer))
        batching.sampler = sampler
        batching.drop_last = False
        batches = iter(batching)
        samplers.restore(saved.first or saved.start)  # the generator states from before the first next()

        # Keep enough rows for the saved batches and one more step, with either the old or the new global batch size.
        global_batch = max(share.global_batch, saved.share.global_batch)
        rows = islice(chain.from_iterable(batches), (saved.drawn + 1) * global_batch)
        # An int32 array takes much less memory than a list.
        fits_int32 = has_known_iter(sampler, _YIELDING_INTEGERS) and (self._total_rows or 0) < 2**31
        self._rows = array("i", rows) if fits_int32 else list(rows)

    def reproduces(self, share: Share, record: Record) -> bool:
        """Report whether this sample order explains a saved epoch.

        That is the case if sharding the order as `share` describes yields the batches and the epoch length in `record`.
        """
        checksum = 0
        batches_of_positions = _shard_positions(len(self._rows), share)
        for positions in islice(batches_of_positions, record.drawn):
            checksum = extend_checksum(checksum, full_fingerprint([self._rows[position] for position in positions]))
        if not checksums_match(record.checksum, checksum):
            return False
        if self._total_rows is None:  # there is no epoch length to compare
            return True
        return len(_shard_positions(self._total_rows, share)) == record.length


def _shard_positions(size: int, share: Share) -> Any:
    """Return a batch sampler that yields a share's positions in a global order of `size` rows.

    In the example at the top of this file, rank 1 of 2 gets [1, 3, 5] and [7, 9, 11].
    """
    positions: Any = range(size)
    batch_size = share.global_batch // share.ranks
    if share.kind in ("rows", "all"):
        return BatchSampler(
            DistributedSampler(positions, share.ranks, share.rank, shuffle=False, drop_last=not share.pads),
            batch_size,
            share.drop_last,
        )
    splits = share.kind == "parts"
    batches = BatchSampler(positions, share.global_batch if splits else batch_size, share.drop_last)
    return import_module("accelerate.data_loader").BatchSamplerShard(
        batches, share.ranks, share.rank, splits, share.pads
    )
