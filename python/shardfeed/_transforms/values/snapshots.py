"""Take snapshots of a row's values, so that write() can tell whether a transform has modified them in place.

A snapshot is normally the value's pickle, because pickles distinguish 1, 1.0 and True, while == doesn't. The snapshot
of an unmodified image is its "original", the object that represents its source file. A modified image has no snapshot.
"""

import inspect
import pickle
from collections.abc import Hashable, Sequence
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import numpy

from ..._base.hints import Sample
from ..._feed import originals

# The modules whose types can occur in source rows, and can be pickled quickly and completely.
_SUPPORTED_PACKAGES = frozenset(
    {"builtins", "copyreg", "datetime", "dateutil", "decimal", "numpy", "pandas", "pyarrow", "pytz", "uuid", "zoneinfo"}
)
_SMALL_PICKLE_BYTES = 4096  # pickles below this many bytes use the fast path in snapshot_all


def is_mutable_type(cls: type) -> bool:
    """Report whether values of this type can be modified in place, and therefore need a snapshot."""
    # A tuple counts because it may contain mutable values.
    return issubclass(cls, (dict, list, tuple, numpy.ndarray)) or originals.is_image_type(cls)


class _UnsupportedValue(Exception):
    """Raised to abort pickling when a value cannot be snapshotted."""


class Snapshotter(pickle.Pickler):
    """Captures the contents of values, so that in-place modifications can be detected.

    Snapshots are comparable only while this object is alive. NumPy arrays are supported only if `include_arrays` is
    true.
    """

    def __init__(self, include_arrays: bool) -> None:
        self._parts: list[bytes] = []  # the chunks that the pickler has written
        file = SimpleNamespace(write=self._parts.append)
        super().__init__(file, protocol=4)  # protocol 5 wouldn't copy the memory of arrays
        self.fast = True  # disables the memo, so that object identity doesn't affect the pickle
        self._include_arrays = include_arrays
        self._originals: list[object] = []  # keeps the originals alive, so that their ids aren't reused

    def snapshot(self, value: Sample) -> Hashable:
        """Return a hashable snapshot of the current contents of `value`, or None if the value is unsupported."""
        if originals.is_image_type(type(value)):
            return originals.original_if_unchanged(value)
        self._parts.clear()
        try:
            self.dump(value)
        except Exception:  # includes values that contain themselves
            return None
        return b"".join(self._parts)

    def snapshot_all(self, values: Sequence[Sample]) -> Sequence[Hashable]:
        """Return a hashable snapshot of the contents of each value, with None for those that cannot be snapshotted."""
        first = self.snapshot(values[0])
        if len(values) == 1:
            return (first,)
        is_small = type(first) is bytes and len(first) < _SMALL_PICKLE_BYTES
        if is_small and {dict, list}.issuperset(map(type, values)):
            # Fast path: pickle all values in a loop that runs in C. A small pickle is written as a single part.
            self._parts.clear()
            with suppress(Exception):  # if a value has no snapshot, take them one at a time below
                list(map(self.dump, values))
                if len(self._parts) == len(values):  # no pickle took several parts
                    return list(self._parts)
        return [first, *map(self.snapshot, values[1:])]

    def reducer_override(self, value: Any) -> Any:
        """Restrict pickling to supported types, and represent an unmodified image by the identity of its source file.

        Raise _UnsupportedValue for any other value.
        """
        kind = type(value)
        if not originals.is_image_type(kind):
            package = kind.__module__.partition(".")[0]
            is_excluded_array = kind is numpy.ndarray and not self._include_arrays
            is_known = package in _SUPPORTED_PACKAGES and not is_excluded_array
            # Allow functions too: a pickle names the function that rebuilds a value, such as an array.
            if is_known or inspect.isroutine(value):
                return NotImplemented  # pickle the value as usual
        original = originals.original_if_unchanged(value)  # None for anything but an unmodified image
        if original is None:
            raise _UnsupportedValue
        self._originals.append(original)
        # Pickle the id as a complex number. Source rows never contain those, so it cannot be mistaken for data.
        return complex, (id(original),)
