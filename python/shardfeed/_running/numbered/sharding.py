"""Detect that several ranks train on the same batches.

Each rank computes a checksum of its first batches, and tries to claim that checksum in the process group's key-value
store. A rank that finds it claimed has the same batches as an earlier one. So no rank waits, and a loader that only
some ranks read is no problem. Without a process group, nothing is checked.

Equal indices prove nothing, since each rank may have its own data. Different contents prove nothing either, since the
ranks may augment the same rows differently. So a second checksum covers the indices and the Dataset's attributes, and a
match of only that one causes a warning.
"""

import io
import pickle
import sys
from hashlib import blake2b
from typing import Any
from weakref import WeakSet

import numpy

from ..._base.hints import Index, UserDataset
from ..._base.indices import index_list, row_key
from ..._base.warning import warn
from ..._data.wrappers import torch_class
from ..._transforms.state_checks.epochs import READING_METHODS
from ..._workers.inspection.attributes import Attributes, attribute_names
from ..._workers.inspection.code_usage import CodeUsage
from .. import detection
from ..gathering import set_if_absent
from ..stats import Times

_MIN_ROWS = 8  # fewer rows might be equal by chance
_FIXES = (
    "To divide the rows, use a DistributedSampler. If each rank should draw its rows independently, as with a "
    "WeightedRandomSampler, give each rank a different seed instead, such as seed + rank. If the ranks must get the "
    "same rows, as for tensor parallelism, give their samplers the same `rank` attribute. To evaluate all rows on "
    "every rank, read the batches under torch.no_grad()."
)

_warned: WeakSet[Times] = WeakSet()  # the loaders that have warned


class ShardingCheck:
    """Reports if a sampler yields the same rows on two ranks.

    Args:
        dataset: The data that the sampler's indices refer to.
        rows: The length of `dataset`.
        place: The rank that the sampler declares, or else the loader's, and the loader's world size.
        times: Identifies the loader.
        is_numbered: Whether the batches come from batches(), which is meant for training. Equal batches are then an
            error. An ordinary iteration may be an evaluation, so it only gets a warning.
    """

    def __init__(
        self, dataset: UserDataset, rows: int, place: tuple[int, int], times: Times, is_numbered: bool
    ) -> None:
        self._declared_rank, world_size = place
        self._dataset = dataset
        self._sizes = rows, world_size
        self._times = times
        self._is_numbered = is_numbered
        self._drawn: list[object] = []
        self._contents: list[str | None] = []
        is_alone = world_size == 1 or detection.torch_rank_and_size() is None
        self.is_done = is_alone or detection.is_evaluating()

    def note_batch(self, epoch: int, number_in_epoch: int, indices: Index, batch: object) -> None:
        """Record a batch that is about to be delivered. After _MIN_ROWS rows, compare them with other ranks' rows."""
        self.is_done = self.is_done or detection.is_evaluating()
        if self.is_done:
            return
        self._drawn += [(epoch, number_in_epoch, row_key(index)) for index in index_list(indices)]
        self._contents.append(_content_checksum(batch))
        if len(self._drawn) < _MIN_ROWS:
            return
        self.is_done = True
        same_content = None if None in self._contents else self._ranks_with_same(self._contents)
        if same_content and self._is_numbered:
            raise ValueError(f"batches() yields the same rows on {same_content}. {_FIXES}")
        # A rank that has found a match must not claim the second checksum, or the other rank would report it too.
        ranks = same_content or self._ranks_with_same(_summarize_dataset(self._dataset))
        if ranks and self._times not in _warned:
            _warned.add(self._times)
            warn(f"The sampler appears to yield the same rows on {ranks}. {_FIXES}")

    def _ranks_with_same(self, data: object) -> str:
        """Return text such as "ranks 0 and 1" if another rank has published the same indices and `data`, or else ""."""
        checksum = blake2b(ascii([self._is_numbered, self._sizes, self._drawn, data]).encode(), digest_size=16)
        global_rank, _ = detection.torch_rank_and_size() or (0, 1)
        own = [global_rank, self._declared_rank]
        other_global_rank, other_declared_rank = set_if_absent(f"batches/{checksum.hexdigest()}", own) or own
        if other_global_rank == global_rank or other_declared_rank == self._declared_rank:
            return ""
        return f"ranks {other_global_rank} and {global_rank}"


class _ContentPickler(pickle.Pickler):
    """Replaces each tensor and array with a checksum of its values, which does not depend on where they are stored."""

    def persistent_id(self, value: Any) -> object:
        if issubclass(type(value), torch_class("Tensor", "torch")):
            # Calling numpy() on the original would make it unresizable.
            value = value.detach().to("cpu", copy=True).reshape(-1).view(sys.modules["torch"].uint8).numpy()
        if not isinstance(value, numpy.ndarray):
            return None
        return value.tolist() if value.dtype.hasobject else blake2b(value.tobytes()).hexdigest()


def _content_checksum(batch: object) -> str | None:
    """Return a checksum of a batch's values, or None if they cannot be read."""
    pickled = io.BytesIO()
    pickler = _ContentPickler(pickled)
    pickler.fast = True  # disables the memo, which depends on the identity of objects
    try:
        pickler.dump(batch)
    except Exception:  # a batch may be any object
        return None
    return blake2b(pickled.getvalue()).hexdigest()


def _summarize_dataset(dataset: UserDataset) -> list[str]:
    """Summarize the attributes from which dataset reads its rows, to tell apart ranks that have different data."""
    attributes = Attributes({"dataset": dataset})
    read = CodeUsage(attributes.classes(), READING_METHODS, attributes.functions).mentioned
    return sorted(
        repr((summary.content, summary.length))
        for path, summary in attributes.summaries.items()
        if read.issuperset(attribute_names(path))
    )
