"""Find the rows that a DataLoader's sampler may yield. Only these rows may replace a bad row."""

from typing import Any, NamedTuple

from ..._running.samplers import known_rows
from .fingerprint import dataset_length
from .rank_sharding import BATCH_SAMPLER_SHARD, BATCHING, has_known_iter
from .sampler_stack import SamplerStack, TorchLoader

# The samplers that shuffle the indices of their data_source, named as in rank_sharding.py.
_RANDOM_SAMPLERS = {
    "torch.RandomSampler",
    "torchdata.RandomSampler",
    "accelerate.SeedableRandomSampler",
    "shardfeed.EagerRandomSampler",
}


class AllowedRows(NamedTuple):
    length: int = 0  # the length of the Dataset
    bitmap: bytes | None = None  # as in _data/bad_rows.py, or None for a custom sampler, whose rows are unknown


def allowed_rows(loader: TorchLoader) -> AllowedRows:
    """Return the rows that the loader's sampler may currently yield on any rank."""
    batch_sampler = SamplerStack.of(loader).outer
    is_plain = has_known_iter(batch_sampler, BATCHING)
    is_sharded_by_accelerate = not is_plain and has_known_iter(batch_sampler, BATCH_SAMPLER_SHARD)
    if is_sharded_by_accelerate:
        batch_sampler = batch_sampler.batch_sampler
    length = dataset_length(loader.dataset)
    if not length or not has_known_iter(batch_sampler, BATCHING):
        return AllowedRows()
    return AllowedRows(length, _sampler_bitmap(batch_sampler.sampler, length))


def _sampler_bitmap(sampler: Any, length: int) -> bytes | None:
    """Return a bitmap of the rows that `sampler` may yield, or None if they are unknown.

    This supports more samplers than known_rows, which cannot be extended without changing the replacement rows that
    shardfeed.Loader chooses.
    """
    has_own_set_epoch = any("set_epoch" in vars(cls) and "__iter__" not in vars(cls) for cls in type(sampler).__mro__)
    if has_own_set_epoch:  # this subclass may choose different rows in each epoch
        return None
    if has_known_iter(sampler, _RANDOM_SAMPLERS):
        return known_rows(range(len(sampler.data_source)), length)
    if has_known_iter(sampler, {"torch.DistributedSampler", "torchdata.StatefulDistributedSampler"}):
        rows = range(len(sampler.dataset))
        return known_rows(rows if sampler.shuffle else rows[: sampler.total_size], length)  # drop_last omits the tail
    return known_rows(sampler, length)
