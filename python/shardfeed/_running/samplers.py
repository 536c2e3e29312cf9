"""Inspect a custom sampler: find the samplers that it wraps, and the rows that it allows.

With skip_bad, a row that fails to load (a bad row) is replaced by another row, which the sampler must allow:

- RandomSampler, SequentialSampler and DistributedSampler allow all rows of their dataset.
- WeightedRandomSampler allows the rows with a positive weight.
- Any other sampler allows the rows that it yields in the current epoch.

In the last case, the sampler may be random, so it cannot be run a second time to list its rows. Instead, the Loader
runs it ahead and buffers the indices. That has a cost: a sampler that adapts to the training loss, for example, cannot
change indices that are already buffered. So the Loader runs ahead only once it has found a bad row.

Sets of rows are encoded as bytes (_data/bad_rows.py). bitmap_from_mask builds one from a boolean mask,
bitmap_from_indices builds one from indices, and ALL is the set of all rows.
"""

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import repeat
from numbers import Integral
from typing import Any

import numpy

from .._base.stand_ins import plain_type
from .._data.bad_rows import ALL, bitmap_from_mask, bitmap_from_indices
from .._data.wrappers import torch_class

# A sampler may be endless, so an epoch examines only this many indices per dataset row, within the two bounds below.
_INDICES_PER_ROW = 4
_MIN_INDICES = 1 << 12
_MAX_INDICES = 1 << 23
# A sampler with one of these attributes is assumed to shard the data across ranks.
_RANK_ATTRIBUTES = "rank", "_rank", "global_rank", "process_index"
_SIZE_ATTRIBUTES = "num_replicas", "world_size"


def nested_samplers(
    outer: object, wrapped_by: Callable[[Any], Iterable[object]], limit: int | None = None
) -> list[Any]:
    """Return a sampler and those that it wraps at any depth, each once, from the outside in.

    wrapped_by(sampler) returns the samplers directly inside a sampler; None entries are ignored. It is a parameter
    because Loader and DataLoader search differently, and their saved states depend on the result.

    limit caps the number of results, in case a property creates a new sampler on every access.
    """
    found = [outer]
    for sampler in found:  # also visits the samplers that are appended below
        for inner in wrapped_by(sampler):
            has_room = limit is None or len(found) < limit
            if inner is not None and has_room and not any(inner is each for each in found):
                found.append(inner)
    return found


def wrapped_samplers(sampler: object) -> list[object]:
    """Return the attributes of sampler that look like nested samplers, by name or class. The list may include None."""
    attributes = instance_dict(sampler)
    inner = [
        value
        for name, value in attributes.items()
        if name.endswith("sampler") or issubclass(type(value), torch_class("Sampler"))
    ]
    # To shard a custom sampler, Lightning wraps it in a Dataset.
    inner.append(instance_dict(attributes.get("dataset")).get("_sampler"))
    return inner


def instance_dict(value: object) -> dict[str, Any]:
    """Return value.__dict__, or an empty dict if there is none."""
    return getattr(value, "__dict__", {})


def getattr_or_none(value: object, name: str) -> object:
    """Return the named attribute of value, or None if reading it raises an exception."""
    with suppress(Exception):  # a custom __getattr__ may raise anything
        return getattr(value, name)
    return None


def remaining_items[Item](iterator: Iterator[Item]) -> Iterator[Item]:
    """Iterate over the rest of `iterator` without calling its __iter__, which may be missing or may restart it."""
    return map(next, repeat(iterator))  # calls next(iterator) until that raises StopIteration


def has_rank_attribute(samplers: Iterable[object]) -> bool:
    """Report whether any sampler has a rank or world size attribute, which suggests that it shards the data."""
    return any(hasattr(sampler, name) for sampler in samplers for name in _RANK_ATTRIBUTES + _SIZE_ATTRIBUTES)


def declared_rank(samplers: Iterable[object], default: int) -> int:
    """Return the first integer rank attribute found on any of the samplers, or `default` if there is none."""
    values = (getattr_or_none(sampler, name) for sampler in samplers for name in _RANK_ATTRIBUTES)
    return next((int(value) for value in values if isinstance(value, Integral)), default)


def yields_too_many_indices(indices_per_rank: int, batch_size: int, dataset_size: int, world_size: int) -> bool:
    """Report whether a sampler yields more indices per rank than it would if it sharded the dataset across ranks."""
    # A sampler that shards yields each row once over all ranks, plus less than one batch of padding on each rank.
    padding_limit = batch_size * world_size
    total_exceeds_dataset = indices_per_rank * world_size >= dataset_size + padding_limit
    # In a tiny dataset, the repeated rows could pass for padding, so also look at one rank alone.
    each_rank_reads_all = dataset_size > 1 and indices_per_rank >= dataset_size
    return total_exceeds_dataset or each_rank_reads_all


def known_rows(sampler: Any, row_count: int) -> bytes | None:
    """Return a bitmap of all rows that a list or built-in PyTorch sampler can yield, or None for other samplers."""
    if _is_builtin_sampler(sampler, "BatchSampler"):
        return known_rows(sampler.sampler, row_count)
    if _is_builtin_sampler(sampler, "SubsetRandomSampler"):
        return known_rows(sampler.indices, row_count)
    if plain_type(sampler) in (list, tuple, range) or hasattr(sampler, "__array__"):
        return _bitmap_from_list(sampler, row_count)
    if _is_builtin_sampler(sampler, "WeightedRandomSampler"):
        weights = sampler.weights.detach().cpu() if hasattr(sampler.weights, "cpu") else sampler.weights
        return bitmap_from_mask(numpy.asarray(weights) > 0, row_count)
    for name, attribute in (
        ("RandomSampler", "data_source"),
        ("SequentialSampler", "data_source"),
        ("DistributedSampler", "dataset"),
    ):
        if _is_builtin_sampler(sampler, name):
            length = len(getattr(sampler, attribute))
            # The sampler yields 0 to length-1, which is only some of the rows if it was built for a shorter dataset.
            return ALL if length >= row_count else bitmap_from_mask(numpy.ones(length, bool), row_count)
    return None


def _bitmap_from_list(indices: Any, row_count: int) -> bytes | None:
    """Return a bitmap of the rows in a flat or nested list of indices, or None if they are not plain integers."""
    with suppress(TypeError, ValueError, IndexError, RuntimeError):
        if plain_type(indices) in (list, tuple) and indices and type(indices[0]) in (list, tuple):  # a list of batches
            indices = [index for batch in indices for index in batch]
        return bitmap_from_indices(indices, row_count)
    return None


def _is_builtin_sampler(sampler: object, class_name: str) -> bool:
    """Report whether sampler is an instance of the named PyTorch class, and does not override __iter__."""
    kind = getattr(sys.modules.get("torch.utils.data"), class_name, None)
    return kind is not None and isinstance(sampler, kind) and type(sampler).__iter__ is kind.__iter__


class SampledRows:
    """Iterates over one epoch of a sampler's batches, and records which rows they contain."""

    def __init__(self, batches: Iterator[list[object]], row_count: int) -> None:
        self._batches = batches
        self._row_count = row_count
        self._seen = numpy.zeros(row_count, bool)
        limit = max(_INDICES_PER_ROW * row_count, _MIN_INDICES)
        self._indices_left = min(limit, _MAX_INDICES)  # the indices still to examine
        # The batches that row_bitmap() has read ahead, followed by the exception that ended them, if any.
        self._ahead: deque[list[object] | Exception] = deque()

    def __iter__(self) -> SampledRows:
        return self

    def __next__(self) -> list[object]:
        batch = self._ahead.popleft() if self._ahead else self._next_batch()
        if isinstance(batch, Exception):
            raise batch
        return batch

    def row_bitmap(self) -> bytes:
        """Return a bitmap of the rows that the sampler yields in this epoch, by reading and buffering its batches."""
        while self._indices_left > 0:
            try:
                self._ahead.append(self._next_batch())
            except Exception as error:  # includes StopIteration; __next__ raises it after the buffered batches
                self._ahead.append(error)
                self._indices_left = 0
        return bitmap_from_mask(self._seen, self._row_count)

    def _next_batch(self) -> list[object]:
        """Return the sampler's next batch, and mark its rows as seen unless the per-epoch index limit was reached."""
        batch = next(self._batches)
        if self._indices_left > 0:
            self._indices_left -= max(1, len(batch))  # empty batches count too, or row_bitmap() might never return
            # The test for int only saves time: isinstance is slow for an abstract class such as Integral.
            numbers = [int(index) for index in batch if type(index) is int or isinstance(index, Integral)]
            # Negative indices are valid, and count from the end.
            in_range = [index for index in numbers if -self._row_count <= index < self._row_count]
            self._seen[in_range] = True
        return batch
