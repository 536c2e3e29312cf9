"""Keep a Dataset that replaces its own bad rows from bringing in held-out ones.

dataset[i] can't know that it is read through a Subset, as after random_split, or by a sampler that yields only some rows.
A loader knows. While it reads a batch, it tells the Dataset which rows may replace others.
"""

from __future__ import annotations

import sys
from typing import Any

import numpy

from .._threads import BySample
from .bad_rows import ALL, as_set

_current: BySample[tuple[Any, bytes]] = BySample()


def replaces_rows(data: Any) -> bool:
    """Report whether data is a Dataset with skip_bad, or a Subset of one."""
    dataset = innermost(data)
    return hasattr(type(dataset), "_replaces_rows") and bool(dataset._replaces_rows())


def allowed_in(dataset: Any) -> bytes:
    """Return the set of rows that may replace a bad one of a Dataset now."""
    restricted, rows = _current.get() or (None, ALL)
    return rows if restricted is dataset else ALL


class Holdout:
    """A context in which the Dataset within some data keeps to the rows that can be reached. sampled is a set of rows of the data."""

    def __init__(self, data: Any, sampled: bytes = ALL) -> None:
        self._dataset = innermost(data)
        self._rows = _reachable(data, sampled) if replaces_rows(data) else ALL

    def __enter__(self) -> None:
        if self._rows != ALL:
            self._before = _current.replace((self._dataset, self._rows))

    def __exit__(self, *error: object) -> None:
        if self._rows != ALL:
            _current.replace(self._before)


def _is_subset(data: Any) -> bool:
    return isinstance(data, getattr(sys.modules.get("torch.utils.data"), "Subset", ()))


def innermost(data: Any) -> Any:
    """Return the Dataset within any Subsets."""
    return innermost(data.dataset) if _is_subset(data) else data


def _reachable(data: Any, sampled: bytes) -> bytes:
    """Return the set of the innermost Dataset's rows for which some rows of the data stand."""
    if not _is_subset(data):
        return sampled
    rows = numpy.asarray(data.indices, "int64")
    if sampled != ALL:
        rows = rows[numpy.unpackbits(numpy.frombuffer(sampled, "uint8"), count=len(rows), bitorder="little") == 1]
    length = len(data.dataset)
    return _reachable(data.dataset, as_set(numpy.isin(numpy.arange(length), rows % length), length))
