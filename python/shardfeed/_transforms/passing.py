"""Keep the stored types and class names of the values that a transform passes on unchanged.

This is for a Loader's transform, and for unfinished writes of earlier releases. A new write copies such values: see copies.py.

Python's numbers don't know the type that they were stored with, or the names of their classes. So a row from Go has
StoredLists, and write knows the types of single numbers by their columns. A transform gets plain lists instead.
In its result, each value that it has passed on gets its type again, even under another key. For example, if a transform
renames a column of uint16 tokens, write still stores them as uint16.

Numbers are recognized by their identity, but Python shares small integers. A mistake there can only give a number a narrower
type that still holds it. It would give a column wrong class names, though, so a class's number is passed in as a Code.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy

from .._base.hints import Sample, Transform
from .._batches.stored import Code, ConvertedCode, StoredFloat, StoredInt, StoredList
from .._workers.copying import copy_row

_Row = dict[Any, Sample]  # the keys of a user's row needn't be text


@dataclass
class Known:
    """What write knows about the columns of its source."""

    types: Mapping[str, str] = field(default_factory=dict)  # the stored types of columns, if they differ from Python's
    classes: Collection[str] = ()  # the columns that have class names


NOTHING = Known()


def call(function: Transform, row: Sample, known: Known = NOTHING) -> Sample:
    """Call a transform that takes a row."""
    if type(row) is not dict or not (known.types or known.classes or StoredList in map(type, row.values())):
        return function(row)
    given = _Given(known, is_one_row=True)
    return given.restored(function(given.plain(row)))


def call_batched(function: Transform, rows: list[Sample], known: Known = NOTHING) -> Sample:
    """Call a transform that takes a list of rows."""
    if not (
        known.types or known.classes or any(type(row) is dict and StoredList in map(type, row.values()) for row in rows)
    ):
        return function(rows)
    given = _Given(known, is_one_row=len(rows) == 1)
    result = function([given.plain(row) if type(row) is dict else row for row in rows])
    return given.restored(list(result) if type(result) is tuple else result)


def call_by_column(functions: Mapping[Any, Transform], row: Mapping[Any, Sample], known: Known = NOTHING) -> _Row:
    """Call a dict of transforms, each for its column of a row.

    An unfinished write stores a hash of its transform. That may include the name of this function, and through its default
    the names of Known and its fields, so they must not change.
    """

    def transformed(named: _Row) -> _Row:
        return {name: function(named[name]) for name, function in functions.items()}

    return {**row, **call(transformed, {name: row[name] for name in functions}, known)}


class _Given:
    """The values that one call has got. It keeps the numbers alive, so that their ids stay theirs."""

    def __init__(self, known: Known, is_one_row: bool) -> None:
        self._known = known
        self._is_one_row = is_one_row
        self._last: _Row = {}  # a row, with its StoredLists and Codes
        self._lists: dict[object, list[tuple[str, StoredList]]] = {}  # by _key, with their columns
        self._numbers: dict[int, dict[str, object]] = {}  # by id and column

    def plain(self, row: _Row) -> _Row:
        """Return the row for the transform."""
        row = row.copy()
        for name in self._known.classes:
            if type(row.get(name)) is int:
                row[name] = Code.of(row[name], self._known.types.get(name, "int64"), name)
            elif isinstance(row.get(name), list):
                row[name] = StoredList(row[name], getattr(row[name], "stored", "int64"), name)
        self._last = row.copy()
        for name, value in self._last.items():
            kind = type(value)
            if kind is StoredList:
                row[name] = copy_row(list(value)) if value and type(value[0]) is list else list(value)
                self._lists.setdefault(_key(value), []).append((name, value))
            elif (kind is int or kind is float) and name in self._known.types:
                self._numbers.setdefault(id(value), {})[name] = value
        return row

    def restored(self, result: Sample) -> Sample:
        """Return the result of the transform with the types. It doesn't change the result, which the transform may have kept."""
        if type(result) is dict:
            return {name: self._restored_value(name, value, result) for name, value in result.items()}
        if type(result) is tuple:
            return tuple([self._restored_value(None, value, ()) for value in result])
        if type(result) is list:
            return [self.restored(row) for row in result]
        if isinstance(result, Iterator):
            return (self.restored(row) for row in result)
        return result

    def _restored_value(self, name: Any, value: Sample, names: Collection[object]) -> Sample:
        kind = type(value)
        before = self._last.get(name) if self._is_one_row else None
        if kind is list:
            for column, stored in self._lists.get(_key(value), ()) if self._lists else ():
                if (column == name or name not in self._last) and _are_equal(value, stored):
                    return StoredList(value, stored.stored, stored.column)
        if kind is int and type(before) is Code and value == before:  # as after int(label)
            return before
        if type(before) is Code and is_integer_scalar(value) and int(value) == before:  # as after torch.tensor(label)
            return ConvertedCode.around(value, before.column)
        if kind is int or kind is float:
            for column in self._numbers.get(id(value), ()):
                is_renamed = name not in self._last and column not in names
                if column == name or is_renamed:
                    return (StoredInt if kind is int else StoredFloat).of(value, self._known.types[column])
        return value


def is_integer_scalar(value: Sample) -> bool:
    """Report whether a value is a single integer of numpy or torch."""
    is_known = isinstance(value, numpy.integer) or type(value) is numpy.ndarray or type(value).__module__ == "torch"
    return (
        is_known
        and getattr(value, "ndim", None) == 0
        and str(value.dtype).removeprefix("torch.").startswith(("int", "uint"))
    )


def _key(values: list[Sample]) -> object:
    """Return a hashable value that equal lists of numbers share: their length and their first number."""
    first: Any = values
    while isinstance(first, list) and first:
        first = first[0]
    return len(values), type(first), first if type(first) in (int, float) else None


def _are_equal(value: list[Sample], stored: StoredList) -> bool:
    try:
        return value == stored
    except (ValueError, RuntimeError):  # it has got an array or a tensor
        return False
