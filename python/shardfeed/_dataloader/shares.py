"""Decide whether a saved iteration can go on with other ranks.

Some samplers put all rows into one order that doesn't depend on the ranks, and deal it out. With a global batch of 6,
step 0 has the first six rows of that order, however many ranks there are:

    order      a b c d e f | g h i j k l
    2 ranks    ace   bdf   | gik   hjl
    3 ranks    ad  be  cf  | gj  hk  il

So each new rank only has to leave out as many batches as the saved rank had got. To prove that the order is still the saved
one, it deals the order as the saved rank did, and compares the checksum. With another global batch, a DistributedSampler can
go on too, if the rows so far fill whole steps: one step of 6 rows is two steps of 3.

Only known implementations of __iter__ count. A subclass that gives each rank one block of the order has other rows in each step.
"""

from __future__ import annotations

import copy
from array import array
from contextlib import suppress
from dataclasses import replace
from importlib import import_module
from itertools import chain, islice
from typing import Any

from torch.utils.data import BatchSampler, DistributedSampler

from .fingerprint import extend, fingerprint
from .record import Progress, Record, Share
from .sampler_stack import SamplerStack

# The implementations of __iter__, as the package and the class that define them.
BATCHING = {"torch.BatchSampler", "torchdata.BatchSampler", "shardfeed.EagerBatchSampler"}
_DEALING_BATCHES = {"torch.BatchSampler", "accelerate.BatchSamplerShard"}
_NUMBERING = {
    "torch.DistributedSampler",
    "torchdata.StatefulDistributedSampler",
    "torch.RandomSampler",
    "accelerate.SeedableRandomSampler",
}
_DEALING_ROWS = {
    "torch.DistributedSampler",
    "torchdata.StatefulDistributedSampler",
    "lightning.DistributedSamplerWrapper",
    "lightning_fabric.DistributedSamplerWrapper",
}


def share_of(samplers: SamplerStack, world_size: int) -> tuple[Share, Any]:
    """Return how the samplers deal their order to this rank, and the sampler of single rows if that is known."""
    outer = samplers.outer
    with suppress(AttributeError, TypeError):  # a subclass may lack the usual attributes
        if iterates_as(outer, BATCHING):
            rows, size = outer.sampler, int(outer.batch_size)
            if iterates_as(rows, _DEALING_ROWS):
                ranks = int(rows.num_replicas)
                return Share(
                    "rows", int(rows.rank), ranks, size * ranks, bool(outer.drop_last), not rows.drop_last
                ), rows
            if world_size == 1 and samplers.rank() is None:
                return Share("all", 0, 1, size, bool(outer.drop_last)), rows
        elif iterates_as(outer, _DEALING_BATCHES) and iterates_as(outer.batch_sampler, BATCHING):
            ranks = int(outer.num_processes)
            kind, size = ("parts", outer.batch_size) if outer.split_batches else ("batches", outer.batch_size * ranks)
            return Share(
                kind, int(outer.process_index), ranks, int(size), bool(outer.drop_last), bool(outer.even_batches)
            ), outer.batch_sampler.sampler
    return Share("unknown"), None


def has_only_known_samplers(samplers: SamplerStack, world_size: int) -> bool:
    """Report whether only the samplers of PyTorch, torchdata and Accelerate make the order. None of them communicates."""
    return iterates_as(share_of(samplers, world_size)[1], _NUMBERING | {"torch.SequentialSampler"})


def iterates_as(sampler: object, known: set[str]) -> bool:
    """Report whether each __iter__ that a sampler's classes have is a known one."""
    methods = [vars(cls)["__iter__"] for cls in type(sampler).__mro__ if "__iter__" in vars(cls)]
    names = {
        f"{getattr(method, '__module__', '').partition('.')[0]}.{method.__qualname__.partition('.')[0]}"
        for method in methods
    } - {"torch.Sampler"}
    return bool(names) and names <= known


def saved_share(saved: Record, record: Record) -> Share | None:
    """Return the saved rank's share if it belongs to other ranks than this record, and both deal out one order. Else return None."""
    then, now = saved.share, record.share
    assert now is not None
    if (
        then is None and saved.world_size != record.world_size
    ):  # a state of v0.4.0 or earlier, so the checksum must confirm this
        then = now._replace(rank=saved.rank, ranks=saved.world_size)
    if then is None or "unknown" in (then.kind, now.kind) or then.kind == now.kind == "all":
        return None
    return None if (saved.world_size, then.ranks) == (record.world_size, now.ranks) else then


def in_new_steps(saved: Record, record: Record) -> Record | None:
    """Return a saved iteration of a DistributedSampler as it would be with this record's other global batch, or None if it can't be."""
    then, now = saved.share, record.share
    if (
        then is None
        or now is None
        or saved.over
        or then.global_batch == now.global_batch
        or not then.kind == now.kind == "rows"
    ):
        return None
    steps, rest = divmod(saved.given * then.global_batch, now.global_batch)
    return None if rest else replace(saved, progress=Progress(steps), drawn=steps, exhausted=False, epochs={})


class Order:
    """The order of a saved iteration, as far as it had drawn. Making it sets the samplers' epoch and generators to the saved ones."""

    def __init__(self, samplers: SamplerStack, saved: Record, world_size: int) -> None:
        share, sampler = share_of(samplers, world_size)
        samplers.restore(saved.start)
        samplers.set_epoch(saved.epoch)
        sampler = copy.copy(sampler)  # so that one that counts its iterations doesn't count this one
        if share.kind == "rows":
            sampler.rank = 0
            sampler.num_replicas = 1
            sampler.num_samples = sampler.total_size = len(sampler.dataset)
        self._size = samplers.length(saved.start, sampler)
        batching = copy.copy(
            getattr(samplers.outer, "batch_sampler", samplers.outer)
        )  # it decides when the sampler starts
        batching.sampler = sampler
        batching.drop_last = False
        batches = iter(batching)
        samplers.restore(saved.first or saved.start)
        rows = islice(
            chain.from_iterable(batches),
            (saved.drawn + 1) * max(share.global_batch, (saved.share or share).global_batch),
        )
        has_numbers = iterates_as(sampler, _NUMBERING) and (self._size or 0) < 2**31
        self._rows = array("i", rows) if has_numbers else list(rows)

    def gives(self, share: Share, record: Record) -> bool:
        """Report whether a share of the order has the batches that a record has drawn, and its length."""
        checksum = 0
        for positions in islice(_deal(len(self._rows), share), record.drawn):
            checksum = extend(checksum, fingerprint([self._rows[position] for position in positions]))
        return checksum == record.checksum and (self._size is None or len(_deal(self._size, share)) == record.length)


def _deal(size: int, share: Share) -> Any:
    """Return a batch sampler that yields a share's positions in an order of so many rows."""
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
