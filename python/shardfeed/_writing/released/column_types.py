"""Keep the type, unit and class names that a column had in the source, if a transform has only passed its values on."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import chain
from operator import attrgetter
from typing import Any, NamedTuple, TypeVar

import numpy

from ..._base.hints import Array
from ..._batches.stored import Code, ConvertedCode, StoredFloat, StoredInt, StoredList
from ..._feed.calls import ColumnInfo
from ..._transforms.passing import Known
from .columns import Column

_Fact = TypeVar("_Fact")

_PLAIN: dict[type, Callable[[Any], Any]] = {
    Code: int,
    ConvertedCode: attrgetter("converted"),
    StoredInt: int,
    StoredFloat: float,
    StoredList: list,
}
# The types that would be lost if their numbers became Python's, which are stored as int64 or float64.
NARROW = ("int8", "int16", "int32", "uint8", "uint16", "uint32", "uint64", "float16", "float32")
_MILLISECOND = 10**6  # in nanoseconds, like all units
_DAY = 86400 * 10**9


def known_of(stored: Sequence[ColumnInfo], classes: Collection[str]) -> Known:
    """Return the narrow types of the source's columns, and the names of the columns that have classes."""
    types = {
        column["name"]: column["type"] for column in stored if column["kind"] == "number" and column["type"] in NARROW
    }
    return Known(types, list(classes))


class Kept(NamedTuple):
    """The stored types and class names that the values of some rows still have, by column."""

    types: dict[str, str]
    classes_of: dict[str, str]  # for each column, the source column that has its class names

    def typed(self, name: str, numbers: Array) -> Array:
        """Convert a column's numbers back to their type in the source, unless that would change a value."""
        return _narrowed(numbers, self.types[name]) if name in self.types else numbers


def _narrowed(numbers: Array, stored: str) -> Array:
    if numbers.dtype == stored or numbers.dtype not in ("int64", "uint64", "float64"):
        return numbers
    with numpy.errstate(all="ignore"):
        narrow = numbers.astype(stored)
    return narrow if numpy.array_equal(narrow, numbers, equal_nan=numbers.dtype.kind == "f") else numbers


def in_source_unit(column: Column, units: Mapping[str, int]) -> Column:
    """Convert a top-level time column to the unit of the source column of the same name, if that is lossless."""
    unit = units.get(column.name)
    if not unit or not column.unit or column.key or unit == column.unit:
        return column
    up, down = max(1, column.unit // unit), max(1, unit // column.unit)
    counts = column.data.astype(numpy.int64)
    if (counts % down).any() or (abs(counts) > (2**63 - 1) // up).any():
        return column
    is_short = unit == _DAY or (column.holds == "time" and unit >= _MILLISECOND)  # Arrow's date32 and time32
    return column._replace(
        data=(counts * up // down).astype(numpy.int32 if is_short else numpy.int64), source_unit=unit
    )


def field_types(stored: Sequence[ColumnInfo], transform: Any) -> dict[str, str]:
    """Return the narrow types of the numbers in the source's objects, by flat name."""
    fields = {column["name"]: column.get("fields", {}) for column in stored}
    safe = untouched(fields, transform)
    # A transform may give negative numbers in a later block, and no type holds both those and uint64.
    return {
        name: kind
        for key, types in fields.items()
        for name, kind in types.items()
        if kind in NARROW and (kind != "uint64" or key in safe)
    }


def in_source_type(column: Column, types: Mapping[str, str]) -> Column:
    """Convert a field of objects to the type of the source field with the same name, unless that would change a value.

    Floats are never converted to integers, or integers to floats.
    """
    stored = types.get(column.name)
    if (
        not stored
        or not column.key
        or column.feature
        or column.unit
        or stored.startswith("float") != (column.data.dtype.kind == "f")
    ):
        return column
    return column._replace(data=_narrowed(column.data, stored))


def untouched(columns: Mapping[str, _Fact], transform: Any) -> dict[str, _Fact]:
    """Return the entries of the columns that the transform doesn't get."""
    return (
        {} if callable(transform) else {name: fact for name, fact in columns.items() if name not in (transform or ())}
    )


def taken_from(rows: list[Any], names: Sequence[str] | None, types: dict[str, str]) -> tuple[list[Any], Kept]:
    """Unwrap values that carry their stored type, such as StoredInt. Return the plain rows and those types.

    A column keeps a type or class names only if all its values agree. names has the column names for rows that are
    tuples. types has the types of the columns that no transform gets.
    """
    kept = Kept(dict(types), {})
    values = chain.from_iterable(
        row.values() if type(row) is dict else row if type(row) is tuple else () for row in rows
    )
    if _PLAIN.keys().isdisjoint(map(type, values)):
        return rows, kept
    columns: dict[Any, list[Any]] = {}
    for row in rows:
        for key, value in row.items() if type(row) is dict else enumerate(row) if type(row) is tuple else ():
            columns.setdefault(key, []).append(value)
    for key, column in columns.items():
        name = str(names[key] if names and type(key) is int and key < len(names) else key)
        present = [value for value in column if value is not None and (type(value) is not list or value)]
        if not _PLAIN.keys() >= set(map(type, present)):
            continue
        if len(stored := {value.stored for value in present}) == 1:
            kept.types[name] = stored.pop()
        if len(sources := {value.column for value in present}) == 1 and None not in sources:
            kept.classes_of[name] = str(sources.pop())
    return [_plain(row) for row in rows], kept


def _plain(row: object) -> object:
    if type(row) is dict:
        return {name: _PLAIN[type(value)](value) if type(value) in _PLAIN else value for name, value in row.items()}
    if type(row) is tuple:
        return tuple([_PLAIN[type(value)](value) if type(value) in _PLAIN else value for value in row])
    return row
