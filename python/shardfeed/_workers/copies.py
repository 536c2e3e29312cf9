"""Find the values in a transform's result that it has passed on unchanged, so that write can copy them from the source.

A row of files or of Arrow data is a SourceRow, which knows its number. The transform gets a plain dict. In its result,
each unchanged value is then replaced by a Copy, which names a column and a row. Go takes that value from the source, with
its type. It never gets Python's version, which may have lost something, such as the nanoseconds of a time.

A value that can't change, such as a number or a text, is recognized by its identity, even under another key. Python shares
small integers, booleans and None, so these count only under their own key, or if that key was renamed. A mistake there can only
give a number a narrower type that still holds it. It would give a column wrong class names, though, so the number of a class
is passed in as a Code.

A list, a dict, an array or an image may be changed in place. So its snapshot is taken before the call, and a value of the
result is a Copy if it has the same snapshot. That is a pickle, which tells 1 from 1.0 and True. Any doubt makes it a new
value, which Python encodes.
"""

from __future__ import annotations

import inspect
import pickle
import sys
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import numpy

from .._batches.stored import Code, ConvertedCode
from .._feed import originals
from .._hints import Sample
from .copying import copy_row
from .passing import is_integer_scalar

_Row = dict[Any, Sample]
_Snapshot = tuple[object, ...]

_SCALARS = frozenset({int, float, bool, str, bytes, type(None)})
_SHARED = range(-5, 257)  # the integers of which Python has only one
# The modules whose objects a source's rows can have, and whose pickles are quick and complete.
_KNOWN = frozenset({"builtins", "copyreg", "datetime", "dateutil", "decimal", "numpy", "pandas", "pyarrow", "pytz", "uuid", "zoneinfo"})


class SourceRow(dict[Any, Sample]):
    """A row whose values Go can copy. No code of the user's gets one."""

    __slots__ = ("number",)
    number: int  # among the rows that Go holds, or in the Arrow data


def source_row(values: Mapping[Any, Sample], number: int) -> SourceRow:
    row = SourceRow(values)
    row.number = number
    return row


class Copy:
    """Stands for a value of the source."""

    __slots__ = ("column", "row", "value")

    def __init__(self, column: str, row: int, value: Sample) -> None:
        self.column = column
        self.row = row
        self.value = value  # as the transform has got it


@dataclass
class Tracking:
    """What write knows about the rows of its source."""

    classes: Mapping[str, str] = field(default_factory=dict)  # the types of the columns that have class names
    only: Collection[str] | None = None  # the columns that Go has, if it lacks some
    changes_images: bool = False  # whether rows may have other images than the source stores, or arrays in their place

    def call(self, function: Callable[[Sample], Sample], touched: Collection[str] | None, row: Sample) -> Sample:
        """Call a transform for a row, and return a copy of its result. touched has the keys that it can change, if it can't all."""
        given = _Given(self, touched)
        return given.marked(function(given.add(row)))

    def call_batched(self, function: Callable[[list[Sample]], list[Sample]], rows: list[Sample]) -> list[Sample]:
        """Call a transform for a list of rows, and return copies of its results."""
        given = _Given(self, None)
        return list(map(given.marked, function(list(map(given.add, rows)))))

    def untouched(self, row: SourceRow) -> _Row:
        """Return the result of no transform."""
        if self.only is None and not self.changes_images:
            return {name: Copy(name, row.number, value) for name, value in row.items()}
        result: _Row = self.call(dict, (), row)
        return result


class _Unknown(Exception):
    """A value has no snapshot."""


class _Snapshots(pickle.Pickler):
    """Takes snapshots. That of an image says which file it is, unless the image has changed."""

    def __init__(self, takes_arrays: bool) -> None:
        self._parts: list[bytes] = []
        super().__init__(SimpleNamespace(write=self._parts.append), 4)  # protocol 5 wouldn't copy the memory of arrays
        self.fast = True  # so that it doesn't matter which values are the same object
        self._takes_arrays = takes_arrays
        self._originals: list[object] = []  # keeps their ids theirs

    def of(self, value: Sample) -> _Snapshot | None:
        self._parts.clear()
        try:
            self.dump(value)
        except Exception:  # also if it contains itself
            return None
        return tuple(self._parts)

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        is_known = kind.__module__.partition(".")[0] in _KNOWN and (self._takes_arrays or kind is not numpy.ndarray)
        if is_known or (not _is_image(value) and inspect.isroutine(value)):  # such as the function that unpickles a known value
            return NotImplemented
        original = originals.unchanged(value)
        if original is None:
            raise _Unknown
        self._originals.append(original)
        return complex, (id(original),)  # no row of a source has a complex number


def _can_change(value: Sample) -> bool:
    return issubclass(type(value), (dict, list, tuple, numpy.ndarray)) or _is_image(value)


def _is_image(value: Sample) -> bool:
    return type(value) is not dict and issubclass(type(value), getattr(sys.modules.get("PIL.Image"), "Image", ()))


class _Given:
    """The values that one call has got. It keeps them alive, so that their ids stay theirs."""

    def __init__(self, tracking: Tracking, touched: Collection[str] | None) -> None:
        self._tracking = tracking
        self._touched = touched
        self._rows: list[SourceRow] = []
        self._unchanged: dict[tuple[object, int], Copy] = {}  # by key and id
        self._watched: list[tuple[Copy, _Snapshot]] = []  # the values that may change
        self._snapshots: _Snapshots | None = None
        self._is_checked = False  # whether the call is over, and _unchanged has the watched values that are
        self._sizes: set[tuple[type, int]] | None = None
        self._by_id: dict[int, list[Copy]] | None = None
        self._by_snapshot: dict[_Snapshot, list[Copy]] | None = None

    def add(self, row: Sample) -> Sample:
        """Note the values of a row, and return the row for the transform."""
        if type(row) is not SourceRow:
            originals.prepare(row)
            return row
        self._rows.append(row)
        tracking, number, unchanged = self._tracking, row.number, self._unchanged
        for name, value in row.items():
            if tracking.only is not None and name not in tracking.only:
                continue
            if type(value) in _SCALARS or not _can_change(value) or self._is_safe(name):
                unchanged[name, id(value)] = Copy(name, number, value)
            elif (snapshot := self._snapshot(value)) is not None:
                self._watched.append((Copy(name, number, value), snapshot))
        plain = dict(row)
        for name, stored in tracking.classes.items():
            if type(plain.get(name)) is int and (self._touched is None or name in self._touched):
                plain[name] = Code.of(plain[name], stored, name)
        return plain

    def _is_safe(self, name: str) -> bool:
        return self._touched is not None and name not in self._touched and not self._tracking.changes_images

    def _snapshot(self, value: Sample) -> _Snapshot | None:
        if _is_image(value):  # this takes less time than a pickle
            original = originals.unchanged(value)
            return None if original is None else (original,)
        if self._snapshots is None:
            self._snapshots = _Snapshots(not self._tracking.changes_images)
        return self._snapshots.of(value)

    def marked(self, result: Sample) -> Sample:
        """Return a copy of a row, or of a list of rows, with a Copy in place of each unchanged value."""
        if not self._rows:
            return copy_row(result)
        if not self._is_checked:
            self._check()
        kind, get = type(result), self._unchanged.get
        if kind is dict:
            return {name: get((name, id(value))) or self._other(name, value, result) for name, value in result.items()}
        if kind is list:
            return list(map(self.marked, result))
        if kind is tuple:
            return tuple([self._other(None, value, ()) for value in result])
        return self.marked(dict(result)) if isinstance(result, Mapping) else copy_row(result)

    def _check(self) -> None:
        self._is_checked = True
        for copy, snapshot in self._watched:
            if self._snapshot(copy.value) == snapshot:
                self._unchanged[copy.column, id(copy.value)] = copy

    def _other(self, name: object, value: Sample, names: Collection[object]) -> Sample:
        """Return a Copy for a value that has another key or is another object, or else a copy of the value."""
        kind = type(value)
        if kind is str or kind is Code:
            return value
        if kind is not bool and name in self._tracking.classes and len(self._rows) == 1:
            code = self._as_code(str(name), value)
            if code is not None:
                return code
        if self._by_id is None:
            self._by_id = {}
            for (_, identity), copy in self._unchanged.items():
                self._by_id.setdefault(identity, []).append(copy)
        is_shared = value is None or kind is bool or (kind is int and value in _SHARED)
        for copy in self._by_id.get(id(value), ()):
            is_renamed = name not in self._rows[0] and copy.column not in names
            if copy.column not in self._tracking.classes or kind is not int:
                if is_renamed or not is_shared:
                    return copy
        return (self._equal(name, value) if self._watched and _can_change(value) else None) or copy_row(value)

    def _as_code(self, name: str, value: Sample) -> Code | None:
        """Return a Code if the only row's class is the same, as after int(label) or torch.tensor(label)."""
        before = self._rows[0].get(name)
        if type(value) is int and value == before:
            return Code.of(value, self._tracking.classes[name], name)
        if is_integer_scalar(value) and int(value) == before:
            return ConvertedCode.around(value, name)
        return None

    def _equal(self, name: object, value: Sample) -> Copy | None:
        """Return a Copy for a value that is equal to one of the source, as it was before the call."""
        if self._sizes is None:
            self._sizes = {_size(copy.value) for copy, _ in self._watched}
        if _size(value) not in self._sizes or (snapshot := self._snapshot(value)) is None:
            return None
        if self._by_snapshot is None:
            self._by_snapshot = {}
            for copy, before in self._watched:
                self._by_snapshot.setdefault(before, []).append(copy)
        equal = self._by_snapshot.get(snapshot, ())
        return next((copy for copy in equal if copy.column == name or name not in self._rows[0]), None)


def _size(value: Sample) -> tuple[type, int]:
    """Return what is quick to compare of two values that may be equal."""
    return (type(value), len(value)) if type(value) in (list, dict) else (object, 0)
