"""Send Arrow data to the Go program, which reads it like an Arrow file."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any, Callable

import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import types

from ..._data.huggingface import formatted
from ..._base.forks import cached_property
from .type_inference import find_extreme_rows, is_list, is_value_dependent

BLOCK_BYTES = 8 << 20
SHARD_BYTES = 128 << 20
_END = bytes(8)  # an empty frame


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

    def send(self, rows: range, rows_per_shard: int | None, output: IO[bytes], progress: Callable[[int], None]) -> None:
        """Write these rows as Go's receiveArrow reads them.

        They are one stream if rows_per_shard is None. Otherwise each shard is a stream, and 0 means about SHARD_BYTES.
        """
        casts = [self._stored_type(field) for field in self.schema]
        whole = rows_per_shard is None and len(rows) == self.rows
        samples = [] if whole else [self._stored(self.data[row : row + 1], casts, row) for row in self._deciding_rows()]
        done = rows.start
        while done < rows.stop:
            first, frames, writer = done, _Frames(output), None
            for block in self._blocks(self.data, rows[done - rows.start :][: rows_per_shard or None]):
                block = self._stored(block, casts, done)
                if writer is None:
                    writer = pa.ipc.new_stream(frames, block.schema)
                    for sample in samples:
                        writer.write_table(sample)
                writer.write_table(block)
                done += len(block)
                progress(done - rows.start)
                if rows_per_shard == 0 and frames.size >= SHARD_BYTES:
                    break
            assert writer is not None
            writer.close()
            output.write(_END + json.dumps({"Rows": len(samples) + done - first, "First": len(samples)}).encode() + b"\n")
        output.write(_END)

    def _stored(self, block: Any, casts: list[Any], first: int) -> Any:
        """Return the rows from row first on as they are sent."""
        for i, (field, cast) in enumerate(zip(self.schema, casts)):
            stored = block.schema.field(i)  # one of our shards has metadata there
            if field.name in self.files:
                files = _embedded(field.name, block[i], first)
                block = block.set_column(i, stored.with_type(files.type), files)
            elif cast is not None:
                block = block.set_column(i, pa.field(field.name, cast, metadata=_meaning(field.type, stored.metadata or {})), _plain(block[i]).cast(cast))
            elif "path: string" in str(field.type) and not isinstance(self.data, pa.Table):
                from datasets.table import embed_array_storage  # for files in lists and structs

                block = block.set_column(i, field.name, embed_array_storage(block[i], self.data.features[field.name]))
        return block.replace_schema_metadata(self._metadata)

    def _deciding_rows(self) -> list[int]:
        """Return a few rows that give any other rows the types of the whole table."""
        columns = [i for i, kind in enumerate(self.schema.types) if is_value_dependent(kind)]
        if not columns:
            return []
        data = self.data.select(columns) if isinstance(self.data, pa.Table) else self.data.select_columns([self.schema.names[i] for i in columns])
        return find_extreme_rows(self._blocks(data, range(self.rows)))

    def _blocks(self, data: Any, rows: range) -> Iterator[Any]:
        for first in rows[:: self.step]:
            yield data[first : min(first + self.step, rows.stop)].combine_chunks()

    @cached_property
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
        if kind is None or kind == field.type and not is_list(kind) or self.schema.names.count(field.name) > 1:
            return None
        select = self.data.select if isinstance(self.data, pa.Table) else self.data.select_columns
        lengths: set[int] = set()
        for block in self._blocks(select([field.name]), range(self.rows)):
            column = values = _plain(block[0])
            while not values.null_count and is_list(values.type):
                values = _plain(pc.list_flatten(values))
            if values.null_count:
                return None
            if is_list(kind):
                lengths.update(pc.min_max(pc.list_value_length(column)).as_py().values())
        if lengths == {0}:
            return pa.list_(kind.value_type)
        return pa.list_(kind.value_type, lengths.pop()) if len(lengths) == 1 else kind


class _Frames:
    """A file for pyarrow, which sends each write after its size."""

    closed = False

    def __init__(self, output: IO[bytes]) -> None:
        self._output = output
        self.size = 0

    def write(self, data: Any) -> None:
        if len(data):
            self._output.write(len(data).to_bytes(8, "little"))
            self._output.write(data)
            self.size += len(data)


def _is_file(kind: Any) -> bool:
    return bool(types.is_struct(kind)) and {field.name for field in kind} == {"bytes", "path"}


def _numbers(kind: Any) -> Any:
    """Return a type of numbers or lists of numbers, with uint8 for booleans. Return None for other types."""
    kind = getattr(kind, "storage_type", kind)
    if types.is_dictionary(kind):
        return _numbers(kind.value_type)
    if is_list(kind):
        item = _numbers(kind.value_type)
        return None if item is None else pa.list_(item, getattr(kind, "list_size", -1))
    if types.is_boolean(kind):
        return pa.uint8()
    return kind if types.is_integer(kind) or types.is_floating(kind) else None


def _meaning(kind: Any, stored: dict[bytes, bytes]) -> dict[str, str] | None:
    """Return the metadata that tells rows what a column of this type was before its cast: see Go's value.Meaning."""
    meaning = {"json": getattr(kind, "extension_name", "") == "arrow.json", "list": False}
    while True:
        kind = getattr(kind, "storage_type", kind)
        if not (is_list(kind) or types.is_dictionary(kind)):
            break
        meaning["list"] |= is_list(kind) and not types.is_fixed_size_list(kind)
        kind = kind.value_type
    meaning["bool"] = types.is_boolean(kind)
    meaning.update(json.loads(stored.get(b"shardfeed:kind", b"{}")))
    return {"shardfeed:kind": json.dumps(meaning)} if any(meaning.values()) else None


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
                raise ValueError(f"Cannot read the file referenced by row {row}, column {name!r}: {error}") from None
    return pa.array(files, pa.struct([("bytes", pa.binary()), ("path", pa.string())]))
