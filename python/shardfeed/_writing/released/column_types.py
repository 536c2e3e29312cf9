"""Preserve a source column's dtype, time unit and class names if a transform passes its values through."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import chain
from operator import attrgetter
from typing import Any, NamedTuple, TypeVar

import numpy

from ..._base.hints import Array
from ..._batches.stored import Code, ConvertedCode, StoredFloat, StoredInt, StoredList
from ..._feed.calls import ColumnInfo
from ..._transforms.values.passing import Known
from .columns import Column

_Fact = TypeVar("_Fact")

_UNWRAPPERS: dict[type, Callable[[Any], Any]] = {
    Code: int,
    ConvertedCode: attrgetter("converted"),
    StoredInt: int,
    StoredFloat: float,
    StoredList: list,
}
# The dtypes that are lost on conversion to Python numbers, which are stored as int64 or float64.
NARROW_DTYPES = ("int8", "int16", "int32", "uint8", "uint16", "uint32", "uint64", "float16", "float32")
_MILLISECOND = 10**6  # in nanoseconds, like all units
_DAY = 86400 * 10**9


def types_to_track(stored: Sequence[ColumnInfo], classes: Collection[str]) -> Known:
    """Return the source's numeric dtypes other than int64 and float64, and its class label columns."""
    types = {
        column["name"]: column["type"]
        for column in stored
        if column["kind"] == "number" and column["type"] in NARROW_DTYPES
    }
    return Known(types, list(classes))


class PreservedTypes(NamedTuple):
    """The source dtypes and class label information that survived the transform, keyed by output column."""

    types: dict[str, str]
    classes_of: dict[str, str]  # maps each label column to the source column that defines its class names

    def restore_dtype(self, name: str, numbers: Array) -> Array:
        """Cast the values of column `name` back to their source dtype, if that is lossless."""
        return _cast_if_lossless(numbers, self.types[name]) if name in self.types else numbers


def _cast_if_lossless(numbers: Array, stored: str) -> Array:
    if numbers.dtype == stored or numbers.dtype not in ("int64", "uint64", "float64"):
        return numbers
    with numpy.errstate(all="ignore"):
        narrow = numbers.astype(stored)
    return narrow if numpy.array_equal(narrow, numbers, equal_nan=numbers.dtype.kind == "f") else numbers


def restore_time_unit(column: Column, units: Mapping[str, int]) -> Column:
    """Convert a top-level temporal column back to the time unit it had in the source, if that is lossless.

    `units` maps source column names to their units in nanoseconds.
    """
    unit = units.get(column.name)
    is_top_level_time = bool(column.unit) and not column.key
    if not is_top_level_time or not unit or unit == column.unit:
        return column
    multiplier, divisor = max(1, column.unit // unit), max(1, unit // column.unit)
    counts = column.data.astype(numpy.int64)
    if (counts % divisor).any() or (abs(counts) > (2**63 - 1) // multiplier).any():
        return column
    is_32_bit = unit == _DAY or (column.holds == "time" and unit >= _MILLISECOND)  # Arrow's date32 and time32
    return column._replace(
        data=(counts * multiplier // divisor).astype(numpy.int32 if is_32_bit else numpy.int64), source_unit=unit
    )


def field_types(stored: Sequence[ColumnInfo], transform: Any) -> dict[str, str]:
    """Return the dtypes of the source's numeric struct fields, except int64 and float64, by flattened name.

    uint64 fields are omitted if the transform receives their column.
    """
    fields = {column["name"]: column.get("fields", {}) for column in stored}
    untransformed = select_untransformed(fields, transform)
    # A transform may return negative numbers in a later block, and no dtype can represent both those and uint64.
    return {
        name: kind
        for key, types in fields.items()
        for name, kind in types.items()
        if kind in NARROW_DTYPES and (kind != "uint64" or key in untransformed)
    }


def restore_field_dtype(column: Column, types: Mapping[str, str]) -> Column:
    """Cast a flattened struct field back to its source dtype in `types`, if that is lossless.

    Floats are never converted to integers, or integers to floats.
    """
    stored = types.get(column.name)
    if not stored or not column.key:
        return column
    is_plain_number = not column.feature and not column.unit
    if not is_plain_number or stored.startswith("float") != (column.data.dtype.kind == "f"):
        return column
    return column._replace(data=_cast_if_lossless(column.data, stored))


def select_untransformed(columns: Mapping[str, _Fact], transform: Any) -> dict[str, _Fact]:
    """Return the entries of `columns` for the columns that are not passed to `transform`."""
    return (
        {} if callable(transform) else {name: value for name, value in columns.items() if name not in (transform or ())}
    )


def unwrap_typed_values(
    rows: list[Any], names: Sequence[str] | None, types: dict[str, str]
) -> tuple[list[Any], PreservedTypes]:
    """Unwrap values that carry their source dtype, such as StoredInt. Return the plain rows and the dtypes.

    A column keeps its dtype or class names only if all of its values agree. `names` provides the column names for
    tuple rows, and `types` provides the dtypes of the columns that are not transformed.
    """
    preserved = PreservedTypes(dict(types), {})
    values = chain.from_iterable(
        row.values() if type(row) is dict else row if type(row) is tuple else () for row in rows
    )
    if _UNWRAPPERS.keys().isdisjoint(map(type, values)):
        return rows, preserved
    columns: dict[Any, list[Any]] = {}
    for row in rows:
        for key, value in row.items() if type(row) is dict else enumerate(row) if type(row) is tuple else ():
            columns.setdefault(key, []).append(value)
    for key, column in columns.items():
        name = str(names[key] if names and type(key) is int and key < len(names) else key)
        present = [value for value in column if value is not None and (type(value) is not list or value)]
        if not _UNWRAPPERS.keys() >= set(map(type, present)):
            continue
        if len(stored := {value.stored for value in present}) == 1:
            preserved.types[name] = stored.pop()
        if len(sources := {value.column for value in present}) == 1 and None not in sources:
            preserved.classes_of[name] = str(sources.pop())
    return [_unwrap_row(row) for row in rows], preserved


def _unwrap_row(row: object) -> object:
    if type(row) is dict:
        return {
            name: _UNWRAPPERS[type(value)](value) if type(value) in _UNWRAPPERS else value
            for name, value in row.items()
        }
    if type(row) is tuple:
        return tuple([_UNWRAPPERS[type(value)](value) if type(value) in _UNWRAPPERS else value for value in row])
    return row
