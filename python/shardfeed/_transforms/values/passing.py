"""Preserve the stored types and class names of the values that a transform passes through unchanged.

For example, if a transform renames a column of uint16 tokens, they should still be uint16 afterwards. Python's numbers
don't record such types, so we track them separately:

  - A list arrives as a StoredList, which has the type. The transform receives a plain list. If it returns an equal
    list, even under a new key, we turn that back into a StoredList.
  - A scalar arrives as a plain number, and the caller lists its column's type in a Known object. We recognize the
    scalar in the result by identity. Python interns small integers, so a match may be false, but at worst a number gets
    a narrower type that can still represent it.
  - For a class label, a false match would attach the wrong class names. The transform therefore receives the label as
    a Code, which is an int subclass that remembers its column.

This module serves the transforms of Loaders and Streams. shardfeed.write() uses it only to finish a write that an
earlier release started, and otherwise uses copies.py.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy

from ..._base.hints import Sample, Transform
from ..._batches.stored import Code, ConvertedCode, StoredFloat, StoredInt, StoredList
from ..._workers.outputs.copying import copy_row

_Row = dict[Any, Sample]  # the keys of a user's row don't have to be strings


@dataclass
class Known:
    """Describes the dataset that write() reads: its column dtypes, and which columns contain class labels."""

    types: Mapping[str, str] = field(default_factory=dict)  # the stored types of columns, if they differ from Python's
    classes: Collection[str] = ()  # the columns that have class names


NO_TYPES = Known()


def call(function: Transform, row: Sample, known: Known = NO_TYPES) -> Sample:
    """Return function(row), restoring the on-disk dtype, such as uint16, of each value that is returned unchanged.

    `known` provides the dtypes of scalar columns, and identifies the class label columns.
    """
    if type(row) is not dict:
        return function(row)
    has_stored_types = known.types or known.classes or StoredList in map(type, row.values())
    if not has_stored_types:
        return function(row)
    inputs = _CallInputs(known, is_one_row=True)
    result = function(inputs.add(row))
    return inputs.restore(result)


def call_batched(function: Transform, rows: list[Sample], known: Known = NO_TYPES) -> Sample:
    """Return function(rows), restoring the on-disk dtype, such as uint16, of each value that is returned unchanged.

    `known` provides the dtypes of scalar columns, and identifies the class label columns.
    """
    stored_list_checks = (StoredList in map(type, row.values()) for row in rows if type(row) is dict)
    has_stored_types = known.types or known.classes or any(stored_list_checks)
    if not has_stored_types:
        return function(rows)
    inputs = _CallInputs(known, is_one_row=len(rows) == 1)
    result = function([inputs.add(row) if type(row) is dict else row for row in rows])
    return inputs.restore(list(result) if type(result) is tuple else result)


def call_by_column(functions: Mapping[Any, Transform], row: Mapping[Any, Sample], known: Known = NO_TYPES) -> _Row:
    """Return a copy of `row` in which functions[name] has been applied to each column `name`.

    Don't rename this function, the class Known or its fields. Their names may be part of the transform's hash, which
    write() saves in order to resume after an interruption.
    """

    def transformed(named: _Row) -> _Row:
        return {name: function(named[name]) for name, function in functions.items()}

    return {**row, **call(transformed, {name: row[name] for name in functions}, known)}


class _CallInputs:
    """Records the inputs of one transform call, in order to restore the dtypes of values that are returned unchanged.

    Numbers are matched by id(), so this object keeps them alive.
    """

    def __init__(self, known: Known, is_one_row: bool) -> None:
        self._known = known
        self._is_one_row = is_one_row
        self._last_input: _Row = {}  # the most recent input row, with its StoredLists and Codes
        self._lists: dict[object, list[tuple[str, StoredList]]] = {}  # _list_key(list) -> [(column name, list)]
        self._numbers: dict[int, dict[str, object]] = {}  # id(number) -> {column name: number}

    def add(self, row: _Row) -> _Row:
        """Record the values in `row` whose dtype must be preserved, and return a copy to pass to the transform."""
        row = row.copy()
        # Tag the class labels with their column.
        for name in self._known.classes:
            if type(row.get(name)) is int:
                row[name] = Code.of(row[name], self._known.types.get(name, "int64"), name)
            elif isinstance(row.get(name), list):
                row[name] = StoredList(row[name], getattr(row[name], "stored", "int64"), name)
        self._last_input = row.copy()
        # Index the lists and numbers. The transform gets copies of the lists, so that changes can be detected.
        for name, value in self._last_input.items():
            kind = type(value)
            if kind is StoredList:
                is_nested = value and type(value[0]) is list
                row[name] = copy_row(list(value)) if is_nested else list(value)
                self._lists.setdefault(_list_key(value), []).append((name, value))
            elif (kind is int or kind is float) and name in self._known.types:
                self._numbers.setdefault(id(value), {})[name] = value
        return row

    def restore(self, result: Sample) -> Sample:
        """Return a copy of the transform's `result` in which unchanged values have their original dtypes again.

        `result` is not modified, because the transform may still be using it.
        """
        if type(result) is dict:
            return {name: self._restore_value(name, value, result) for name, value in result.items()}
        if type(result) is tuple:
            return tuple([self._restore_value(None, value, ()) for value in result])
        if type(result) is list:
            return [self.restore(row) for row in result]
        if isinstance(result, Iterator):
            return (self.restore(row) for row in result)
        return result

    def _restore_value(self, name: Any, value: Sample, output_keys: Collection[object]) -> Sample:
        """Return `value` tagged with the dtype of the input value that it matches, or as is if it matches none.

        `name` is the value's key in the output row. `output_keys`, that row's keys, are used to detect renamed columns.
        """
        kind = type(value)
        # A list gets the type of an equal input list, if it is in the same column or under a new key.
        if kind is list and self._lists:
            for column, input_list in self._lists.get(_list_key(value), ()):
                is_same_or_new_key = column == name or name not in self._last_input
                if is_same_or_new_key and _are_equal(value, input_list):
                    return StoredList(value, input_list.stored, input_list.column)
        # A label that has lost its Code is matched by value, which requires knowing the row that it came from.
        input_value = self._last_input.get(name) if self._is_one_row else None
        if type(input_value) is Code:
            if kind is int and value == input_value:  # as after int(label)
                return input_value
            if is_integer_scalar(value) and int(value) == input_value:  # as after torch.tensor(label)
                return ConvertedCode.around(value, input_value.column)
        # A number gets the type of the input column that had the same object, if that column was kept or renamed.
        if kind is int or kind is float:
            for column in self._numbers.get(id(value), ()):
                is_renamed = name not in self._last_input and column not in output_keys
                if column == name or is_renamed:
                    stored_class = StoredInt if kind is int else StoredFloat
                    return stored_class.of(value, self._known.types[column])
        return value


def is_integer_scalar(value: Sample) -> bool:
    """Report whether `value` is a NumPy integer, or a zero-dimensional integer array or tensor."""
    is_numpy = isinstance(value, numpy.integer) or type(value) is numpy.ndarray
    is_numpy_or_torch = is_numpy or type(value).__module__ == "torch"
    if not is_numpy_or_torch or getattr(value, "ndim", None) != 0:
        return False
    return str(value.dtype).removeprefix("torch.").startswith(("int", "uint"))


def _list_key(values: list[Sample]) -> object:
    """Return a cheap lookup key for a possibly nested list, based on its length and its first scalar."""
    first: Any = values
    while isinstance(first, list) and first:
        first = first[0]
    first_number = first if type(first) in (int, float) else None
    return len(values), type(first), first_number


def _are_equal(value: list[Sample], stored: StoredList) -> bool:
    try:
        return value == stored
    except (ValueError, RuntimeError):  # the transform has put an array or a tensor into the list
        return False
