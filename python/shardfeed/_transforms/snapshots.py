"""Take snapshots of the values of a source's rows, to see whether a transform changes them in place.

A snapshot is a pickle, which tells 1 from 1.0 and True. That of an image says which file it is, unless the image has changed.
"""

from __future__ import annotations

import inspect
import pickle
from collections.abc import Hashable, Sequence
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import numpy

from .._base.hints import Sample
from .._feed import originals

# The modules whose objects a source's rows can have, and whose pickles are quick and complete.
_KNOWN = frozenset(
    {"builtins", "copyreg", "datetime", "dateutil", "decimal", "numpy", "pandas", "pyarrow", "pytz", "uuid", "zoneinfo"}
)
_SMALL = 4096  # bytes of a pickle


def can_change(kind: type) -> bool:
    """Report whether a source's values of this type need a snapshot."""
    return issubclass(kind, (dict, list, tuple, numpy.ndarray)) or originals.is_image_type(kind)


class _Unknown(Exception):
    """A value has no snapshot."""


class Snapshots(pickle.Pickler):
    """Takes snapshots, which may be compared for as long as it lives."""

    def __init__(self, takes_arrays: bool) -> None:
        self._parts: list[bytes] = []
        super().__init__(SimpleNamespace(write=self._parts.append), 4)  # protocol 5 wouldn't copy the memory of arrays
        self.fast = True  # so that it doesn't matter which values are the same object
        self._takes_arrays = takes_arrays
        self._originals: list[object] = []  # keeps their ids theirs

    def of(self, value: Sample) -> Hashable:
        """Return the snapshot of a value, or None if it has none."""
        if originals.is_image_type(type(value)):
            return originals.unchanged(value)
        self._parts.clear()
        try:
            self.dump(value)
        except Exception:  # also if it contains itself
            return None
        return b"".join(self._parts)

    def of_each(self, values: Sequence[Sample]) -> Sequence[Hashable]:
        """Return the snapshot of each value. Small dicts and lists need no call in Python."""
        first = self.of(values[0])
        if len(values) == 1:
            return (first,)
        if type(first) is bytes and len(first) < _SMALL and {dict, list}.issuperset(map(type, values)):
            self._parts.clear()
            with suppress(Exception):
                list(map(self.dump, values))
                if len(self._parts) == len(values):  # each has written one part
                    return list(self._parts)
        return [first, *map(self.of, values[1:])]

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if not originals.is_image_type(kind):
            is_known = kind.__module__.partition(".")[0] in _KNOWN and (self._takes_arrays or kind is not numpy.ndarray)
            if is_known or inspect.isroutine(value):  # such as the function that unpickles a known value
                return NotImplemented
        original = originals.unchanged(value)
        if original is None:
            raise _Unknown
        self._originals.append(original)
        return complex, (id(original),)  # no row of a source has a complex number
