"""Encode rows for the Go program, so that the process that calls write only passes bytes on."""

from __future__ import annotations

import functools
import json
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy

from .._batches.collate import stored_type
from .columns import Column, FromRows, RowError


class Block(NamedTuple):
    """Some rows, as Go's package writing reads them."""

    rows: int
    used: int  # rows of the source
    data: Any  # an array of bytes


@functools.cache
def _name(dtype: Any) -> str:
    return str(dtype.name)  # which numpy computes slowly


def encode(columns: list[Column], dropped: Sequence[int] = ()) -> Block:
    """Return columns as a Block. dropped says where among their rows the source had others."""
    rows = columns[0].rows if columns else 0
    fields = [{"name": c.name, "type": _name(c.data.dtype), "shape": c.shape, "kind": c.feature and c.feature.get("dtype", "image")} for c in columns]
    line = json.dumps({"rows": rows, "columns": fields, "dropped": dropped}).encode() + b"\n"
    arrays = [numpy.ravel(array).data for c in columns for array in (c.offsets, c.data) if array is not None]
    return Block(rows, rows + len(dropped), numpy.frombuffer(b"".join([line, *arrays]), numpy.uint8))


def _stored_types(rows: list[Any]) -> dict[str, str]:
    """Return the types of the columns that have Floats."""
    names = [name for name, value in rows[0].items() if stored_type([value])]
    types = {name: stored_type([row[name] for row in rows]) for name in names}
    return {name: stored for name, stored in types.items() if stored}


class Encoder:
    """The collator of write."""

    _takes_floats = True  # see collate.Floats

    def __init__(self, names: Sequence[str] | None, drops: bool) -> None:
        self._convert, self._drops = FromRows(names), drops
        self.types: dict[str, str] = {}  # of columns whose numbers were stored with another type than Python's

    def __call__(self, rows: list[Any]) -> Block | RowError:
        """Return the rows as a Block."""
        dropped = [k for k, row in enumerate(rows) if row is None] if self._drops else []
        kept = [k for k, row in enumerate(rows) if row is not None] if dropped else range(len(rows))
        columns = self._convert([rows[k] for k in kept] if dropped else rows)
        if isinstance(columns, RowError):
            return RowError(kept[columns.row], columns.problem)
        if kept and not columns:
            return RowError(kept[0], "it has no columns: a transform returns None to drop a row")
        types = self.types
        if kept and isinstance(rows[kept[0]], dict):
            types = {**types, **_stored_types([rows[k] for k in kept])}
        columns = [c._replace(data=c.data.astype(types[c.name])) if c.name in types else c for c in columns]
        return encode(columns, dropped)
