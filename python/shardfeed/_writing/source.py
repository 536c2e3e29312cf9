"""WriteSource, the base class for every kind of data that write() accepts.

The subclasses are in sources.py and file_sources.py.
"""

import re
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from .._batches.step import Step
from .._feed.calls import ColumnInfo
from .._loading.stepper import Stepper
from .._transforms.values.copies import CopyTracker
from .._workers.outputs.copying import copy_row
from .images import wrap_for_pickling
from .program import BLOCK_ROWS

if TYPE_CHECKING:
    from .arrow import ArrowSource

Blocks = Iterator[tuple[range, list[Any]]]  # yields (row indices, rows)


class SourceOptions(NamedTuple):
    """The arguments to write() that affect how the source is read."""

    names: Sequence[str] | None
    transform: object
    seed: int | None
    saves_progress: bool  # whether the write is resumable, because it uses `part`, `resume` or a transform


class Excerpt(NamedTuple):
    """The slice of the source that is sent to an executor task. `first` is its starting row index."""

    data: Any
    first: int

    def __reduce__(self) -> tuple[object, ...]:
        return Excerpt, (wrap_for_pickling(self.data), self.first)


class WriteSource:
    """Base class that adapts the data passed to write() to a common interface.

    `data` is the user's object, and `indexed` is a map-style Dataset through which a Loader can read it. `length`
    is None if the row count is unknown. Subclasses set the attributes below, which determine how the rows are
    read.
    """

    is_file_based = False  # whether the data consists of files that the Go process reads
    in_memory = False  # whether all rows are in this process's memory
    runs_user_code = False  # whether reading a row may run user code
    changes_images = False  # whether reading may alter the stored images
    first = 0  # index of the first row in the full dataset, if the data is a slice of it
    skip_bad = 0  # maximum number of rows for which the transform may fail
    iterable: Any = None  # the row reader, if the data can only be read sequentially
    copy_source: ArrowSource | None = None  # Arrow data from which unchanged values can be copied
    arrow: Any = None  # the Arrow data, if it can be copied in full without creating Python rows
    arrays: dict[Any, Any] | None = None  # the column arrays, if they can be encoded without creating Python rows

    def __init__(self, data: Any, indexed: Any, length: int | None) -> None:
        self.data, self.indexed, self.length = data, indexed, length
        self.options: dict[str, str] = {}  # file read options, which are saved in the job's plan
        self.stored: list[ColumnInfo] = []  # the source's stored column types
        self.classes: dict[str, list[str]] = {}  # class names for each class label column

    def set_row_offset(self, first: int) -> None:
        """Start row numbering at `first`, so that a slice of a dataset keeps its original indices and seeds."""
        self.first = first
        self.length = first + (self.length or 0)
        self.indexed = CallableDataset(partial(_get_offset_row, self.indexed, first), self.length)

    def tracking(self) -> CopyTracker:
        """Return the column metadata that workers need to detect which values a transform leaves unchanged."""
        types = {
            column["name"]: column["type"]
            for column in self.stored
            if column["kind"] == "number" and not column.get("shape")
        }
        classes = {name: types[name] for name in self.classes if name in types}
        if self.copy_source is not None:
            return CopyTracker(
                classes, _int_and_bool_columns(self.copy_source.types), set(self.copy_source.names), self.changes_images
            )
        booleans = {column["name"]: "bool" for column in self.stored if column["kind"] == "bool"}
        return CopyTracker(classes, _int_and_bool_columns({**types, **booleans}), None, self.changes_images)

    def fingerprint_input(self) -> object:
        """Return a value to hash in order to detect whether the source has changed when a write is resumed."""
        return self.data

    def file_fingerprints(self) -> dict[str, str]:
        """Return hashes, by name, that change if a file is replaced or touched."""
        return {}

    def head(self) -> Sequence[object]:
        """Return the first few rows, which are checked for file paths passed by mistake.

        Sources whose rows can't be paths return ().
        """
        return ()

    def slice_for_task(self, span: range) -> Excerpt:
        """Return the data to send to an executor task that writes the rows in `span`.

        Plain in-memory data is sliced. Any other source is sent whole.
        """
        if not self.in_memory or self.runs_user_code:
            return Excerpt(self.data, 0)
        span = range(self.length or 0)[span.start : span.stop]
        if isinstance(self.data, dict):
            return Excerpt({name: _slice_for_pickling(values, span) for name, values in self.data.items()}, span.start)
        if isinstance(self.data, tuple) and is_columnar(self.data):
            return Excerpt(tuple(_slice_for_pickling(values, span) for values in self.data), span.start)
        return Excerpt(_slice_for_pickling(self.data, span), span.start)

    def read(self, spans: Sequence[range]) -> Blocks | None:
        """Return an iterator over blocks of the rows in `spans`, or None if reading them requires a Loader."""
        return None

    def steps(self, span: range, stepper: Stepper, block_size: Callable[[], int]) -> Generator[Step]:
        """Split `span` into Loader steps of up to block_size() rows for file sources, or 64 rows otherwise."""
        return stepper.steps(span, block_size if self.is_file_based else lambda: BLOCK_ROWS)

    def row_numbers(self, step: Step) -> Sequence[int]:
        """Return the source row numbers of the rows in `step`, for error messages."""
        return step.positions[: len(step.samples)]

    def undecodable_count(self) -> int:
        """Return the number of undecodable rows that skip_bad dropped while the files were scanned."""
        return 0

    def close(self) -> None:
        """Release the underlying iterator, if there is one."""
        if self.iterable is not None:
            self.iterable.close()


def _int_and_bool_columns(types: Mapping[str, str]) -> set[str]:
    """Return the names of the columns whose type is bool, or an integer type that fits in int64."""
    return {name for name, kind in types.items() if re.fullmatch(r"bool|int(8|16|32|64)|uint(8|16|32)", kind)}


def is_array(data: object) -> bool:
    return hasattr(type(data), "dtype") and hasattr(data, "shape")


def is_columnar(data: object) -> bool:
    """Return whether `data` is columnar: a dict, an array, or a tuple of arrays such as (images, labels)."""
    is_tuple_of_arrays = isinstance(data, tuple) and bool(data) and all(map(is_array, data))
    return isinstance(data, dict) or is_array(data) or is_tuple_of_arrays


def _slice_for_pickling(values: Any, span: range) -> Any:
    """Slice a column, list or table so that pickling the result includes only the rows in `span`."""
    if type(values).__module__.startswith("pyarrow"):
        from .arrow import copy_rows

        return copy_rows(values, span)
    if isinstance(values, range) or hasattr(values, "dtype"):
        sliced = getattr(values, "iloc", values)[span.start : span.stop]
        # Clone a tensor slice, because pickling a view would include the entire underlying storage.
        return sliced.detach().clone() if hasattr(sliced, "detach") else sliced
    return [values[row] for row in span]


def _get_offset_row(data: Any, first: int, row: int) -> object:
    return data[row - first]


class CallableDataset:
    """A map-style Dataset that calls `get(index)` for each row.

    Rows are copied so that a transform can't modify the user's data. Set `returns_new_rows` to skip the copy if
    `get` creates a new object on every call.
    """

    def __init__(self, get: Callable[[Any], object], length: int, returns_new_rows: bool = False) -> None:
        self._get, self._length, self._returns_new_rows = get, length, returns_new_rows

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, index: object) -> object:
        row = self._get(index)
        return row if self._returns_new_rows else copy_row(row)
