"""Open uncounted files, whose rows a write reads once. Go's side is cmd/shardfeed/internal/feed/scan.go."""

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
    declared: str | None  # likewise: see Go's feed.Table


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
        return {**self.request, "Seed": (self.request["Seed"] + group.number) % 2**64, "Scan": scan, "Declared": group.declared}


def open_files(files: Files, request: RequestFields) -> Table:
    """Open files for a request with the field Scan."""
    return Table({**files.request(), **request}, files.folder, files.warned, files.timeout)


def open_like(files: Files, request: RequestFields, wanted: Columns, open_files: Callable[[Files, RequestFields], _Feed]) -> tuple[Files, _Feed]:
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


def _differing(feed: _Opened, wanted: Columns) -> dict[str, tuple[str, str]]:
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
