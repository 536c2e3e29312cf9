"""Keep a Dataset that replaces its own bad rows from bringing in held-out ones.

dataset[i] can't know that it is read through a Subset, as after random_split, or by a sampler that yields only some rows.
A loader knows. While it reads a batch, it tells the Dataset which rows may replace others.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterator, Sized
from typing import TYPE_CHECKING, Any

import numpy

from .._random.threads import BySample
from .bad_rows import ALL, as_set, set_of
from .wrappers import is_concatenation, is_subset

if TYPE_CHECKING:
    from numpy.typing import NDArray

_current: BySample[Holdout] = BySample()


def replaces_rows(data: Any) -> bool:
    """Report whether data is a Dataset with skip_bad, or a Subset or ConcatDataset that has one."""
    if is_concatenation(data):
        return any(map(replaces_rows, data.datasets))
    if is_subset(data):
        return replaces_rows(data.dataset)
    return hasattr(type(data), "_replaces_rows") and bool(data._replaces_rows())


def innermost(data: Any) -> Any:
    """Return the Dataset within any Subsets."""
    return innermost(data.dataset) if is_subset(data) else data


def allowed_in(dataset: Sized) -> bytes:
    """Return the set of rows that may replace a bad one of a Dataset now. Finding them waits for this call."""
    holdout = _current.get()
    return ALL if holdout is None else holdout.rows_of(dataset)


class Holdout:
    """A context in which the Datasets within some data replace bad rows only by rows that the loader may read.

    sampled is the set of the data's rows that the sampler may yield.
    """

    def __init__(self, data: Any, sampled: bytes = ALL) -> None:
        self._data = data
        self._sampled = sampled
        self._is_needed = replaces_rows(data)
        self._found: dict[int, bytes] = {}  # by the id of a Dataset

    def __enter__(self) -> None:
        if self._is_needed:
            self._before = _current.replace(self)

    def __exit__(self, *error: object) -> None:
        if self._is_needed:
            _current.replace(self._before)

    def call_in_thread(self, function: Callable[..., object], *args: object) -> object:
        """Call a function within this context, from a thread that may also run between the loader's batches."""
        if not self._is_needed:
            return function(*args)
        with copy.copy(self):  # the reader's thread may be within the original
            return function(*args)

    def rows_of(self, dataset: Sized) -> bytes:
        """Return the set of a Dataset's rows that the loader may read, or ALL if it isn't within the data."""
        if id(dataset) not in self._found:
            sets = list(_reachable(dataset, self._data, self._sampled))
            masks = [_mask(rows, len(dataset)) for rows in sets]  # a ConcatDataset may have it twice
            self._found[id(dataset)] = as_set(numpy.logical_or.reduce(masks), len(dataset)) if masks else ALL
        return self._found[id(dataset)]


def _mask(rows: bytes, length: int) -> NDArray[numpy.bool_]:
    """Return a set of rows as an array of booleans."""
    if rows == ALL:
        return numpy.ones(length, bool)
    return numpy.unpackbits(numpy.frombuffer(rows, "uint8"), count=length, bitorder="little").view(bool)


def _reachable(dataset: object, data: Any, sampled: bytes) -> Iterator[bytes]:
    """Yield the set of a Dataset's rows that the sampled rows of the data lead to, once for each time that the data contains it."""
    if data is dataset:
        yield sampled
    elif is_subset(data):
        indices = data.indices if sampled == ALL else numpy.asarray(data.indices)[_mask(sampled, len(data.indices))]
        yield from _reachable(dataset, data.dataset, set_of(indices, len(data.dataset)))
    elif is_concatenation(data):
        masks = numpy.split(_mask(sampled, len(data)), data.cumulative_sizes[:-1])
        for part, mask in zip(data.datasets, masks):
            yield from _reachable(dataset, part, as_set(mask, len(mask)))
