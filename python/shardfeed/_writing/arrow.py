"""Send Go the rows of Arrow data that Python has in memory, so that it can copy their values."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pyarrow  # type: ignore[import-untyped, unused-ignore]
from pyarrow import types

from .._data.huggingface import formatted
from .block import Block, encode

BLOCK_BYTES = 8 << 20

_UNSUPPORTED = re.compile(r"decimal(32|64)\(")  # by Go, in the name of a type


class ArrowSource:
    """A datasets.Dataset, or a pyarrow.Table.

    gives_dicts says that a transform sees the files of images as dicts, and not decoded. They then stay dicts.
    """

    def __init__(self, data: Any, gives_dicts: bool = False) -> None:
        if isinstance(data, pyarrow.Table):
            self._data = stored = data
            self._schema = data.schema
        else:
            self._data = formatted(data).with_format("arrow")
            self._schema, stored = self._data.features.arrow_schema, self._data.data
        self.names = [field.name for field in self._schema if not _UNSUPPORTED.search(str(field.type))]  # that can be copied
        self.types = {field.name: str(field.type) for field in self._schema}
        self._metadata = _metadata(self._schema, gives_dicts)
        most = 256 if "path: string" in str(self._schema.types) else 1 << 16  # the size of files isn't known yet
        self.step = max(1, min(most, BLOCK_BYTES * stored.num_rows // max(1, stored.nbytes)))  # rows of a block

    def schema(self) -> bytes:
        """Return a stream without rows."""
        return _stream(self._schema.with_metadata(self._metadata), ())

    def blocks(self, span: range, before: int = 0) -> Iterator[Block]:
        """Yield some rows as they are. Errors count so many rows before them."""
        for first in span[:: self.step]:
            rows = range(first, min(first + self.step, span.stop))
            yield encode({"rows": len(rows)}, source=self.message(rows, None, before))

    def message(self, rows: range, names: Sequence[str] | None, before: int = 0) -> bytes:
        """Return some columns of some rows for Go, or all columns if names is None."""
        table = self._data[rows.start : rows.stop]
        if names is not None:  # Python has seen the columns of our own shards as they are stored
            table = table.select(names)
            table = pyarrow.table(table.columns, schema=pyarrow.schema(map(_without_meaning, table.schema)))
        for i, field in enumerate(table.schema):
            column = self._with_files(field.name, _without_encoding(table[i]), before + rows.start)
            table = table.set_column(i, field.with_type(column.type), column)
        table = table.combine_chunks().replace_schema_metadata(self._metadata)
        stream = _stream(table.schema, [table])
        return json.dumps({"arrow": {"Rows": len(rows), "Bytes": len(stream), "All": names is None}}).encode() + b"\n" + stream

    def _with_files(self, name: str, column: Any, first: int) -> Any:
        """Return a column with the bytes of the files that datasets knows only by their paths."""
        if "path: string" not in str(column.type) or not any(map(_lacks_files, column.chunks)):
            return column
        if _is_file(column.type):
            return _read_files(name, column, first)
        if isinstance(self._data, pyarrow.Table):
            return column
        from datasets.table import embed_array_storage  # type: ignore[import-untyped, import-not-found, unused-ignore]

        return embed_array_storage(column, self._data.features[name])


def _stream(schema: Any, tables: Sequence[Any]) -> bytes:
    sink = pyarrow.BufferOutputStream()
    with pyarrow.ipc.new_stream(sink, schema) as writer:
        for table in tables:
            writer.write_table(table)
    return bytes(sink.getvalue())


def _metadata(schema: Any, gives_dicts: bool) -> dict[str, str]:
    """Return the metadata that Go reads. A file without a feature of datasets is an image."""
    stored = schema.metadata or {}
    features = json.loads(stored.get(b"huggingface", b"{}")).get("info", {}).get("features") or {}
    for field in schema:
        if _is_file(field.type) and "_type" not in (features.get(field.name) or {}):
            features[field.name] = {"_type": "Image"}
    if gives_dicts:
        features = json.loads(json.dumps(features), object_hook=_undecoded)
    return {"huggingface": json.dumps({"info": {"features": features}}), "pandas": stored.get(b"pandas", b"{}").decode()}


def _undecoded(feature: dict[str, Any]) -> dict[str, Any]:
    return {**feature, "decode": False} if feature.get("_type") == "Image" else feature


def _without_meaning(field: Any) -> Any:
    return field.with_metadata({key: value for key, value in (field.metadata or {}).items() if key != b"shardfeed:kind"})


def _without_encoding(column: Any) -> Any:
    """Return a column whose slices don't bring the values of all other rows along."""
    if types.is_dictionary(column.type):
        return pyarrow.chunked_array([chunk.dictionary_decode() for chunk in column.chunks], column.type.value_type)
    plain = {"string_view": pyarrow.large_string(), "binary_view": pyarrow.large_binary()}.get(str(column.type))
    return column if plain is None else column.cast(plain)


def _is_file(kind: Any) -> bool:
    return bool(types.is_struct(kind)) and {field.name for field in kind} == {"bytes", "path"}


def _lacks_files(array: Any) -> bool:
    """Report whether an array has a file without bytes, perhaps in its lists or structs."""
    if _is_file(array.type):
        fields = dict(zip((field.name for field in array.type), array.flatten()))
        return bool(fields["bytes"].null_count > array.null_count or [field.name for field in array.type] != ["bytes", "path"])
    if types.is_struct(array.type):
        return any(map(_lacks_files, array.flatten()))
    is_list = types.is_list(array.type) or types.is_large_list(array.type) or types.is_fixed_size_list(array.type)
    return bool(is_list) and _lacks_files(array.flatten())


def _read_files(name: str, column: Any, first: int) -> Any:
    files = column.to_pylist()
    for row, file in enumerate(files, first):
        if file and file["bytes"] is None and file["path"] is not None:
            try:
                file["bytes"] = Path(file["path"]).read_bytes()
            except OSError as error:
                raise ValueError(f"row {row}: column {name!r}: {error}") from None
    return pyarrow.array(files, pyarrow.struct([("bytes", pyarrow.binary()), ("path", pyarrow.string())]))
