"""The kinds of data that write takes. Each says how its rows are read, and what identifies them."""

from __future__ import annotations

import glob
import os
import re
import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence, Sized
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy

from .._batches.step import Step
from .._data.dataset import Dataset, concat, is_plain
from .._data.files import Files
from .._data.stream import Stream
from .._feed.calls import ColumnInfo
from .._loading.loader import Loader
from .._loading.stepper import Stepper
from .._options.reading import config_of
from .._workers.copies import Tracking, source_row
from .._workers.copying import copy_row
from . import fingerprint, image_sources, series
from .division import Division, divide, files_of_stream
from .held import HeldScan
from .images import for_pickle
from .iterable import SequentialRows
from .program import BLOCK
from .scanning import FileShare
from .values import is_arrow

if TYPE_CHECKING:
    import datasets
    import pyarrow

    from .arrow import ArrowSource

Blocks = Iterator[tuple[range, list[Any]]]  # some rows at a time, with their numbers

_TABLE_FILE = re.compile(r"[^\n?]*\.(csv|tsv|json|jsonl|ndjson|parquet|arrow|feather|tar|tfrecords?)(\.(gz|zst|bz2))?(\?.*)?", re.IGNORECASE)


class SourceOptions(NamedTuple):
    """The arguments of write that decide how its data is read."""

    names: Sequence[str] | None
    transform: object
    seed: int | None
    keeps_progress: bool  # whether it has parts, resume or a transform
    is_batched: bool
    is_released: bool  # see target.Target


class Excerpt(NamedTuple):
    """The rows of a source from some row on, as data of the same kind. An executor's task gets only these."""

    data: Any
    first: int

    def __reduce__(self) -> tuple[object, ...]:
        return Excerpt, (for_pickle(self.data), self.first)


def source_of(data: object, options: SourceOptions) -> Source:
    """Return the Source for the data of write, or for that of a task."""
    if not isinstance(data, Excerpt):
        return _of_kind(_unwrapped(data, options), options)
    source = _of_kind(data.data, options)
    if data.first:
        source.begin_at(data.first)
    return source


def lists_paths(data: object, transform: object, names: Sequence[str] | None) -> bool:
    """Report whether the data stands for the rows of several files. With a transform or names, its items are the rows."""
    return transform is None and not names and isinstance(data, (list, tuple)) and bool(data) and _are_data_paths(data)


def urls_of(data: Any, transform: object, names: Sequence[str] | None) -> list[str]:
    """Return the URLs that the data is read from, if they are known."""
    if is_plain(data) or isinstance(data, Stream):
        paths = [files.path for files in data._files.leaves()]
    else:
        paths = data if lists_paths(data, transform, names) else [data]
    return [os.fsdecode(path) for path in paths if isinstance(path, (str, bytes)) and "://" in os.fsdecode(path)]


def _are_data_paths(items: Sequence[object]) -> bool:
    """Report whether a list names tables. Other text is rows, even if it has the names of photos."""
    if not all(isinstance(item, os.PathLike) or (isinstance(item, str) and _TABLE_FILE.fullmatch(item)) for item in items):
        return False
    return any(not isinstance(item, str) or "://" in item or os.path.exists(item) or glob.glob(item) for item in items)


def _unwrapped(data: Any, options: SourceOptions) -> Any:
    """Return paths as a Dataset, uncounted files of a Stream as a Division, and other kinds of columns as a dict or tuple."""
    if isinstance(data, (str, bytes, os.PathLike)):
        return Dataset(data)
    if isinstance(data, Stream):
        return divide(data, options.transform, options.seed, options.is_released) or Dataset(Dataset._of(files_of_stream(data), {}))
    if lists_paths(data, options.transform, options.names):
        return concat(data) if len(data) > 1 else Dataset(data[0])
    if type(data).__name__ == "TensorDataset":
        return data.tensors
    if isinstance(data, Mapping) and not isinstance(data, dict) and all(isinstance(name, str) for name in data):
        return dict(data)
    return data


def _of_kind(data: Any, options: SourceOptions) -> Source:
    if is_plain(data):
        return CountedFiles(data)
    if isinstance(data, Division):
        return UncountedFiles(data.share(range(len(data))), data, options)
    if isinstance(data, FileShare):
        return UncountedFiles(data, None, options)
    if _has_columns(data):
        return Arrays(data, options)
    if is_arrow(data) or _is_of_datasets(data):
        _refuse_names(options)
        return HuggingFace(data, options) if _is_of_datasets(data) else ArrowTable(data, options)
    if isinstance(data, (list, tuple, range)):
        return Listed(data)
    length = len(data) if isinstance(data, Sized) and not isinstance(data, Iterator) else None
    iterables = (Loader, *(getattr(sys.modules.get(module), "IterableDataset", ()) for module in ("torch.utils.data", "datasets")))
    if length is not None and not isinstance(data, iterables) and (options.keeps_progress or not _has_own_iter(data)):
        if _has_getitem(data):
            return MapStyle(data, data if options.is_released else image_sources.map_style(data), length)
        if hasattr(data, "__getitems__"):
            return MapStyle(data, _Indexed(partial(_row_of_batch, data), length), length)
    if isinstance(data, Iterable):
        return Iterated(data if options.is_released else image_sources.iterable(data), data, length)
    raise TypeError(f"can't write a {type(data).__name__}: give a Dataset, an iterable of dicts or tuples, a dict of arrays, or a table")


class Source:
    """The data of a write. indexed is what a Loader reads it through."""

    is_files = False  # whether Go reads it
    in_memory = False  # whether it holds its rows
    has_code = False  # whether the user's code may compute its rows
    may_hold_file = False  # whether it may have an open file, which workers would share
    changes_images = False  # see Tracking
    first = 0  # the rows before an excerpt
    skip_bad = 0  # how often the transform may fail
    iterable: Any = None  # reads the rows if that can only be done in sequence
    copied: ArrowSource | None = None  # has the values that Go can copy, unless Go reads them itself
    arrow: Any = None  # the data, if Go can copy all of it, so that it needn't become rows
    arrays: dict[Any, Any] | None = None  # the columns, if they needn't become rows

    def __init__(self, data: Any, indexed: Any, length: int | None) -> None:
        self.data, self.indexed, self.length = data, indexed, length
        self.options: dict[str, str] = {}  # of files, for the plan
        self.stored: list[ColumnInfo] = []  # the columns of files
        self.classes: dict[str, list[str]] = {}  # of files

    def begin_at(self, first: int) -> None:
        """Number the rows from first on."""
        self.first = first
        self.length = first + (self.length or 0)
        self.indexed = _Indexed(partial(_row_after, self.indexed, first), self.length)

    def tracking(self) -> Tracking:
        """Return what the workers need to find the values that a transform passes on."""
        types = {column["name"]: column["type"] for column in self.stored if column["kind"] == "number" and not column.get("shape")}
        classes = {name: types[name] for name in self.classes if name in types}
        if self.copied is not None:
            return Tracking(classes, _small(self.copied.types), set(self.copied.names), self.changes_images)
        booleans = {column["name"]: "bool" for column in self.stored if column["kind"] == "bool"}
        return Tracking(classes, _small({**types, **booleans}), None, self.changes_images)

    def sample(self) -> object:
        """Return what identifies the data in the plan."""
        return self.data

    def stamp(self) -> str | None:
        """Return a hash that changes if a file is replaced or touched, or None if there are no files."""
        return None

    def head(self) -> Sequence[object]:
        """Return the first rows, if they may be the names of files."""
        return ()

    def excerpt(self, span: range) -> Excerpt:
        """Return the data for a task, which reads only these rows."""
        if not self.in_memory or self.has_code:
            return Excerpt(self.data, 0)
        span = range(self.length or 0)[span.start : span.stop]
        if isinstance(self.data, dict):
            return Excerpt({name: _slice(values, span) for name, values in self.data.items()}, span.start)
        if isinstance(self.data, tuple) and _has_columns(self.data):
            return Excerpt(tuple(_slice(values, span) for values in self.data), span.start)
        return Excerpt(_slice(self.data, span), span.start)

    def read(self, spans: Sequence[range]) -> Blocks | None:
        """Return the rows of some ranges, or None if that takes a Loader."""
        return None

    def steps(self, span: range, stepper: Stepper, size: Callable[[], int]) -> Generator[Step, None, None]:
        """Yield the steps in which a Loader reads a range. Steps of files may have up to size() rows, and others have 64."""
        return stepper.steps(span, size if self.is_files else lambda: BLOCK)

    def numbers(self, step: Step) -> Sequence[int]:
        """Return the rows of a step as errors name them."""
        return step.positions[: len(step.samples)]

    def undecodable(self) -> int:
        """Return how many rows skip_bad has left out before they got a number."""
        return 0

    def close(self) -> None:
        """Let go of an iterable."""
        if self.iterable is not None:
            self.iterable.close()


class CountedFiles(Source):
    """A shardfeed.Dataset. Call learn first."""

    is_files = True

    def __init__(self, data: Dataset) -> None:
        super().__init__(data, data, len(data))

    def learn(self, stepper: Stepper) -> None:
        """Take what the Loader has found out about the files."""
        if stepper.table["buckets"]:
            raise ValueError("write stores rows, and this Dataset has buckets of rows: write it before bucket")
        self._stepper = stepper
        self.options = {f"the source's option {name}": repr(value) for name, value in stepper.options.items()}
        self.skip_bad = stepper.skip_bad
        self.changes_images = _changes_images(self.data._files)
        self.stored, self.classes = stepper.table["stored"], self.data.categories

    def sample(self) -> object:
        return self._stepper.table["version"], self._stepper.table["order"]

    def stamp(self) -> str:
        return self._stepper.stamp()


class UncountedFiles(Source):
    """Files that are read from first row to last: all of a division, or the share of a task, which has no division."""

    is_files = True

    def __init__(self, share: FileShare, division: Division | None, options: SourceOptions) -> None:
        super().__init__(share, _HeldRows(), None)
        self._division = division
        self._is_batched = options.is_batched
        self.iterable = HeldScan(share)
        if options.is_released:
            from .released import scanning

            self.indexed = scanning.SentRows()
            self.iterable = SequentialRows(scanning.ShareRows(share), None)
        self.changes_images = any(_changes_images(group.files) for group in share.groups)
        self.skip_bad = share.skip_bad
        self.stored, self.classes = share.columns.stored, share.columns.classes
        if division is not None:
            self.options = {"the division of the source": "by file"}
            for number, reading in enumerate(division.options):
                self.options.update({f"source {number}'s option {name}": repr(value) for name, value in reading.items()})

    def sample(self) -> object:
        return self._division and self._division.version

    def stamp(self) -> str | None:
        return None if self._division is None else self._division.stamp

    def steps(self, span: range, stepper: Stepper, size: Callable[[], int]) -> Generator[Step, None, None]:
        if isinstance(self.iterable, HeldScan):
            for number, held in enumerate(self.iterable.read(span, stepper.calls(), size)):
                yield Step(0, number, held, 0, False, held.rows)
            return
        from .released.scanning import within_files

        blocks = (rows for _, rows in self.iterable.read(span))
        for number, rows in enumerate(within_files(blocks) if self._is_batched else blocks):
            yield Step(0, number, rows, 0, False, list(map(int, rows)))

    def numbers(self, step: Step) -> Sequence[int]:
        numbers: Sequence[int] = step.samples
        return numbers

    def undecodable(self) -> int:
        return int(self.data.bad)


class Arrays(Source):
    """An array, or a dict or tuple of columns."""

    in_memory = True

    def __init__(self, data: Any, options: SourceOptions) -> None:
        columns = data if isinstance(data, dict) else dict(enumerate(data if isinstance(data, tuple) else [data]))
        for name, values in columns.items():
            if isinstance(values, (str, bytes)) or not isinstance(values, Sized):
                raise TypeError(f"column {name!r} is a {type(values).__name__}: give a dict of lists or arrays, or a list of rows, or one path")
        lengths = {name: len(values) for name, values in columns.items()}
        if len(set(lengths.values())) > 1:
            raise ValueError(f"the columns differ in length: {lengths}")
        length = max(lengths.values(), default=0)
        super().__init__(data, None, length)
        self.has_code = _computes_rows(data)
        if columns is data:
            _refuse_names(options)
        by_row = columns
        if not options.is_released:
            by_row, columns = series.by_row(columns), series.plain(columns)
        self.indexed = _Indexed(partial(_row_of_arrays, by_row, type(data) if isinstance(data, (dict, tuple)) else None), length)
        if options.transform is None and not (options.names and len(options.names) != len(columns)):  # or a row shows the mistake
            names = options.names or (columns if options.is_released else map(str, columns))
            self.arrays = columns = dict(zip(names, columns.values()))
        in_arrow = {name: values for name, values in columns.items() if series.is_arrow_array(values) and isinstance(name, str)}
        if in_arrow and not options.is_released:
            import pyarrow  # type: ignore[import-untyped, unused-ignore]

            from .arrow import ArrowSource

            self.copied = ArrowSource(pyarrow.table(in_arrow), options.transform is not None)
            self.indexed = _Indexed(partial(_tracked_row, self.indexed.__getitem__), length)

    def head(self) -> Sequence[object]:
        return list(islice(self.data, BLOCK)) if _is_array(self.data) and len(self.data.shape) == 1 else ()


class _ArrowRows(Source):
    """Arrow data whose rows Python reads."""

    def _has_classes(self, types: dict[str, str]) -> None:
        self.stored = [{"name": name, "kind": "number", "type": stored} for name, stored in types.items()]
        self.classes = dict.fromkeys(types, [])  # Go finds their names in the schema

    def _read_as_released(self, rows: Any) -> None:
        self.indexed = _Indexed(rows, self.length or 0)
        self.stored, self.classes = rows.stored, rows.classes


class ArrowTable(_ArrowRows):
    """Data in memory that exports Arrow."""

    in_memory = True
    may_hold_file = True

    def __init__(self, data: Any, options: SourceOptions) -> None:
        import pyarrow  # type: ignore[import-untyped, unused-ignore]

        from . import arrow, arrow_rows

        table = pyarrow.table(data)
        get: Any = partial(_row_of_table, table)
        super().__init__(table, _Indexed(partial(_tracked_row, get), len(table), is_fresh=True), len(table))
        self.arrow = table if options.transform is None else None
        if options.is_released:
            from .released.arrow_rows import of_table

            self._read_as_released(of_table(table, get))
        else:
            self.copied = arrow.ArrowSource(table, options.transform is not None)
            self._has_classes(arrow_rows.classes_of(table.schema))

    def sample(self) -> object:
        return [_row_of_table(self.data, row) for row in fingerprint.spread(len(self.data), 256)]


class HuggingFace(_ArrowRows):
    """A datasets.Dataset."""

    has_code = True
    may_hold_file = True

    def __init__(self, data: datasets.Dataset, options: SourceOptions) -> None:
        from .._data.huggingface import formatted
        from . import arrow, arrow_rows

        super().__init__(data, _Indexed(data.__getitem__, len(data)), len(data))
        self.arrow = data if options.transform is None and is_arrow(data) else None
        if options.is_released:
            from .released.arrow_rows import of_dataset

            self._read_as_released(of_dataset(data))
            return
        has_plain_rows = data._format_type is None and not data._format_kwargs
        if self.arrow is None and not has_plain_rows:
            return
        self.copied = arrow.ArrowSource(data)
        self.changes_images = arrow_rows.converts_images(data)
        if self.changes_images or self.arrow is None:
            self.arrow = None
            rows = arrow_rows.DatasetRows(formatted(data).with_format(None))
            self.indexed = _Indexed(partial(_tracked_row, rows), len(data), is_fresh=True)
            self.copied.names = [name for name in self.copied.names if not arrow_rows.decodes_sounds(data.features[name])]
            self._has_classes(arrow_rows.classes_of(data.features.arrow_schema))

    def sample(self) -> object:
        return self.data._fingerprint


class Listed(Source):
    """A list, tuple or range of rows."""

    in_memory = True

    def __init__(self, data: Sequence[object]) -> None:
        super().__init__(data, _Indexed(data.__getitem__, len(data)), len(data))
        self.has_code = _computes_rows(data)

    def head(self) -> Sequence[object]:
        return list(islice(self.data, BLOCK))

    def read(self, spans: Sequence[range]) -> Blocks | None:
        if type(self.data) not in (list, tuple, range):
            return None
        blocks = (range(first, min(first + BLOCK, span.stop)) for span in spans for first in span[::BLOCK])
        return ((block, list(self.data[block.start - self.first : block.stop - self.first])) for block in blocks)


class MapStyle(Source):
    """A Dataset of the user's, with __len__, and __getitem__ or __getitems__."""

    has_code = True
    may_hold_file = True


class Iterated(Source):
    """Any other iterable. Its length may be an estimate."""

    has_code = True
    iterable: SequentialRows

    def __init__(self, rows: Iterable[object], data: object, length: int | None) -> None:
        super().__init__(data, _Indexed(_SentRow.unpack, 1), length)
        self.iterable = SequentialRows(rows, length)

    def sample(self) -> object:
        return self.iterable.head

    def head(self) -> Sequence[object]:
        return self.iterable.head

    def read(self, spans: Sequence[range]) -> Blocks:
        return (block for span in spans for block in self.iterable.read(span))

    def steps(self, span: range, stepper: Stepper, size: Callable[[], int]) -> Generator[Step, None, None]:
        for number, (positions, rows) in enumerate(self.iterable.read(span)):
            yield Step(0, number, list(map(_SentRow, positions, rows)), 0, False, positions)


def _small(types: Mapping[str, str]) -> set[str]:
    """Return Tracking.small for columns with these types."""
    return {name for name, kind in types.items() if re.fullmatch(r"bool|int(8|16|32|64)|uint(8|16|32)", kind)}


def _changes_images(files: Files) -> bool:
    return any("Images" in config_of(each.options) for each in (files, *files.leaves()))


def _refuse_names(options: SourceOptions) -> None:
    if options.names and options.transform is None:
        raise ValueError("names are for rows that are tuples: this data names its columns itself")


def _has_own_iter(data: object) -> bool:
    """Report whether the data has an __iter__ that may give other rows than its __getitem__."""
    method = getattr(type(data), "__iter__", None)
    return method is not None and method is not Sequence.__iter__


def _computes_rows(data: object) -> bool:
    """Report whether a subclass of list or tuple computes its rows."""
    return isinstance(data, (list, tuple)) and type(data).__getitem__ not in (list.__getitem__, tuple.__getitem__)


def _has_getitem(data: object) -> bool:
    """Report whether the data has a __getitem__, other than that of torch's base class, which only fails."""
    base = getattr(sys.modules.get("torch.utils.data"), "Dataset", None)
    method = getattr(type(data), "__getitem__", None)
    return method is not None and method is not getattr(base, "__getitem__", None)


def _is_array(data: object) -> bool:
    return hasattr(type(data), "dtype") and hasattr(data, "shape")


def _has_columns(data: object) -> bool:
    is_tuple_of_arrays = isinstance(data, tuple) and bool(data) and all(map(_is_array, data))
    return isinstance(data, dict) or _is_array(data) or is_tuple_of_arrays


def _is_of_datasets(data: object) -> bool:
    return type(data).__module__ == "datasets.arrow_dataset"


def _slice(values: Any, span: range) -> Any:
    if type(values).__module__.startswith("pyarrow"):  # the pickle of a slice has all rows
        return values.take(numpy.arange(span.start, span.stop))
    if isinstance(values, range) or hasattr(values, "dtype"):
        some = getattr(values, "iloc", values)[span.start : span.stop]
        return some.detach().clone() if hasattr(some, "detach") else some  # the pickle of a tensor's slice has all rows
    return [values[row] for row in span]


def _row_after(data: Any, first: int, row: int) -> object:
    return data[row - first]


def _row_of_table(table: pyarrow.Table, row: int) -> Any:
    return table.slice(row, 1).to_pylist()[0]


def _row_of_batch(data: Any, row: int) -> object:
    for item in data.__getitems__([row]):
        return item
    raise IndexError("__getitems__ has returned no row: its code may have raised StopIteration")


def _row_of_arrays(columns: Mapping[Any, Any], kind: type | None, row: int) -> object:
    """Return a row of the columns of a dict or a tuple, or else the value of the only column."""

    def of(values: Any) -> object:
        value = getattr(values, "iloc", values)[row]
        return value.as_py() if series.is_arrow_array(values) else value

    if kind is not None and issubclass(kind, dict):
        return {name: of(values) for name, values in columns.items()}
    return of(columns[0]) if kind is None else tuple(map(of, columns.values()))


def _tracked_row(get: Callable[[int], Any], number: int) -> object:
    row = get(number)
    return source_row(row, number) if type(row) is dict else row


class _Indexed:
    """A map-style Dataset. A transform may change its rows, and the source stays the same. is_fresh says that each is made anew."""

    def __init__(self, get: Callable[[Any], object], length: int, is_fresh: bool = False) -> None:
        self._get, self._length, self._is_fresh = get, length, is_fresh

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, index: object) -> object:
        row = self._get(index)
        return row if self._is_fresh else copy_row(row)


class _HeldRows:
    """The data of a Loader whose steps have HeldRows as their samples."""

    _is_held = True
    _makes_new_rows = True  # without the user's code, so they need no seeds and no copies

    def __len__(self) -> int:
        return 1

    def __getitem__(self, index: object) -> object:
        raise IndexError("the rows come from the Go process")


class _SentRow:
    """A row of an iterable. It goes to a worker in place of its index, and prints as that."""

    def __init__(self, number: int, row: object) -> None:
        self._number, self._row = number, row

    def __repr__(self) -> str:
        return str(self._number)

    def __reduce__(self) -> tuple[object, ...]:
        return _SentRow, (self._number, for_pickle(self._row))

    def unpack(self) -> object:
        return self._row
