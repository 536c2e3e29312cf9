"""Open files whose row count is unknown, and check that they all have the same columns.

A write reads these files only once, so the schema is inferred from their first rows. The Go side is
cmd/shardfeed/internal/feed/scan.go.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from .._data.files import Files
from .._feed.calls import ColumnInfo, TableInfo
from .._feed.tables import Table
from .._options.request import Request


class _FileReader(Protocol):
    """A handle to data files that are open in a Go reader process."""

    table: TableInfo  # dataset metadata, such as the columns; mirrors the Go struct feed.Table

    def close(self) -> None: ...


_DECLARABLE = ("int64", "uint64", "float64")

_INDEX_ADVICE = "run `shardfeed index` and pass the index to write()"
_ADVICE = (
    ". write() does not scan these files in advance, so it infers the columns from the first rows. To set reader "
    f"options, use write(out, shardfeed.Stream(path, columns=[...], types={{...}})). Alternatively, {_INDEX_ADVICE}."
)


class Columns(NamedTuple):
    """The schema that all rows of the source must match."""

    names: list[str]  # column names
    stored: list[ColumnInfo]
    classes: dict[str, list[str]]
    origin: str  # describes the rows that the schema was inferred from, for error messages
    is_from_full_scan: bool  # whether the schema was inferred from all rows rather than only the first ones

    @classmethod
    def from_table(cls, table: TableInfo, origin: str, is_from_full_scan: bool) -> Columns:
        classes = {name: list(names or ()) for name, names in table["classes"].items()}
        return cls(table["names"], table["stored"], classes, origin, is_from_full_scan)

    def types(self) -> dict[str, str]:
        """Map each column name to a human-readable type name."""
        return {column["name"]: _type_name(column, self.classes.get(column["name"])) for column in self.stored}


def _type_name(column: ColumnInfo, classes: list[str] | None) -> str:
    """Return a column's type name as accepted by the `types` option, or a description if there is none."""
    kind = "json" if column["kind"] == "value" else str(column["kind"])  # "value" columns have mixed types
    if classes:
        return f"categorical with classes {classes}"
    if kind in ("number", "bool") and column.get("shape"):
        return f"{column['type']}{column['shape']}"
    return str(column["type"]) if kind == "number" else kind


class FileGroup(NamedTuple):
    """The files that a task reads from one source path, such as a directory or glob pattern."""

    files: Files
    number: int  # index of the source path
    scan_metadata: str | None  # opaque result of the initial scan of the path's first rows; None to read all files
    file_indices: list[int] | None  # indices of the files to read, if scan_metadata is set
    declared: str | None  # column types declared by the source, as serialized by the Go process


@dataclass
class FileShare:
    """The subset of the source files that is assigned to one process, and the settings for reading them."""

    groups: Sequence[FileGroup]
    columns: Columns
    request: Request  # fields common to all scan requests sent to the Go process
    skip_bad: int  # maximum number of rows for which the transform may fail
    bad: int = 0  # number of rows skipped so far because they couldn't be decoded

    def build_request(self, group: FileGroup) -> Request:
        """Build the request that asks the Go process to read the rows of the files in `group`."""
        scan = {"Rows": True, "Known": group.scan_metadata, "Files": group.file_indices}
        return {
            **self.request,
            "Seed": (self.request["Seed"] + group.number) % 2**64,
            "Scan": scan,
            "Declared": group.declared,
        }


def open_files(files: Files, request: Request) -> Table:
    """Open `files` in a Go reader process for sequential reading. `request` must include a "Scan" field."""
    return Table({**files.request(), **request}, files.folder, files.warned, files.timeout)


def open_with_schema[Feed: _FileReader](
    files: Files, request: Request, schema: Columns, open_files: Callable[[Files, Request], Feed]
) -> tuple[Files, Feed]:
    """Open `files`, and raise ValueError if the columns in their first rows don't match `schema`.

    The first rows can be misleading: a float column may start with integers. So on a mismatch with a schema that
    was inferred from all rows, the files are reopened with explicit types. Return the files with their final
    options, and the open reader.
    """
    reader = open_files(files, request)
    mismatches = _find_type_mismatches(reader, schema)
    if mismatches and schema.is_from_full_scan:
        reader.close()
        types = schema.types()
        declared = {
            name: types[name] for name in mismatches if types.get(name) in (*_DECLARABLE, "bool", "string", "json")
        }
        files = files.changed(types={**files.options.get("types", {}), **declared})
        reader = open_files(files, request)
        mismatches = _find_type_mismatches(reader, schema)
    if not mismatches:
        return files, reader
    reader.close()
    name, (actual, expected) = next(iter(mismatches.items()))
    raise ValueError(
        f"Column {name!r} is {actual} in the first rows of {files.shown_path()}, but {expected} in {schema.origin}. "
        f"List only the columns you need in columns=[...], or specify this column's type in types={{...}}."
    )


def _find_type_mismatches(reader: _FileReader, schema: Columns) -> dict[str, tuple[str, str]]:
    """Return {column name: (actual type, expected type)} for the columns that don't match `schema`."""
    actual, expected = Columns.from_table(reader.table, "", False).types(), schema.types()
    pairs = {name: (actual.get(name, "missing"), expected.get(name, "missing")) for name in {**expected, **actual}}
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


@contextmanager
def add_stream_advice() -> Iterator[None]:
    """Extend errors that suggest the `columns` or `types` option with advice on how to set it.

    write() only accepts these options through a Stream.
    """
    try:
        yield
    except (ValueError, OSError) as error:
        text = str(error)
        if len(error.args) == 1 and any(
            word in text for word in (" in types", " in columns", " in categories", "stream the index")
        ):
            error.args = (text.removesuffix(".") + _ADVICE,)
        raise
