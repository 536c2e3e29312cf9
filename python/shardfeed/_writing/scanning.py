"""Read each row of some uncounted files once. Go's side is cmd/shardfeed/internal/feed/scan.go."""

from __future__ import annotations

import json
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import chain, groupby, islice
from typing import Any, NamedTuple

from .._data.bad_rows import samples_in
from .._data.files import Files
from .._feed.calls import ColumnInfo, RequestFields
from .._feed.rows import in_pieces
from .._feed.tables import Table
from .program import BLOCK

_ROW_BITS = 36  # of a sample. The number of the file is above them.
_SAMPLE_BITS = 64  # of a FileRow. The number of the path is above them.
_DECLARABLE = ("int64", "uint64", "float64")

_INDEX = "run shardfeed index, and give write the index"
_ADVICE = (
    ". write divides these files without counting their rows, so the first rows decide the columns. "
    f"Set options as in write(out, shardfeed.Stream(path, columns=[...], types={{...}})), or {_INDEX}"
)


class Columns(NamedTuple):
    """The columns that all rows must have."""

    names: list[str]  # the keys of a row
    stored: list[ColumnInfo]
    classes: dict[str, list[str]]
    origin: str  # for errors
    are_counted: bool  # whether all rows have decided them, and not just the first

    @classmethod
    def of(cls, table: dict[str, Any], origin: str, are_counted: bool) -> Columns:
        classes = {name: list(names or ()) for name, names in table["classes"].items()}
        return cls(table["names"], table["stored"], classes, origin, are_counted)

    def types(self) -> dict[str, str]:
        """Describe the type of each column."""
        return {column["name"]: _type_of(column, self.classes.get(column["name"])) for column in self.stored}


def _type_of(column: ColumnInfo, classes: list[str] | None) -> str:
    """Return a name for the option types, or a description if it has none."""
    kind = "json" if column["kind"] == "value" else str(column["kind"])  # each value has its own type
    if classes:
        return f"the classes {classes}"
    if kind in ("number", "bool") and column.get("shape"):
        return f"{column['type']}{column['shape']}"
    return str(column["type"]) if kind == "number" else kind


class FileGroup(NamedTuple):
    """Some files of one path."""

    files: Files
    number: int  # of the path
    known: str | None  # what the driver has learned from the first rows, or None to read all files of the path
    numbers: list[int] | None  # of the files, if known is set


class FileRow(int):
    """A row that has yet to be decoded. It goes to a worker in place of its index, and its number seeds the generators."""

    file: str
    names: list[str] | None  # the order of its keys, if its path has another
    rows: Sequence[dict[str, object]]  # has it at the index
    index: int

    def __repr__(self) -> str:
        return f"{self & (1 << _ROW_BITS) - 1} of {self.file}"

    def unpack(self) -> dict[str, object]:
        row = self.rows[self.index]
        return row if self.names is None else {name: row[name] for name in self.names}


class FileRows:
    """The map-style Dataset for a Loader whose indices are FileRows. It only decodes them."""

    _makes_new_rows = True  # without the user's code, so they need no seeds and no copies

    def __len__(self) -> int:
        return 1

    def __getitem__(self, row: FileRow) -> dict[str, object]:
        return row.unpack()


def within_files(blocks: Iterable[list[FileRow]]) -> Iterator[list[FileRow]]:
    """Yield the same rows in blocks that begin anew with each file, and so don't depend on the files of a task."""
    for _, rows in groupby(chain.from_iterable(blocks), lambda row: row >> _ROW_BITS):
        while block := list(islice(rows, BLOCK)):
            yield block


@dataclass
class FileShare:
    """The files that one process reads. It is an iterable of FileRow."""

    groups: Sequence[FileGroup]
    columns: Columns
    request: dict[str, Any]  # the fields that are the same for all paths
    skip_bad: int  # how often the transform may fail
    bad: int = 0  # the rows that couldn't be decoded, and were left out

    def __iter__(self) -> Generator[FileRow, None, None]:
        self.bad = 0
        for group in self.groups:
            request = {**self.request, "Seed": (self.request["Seed"] + group.number) % 2**64}
            request["Scan"] = {"Rows": True, "Known": group.known, "Files": group.numbers}
            with advising():
                if group.known is None:
                    _, feed = open_like(group.files, request, self.columns)
                else:
                    feed = open_files(group.files, request)
                with closing(feed):
                    yield from self._read(feed, group.number)

    def _read(self, feed: Table, number: int) -> Generator[FileRow, None, None]:
        before = self.bad
        while True:
            answer = feed.exchange({"Next": True})
            end = 8 + memoryview(answer)[:8].cast("q")[0]
            described, payload = json.loads(answer[8:end]), answer[end:]
            self.bad = before + described["bad"]
            if not payload:
                return
            names = None if described["names"] == self.columns.names else self.columns.names
            for sample, (rows, index) in zip(samples_in(payload), in_pieces(payload, BLOCK // 2)):
                row = FileRow(number << _SAMPLE_BITS | sample)
                row.file, row.names, row.rows, row.index = described["file"], names, rows, index
                yield row


def open_files(files: Files, request: RequestFields) -> Table:
    """Open files for a request with the field Scan."""
    return Table({**files.request(), **request}, files.folder, files.warned, files.timeout)


def open_like(files: Files, request: RequestFields, wanted: Columns) -> tuple[Files, Table]:
    """Open files, and check that their first rows have the wanted columns. Also return the files with any types that this had to declare."""
    feed = open_files(files, request)
    differing = _differing(feed, wanted)
    if differing and wanted.are_counted:
        feed.close()
        types = wanted.types()
        declared = {name: types[name] for name in differing if types.get(name) in (*_DECLARABLE, "bool", "string", "json")}
        files = files.changed(types={**files.options.get("types", {}), **declared})
        feed = open_files(files, request)
        differing = _differing(feed, wanted)
    if not differing:
        return files, feed
    feed.close()
    name, (found, expected) = next(iter(differing.items()))
    raise ValueError(
        f"column {name!r} is {found} in the first rows of {files.shown_path()}, and {expected} in {wanted.origin}: "
        "name the columns that you need in columns, or give this one a type in types"
    )


def _differing(feed: Table, wanted: Columns) -> dict[str, tuple[str, str]]:
    """Return both types of each column that has two."""
    found, expected = Columns.of(feed.table, "", False).types(), wanted.types()
    pairs = {name: (found.get(name, "missing"), expected.get(name, "missing")) for name in {**expected, **found}}
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


@contextmanager
def advising() -> Iterator[None]:
    """Add to an error about the options columns or types that they go to a Stream, since write doesn't take them."""
    try:
        yield
    except (ValueError, OSError) as error:
        text = str(error)
        if len(error.args) == 1 and any(word in text for word in (" in types", " in columns", " in categories", "stream the index")):
            error.args = (text + _ADVICE,)
        raise
