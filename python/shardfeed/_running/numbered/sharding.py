"""Warn if several ranks train on the same batches.

Each rank computes a checksum of its Dataset and of its first indices, and tries to claim that checksum in the process
group's key-value store. A rank that finds it claimed has the same batches as an earlier one. So no rank waits, and a
loader that only some ranks read is no problem. Without a store, we can only judge by the samplers' attributes.
"""

from __future__ import annotations

from hashlib import blake2b
from weakref import WeakSet

from ..._base.hints import Index, UserDataset
from ..._base.indices import index_list, row_key
from ..._base.warning import warn
from ..._transforms.state_checks.epochs import READING_METHODS
from ..._workers.inspection.attributes import Attributes, attribute_names
from ..._workers.inspection.code_usage import CodeUsage
from .. import detection
from ..gathering import set_if_absent
from ..stats import Times
from .epochs import EpochSamplers

_MIN_ROWS = 8  # fewer rows might be equal by chance
_FIXES = (
    "To divide the rows, use a DistributedSampler. If each rank should draw its rows independently, as with a "
    "WeightedRandomSampler, give each rank a different seed instead, such as seed=seed + rank."
)
_SAME_BATCHES = (
    f"batches() yields the same rows on ranks %d and %d. {_FIXES} If ranks must get the same rows, as for tensor "
    "parallelism, give their samplers the same `rank` attribute."
)
_UNSHARDED = (
    "No sampler divides the data among the ranks, so batches() yields the same rows on all ranks that have the same "
    f"seed and Dataset. {_FIXES} Once the ranks have different seeds or Datasets, add a `rank` attribute to the "
    "sampler to silence this warning."
)

_warned: WeakSet[Times] = WeakSet()  # the loaders that have warned


class ShardingCheck:
    """Warns if batches() yields the same rows on two ranks. rows is the dataset size; place is (rank, world size)."""

    def __init__(
        self, epochs: EpochSamplers, dataset: UserDataset, rows: int, place: tuple[int, int], times: Times
    ) -> None:
        rank, world_size = place
        self._dataset = dataset
        self._sizes = rows, world_size
        self._times = times
        self._declared_rank = epochs.declared_rank(default=rank)
        self._drawn: list[object] = []
        self._is_done = world_size == 1 or times in _warned
        if not self._is_done and not _has_store():
            self._is_done = True
            if not epochs.is_sharded(rows, world_size):
                self._warn(_UNSHARDED)

    def note_batch(self, epoch: int, number_in_epoch: int, indices: Index) -> None:
        """Record a batch's indices. After the first _MIN_ROWS rows, warn if another rank has sampled the same ones."""
        if self._is_done:
            return
        self._drawn += [(epoch, number_in_epoch, row_key(index)) for index in index_list(indices)]
        if len(self._drawn) < _MIN_ROWS:
            return
        self._is_done = True
        checksum = blake2b(
            ascii([self._sizes, self._drawn, _summarize_dataset(self._dataset)]).encode(), digest_size=16
        )
        global_rank, _ = detection.torch_rank_and_size() or (0, 1)
        own = [global_rank, self._declared_rank]
        other_global_rank, other_declared_rank = set_if_absent(f"batches/{checksum.hexdigest()}", own) or own
        if other_global_rank != global_rank and other_declared_rank != self._declared_rank:
            self._warn(_SAME_BATCHES % (other_global_rank, global_rank))

    def _warn(self, message: str) -> None:
        warn(message)
        _warned.add(self._times)


def _has_store() -> bool:
    return set_if_absent("available", True) is not None


def _summarize_dataset(dataset: UserDataset) -> list[str]:
    """Summarize the attributes from which dataset reads its rows, to tell apart ranks that have different data."""
    attributes = Attributes({"dataset": dataset})
    read = CodeUsage(attributes.classes(), READING_METHODS, attributes.functions).mentioned
    return sorted(
        repr((summary.content, summary.length))
        for path, summary in attributes.summaries.items()
        if read.issuperset(attribute_names(path))
    )
