"""Encode rows in the legacy block format, so that the process that calls write() only forwards bytes."""

from __future__ import annotations

import functools
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy

from ..._feed.calls import ColumnInfo
from ..._transforms.values.passing import Known
from .. import tagged
from ..block import Block
from ..images import LOSSLESS
from ..program import BLOCK_ROWS
from ..values import RowError
from . import column_types, images
from .columns import Column, FromRows, from_arrays


@functools.cache
def _dtype_name(dtype: numpy.dtype[numpy.generic]) -> str:
    return str(dtype.name)  # cached, since numpy computes this name slowly


def _column_traits(column: Column) -> dict[str, object]:
    """Return a column's metadata for the block's first JSON header line, omitting false or empty values."""
    has_nulls = column.null is not None
    is_all_null = column.null is not None and bool(column.null.all())
    traits: dict[str, object] = {
        "key": column.key,
        "holds": column.holds,
        "bool": column.is_bool,
        "mixed": column.mixed,
        "nulls": has_nulls,
        "none": is_all_null,
    }
    traits.update(unit=column.unit, source_unit=column.source_unit)
    traits["own"] = column.own
    return {name: trait for name, trait in traits.items() if trait}


def encode(columns: list[Column], dropped: Sequence[int] = (), classes_of: Mapping[str, str] | None = None) -> Block:
    """Encode columns as two lines of JSON followed by their bytes.

    dropped lists the indices of the source rows that produced no output.
    """
    rows = columns[0].rows if columns else 0
    fields = [
        {
            "name": c.name,
            "type": _dtype_name(c.data.dtype),
            "shape": c.shape,
            "kind": c.feature and c.feature.get("dtype", "image"),
        }
        for c in columns
    ]
    for field in fields:
        if classes_of and field["name"] in classes_of:
            field["classes_of"] = classes_of[str(field["name"])]
    line = json.dumps({"rows": rows, "columns": fields, "dropped": dropped}).encode() + b"\n"
    traits = json.dumps({"traits": list(map(_column_traits, columns))}).encode() + b"\n"
    arrays = [numpy.ravel(array).data for c in columns for array in (c.null, c.offsets, c.data) if array is not None]
    return Block(
        rows, rows + len(dropped), numpy.frombuffer(b"".join([traits, line, *arrays]), numpy.uint8), len(traits)
    )


class Encoder:
    """Legacy counterpart of encoder.Encoder, which encodes rows exactly as v0.2.0 and v0.3.0 did."""

    _keeps = "all"  # tells the Go reader what to preserve from the source rows: see rows.Keep

    def __init__(self, names: Sequence[str] | None, drop_none: bool) -> None:
        self._convert, self._drop_none = FromRows(names), drop_none
        self.types: dict[str, str] = {}  # source dtypes, such as int8, of the columns that Python would widen
        self.field_types: dict[str, str] = {}  # like `types`, but for struct fields
        self.units: dict[str, int] = {}  # unit of each temporal source column, in nanoseconds
        self._known = Known()  # dtypes and class label columns to track through the transform
        self.image_format = LOSSLESS

    def preserve_types(
        self, stored: list[ColumnInfo], categories: dict[str, list[str]], transform: object
    ) -> dict[str, object]:
        """Configure the encoder to preserve the dtypes and class names of columns that aren't transformed.

        Return the class names as fields of the Go struct writing.Job.
        """
        classes = {
            name: names for name, names in categories.items() if any(column["name"] == name for column in stored)
        }
        self._known = column_types.types_to_track(stored, classes)
        self.types = column_types.select_untransformed(self._known.types, transform)
        self.field_types = column_types.field_types(stored, transform)
        self.units = {column["name"]: column["unit"] for column in stored if "unit" in column}
        self._convert.mixed = {column["name"] for column in stored if column["kind"] in ("json", "value")}
        return {"Classes": column_types.select_untransformed(classes, transform), "SourceClasses": classes}

    def encode_arrays(self, data: Mapping[Any, Any], span: range, row_offset: int) -> Iterator[Block]:
        """Encode the rows in `span` from a dict of arrays or lists, and yield them as blocks.

        `row_offset` is added to the row numbers in error messages.
        """
        blocks = from_arrays(data, BLOCK_ROWS, span.start, span.stop, row_offset)
        while True:
            with tagged.use_image_encoder(functools.partial(images.image_to_bytes, self.image_format)):
                columns = next(blocks, None)
            if columns is None:
                return
            yield encode(columns)

    def __call__(self, rows: list[Any], send_block: None = None, continued: Sequence[int] = ()) -> Block | RowError:
        """Encode `rows` as a Block, or return a RowError if a row can't be stored."""
        block = self._encode_rows(rows)
        if isinstance(block, RowError) or not continued:
            return block
        # Add the field to the block's first line of JSON, by replacing its opening brace.
        start = b'{"continued": %s, ' % json.dumps(continued).encode()
        data = numpy.concatenate([numpy.frombuffer(start, numpy.uint8), block.data[1:]])
        return Block(block.rows, block.used - len(continued), data)

    def _encode_rows(self, rows: list[Any]) -> Block | RowError:
        dropped = [k for k, row in enumerate(rows) if row is None] if self._drop_none else []
        kept = [k for k, row in enumerate(rows) if row is not None] if dropped else range(len(rows))
        rows, source_types = column_types.unwrap_typed_values(
            [rows[k] for k in kept] if dropped else rows, self._convert.names, self.types
        )
        with tagged.use_image_encoder(functools.partial(images.image_to_bytes, self.image_format)):
            columns = self._convert(rows)
        if isinstance(columns, RowError):
            return RowError(kept[columns.row], columns.problem)
        if kept and not columns:
            return RowError(kept[0], "The row has no columns. To drop a row, return None from the transform.")
        columns = [
            c._replace(data=source_types.restore_dtype(c.name, c.data))
            if c.name in source_types.types and c.feature is None
            else c
            for c in columns
        ]
        columns = [
            column_types.restore_field_dtype(column_types.restore_time_unit(column, self.units), self.field_types)
            for column in columns
        ]
        return encode(columns, dropped, source_types.classes_of)
