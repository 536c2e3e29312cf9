"""Send in-memory Arrow data to the Go process, which copies its values into the shards."""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy
import pyarrow  # type: ignore[import-untyped, unused-ignore]
from pyarrow import types

from .._data.huggingface import formatted
from .block import Block, encode
from .series import lacks_arrow_type
from .values import CONVERSION_ERRORS

BLOCK_BYTES = 8 << 20

_UNSUPPORTED = re.compile(r"decimal(32|64)\(")  # matches the names of the Arrow types that Go can't read


class ArrowSource:
    """Serializes row ranges of a datasets.Dataset or pyarrow.Table as Arrow IPC streams for the Go writer.

    Set `images_as_dicts` if the transform receives images as {"bytes", "path"} dicts instead of decoded images.
    The written dataset then returns them as dicts too.
    """

    def __init__(self, data: Any, images_as_dicts: bool = False) -> None:
        if isinstance(data, pyarrow.Table):
            self._data = stored = data
            self._schema = data.schema
        else:
            self._data = formatted(data).with_format("arrow")
            self._schema, stored = self._data.features.arrow_schema, self._data.data
        # The columns that the Go process can copy.
        self.names = [field.name for field in self._schema if not _UNSUPPORTED.search(str(field.type))]
        self.types = {field.name: str(field.type) for field in self._schema}
        self._schema_metadata = _schema_metadata(self._schema, images_as_dicts)
        # Rows may reference external files of unknown size, so keep the blocks small in that case.
        max_rows = 256 if "path: string" in str(self._schema.types) else 1 << 16
        self.step = max(1, min(max_rows, BLOCK_BYTES * stored.num_rows // max(1, stored.nbytes)))  # rows per block

    def schema(self) -> bytes:
        """Return the schema, encoded as an Arrow stream without rows."""
        return _to_ipc_stream(self._schema.with_metadata(self._schema_metadata), ())

    def blocks(self, span: range, row_offset: int = 0) -> Iterator[Block]:
        """Yield the rows in `span` as blocks, unchanged.

        `row_offset` is added to the row numbers in error messages.
        """
        for first in span[:: self.step]:
            rows = range(first, min(first + self.step, span.stop))
            yield encode({"rows": len(rows)}, source=self.serialize(rows, None, row_offset))

    def serialize(self, rows: range, names: Sequence[str] | None, row_offset: int = 0) -> bytes:
        """Serialize a row range as a JSON header line followed by an Arrow IPC stream.

        `names` selects the columns (None for all). `row_offset` is added to the row numbers in error messages.
        """
        table = self._get_table(rows, names)
        for i, field in enumerate(table.schema):
            with column_error_context(field.name):
                column = _to_plain_encoding(table[i])
            column = self._embed_files(field.name, column, row_offset + rows.start)
            table = table.set_column(i, field if field.type == column.type else field.with_type(column.type), column)
        table = table.combine_chunks().replace_schema_metadata(self._schema_metadata)
        stream = _to_ipc_stream(table.schema, [table])
        return (
            json.dumps({"arrow": {"Rows": len(rows), "Bytes": len(stream), "All": names is None}}).encode()
            + b"\n"
            + stream
        )

    def _get_table(self, rows: range, names: Sequence[str] | None) -> Any:
        table = self._data[rows.start : rows.stop]
        if names is None:
            return table
        # The transform received these columns as plain Arrow data, so drop shardfeed's logical type annotations.
        table = table.select(names)
        return pyarrow.table(table.columns, schema=pyarrow.schema(map(_strip_logical_type, table.schema)))

    def _embed_files(self, name: str, column: Any, first_row: int) -> Any:
        """Return `column` with the contents of any files that it references by path embedded as bytes.

        Nested file references are only resolved for a datasets.Dataset. `first_row` is the index of the column's
        first row, for error messages.
        """
        if "path: string" not in str(column.type) or not any(map(_needs_file_embedding, column.chunks)):
            return column
        if _is_file_struct(column.type):
            return _read_files(name, column, first_row)
        if isinstance(self._data, pyarrow.Table):
            return column
        from datasets.table import embed_array_storage  # type: ignore[import-untyped, import-not-found, unused-ignore]

        return embed_array_storage(column, self._data.features[name])


def to_table(data: Any) -> Any:
    """Convert Arrow-compatible data, such as a DataFrame, to a pyarrow.Table.

    If a column cannot be converted, raise a ValueError that includes its name.
    """
    advice = (
        "To store the values as Python objects, pass {name: list(frame[name]) for name in frame.columns} to write()."
    )
    if type(data).__module__.startswith("polars"):
        for column in filter(lacks_arrow_type, data.get_columns()):
            raise ValueError(f"Column {column.name!r} has dtype {column.dtype}, which Arrow does not support. {advice}")
    try:
        return pyarrow.table(data)
    except (pyarrow.ArrowException, *CONVERSION_ERRORS):
        for name in getattr(data, "columns", ()):
            with column_error_context(name, advice):
                pyarrow.table(data[[name]])
        raise


def get_row(table: Any, row: int) -> dict[str, Any]:
    """Return one row of a pyarrow.Table as a dict of Python values."""
    try:
        return dict(table.slice(row, 1).to_pylist()[0])
    except (pyarrow.ArrowException, *CONVERSION_ERRORS):
        for name in table.column_names:
            with column_error_context(name):
                table[name][row].as_py()
        raise


def copy_rows(data: Any, rows: range) -> Any:
    """Copy a range of rows out of an Arrow table or array.

    Unlike a slice, the copy can be pickled without including all the other rows.
    """
    if isinstance(data, pyarrow.Table):
        plain = pyarrow.schema(
            [field.with_type(_replace_view_types(field.type)) for field in data.schema], data.schema.metadata
        )
    else:
        plain = _replace_view_types(data.type)
    return data[rows.start : rows.stop].cast(plain).take(numpy.arange(len(rows)))


@contextmanager
def column_error_context(
    column: object, advice: str = ("Convert the column to a different type, or remove it.")
) -> Iterator[None]:
    """Re-raise conversion errors as a ValueError that includes the column name and `advice`."""
    try:
        yield
    except (pyarrow.ArrowException, *CONVERSION_ERRORS) as error:
        raise ValueError(f"Cannot write column {column!r}: {str(error).rstrip('.')}. {advice}") from None


def _to_ipc_stream(schema: Any, tables: Sequence[Any]) -> bytes:
    sink = pyarrow.BufferOutputStream()
    with pyarrow.ipc.new_stream(sink, schema) as writer:
        for table in tables:
            writer.write_table(table)
    return bytes(sink.getvalue())


def _schema_metadata(schema: Any, images_as_dicts: bool) -> dict[str, str]:
    """Build the Hugging Face and pandas schema metadata to send to the Go process.

    A {bytes, path} struct is treated as an image, unless the schema declares a different feature type for it.
    """
    stored = schema.metadata or {}
    features = json.loads(stored.get(b"huggingface", b"{}")).get("info", {}).get("features") or {}
    for field in schema:
        if _is_file_struct(field.type) and "_type" not in (features.get(field.name) or {}):
            features[field.name] = {"_type": "Image"}
    if images_as_dicts:
        features = json.loads(json.dumps(features), object_hook=_disable_image_decoding)
    return {
        "huggingface": json.dumps({"info": {"features": features}}),
        "pandas": stored.get(b"pandas", b"{}").decode(),
    }


def _disable_image_decoding(feature: dict[str, Any]) -> dict[str, Any]:
    """Set decode=False on a copy of a serialized Image feature. Return other features unchanged."""
    return {**feature, "decode": False} if feature.get("_type") == "Image" else feature


def _strip_logical_type(field: Any) -> Any:
    """Return `field` without shardfeed's logical type annotation, such as "JSON stored as text"."""
    return field.with_metadata(
        {key: value for key, value in (field.metadata or {}).items() if key != b"shardfeed:kind"}
    )


def _to_plain_encoding(column: Any) -> Any:
    """Convert a dictionary-encoded or view-typed Arrow column to a plain one.

    Otherwise, serializing a slice would include the values of the entire column.
    """
    if types.is_dictionary(column.type):
        return pyarrow.chunked_array(
            [_to_plain_encoding(chunk.dictionary).take(chunk.indices) for chunk in column.chunks]
        )
    plain = _replace_view_types(column.type)
    return column if plain == column.type else column.cast(plain)


def _replace_view_types(arrow_type: Any) -> Any:
    """Replace string_view and binary_view, which Polars uses, with large_string and large_binary.

    Types nested in lists and structs are replaced too.
    """
    if types.is_struct(arrow_type):
        return pyarrow.struct([field.with_type(_replace_view_types(field.type)) for field in arrow_type])
    if types.is_list(arrow_type) or types.is_large_list(arrow_type) or types.is_fixed_size_list(arrow_type):
        item = arrow_type.value_field.with_type(_replace_view_types(arrow_type.value_type))
        return (
            pyarrow.large_list(item)
            if types.is_large_list(arrow_type)
            else pyarrow.list_(item, getattr(arrow_type, "list_size", -1))
        )
    return {"string_view": pyarrow.large_string(), "binary_view": pyarrow.large_binary()}.get(
        str(arrow_type), arrow_type
    )


def _is_file_struct(arrow_type: Any) -> bool:
    """Return whether an Arrow type is the {bytes, path} struct that Hugging Face uses for files."""
    return bool(types.is_struct(arrow_type)) and {field.name for field in arrow_type} == {"bytes", "path"}


def _needs_file_embedding(array: Any) -> bool:
    """Return whether `array` contains a {bytes, path} struct with missing bytes, at any depth.

    Also return True if the two fields are in reverse order, so that the caller rebuilds the struct.
    """
    if _is_file_struct(array.type):
        fields = dict(zip((field.name for field in array.type), array.flatten()))
        return bool(
            fields["bytes"].null_count > array.null_count or [field.name for field in array.type] != ["bytes", "path"]
        )
    if types.is_struct(array.type):
        return any(map(_needs_file_embedding, array.flatten()))
    is_list = types.is_list(array.type) or types.is_large_list(array.type) or types.is_fixed_size_list(array.type)
    return bool(is_list) and _needs_file_embedding(array.flatten())


def _read_files(name: str, column: Any, first_row: int) -> Any:
    """Fill in the missing bytes in a column of {bytes, path} structs by reading the files from disk.

    `name` and `first_row` identify the column and its first row in error messages.
    """
    files = column.to_pylist()
    for row, file in enumerate(files, first_row):
        if file and file["bytes"] is None and file["path"] is not None:
            try:
                file["bytes"] = Path(file["path"]).read_bytes()
            except OSError as error:
                raise ValueError(f"Cannot read the file referenced by row {row}, column {name!r}: {error}") from None
    return pyarrow.array(files, pyarrow.struct([("bytes", pyarrow.binary()), ("path", pyarrow.string())]))
