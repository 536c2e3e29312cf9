"""Send Arrow data to the Go program, which reads it like an Arrow file."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any, Callable

import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import types

from .._data.huggingface import formatted

BLOCK_BYTES = 8 << 20


class Stream:
    """The rows of a datasets.Dataset, a pyarrow.Table or the like.

    Some columns are first made what write makes of Python rows: images contain
    their files, lists of one length are tensors, booleans are uint8, and JSON is text.
    """

    def __init__(self, data: Any) -> None:
        if type(data).__module__ == "datasets.arrow_dataset":
            self.data = formatted(data).with_format("arrow")
            self.schema, stored = self.data.features.arrow_schema, self.data.data
        else:
            self.data = stored = pa.table(data)
            self.schema = stored.schema
        self.rows = len(self.data)
        self.files = [field.name for field in self.schema if _is_file(field.type)]
        most = 256 if "path: string" in str(self.schema.types) else 1 << 16  # the size of files isn't known yet
        self.step = max(1, min(most, BLOCK_BYTES * stored.num_rows // max(1, stored.nbytes)))

    def describe(self, rows: range) -> dict[str, int]:
        """Return Go's arrowRows for what send writes."""
        sent = self._needed(rows)
        return {"Rows": len(sent), "First": rows.start - sent.start, "End": rows.stop - sent.start}

    def _needed(self, rows: range) -> range:
        """Return the rows to send. Only all rows tell whether lists in lists are tensors."""
        return range(self.rows) if any(map(_nests_lists, self.schema.types)) else rows

    def send(self, rows: range, output: IO[bytes], progress: Callable[[int], None]) -> None:
        """Write an Arrow IPC stream that has these rows."""
        sent = self._needed(rows)
        casts = [self._stored_type(field) for field in self.schema]
        metadata, writer, done = self._metadata(), None, sent.start
        for block in self._blocks(self.data, sent):
            for i, (field, cast) in enumerate(zip(self.schema, casts)):
                if field.name in self.files:
                    block = block.set_column(i, field.name, _embedded(field.name, block[i], done))
                elif cast is not None:
                    block = block.set_column(i, field.name, _plain(block[i]).cast(cast))
                elif "path: string" in str(field.type) and not isinstance(self.data, pa.Table):
                    from datasets.table import embed_array_storage  # for files in lists and structs

                    block = block.set_column(i, field.name, embed_array_storage(block[i], self.data.features[field.name]))
            block = block.replace_schema_metadata(metadata)
            writer = writer or pa.ipc.new_stream(output, block.schema)
            writer.write_table(block)
            done += len(block)
            progress((done - sent.start) * len(rows) // len(sent))
        if writer:
            writer.close()

    def _blocks(self, data: Any, rows: range) -> Iterator[Any]:
        for first in rows[:: self.step]:
            yield data[first : min(first + self.step, rows.stop)].combine_chunks()

    def _metadata(self) -> dict[str, str]:
        """Return the features of datasets. A file without one is an image."""
        described = json.loads((self.schema.metadata or {}).get(b"huggingface", b"{}"))
        features = described.get("info", {}).get("features") or {}
        for name in self.files:
            if "_type" not in (features.get(name) or {}):
                features[name] = {"_type": "Image"}
        index = (self.schema.metadata or {}).get(b"pandas", b"{}").decode()
        return {"huggingface": json.dumps({"info": {"features": features}}), "pandas": index}

    def _stored_type(self, field: Any) -> Any:
        """Return the type to cast a column to, or None. Columns with nulls keep their type."""
        kind = field.type.storage_type if getattr(field.type, "extension_name", "") == "arrow.json" else _numbers(field.type)
        if kind is None or kind == field.type and not _is_list(kind) or self.schema.names.count(field.name) > 1:
            return None
        select = self.data.select if isinstance(self.data, pa.Table) else self.data.select_columns
        lengths: set[int] = set()
        for block in self._blocks(select([field.name]), range(self.rows)):
            column = values = _plain(block[0])
            while not values.null_count and _is_list(values.type):
                values = _plain(pc.list_flatten(values))
            if values.null_count:
                return None
            if _is_list(kind):
                lengths.update(pc.min_max(pc.list_value_length(column)).as_py().values())
        if lengths == {0}:
            return pa.list_(kind.value_type)
        return pa.list_(kind.value_type, lengths.pop()) if len(lengths) == 1 else kind


def _is_list(kind: Any) -> bool:
    return bool(types.is_list(kind) or types.is_large_list(kind) or types.is_fixed_size_list(kind))


def _nests_lists(kind: Any, within: bool = False) -> bool:
    """Report whether a type has lists of any length within lists."""
    kind = getattr(kind, "storage_type", kind)
    if within and _is_list(kind) and not types.is_fixed_size_list(kind):
        return True
    return any(_nests_lists(kind.field(i).type, within or _is_list(kind)) for i in range(kind.num_fields))


def _is_file(kind: Any) -> bool:
    return bool(types.is_struct(kind)) and {field.name for field in kind} == {"bytes", "path"}


def _numbers(kind: Any) -> Any:
    """Return a type of numbers or lists of numbers, with uint8 for booleans. Return None for other types."""
    kind = getattr(kind, "storage_type", kind)
    if types.is_dictionary(kind):
        return _numbers(kind.value_type)
    if _is_list(kind):
        item = _numbers(kind.value_type)
        return None if item is None else pa.list_(item, getattr(kind, "list_size", -1))
    if types.is_boolean(kind):
        return pa.uint8()
    return kind if types.is_integer(kind) or types.is_floating(kind) else None


def _plain(column: Any) -> Any:
    """Return a column without its extension type and its dictionary."""
    if isinstance(column.type, pa.BaseExtensionType):
        column = pa.chunked_array([chunk.storage for chunk in column.chunks], column.type.storage_type)
    if types.is_dictionary(column.type):
        column = pa.chunked_array([chunk.dictionary_decode() for chunk in column.chunks], column.type.value_type)
    return column


def _embedded(name: str, column: Any, first: int) -> Any:
    """Return a column of files with their bytes, even those that datasets knows only by path."""
    files = column.to_pylist()
    for row, file in enumerate(files, first):
        if file and file["bytes"] is None and file["path"] is not None:
            try:
                file["bytes"] = Path(file["path"]).read_bytes()
            except OSError as error:
                raise ValueError(f"row {row}: column {name!r}: {error}") from None
    return pa.array(files, pa.struct([("bytes", pa.binary()), ("path", pa.string())]))
