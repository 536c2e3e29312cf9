"""List uncounted files, and divide them among the tasks of an executor.

Files are uncounted if their number of rows is unknown until they are read, as with JSON lines. They can't be divided by
rows without that extra pass, so each task gets whole files, with about the same total size.
"""

from __future__ import annotations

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
from . import fingerprint
from .scanning import Columns, FileGroup, FileShare, advising, open_files, open_like


class _Input(NamedTuple):
    """The smallest unit of work: one file, or all files of a path that can't be divided."""

    path: int  # an index into the Division's paths
    file: int | None  # the file's number within that path, or None for all its files
    size: int  # in bytes
    name: str


def files_of_stream(stream: Stream) -> Files:
    """Return the files and the reading options of a Stream. transforms.joined takes its transform."""
    files = stream._files
    if not isinstance(files, Streamed) or files.length:
        raise TypeError(
            "write() does not support a Stream with a fixed length, or one created by pack() or mix(). Write a plain "
            "Stream instead. You can set a length, pack or mix when you read the written dataset."
        )
    return Files.changed(files)


def divide(data: Any, transform: object, seed: int | None, is_released: bool) -> Division | None:
    """Return a Division if the data has uncounted files, or else None.

    data is a Stream, a Dataset, a path or a list of paths.
    """
    if isinstance(data, Stream):
        paths: list[Files] | None = [files_of_stream(data)]
    elif is_plain(data):
        paths = _concatenated(data._files)
    else:
        paths = [Files(path, {}) for path in ([data] if isinstance(data, (str, bytes, os.PathLike)) else data)]
    listings = [_listed(files) for files in paths or ()]
    if not paths or not any(listing["Uncounted"] for listing in listings):
        return None
    for files, listing in zip(paths, listings):
        files.remember(iter([listing["Snapshot"]]))
    request = {"Seed": seed or 0, "Keep": "all" if is_released else "source"}  # see Go's rows.Keep
    return Division(paths, listings, data if is_plain(data) else None, transform, request)


def _concatenated(files: Files) -> list[Files] | None:
    """Flatten nested concats into copies of their paths, in order. Return None if the data has any other operation."""
    if not isinstance(files, Operation):
        return [files.changed()]
    parts = [_concatenated(part) for part in files._of]
    if files._name != "concat" or None in parts:
        return None
    return [path for part in parts for path in part or ()]


def _listed(files: Files) -> dict[str, Any]:
    """List a path's files in Go. The result has their count, their total size, and whether they are uncounted."""
    with closing(open_files(files, {"Scan": {"OnlyList": True}})) as feed:
        return dict(feed.table["listing"])


class Division:
    """Uncounted files, and how they are divided among tasks.

    If the user has passed a Dataset, it has read all rows already, and counted is that Dataset. Its length and column
    types then apply. Otherwise counted is None, and the first rows of the first path decide the columns.
    """

    def __init__(
        self,
        paths: list[Files],
        listings: list[dict[str, Any]],
        counted: Dataset | None,
        transform: object,
        request: dict[str, Any],
    ) -> None:
        self.length = None if counted is None else len(counted)
        self.may_skip = sum(files.options.get("skip_bad", 0) for files in paths)
        self.version = fingerprint.of_data(
            [" ".join(listing["Version"] for listing in listings[k : k + 64]) for k in range(0, len(paths), 64)]
        )
        self.stamp = fingerprint.of_data([listing["Stamp"] for listing in listings])
        self.options = [dict(files.options) for files in paths]
        self._request = request
        self._paths = paths if counted is None else [_with_types(files, counted) for files in paths]
        self._known: dict[int, str] = {}  # by path: see FileGroup.known
        self._declared: dict[int, str | None] = {}  # by path: see FileGroup.declared
        self._inputs: list[_Input] = []
        columns = None if counted is None else Columns.of(counted._table, "all rows", True)
        for number, listing in enumerate(listings):
            columns = self._add(number, listing, columns)
        assert columns is not None
        self.columns = columns
        self.size = sum(each.size for each in self._inputs)  # the bytes of all files
        for name in transform.keys() - set(columns.names) if isinstance(transform, Mapping) else ():
            raise ValueError(
                f"A transform was specified for column {name!r}, which does not exist. Available columns: "
                f"{columns.names}."
            )

    def _add(self, number: int, listing: dict[str, Any], columns: Columns | None) -> Columns:
        """Add the inputs of a path, and return the columns that all rows must have.

        If columns is None, this path determines them.

        A later path that goes to a single task isn't opened here, since that task checks its columns itself.
        """
        files = self._paths[number]
        is_divided = listing["Uncounted"] and listing["Files"] > 1
        if columns is None or number == 0 or is_divided:
            request = {**self._request, "Scan": {}}
            with advising():
                files, feed = (
                    (files, open_files(files, request))
                    if columns is None
                    else open_like(files, request, columns, open_files)
                )
            feed.close()
            self._paths[number] = files
            self._declared[number] = feed.table.get("declared")
            columns = columns or Columns.of(feed.table, f"the first rows of {files.shown_path()}", False)
        if is_divided:
            self._known[number] = feed.table["known"]
            self._inputs += [
                _Input(number, k, file["Bytes"], file["Name"]) for k, file in enumerate(feed.table["files"])
            ]
        else:
            self._inputs.append(_Input(number, None, listing["Bytes"], files.shown_path()))
        return columns

    def __len__(self) -> int:
        """Return the most tasks that the files allow."""
        return len(self._inputs)

    def spans(self, parts: int) -> list[range]:
        """Return a non-empty range of inputs for each part, with about the same number of bytes in each."""
        ends = list(accumulate(each.size + 1 for each in self._inputs))
        middles = [end - each.size // 2 for end, each in zip(ends, self._inputs)]
        starts = [0]
        for part in range(1, parts):
            even = bisect_left(middles, ends[-1] * part // parts)
            starts.append(min(max(even, starts[-1] + 1), len(ends) - (parts - part)))
        return list(map(range, starts, [*starts[1:], len(ends)]))

    def share(self, span: range) -> FileShare:
        """Return the files that a task reads for a range of inputs."""
        groups = []
        for number, inputs in groupby(self._inputs[span.start : span.stop], lambda each: each.path):
            numbers = [each.file for each in inputs if each.file is not None]
            groups.append(
                FileGroup(
                    self._paths[number], number, self._known.get(number), numbers or None, self._declared.get(number)
                )
            )
        return FileShare(
            groups, self.columns, self._request, max(options.get("skip_bad", 0) for options in self.options)
        )

    def name(self, number: int) -> str:
        """Name an input for messages."""
        return self._inputs[number].name

    def check_unchanged(self) -> None:
        """List the files again. A changed or removed one is an error, and a new one gives a warning."""
        for files in self._paths:
            _listed(files)


def _with_types(files: Files, counted: Dataset) -> Files:
    """Return files with explicit types for the columns that their first rows could get wrong.

    The types come from the Dataset, which has seen all rows. They are the full lists of categories, and float64, which
    is also the type of a column that has only nulls.
    """
    types = dict(files.options.get("types", {}))
    types.update({column: counted.categories[column] for column in types if column in counted.categories})
    types.update(
        {column: kind for column, kind in Columns.of(counted._table, "", True).types().items() if kind == "float64"}
    )
    return files.changed(types=types) if types else files
