"""Encode rows for the Go program, so that the process that calls write only passes bytes on."""

from __future__ import annotations

import functools
import json
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy

from .._feed.calls import ColumnInfo
from .._workers.passing import Known
from .column_types import in_source_type, in_source_unit, taken_from
from .columns import Column, FromRows, RowError
from .images import LOSSLESS


class Block(NamedTuple):
    """Some encoded rows, as Go's package writing reads them: two lines of JSON, and then the bytes of the columns."""

    rows: int
    used: int  # rows of the source
    data: Any  # an array of bytes
    traits: int = 0  # the size of its first line, which the stored hashes of probes don't cover


@functools.cache
def _name(dtype: numpy.dtype[numpy.generic]) -> str:
    return str(dtype.name)  # which numpy computes slowly


def _traits(column: Column) -> dict[str, object]:
    nulls = column.null is not None
    none = column.null is not None and bool(column.null.all())
    traits: dict[str, object] = {"key": column.key, "holds": column.holds, "bool": column.is_bool, "mixed": column.mixed, "nulls": nulls, "none": none}
    traits.update(unit=column.unit, source_unit=column.source_unit)
    traits["own"] = column.own
    return {name: trait for name, trait in traits.items() if trait}


def encode(columns: list[Column], dropped: Sequence[int] = (), classes_of: Mapping[str, str] | None = None) -> Block:
    """Return columns as a Block. dropped has the indices of the source's rows that gave no row."""
    rows = columns[0].rows if columns else 0
    fields = [{"name": c.name, "type": _name(c.data.dtype), "shape": c.shape, "kind": c.feature and c.feature.get("dtype", "image")} for c in columns]
    for field in fields:
        if classes_of and field["name"] in classes_of:
            field["classes_of"] = classes_of[str(field["name"])]
    line = json.dumps({"rows": rows, "columns": fields, "dropped": dropped}).encode() + b"\n"
    traits = json.dumps({"traits": list(map(_traits, columns))}).encode() + b"\n"
    arrays = [numpy.ravel(array).data for c in columns for array in (c.null, c.offsets, c.data) if array is not None]
    return Block(rows, rows + len(dropped), numpy.frombuffer(b"".join([traits, line, *arrays]), numpy.uint8), len(traits))


class Encoder:
    """The collator of write."""

    _keeps = "all"  # see Go's rows.Keep

    def __init__(self, names: Sequence[str] | None, drops: bool) -> None:
        self._convert, self._drops = FromRows(names), drops
        self.types: dict[str, str] = {}  # of columns whose numbers were stored with another type than Python's
        self.field_types: dict[str, str] = {}  # the same for the fields of objects
        self.units: dict[str, int] = {}  # of the source's times, in nanoseconds
        self._known = Known()  # for the transform
        self.image_format = LOSSLESS

    def allow_any_type(self, stored: list[ColumnInfo]) -> None:
        """Let the values differ in type in those columns of files that do so in the files."""
        self._convert.mixed = {column["name"] for column in stored if column["kind"] in ("json", "value")}

    def __call__(self, rows: list[Any]) -> Block | RowError:
        """Return the rows as a Block."""
        dropped = [k for k, row in enumerate(rows) if row is None] if self._drops else []
        kept = [k for k, row in enumerate(rows) if row is not None] if dropped else range(len(rows))
        rows, stays = taken_from([rows[k] for k in kept] if dropped else rows, self._convert.names, self.types)
        with self.image_format.in_use():
            columns = self._convert(rows)
        if isinstance(columns, RowError):
            return RowError(kept[columns.row], columns.problem)
        if kept and not columns:
            return RowError(kept[0], "it has no columns: a transform returns None to drop a row")
        columns = [c._replace(data=stays.typed(c.name, c.data)) if c.name in stays.types and c.feature is None else c for c in columns]
        columns = [in_source_type(in_source_unit(column, self.units), self.field_types) for column in columns]
        return encode(columns, dropped, stays.classes_of)
