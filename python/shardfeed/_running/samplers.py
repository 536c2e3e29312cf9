"""Inspect a custom sampler: find the samplers that it wraps, and the rows that it allows.

Only an allowed row may replace a bad one.
RandomSampler, SequentialSampler and DistributedSampler allow all rows of their data, and WeightedRandomSampler those
with a weight above 0. Any other sampler allows the rows that it yields in this epoch. It can't be run twice to learn
those, since it may draw random numbers. So the Loader runs it ahead, and keeps the indices for their turn. That happens
only at the epoch's first bad row, since a sampler that reacts to the loop has no effect on those indices.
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

# How many indices of an epoch count: some for each row, but within these limits, since a sampler may be endless.
_PER_ROW, _FEWEST, _MOST = 4, 1 << 12, 1 << 23


def nested_samplers(
    outer: object, wrapped_by: Callable[[Any], Iterable[object]], limit: int | None = None
) -> list[Any]:
    """Return a sampler and those that it wraps at any depth, each once, from the outside in.

    wrapped_by returns the samplers that one sampler wraps directly, and may include None. Loader and DataLoader have different
    rules for that, and their saved states depend on the result. limit ends the search if a property makes new samplers for ever.
    """
    found = [outer]
    for sampler in found:
        for inner in wrapped_by(sampler):
            has_room = limit is None or len(found) < limit
            if inner is not None and has_room and not any(inner is each for each in found):
                found.append(inner)
    return found


def known_rows(sampler: Any, rows: int) -> bytes | None:
    """Return the rows that a list or one of PyTorch's samplers may yield in any epoch and on any rank. Return None for other samplers."""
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
    """Return the set of some indices, or of some lists of them. Return None unless they are plain integers."""
    with suppress(TypeError, ValueError, IndexError, RuntimeError):
        if type(indices) in (list, tuple) and indices and type(indices[0]) in (list, tuple):
            indices = [index for batch in indices for index in batch]
        return set_of(indices, rows)
    return None


def _is(sampler: object, name: str) -> bool:
    """Report whether a sampler yields what PyTorch's class with this name does."""
    kind = getattr(sys.modules.get("torch.utils.data"), name, None)
    return kind is not None and isinstance(sampler, kind) and type(sampler).__iter__ is kind.__iter__


class SampledRows:
    """Passes on the batches of one epoch of a sampler, and notes their rows. The method rows runs it ahead, as described above."""

    def __init__(self, batches: Iterator[list[object]], rows: int) -> None:
        self._batches, self._rows = batches, rows
        self._seen = numpy.zeros(rows, bool)
        self._left = min(max(_PER_ROW * rows, _FEWEST), _MOST)  # indices that still count
        self._ahead: deque[list[object] | Exception] = deque()

    def __iter__(self) -> SampledRows:
        return self

    def __next__(self) -> list[object]:
        batch = self._ahead.popleft() if self._ahead else self._draw()
        if isinstance(batch, Exception):
            raise batch
        return batch

    def rows(self) -> bytes:
        """Return the rows of the epoch."""
        while self._left > 0:
            try:
                self._ahead.append(self._draw())
            except Exception as error:  # also StopIteration. The loop gets it in its turn.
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
