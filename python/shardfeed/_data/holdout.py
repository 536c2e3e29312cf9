"""Prevent skip_bad from replacing a bad training row with a held-out row, such as a validation row.

A Dataset with skip_bad chooses replacements inside dataset[i]. It cannot see that it is wrapped in a Subset, as
after random_split, or that the sampler yields only part of the rows. The loader can, so it reads each batch inside
a Holdout context, and the Dataset calls allowed_replacements to get the rows that it may use.

Sets of rows are bitmaps, as defined in bad_rows.py.
"""

import copy
from collections.abc import Callable, Iterator, Sized
from typing import TYPE_CHECKING, Any

import numpy

from .._random.threads import BySample
from .bad_rows import ALL, bitmap_from_mask, bitmap_from_indices
from .wrappers import is_concatenation, is_subset

if TYPE_CHECKING:
    from numpy.typing import NDArray

# The Holdout that is active for the sample being read.
_current: BySample[Holdout] = BySample()


def replaces_rows(data: Any) -> bool:
    """Report whether data is, or wraps, a Dataset that replaces unreadable rows (the skip_bad option)."""
    if is_concatenation(data):
        return any(map(replaces_rows, data.datasets))
    if is_subset(data):
        return replaces_rows(data.dataset)
    return hasattr(type(data), "_replaces_rows") and bool(data._replaces_rows())


def unwrap_subsets(data: Any) -> Any:
    """Strip any Subset wrappers from data and return the underlying dataset."""
    return unwrap_subsets(data.dataset) if is_subset(data) else data


def allowed_replacements(dataset: Sized) -> bytes:
    """Return a bitmap of the rows in dataset that may be used in place of an unreadable row.

    Outside a Holdout context, all rows are allowed.
    """
    holdout = _current.get()
    return ALL if holdout is None else holdout.allowed_rows(dataset)


class Holdout:
    """A context manager that restricts replacements to the rows that the loader may read.

    data is the loader's dataset, including wrappers. sampled is the set of indices into data that the sampler can
    yield.
    """

    def __init__(self, data: Any, sampled: bytes = ALL) -> None:
        self._data = data
        self._sampled = sampled
        self._is_needed = replaces_rows(data)
        self._found: dict[int, bytes] = {}  # Caches the results of allowed_rows, by id(dataset).

    def __enter__(self) -> None:
        if self._is_needed:
            self._before = _current.replace(self)

    def __exit__(self, *error: object) -> None:
        if self._is_needed:
            _current.replace(self._before)

    def call_in_thread(self, function: Callable[..., object], *args: object) -> object:
        """Call function(*args) with this context active, on behalf of a background thread.

        The thread may also run between the loader's batches.
        """
        if not self._is_needed:
            return function(*args)
        with copy.copy(self):  # Use a copy, because the loader's thread may have entered this object already.
            return function(*args)

    def allowed_rows(self, dataset: Sized) -> bytes:
        """Return a bitmap of the rows in dataset that the loader may read.

        Return ALL if dataset is not found inside the loader's data.
        """
        if id(dataset) not in self._found:
            sets = list(_reachable_rows(dataset, self._data, self._sampled))
            masks = [_bitmap_to_mask(rows, len(dataset)) for rows in sets]  # A ConcatDataset may contain dataset twice.
            self._found[id(dataset)] = bitmap_from_mask(numpy.logical_or.reduce(masks), len(dataset)) if masks else ALL
        return self._found[id(dataset)]


def _bitmap_to_mask(bitmap: bytes, length: int) -> NDArray[numpy.bool_]:
    """Unpack a row bitmap into a boolean array of the given length."""
    if bitmap == ALL:
        return numpy.ones(length, bool)
    return numpy.unpackbits(numpy.frombuffer(bitmap, "uint8"), count=length, bitorder="little").view(bool)


def _reachable_rows(dataset: object, data: Any, sampled: bytes) -> Iterator[bytes]:
    """Translate sampled, a set of indices into the wrapper data, to indices into the inner dataset.

    Yield one set for each occurrence of dataset inside data.
    """
    if data is dataset:
        yield sampled
    elif is_subset(data):
        indices = (
            data.indices if sampled == ALL else numpy.asarray(data.indices)[_bitmap_to_mask(sampled, len(data.indices))]
        )
        yield from _reachable_rows(dataset, data.dataset, bitmap_from_indices(indices, len(data.dataset)))
    elif is_concatenation(data):
        masks = numpy.split(_bitmap_to_mask(sampled, len(data)), data.cumulative_sizes[:-1])
        for part, mask in zip(data.datasets, masks):
            yield from _reachable_rows(dataset, part, bitmap_from_mask(mask, len(mask)))
