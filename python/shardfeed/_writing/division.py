"""List uncounted files and divide them among an executor's tasks.

Files are uncounted if their row count is unknown until they are read, as with JSON Lines. Dividing them by row
would take an extra pass, so each task gets whole files, balanced by total size.
"""

import os
from bisect import bisect_left
from collections.abc import Mapping
from contextlib import closing
from itertools import accumulate, groupby
from typing import Any, NamedTuple

from .._data.dataset import Dataset, is_plain
from .._data.files import Files
from .._data.operations import Operation
from .._data.stream import Stream
from .._data.streamed import Streamed
from .._options.request import Request
from . import fingerprint
from .scanning import Columns, FileGroup, FileShare, add_stream_advice, open_files, open_with_schema


class _Input(NamedTuple):
    """The smallest unit of work for a task: a single file, or an entire source path that can't be split."""

    path: int  # index of the source path
    file: int | None  # index of the file within the source path, or None for all of its files
    size: int  # in bytes
    name: str


def get_stream_files(stream: Stream) -> Files:
    """Return a Stream's files and read options, without its transform (see transforms.chain_transforms)."""
    files = stream._files
    if not isinstance(files, Streamed) or files.length:
        raise TypeError(
            "write() does not support a Stream with a fixed length, or one created by pack() or mix(). Write a plain "
            "Stream instead. You can set a length, pack or mix when you read the written dataset."
        )
    return Files.changed(files)


def make_partitioner(data: Any, transform: object, seed: int | None) -> FilePartitioner | None:
    """List the source files and return a FilePartitioner that distributes them among tasks.

    `data` is a Stream, a Dataset, a path or a list of paths. Return None if the data should be split by row
    instead: either all row counts are known, or the Dataset uses an operation other than concat().
    """
    if isinstance(data, Stream):
        paths: list[Files] | None = [get_stream_files(data)]
    elif is_plain(data):
        paths = _flatten_concat(data._files)
    else:
        paths = [Files(path, {}) for path in ([data] if isinstance(data, (str, bytes, os.PathLike)) else data)]
    listings = [_list_files(files) for files in paths or ()]
    if not paths or not any(listing["Uncounted"] for listing in listings):
        return None
    for files, listing in zip(paths, listings):
        files.remember(iter([listing["Snapshot"]]))
    request: Request = {"Seed": seed or 0, "Keep": "source"}  # see Go's rows.Keep
    return FilePartitioner(paths, listings, data if is_plain(data) else None, transform, request)


def _flatten_concat(files: Files) -> list[Files] | None:
    """Flatten nested concat() operations into an ordered list of copies of their inputs.

    Return None if `files` involves any other dataset operation.
    """
    if not isinstance(files, Operation):
        return [files.changed()]
    parts = [_flatten_concat(part) for part in files._of]
    if files._name != "concat" or None in parts:
        return None
    return [path for part in parts for path in part or ()]


def _list_files(files: Files) -> dict[str, Any]:
    """Ask the Go process to list the files, and return its summary.

    The summary includes the file count ("Files"), the total size ("Bytes"), and whether the row counts are unknown
    ("Uncounted").
    """
    with closing(open_files(files, {"Scan": {"OnlyList": True}})) as reader:
        return dict(reader.table["listing"])


class FilePartitioner:
    """Distributes files with unknown row counts, such as JSON Lines files, among an executor's tasks.

    If the user passed a Dataset as the source, `dataset` is that Dataset. It has already scanned every row, so its
    length and column types are used. Otherwise, the schema is inferred from the first rows of the first path.
    """

    def __init__(
        self,
        paths: list[Files],
        listings: list[dict[str, Any]],
        dataset: Dataset | None,
        transform: object,
        request: Request,
    ) -> None:
        self.length = None if dataset is None else len(dataset)
        self.max_skipped_rows = sum(files.options.get("skip_bad", 0) for files in paths)
        self.version = fingerprint.hash_data(
            [" ".join(listing["Version"] for listing in listings[k : k + 64]) for k in range(0, len(paths), 64)]
        )
        self.stamp = fingerprint.hash_data([listing["Stamp"] for listing in listings])
        self.options = [dict(files.options) for files in paths]
        self._request = request
        self._paths = paths if dataset is None else [_pin_column_types(files, dataset) for files in paths]
        self._scan_metadata: dict[int, str] = {}  # FileGroup.scan_metadata by path index
        self._declared: dict[int, str | None] = {}  # FileGroup.declared by path index
        self._inputs: list[_Input] = []
        columns = None if dataset is None else Columns.from_table(dataset._table, "all rows", True)
        for number, listing in enumerate(listings):
            columns = self._add_path(number, listing, columns)
        assert columns is not None
        self.columns = columns
        self.size = sum(item.size for item in self._inputs)  # total size in bytes
        for name in transform.keys() - set(columns.names) if isinstance(transform, Mapping) else ():
            raise ValueError(
                f"A transform was specified for column {name!r}, which does not exist. Available columns: "
                f"{columns.names}."
            )

    def _add_path(self, path_index: int, listing: dict[str, Any], columns: Columns | None) -> Columns:
        """Register the files of one source path as inputs, and return the schema that all rows must match.

        If `columns` is None, the schema is inferred from this path. Apart from the first path, a path is only
        opened here if it can be split among tasks. Otherwise, the task that reads it validates the schema.
        """
        files = self._paths[path_index]
        is_divided = listing["Uncounted"] and listing["Files"] > 1
        if columns is None or path_index == 0 or is_divided:
            request: Request = {**self._request, "Scan": {}}
            with add_stream_advice():
                files, reader = (
                    (files, open_files(files, request))
                    if columns is None
                    else open_with_schema(files, request, columns, open_files)
                )
            reader.close()
            self._paths[path_index] = files
            self._declared[path_index] = reader.table.get("declared")
            columns = columns or Columns.from_table(reader.table, f"the first rows of {files.shown_path()}", False)
        if is_divided:
            self._scan_metadata[path_index] = reader.table["known"]
            self._inputs += [
                _Input(path_index, k, file["Bytes"], file["Name"]) for k, file in enumerate(reader.table["files"])
            ]
        else:
            self._inputs.append(_Input(path_index, None, listing["Bytes"], files.shown_path()))
        return columns

    def __len__(self) -> int:
        """Return the number of indivisible inputs, which is the maximum number of tasks."""
        return len(self._inputs)

    def split(self, parts: int) -> list[range]:
        """Split the input files into `parts` non-empty index ranges of roughly equal size in bytes."""
        ends = list(accumulate(item.size + 1 for item in self._inputs))
        middles = [end - item.size // 2 for end, item in zip(ends, self._inputs)]
        starts = [0]
        for part in range(1, parts):
            even = bisect_left(middles, ends[-1] * part // parts)
            starts.append(min(max(even, starts[-1] + 1), len(ends) - (parts - part)))
        return list(map(range, starts, [*starts[1:], len(ends)]))

    def make_share(self, span: range) -> FileShare:
        """Describe the input files with indices in `span`, for the task that will read them."""
        groups = []
        for number, inputs in groupby(self._inputs[span.start : span.stop], lambda item: item.path):
            file_indices = [item.file for item in inputs if item.file is not None]
            groups.append(
                FileGroup(
                    self._paths[number],
                    number,
                    self._scan_metadata.get(number),
                    file_indices or None,
                    self._declared.get(number),
                )
            )
        return FileShare(
            groups, self.columns, self._request, max(options.get("skip_bad", 0) for options in self.options)
        )

    def name(self, number: int) -> str:
        """Return the file name or path of an input, for use in messages."""
        return self._inputs[number].name

    def check_unchanged(self) -> None:
        """List the files again. Raise if a file was modified or removed, and warn if one was added."""
        for files in self._paths:
            _list_files(files)


def _pin_column_types(files: Files, dataset: Dataset) -> Files:
    """Return `files` with explicit types for the columns that can't be inferred reliably from the first rows.

    The types are taken from `dataset`, which has scanned every row. This applies to categorical columns, which
    need the full list of categories, and to float64 columns, which include columns that contain only nulls.
    """
    types = dict(files.options.get("types", {}))
    types.update({column: dataset.categories[column] for column in types if column in dataset.categories})
    types.update(
        {
            column: kind
            for column, kind in Columns.from_table(dataset._table, "", True).types().items()
            if kind == "float64"
        }
    )
    return files.changed(types=types) if types else files
