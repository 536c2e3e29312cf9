"""Open files whose rows weren't counted, and check that they all have the same columns.

A write reads such files only once, so their first rows decide the columns. Go's side is
cmd/shardfeed/internal/feed/scan.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol, TypeVar

from .._data.files import Files
from .._feed.calls import ColumnInfo, RequestFields
from .._feed.tables import Table


class _Opened(Protocol):
    """Files that a Go process has opened."""

    table: dict[str, Any]  # see Go's feed.Table

    def close(self) -> None: ...


_Feed = TypeVar("_Feed", bound=_Opened)

_DECLARABLE = ("int64", "uint64", "float64")

_INDEX = "run `shardfeed index` and pass the index to write()"
_ADVICE = (
    ". write() does not scan these files in advance, so it infers the columns from the first rows. To set reader "
    f"options, use write(out, shardfeed.Stream(path, columns=[...], types={{...}})). Alternatively, {_INDEX}."
)


class Columns(NamedTuple):
    """The columns that all rows must have."""

    names: list[str]  # the keys of a row
    stored: list[ColumnInfo]
    classes: dict[str, list[str]]
    origin: str  # names the rows that have decided the columns, for error messages
    are_counted: bool  # whether all rows have decided the columns, or only the first ones

    @classmethod
    def of(cls, table: dict[str, Any], origin: str, are_counted: bool) -> Columns:
        classes = {name: list(names or ()) for name, names in table["classes"].items()}
        return cls(table["names"], table["stored"], classes, origin, are_counted)

    def types(self) -> dict[str, str]:
        """Describe the type of each column."""
        return {column["name"]: _type_of(column, self.classes.get(column["name"])) for column in self.stored}


def _type_of(column: ColumnInfo, classes: list[str] | None) -> str:
    """Return a column's type as the option types spells it, or a description if that option has no name for it."""
    kind = "json" if column["kind"] == "value" else str(column["kind"])  # each value has its own type
    if classes:
        return f"categorical with classes {classes}"
    if kind in ("number", "bool") and column.get("shape"):
        return f"{column['type']}{column['shape']}"
    return str(column["type"]) if kind == "number" else kind


class FileGroup(NamedTuple):
    """Some files of one path."""

    files: Files
    number: int  # the path's index among the paths of the write
    known: str | None  # Go's findings from the path's first rows, passed on by the driver; None to read all its files
    numbers: list[int] | None  # the numbers of the files to read, if known is set
    declared: str | None  # the column types that the source declares, encoded by Go and passed on by the driver


@dataclass
class FileShare:
    """The files that one process reads."""

    groups: Sequence[FileGroup]
    columns: Columns
    request: dict[str, Any]  # the fields that are the same for all paths
    skip_bad: int  # how often the transform may fail
    bad: int = 0  # the rows that couldn't be decoded, and were left out

    def request_of(self, group: FileGroup) -> dict[str, Any]:
        """Return the fields of the request for a group's rows."""
        scan = {"Rows": True, "Known": group.known, "Files": group.numbers}
        return {
            **self.request,
            "Seed": (self.request["Seed"] + group.number) % 2**64,
            "Scan": scan,
            "Declared": group.declared,
        }


def open_files(files: Files, request: RequestFields) -> Table:
    """Open files for a request with the field Scan."""
    return Table({**files.request(), **request}, files.folder, files.warned, files.timeout)


def open_like(
    files: Files, request: RequestFields, wanted: Columns, open_files: Callable[[Files, RequestFields], _Feed]
) -> tuple[Files, _Feed]:
    """Open files, and raise ValueError unless their first rows have the wanted columns.

    First rows can mislead: a column of floats may begin with integers. So if the wanted types come from all rows, the
    files are opened again with those types declared. Return the files with their final options, and the open feed.
    """
    feed = open_files(files, request)
    differing = _differing(feed, wanted)
    if differing and wanted.are_counted:
        feed.close()
        types = wanted.types()
        declared = {
            name: types[name] for name in differing if types.get(name) in (*_DECLARABLE, "bool", "string", "json")
        }
        files = files.changed(types={**files.options.get("types", {}), **declared})
        feed = open_files(files, request)
        differing = _differing(feed, wanted)
    if not differing:
        return files, feed
    feed.close()
    name, (actual, expected) = next(iter(differing.items()))
    raise ValueError(
        f"Column {name!r} is {actual} in the first rows of {files.shown_path()}, but {expected} in {wanted.origin}. "
        f"List only the columns you need in columns=[...], or specify this column's type in types={{...}}."
    )


def _differing(feed: _Opened, wanted: Columns) -> dict[str, tuple[str, str]]:
    """Return the actual and the expected type of each column in which they differ."""
    actual, expected = Columns.of(feed.table, "", False).types(), wanted.types()
    pairs = {name: (actual.get(name, "missing"), expected.get(name, "missing")) for name in {**expected, **actual}}
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


@contextmanager
def advising() -> Iterator[None]:
    """Add advice to errors that recommend the columns or types option, which write accepts only through a Stream."""
    try:
        yield
    except (ValueError, OSError) as error:
        text = str(error)
        if len(error.args) == 1 and any(
            word in text for word in (" in types", " in columns", " in categories", "stream the index")
        ):
            error.args = (text.removesuffix(".") + _ADVICE,)
        raise
