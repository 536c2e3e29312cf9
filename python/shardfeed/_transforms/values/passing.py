"""Preserve the stored types of the lists that a transform passes through unchanged.

For example, if a transform renames a column of float16 embeddings, they should still be float16 afterwards. Python's
numbers don't record such types, so a list arrives as a StoredList, which has the type. The transform receives a plain
list. If it returns an equal list, even under a new key, we turn that back into a StoredList.

This module serves the transforms of Loaders and Streams. shardfeed.write() preserves types with copies.py.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy

from ..._base.hints import Sample, Transform
from ..._batches.stored import StoredList
from ..._workers.outputs.copying import copy_row

_Row = dict[Any, Sample]  # the keys of a user's row don't have to be strings


@dataclass
class Known:
    """Has no effect, but is part of a stored hash: see call_by_column."""

    types: Mapping[str, str] = field(default_factory=dict)
    classes: Collection[str] = ()


_HASHED_DEFAULT = Known()


def call(function: Transform, row: Sample) -> Sample:
    """Return function(row), restoring the on-disk dtype, such as float16, of each list that is returned unchanged."""
    if not _has_stored_lists(row):
        return function(row)
    inputs = _CallInputs()
    result = function(inputs.add(row))
    return inputs.restore(result)


def call_batched(function: Transform, rows: list[Sample]) -> Sample:
    """Return function(rows), restoring the on-disk dtype, such as float16, of each list that is returned unchanged."""
    if not any(map(_has_stored_lists, rows)):
        return function(rows)
    inputs = _CallInputs()
    result = function([inputs.add(row) if type(row) is dict else row for row in rows])
    return inputs.restore(list(result) if type(result) is tuple else result)


def _has_stored_lists(row: Sample) -> bool:
    return type(row) is dict and StoredList in map(type, row.values())


def call_by_column(functions: Mapping[Any, Transform], row: Mapping[Any, Sample], _: Known = _HASHED_DEFAULT) -> _Row:
    """Return a copy of `row` in which functions[name] has been applied to each column `name`.

    Don't change this function's name or its default argument. They may be part of the transform's hash, which write()
    saves in order to resume after an interruption.
    """

    def transformed(named: _Row) -> _Row:
        return {name: function(named[name]) for name, function in functions.items()}

    return {**row, **call(transformed, {name: row[name] for name in functions})}


class _CallInputs:
    """Records the inputs of one transform call, in order to restore the dtypes of lists that are returned unchanged."""

    def __init__(self) -> None:
        self._last_input: _Row = {}  # the most recent input row, with its StoredLists
        self._lists: dict[object, list[tuple[str, StoredList]]] = {}  # _list_key(list) -> [(column name, list)]

    def add(self, row: _Row) -> _Row:
        """Record the lists in `row` whose dtype must be preserved, and return a copy to pass to the transform."""
        row = row.copy()
        self._last_input = row.copy()
        # The transform gets copies of the lists, so that changes can be detected.
        for name, value in self._last_input.items():
            if type(value) is StoredList:
                is_nested = value and type(value[0]) is list
                row[name] = copy_row(list(value)) if is_nested else list(value)
                self._lists.setdefault(_list_key(value), []).append((name, value))
        return row

    def restore(self, result: Sample) -> Sample:
        """Return a copy of the transform's `result` in which unchanged values have their original dtypes again.

        `result` is not modified, because the transform may still be using it.
        """
        if type(result) is dict:
            return {name: self._restore_value(name, value) for name, value in result.items()}
        if type(result) is tuple:
            return tuple([self._restore_value(None, value) for value in result])
        if type(result) is list:
            return [self.restore(row) for row in result]
        if isinstance(result, Iterator):
            return (self.restore(row) for row in result)
        return result

    def _restore_value(self, name: Any, value: Sample) -> Sample:
        """Return `value` tagged with the dtype of the input value that it matches, or as is if it matches none.

        `name` is the value's key in the output row.
        """
        # A list gets the type of an equal input list, if it is in the same column or under a new key.
        if type(value) is list and self._lists:
            for column, input_list in self._lists.get(_list_key(value), ()):
                is_same_or_new_key = column == name or name not in self._last_input
                if is_same_or_new_key and _are_equal(value, input_list):
                    return StoredList(value, input_list.stored, input_list.column)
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
    except ValueError, RuntimeError:  # the transform has put an array or a tensor into the list
        return False
