"""WriteSource, the base class through which write reads every kind of data.

The subclasses are in sources.py and file_sources.py.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from .._batches.step import Step
from .._feed.calls import ColumnInfo
from .._loading.stepper import Stepper
from .._transforms.copies import Tracking
from .._workers.copying import copy_row
from .images import for_pickle
from .program import BLOCK
from .target import RELEASED_VERSION

if TYPE_CHECKING:
    from .arrow import ArrowSource

Blocks = Iterator[tuple[range, list[Any]]]  # some rows at a time, with their numbers


class SourceOptions(NamedTuple):
    """The arguments of write that decide how its data is read."""

    names: Sequence[str] | None
    transform: object
    seed: int | None
    keeps_progress: bool  # whether it has parts, resume or a transform
    is_batched: bool
    job_version: int

    @property
    def is_released(self) -> bool:
        return self.job_version == RELEASED_VERSION


class Excerpt(NamedTuple):
    """The slice of the data sent to an executor's task. first is the index of its first row in the full data."""

    data: Any
    first: int

    def __reduce__(self) -> tuple[object, ...]:
        return Excerpt, (for_pickle(self.data), self.first)


class WriteSource:
    """The data of a write.

    data is the user's object, and indexed is a map-style Dataset through which a Loader reads it. length is None if the
    number of rows is unknown. Subclasses set the attributes below, from which Rows chooses how to read them.
    """

    is_files = False  # whether the data is files, which Go reads
    in_memory = False  # whether all rows are in this process's memory
    has_code = False  # whether the user's code may compute its rows
    may_hold_file = False  # whether it may have an open file, which workers would share
    changes_images = False  # whether rows may have other images than the source stores
    first = 0  # for an Excerpt, the number of its first row in the whole data
    skip_bad = 0  # how often the transform may fail
    iterable: Any = None  # the reader for data that can only be read in order, or None
    copied: ArrowSource | None = None  # the Arrow data in Python from which Go can copy unchanged values
    arrow: Any = None  # the data, if Go can copy all of it without Python making rows
    arrays: dict[Any, Any] | None = None  # the columns, if they can be encoded in slices without making rows

    def __init__(self, data: Any, indexed: Any, length: int | None) -> None:
        self.data, self.indexed, self.length = data, indexed, length
        self.options: dict[str, str] = {}  # the reading options of files, for the plan
        self.stored: list[ColumnInfo] = []  # the columns of files
        self.classes: dict[str, list[str]] = {}  # the class names of each column that has some

    def begin_at(self, first: int) -> None:
        """Number the rows from first on, so that the rows of an Excerpt keep their numbers and seeds."""
        self.first = first
        self.length = first + (self.length or 0)
        self.indexed = Indexed(partial(_row_after, self.indexed, first), self.length)

    def tracking(self) -> Tracking:
        """Return the facts that workers need to recognize the values that a transform leaves unchanged."""
        types = {
            column["name"]: column["type"]
            for column in self.stored
            if column["kind"] == "number" and not column.get("shape")
        }
        classes = {name: types[name] for name in self.classes if name in types}
        if self.copied is not None:
            return Tracking(classes, _small(self.copied.types), set(self.copied.names), self.changes_images)
        booleans = {column["name"]: "bool" for column in self.stored if column["kind"] == "bool"}
        return Tracking(classes, _small({**types, **booleans}), None, self.changes_images)

    def sample(self) -> object:
        """Return a value whose hash identifies the data in the plan."""
        return self.data

    def stamp(self) -> str | None:
        """Return a hash that changes if a file is replaced or touched, or None if there are no files."""
        return None

    def head(self) -> Sequence[object]:
        """Return the first rows, so that Rows can warn if they are file names. Return () if they can't be."""
        return ()

    def excerpt(self, span: range) -> Excerpt:
        """Return the data for a task, which reads only these rows."""
        if not self.in_memory or self.has_code:
            return Excerpt(self.data, 0)
        span = range(self.length or 0)[span.start : span.stop]
        if isinstance(self.data, dict):
            return Excerpt({name: _slice(values, span) for name, values in self.data.items()}, span.start)
        if isinstance(self.data, tuple) and has_columns(self.data):
            return Excerpt(tuple(_slice(values, span) for values in self.data), span.start)
        return Excerpt(_slice(self.data, span), span.start)

    def read(self, spans: Sequence[range]) -> Blocks | None:
        """Return the rows of some ranges, or None if that takes a Loader."""
        return None

    def steps(self, span: range, stepper: Stepper, size: Callable[[], int]) -> Generator[Step, None, None]:
        """Yield the steps in which a Loader reads a range: up to size() rows each for files, and 64 otherwise."""
        return stepper.steps(span, size if self.is_files else lambda: BLOCK)

    def numbers(self, step: Step) -> Sequence[int]:
        """Return the numbers that error messages use for the rows of a step."""
        return step.positions[: len(step.samples)]

    def undecodable(self) -> int:
        """Return how many rows skip_bad has left out before they got a number."""
        return 0

    def close(self) -> None:
        """Let go of an iterable."""
        if self.iterable is not None:
            self.iterable.close()


def _small(types: Mapping[str, str]) -> set[str]:
    """Return the names of the columns of booleans, and of integers that fit int64, for Tracking.small."""
    return {name for name, kind in types.items() if re.fullmatch(r"bool|int(8|16|32|64)|uint(8|16|32)", kind)}


def is_array(data: object) -> bool:
    return hasattr(type(data), "dtype") and hasattr(data, "shape")


def has_columns(data: object) -> bool:
    """Report whether the data is given by column: a dict, one array, or a tuple of arrays such as (images, labels)."""
    is_tuple_of_arrays = isinstance(data, tuple) and bool(data) and all(map(is_array, data))
    return isinstance(data, dict) or is_array(data) or is_tuple_of_arrays


def _slice(values: Any, span: range) -> Any:
    """Return some rows of a column, list or table, in a form whose pickle leaves out the other rows."""
    if type(values).__module__.startswith("pyarrow"):
        from .arrow import taken

        return taken(values, span)
    if isinstance(values, range) or hasattr(values, "dtype"):
        some = getattr(values, "iloc", values)[span.start : span.stop]
        return some.detach().clone() if hasattr(some, "detach") else some  # the pickle of a tensor's slice has all rows
    return [values[row] for row in span]


def _row_after(data: Any, first: int, row: int) -> object:
    return data[row - first]


class Indexed:
    """A map-style Dataset that calls get for each row.

    It copies the row, so that a transform can't change the user's data. is_fresh says that get makes a new row each
    time, which needs no copy.
    """

    def __init__(self, get: Callable[[Any], object], length: int, is_fresh: bool = False) -> None:
        self._get, self._length, self._is_fresh = get, length, is_fresh

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, index: object) -> object:
        row = self._get(index)
        return row if self._is_fresh else copy_row(row)
