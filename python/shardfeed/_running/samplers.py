"""Inspect a custom sampler: find the samplers that it wraps, and the rows that it allows.

With skip_bad, a bad row may be replaced only by a row that the sampler allows:

- RandomSampler, SequentialSampler and DistributedSampler allow all rows of their dataset.
- WeightedRandomSampler allows the rows with a positive weight.
- Any other sampler allows the rows that it yields in the current epoch.

In the last case, the sampler may be random, so it cannot be run a second time to list its rows. Instead, the Loader
runs it ahead and buffers the indices. This is delayed until the epoch's first bad row, because a sampler that adapts to
training can no longer influence buffered indices.

Sets of rows are encoded as bytes: see _data/bad_rows.py.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from numbers import Integral
from typing import Any

import numpy

from .._data.bad_rows import ALL, as_set, set_of

# A sampler may be endless, so only a limited number of indices per epoch is examined.
_INDICES_PER_ROW = 4
_MIN_INDICES = 1 << 12
_MAX_INDICES = 1 << 23


def nested_samplers(
    outer: object, wrapped_by: Callable[[Any], Iterable[object]], limit: int | None = None
) -> list[Any]:
    """Return a sampler and those that it wraps at any depth, each once, from the outside in.

    wrapped_by returns the samplers that a sampler wraps directly, and may include None. It is a parameter because
    Loader and DataLoader use different rules, on which their saved states depend. limit caps the number of results, in
    case a property creates a new sampler on every access.
    """
    found = [outer]
    for sampler in found:
        for inner in wrapped_by(sampler):
            has_room = limit is None or len(found) < limit
            if inner is not None and has_room and not any(inner is each for each in found):
                found.append(inner)
    return found


def known_rows(sampler: Any, rows: int) -> bytes | None:
    """Return the rows that a list or built-in PyTorch sampler can yield in any epoch on any rank, or else None."""
    if _is(sampler, "BatchSampler"):
        return known_rows(sampler.sampler, rows)
    if _is(sampler, "SubsetRandomSampler"):
        return known_rows(sampler.indices, rows)
    if type(sampler) in (list, tuple, range) or hasattr(sampler, "__array__"):
        return _listed(sampler, rows)
    if _is(sampler, "WeightedRandomSampler"):
        weights = sampler.weights.detach().cpu() if hasattr(sampler.weights, "cpu") else sampler.weights
        return as_set(numpy.asarray(weights) > 0, rows)
    for name, attribute in (
        ("RandomSampler", "data_source"),
        ("SequentialSampler", "data_source"),
        ("DistributedSampler", "dataset"),
    ):
        if _is(sampler, name):
            length = len(getattr(sampler, attribute))
            return ALL if length >= rows else as_set(numpy.ones(length, bool), rows)
    return None


def _listed(indices: Any, rows: int) -> bytes | None:
    """Return the set of rows in a flat or nested list of indices, or None if they are not plain integers."""
    with suppress(TypeError, ValueError, IndexError, RuntimeError):
        if type(indices) in (list, tuple) and indices and type(indices[0]) in (list, tuple):
            indices = [index for batch in indices for index in batch]
        return set_of(indices, rows)
    return None


def _is(sampler: object, name: str) -> bool:
    """Report whether sampler is an instance of the named PyTorch class, and does not override __iter__."""
    kind = getattr(sys.modules.get("torch.utils.data"), name, None)
    return kind is not None and isinstance(sampler, kind) and type(sampler).__iter__ is kind.__iter__


class SampledRows:
    """Iterates over one epoch of a sampler's batches, and records which rows they contain."""

    def __init__(self, batches: Iterator[list[object]], rows: int) -> None:
        self._batches, self._rows = batches, rows
        self._seen = numpy.zeros(rows, bool)
        self._left = min(max(_INDICES_PER_ROW * rows, _MIN_INDICES), _MAX_INDICES)  # the indices still to examine
        self._ahead: deque[list[object] | Exception] = deque()

    def __iter__(self) -> SampledRows:
        return self

    def __next__(self) -> list[object]:
        batch = self._ahead.popleft() if self._ahead else self._draw()
        if isinstance(batch, Exception):
            raise batch
        return batch

    def rows(self) -> bytes:
        """Run the sampler ahead, buffering its batches, and return the set of rows in this epoch."""
        while self._left > 0:
            try:
                self._ahead.append(self._draw())
            except Exception as error:  # includes StopIteration; __next__ raises it after the buffered batches
                self._ahead.append(error)
                self._left = 0
        return as_set(self._seen, self._rows)

    def _draw(self) -> list[object]:
        batch = next(self._batches)
        if self._left > 0:
            self._left -= max(1, len(batch))
            numbers = [int(index) for index in batch if type(index) is int or isinstance(index, Integral)]
            self._seen[[index for index in numbers if -self._rows <= index < self._rows]] = True
        return batch
