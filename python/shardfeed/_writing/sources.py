"""The kinds of data that write accepts, other than files (see file_sources.py).

Each kind defines how its rows are read and identified.
"""

from __future__ import annotations

import glob
import os
import re
import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence, Sized
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any

from .._base.stand_ins import is_instance, plain_type
from .._batches.step import Step
from .._data.dataset import Dataset, concat, is_plain
from .._data.stream import Stream
from .._loading.loader import Loader
from .._loading.stepper import Stepper
from .._options.sequences import is_sequence
from .._transforms.copies import source_row
from . import fingerprint, image_sources, series, views
from .division import Division, divide, files_of_stream
from .file_sources import CountedFiles, UncountedFiles
from .images import for_pickle
from .iterable import SequentialRows
from .program import BLOCK
from .scanning import FileShare
from .source import Blocks, Excerpt, Indexed, SourceOptions, WriteSource, has_columns, is_array
from .target import UNTYPED_STREAMS_VERSION, UNTYPED_VIEWS_VERSION
from .values import is_arrow

if TYPE_CHECKING:
    import datasets
    from typing_extensions import TypeGuard

_TABLE_FILE = re.compile(
    r"[^\n?]*\.(csv|tsv|json|jsonl|ndjson|parquet|arrow|feather|tar|tfrecords?)(\.(gz|zst|bz2))?(\?.*)?", re.IGNORECASE
)


def source_of(data: object, options: SourceOptions) -> WriteSource:
    """Return the WriteSource for the data of write, or for that of a task."""
    if not isinstance(data, Excerpt):
        return _of_kind(_unwrapped(data, options), options)
    source = _of_kind(data.data, options)
    if data.first:
        source.begin_at(data.first)
    return source


def lists_paths(data: object, transform: object, names: Sequence[str] | None) -> bool:
    """Report whether the data is a list of files to read. With a transform or names, the paths are the rows."""
    return transform is None and not names and _is_stored_sequence(data) and bool(data) and _are_data_paths(data)


def urls_of(data: Any, transform: object, names: Sequence[str] | None) -> list[str]:
    """Return the URLs that the data is read from, if they are known."""
    if is_plain(data) or isinstance(data, Stream):
        paths = [files.path for files in data._files.leaves()]
    else:
        paths = data if lists_paths(data, transform, names) else [data]
    return [os.fsdecode(path) for path in paths if isinstance(path, (str, bytes)) and "://" in os.fsdecode(path)]


def _is_stored_sequence(data: object) -> TypeGuard[Sequence[object]]:
    """Report whether the data is a sequence whose items can be looked at without running a Dataset of the user's."""
    return is_instance(data, (list, tuple)) or (
        is_sequence(data) and type(data).__module__ in ("collections", "omegaconf.listconfig")
    )


def _are_data_paths(items: Sequence[object]) -> bool:
    """Report whether the items are paths of data files, such as "a.csv". Other strings, such as "cat.jpg", are rows."""
    if not all(
        isinstance(item, os.PathLike) or (isinstance(item, str) and _TABLE_FILE.fullmatch(item)) for item in items
    ):
        return False
    return any(not isinstance(item, str) or "://" in item or os.path.exists(item) or glob.glob(item) for item in items)


def _unwrapped(data: Any, options: SourceOptions) -> Any:
    """Convert the data to one of the forms that _of_kind knows.

    Paths become a Dataset, a Stream of uncounted files a Division, a TensorDataset a tuple, and a Mapping a dict.
    """
    if isinstance(data, (str, bytes, os.PathLike)):
        return Dataset(data)
    if isinstance(data, Stream):
        return divide(data, options.transform, options.seed, options.is_released) or Dataset(
            Dataset._of(files_of_stream(data), {})
        )
    if lists_paths(data, options.transform, options.names):
        return concat(data) if len(data) > 1 else Dataset(data[0])
    if type(data).__name__ == "TensorDataset":
        return data.tensors
    if isinstance(data, Mapping) and not isinstance(data, dict) and all(isinstance(name, str) for name in data):
        return dict(data)
    if options.job_version > UNTYPED_VIEWS_VERSION:
        return views.with_types(data, options.transform is not None)
    return data


def _of_kind(data: Any, options: SourceOptions) -> WriteSource:
    """Choose the WriteSource for the data. Several tests may match, so the more specific ones come first."""
    if is_plain(data):
        return CountedFiles(data)
    if isinstance(data, Division):
        return UncountedFiles(data.share(range(len(data))), data, options)
    if isinstance(data, FileShare):
        return UncountedFiles(data, None, options)
    if has_columns(data):
        return Arrays(data, options)
    if is_arrow(data) or _is_of_datasets(data):
        _refuse_names(options)
        return HuggingFace(data, options) if _is_of_datasets(data) else ArrowTable(data, options)
    if is_instance(data, (list, tuple, range)):
        return Listed(data)
    length = len(data) if isinstance(data, Sized) and not isinstance(data, Iterator) else None
    iterables = (
        Loader,
        *(getattr(sys.modules.get(module), "IterableDataset", ()) for module in ("torch.utils.data", "datasets")),
    )
    if length is not None and not isinstance(data, iterables) and (options.keeps_progress or not _has_own_iter(data)):
        if _has_getitem(data):
            return MapStyle(data, data if options.is_released else image_sources.map_style(data), length)
        if hasattr(data, "__getitems__"):
            return MapStyle(data, Indexed(partial(_row_of_batch, data), length), length)
    if _has_features(data, options):
        return HuggingFaceStream(data)
    if isinstance(data, Iterable):
        return Iterated(data if options.is_released else image_sources.iterable(data), data, length)
    raise TypeError(
        f"Cannot write an object of type {type(data).__name__}. Expected a Dataset, an iterable of dicts or tuples, a "
        "dict of arrays, or a table."
    )


class Arrays(WriteSource):
    """An array, or a dict or tuple of columns."""

    in_memory = True

    def __init__(self, data: Any, options: SourceOptions) -> None:
        columns = data if isinstance(data, dict) else dict(enumerate(data if isinstance(data, tuple) else [data]))
        for name, values in columns.items():
            if isinstance(values, (str, bytes)) or not isinstance(values, Sized):
                raise TypeError(
                    f"Column {name!r} must be a list or an array, but got {type(values).__name__}. Pass a dict of "
                    "lists or arrays, a list of rows, or a single path."
                )
        lengths = {name: len(values) for name, values in columns.items()}
        if len(set(lengths.values())) > 1:
            raise ValueError(f"All columns must have the same length, but got lengths {lengths}.")
        length = max(lengths.values(), default=0)
        super().__init__(data, None, length)
        self.has_code = _computes_rows(data)
        if columns is data:
            _refuse_names(options)
        by_row = columns
        if not options.is_released:
            by_row, columns = series.by_row(columns), series.plain(columns)
        self.indexed = Indexed(
            partial(_row_of_arrays, by_row, type(data) if isinstance(data, (dict, tuple)) else None), length
        )
        # With a wrong number of names, the data is read row by row, so that the first row reports the mistake.
        if options.transform is None and not (options.names and len(options.names) != len(columns)):
            names = options.names or (columns if options.is_released else map(str, columns))
            self.arrays = columns = dict(zip(names, columns.values()))
        in_arrow = {
            name: values for name, values in columns.items() if series.is_arrow_array(values) and isinstance(name, str)
        }
        if in_arrow and not options.is_released:
            import pyarrow  # type: ignore[import-untyped, unused-ignore]

            from .arrow import ArrowSource

            self.copied = ArrowSource(pyarrow.table(in_arrow), options.transform is not None)
            self.indexed = Indexed(partial(_tracked_row, self.indexed.__getitem__), length)

    def head(self) -> Sequence[object]:
        return list(islice(self.data, BLOCK)) if is_array(self.data) and len(self.data.shape) == 1 else ()


class _ArrowRows(WriteSource):
    """Arrow data whose rows Python reads."""

    def _set_class_columns(self, types: dict[str, str]) -> None:
        """Record the columns that have class labels. types has the integer type of each."""
        self.stored = [{"name": name, "kind": "number", "type": stored} for name, stored in types.items()]
        self.classes = dict.fromkeys(types, [])  # Go finds their names in the schema

    def _read_as_released(self, rows: Any) -> None:
        """Read the rows as v0.2.0 and v0.3.0 did, to resume one of their writes."""
        self.indexed = Indexed(rows, self.length or 0)
        self.stored, self.classes = rows.stored, rows.classes


class ArrowTable(_ArrowRows):
    """Data in memory that exports Arrow."""

    in_memory = True
    may_hold_file = True

    def __init__(self, data: Any, options: SourceOptions) -> None:
        from . import arrow, arrow_rows

        table = arrow.table_of(data)
        get: Any = partial(arrow.row_of, table)
        super().__init__(table, Indexed(partial(_tracked_row, get), len(table), is_fresh=True), len(table))
        self.arrow = table if options.transform is None else None
        if options.is_released:
            from .released.arrow_rows import of_table

            self._read_as_released(of_table(table, get))
        else:
            self.copied = arrow.ArrowSource(table, options.transform is not None)
            self._set_class_columns(arrow_rows.classes_of(table.schema))

    def sample(self) -> object:
        from .arrow import row_of

        return [row_of(self.data, row) for row in fingerprint.spread(len(self.data), 256)]


class HuggingFace(_ArrowRows):
    """A datasets.Dataset."""

    has_code = True
    may_hold_file = True

    def __init__(self, data: datasets.Dataset, options: SourceOptions) -> None:
        from .._data.huggingface import formatted
        from . import arrow, arrow_rows

        super().__init__(data, Indexed(data.__getitem__, len(data)), len(data))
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
            self.indexed = Indexed(partial(_tracked_row, rows), len(data), is_fresh=True)
            self.copied.names = [
                name for name in self.copied.names if not arrow_rows.decodes_sounds(data.features[name])
            ]
            self._set_class_columns(arrow_rows.classes_of(data.features.arrow_schema))

    def sample(self) -> object:
        return self.data._fingerprint


class Listed(WriteSource):
    """A list, tuple or range of rows."""

    in_memory = True

    def __init__(self, data: Sequence[object]) -> None:
        super().__init__(data, Indexed(data.__getitem__, len(data)), len(data))
        self.has_code = _computes_rows(data)

    def head(self) -> Sequence[object]:
        return list(islice(self.data, BLOCK))

    def read(self, spans: Sequence[range]) -> Blocks | None:
        if plain_type(self.data) not in (list, tuple, range):
            return None
        blocks = (range(first, min(first + BLOCK, span.stop)) for span in spans for first in span[::BLOCK])
        return ((block, list(self.data[block.start - self.first : block.stop - self.first])) for block in blocks)


class MapStyle(WriteSource):
    """A Dataset of the user's, with __len__, and __getitem__ or __getitems__."""

    has_code = True
    may_hold_file = True


class Iterated(WriteSource):
    """Any other iterable. Its length may be an estimate."""

    has_code = True
    iterable: SequentialRows

    def __init__(self, rows: Iterable[object], data: object, length: int | None) -> None:
        super().__init__(data, Indexed(_SentRow.unpack, 1), length)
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


class HuggingFaceStream(Iterated, _ArrowRows):
    """A datasets.IterableDataset that has features. Its values are copied with those types."""

    def __init__(self, data: datasets.IterableDataset) -> None:
        from . import arrow_rows
        from .stream_rows import StreamRows

        super().__init__(image_sources.iterable(data), data, None)
        self.copied = self._rows = StreamRows(data.features)
        self.indexed = Indexed(partial(_tracked_sent_row, self._rows.track), 1, is_fresh=True)
        self._set_class_columns(arrow_rows.classes_of(data.features.arrow_schema))

    def read(self, spans: Sequence[range]) -> Blocks:
        for numbers, rows in super().read(spans):
            yield numbers, list(map(self._rows.track, numbers, rows))


def _has_features(data: Any, options: SourceOptions) -> bool:
    """Report whether the data is a datasets.IterableDataset whose features give the types of its values.

    They don't if it has a format such as "torch". Jobs of older versions ignored the features, and must resume that
    way.
    """
    if options.job_version <= UNTYPED_STREAMS_VERSION or not image_sources.is_stream_of_datasets(data):
        return False
    return bool(data.features) and getattr(data._formatting, "format_type", None) is None


def _refuse_names(options: SourceOptions) -> None:
    """Reject the names option for data that has column names, unless a transform is set, which may return tuples."""
    if options.names and options.transform is None:
        raise ValueError("The names argument only applies to tuple rows, but this data already has column names.")


def _has_own_iter(data: object) -> bool:
    """Report whether the data has an __iter__ that may give other rows than its __getitem__."""
    method = getattr(type(data), "__iter__", None)
    return method is not None and method is not Sequence.__iter__


def _computes_rows(data: object) -> bool:
    """Report whether a subclass of list or tuple computes its rows."""
    return isinstance(data, (list, tuple)) and type(data).__getitem__ not in (list.__getitem__, tuple.__getitem__)


def _has_getitem(data: object) -> bool:
    """Report whether the data implements __getitem__, ignoring the one in torch's base class, which only raises."""
    base = getattr(sys.modules.get("torch.utils.data"), "Dataset", None)
    method = getattr(type(data), "__getitem__", None)
    return method is not None and method is not getattr(base, "__getitem__", None)


def _is_of_datasets(data: object) -> bool:
    return type(data).__module__ == "datasets.arrow_dataset"


def _row_of_batch(data: Any, row: int) -> object:
    """Return one row of a Dataset that has only __getitems__, by asking for a batch of one."""
    for item in data.__getitems__([row]):
        return item
    raise IndexError(
        "The Dataset's __getitems__ method returned no rows when one was requested. Check whether it raises "
        "StopIteration internally."
    )


def _row_of_arrays(columns: Mapping[Any, Any], kind: type | None, row: int) -> object:
    """Return a row of the columns of a dict or a tuple, or else the value of the only column."""

    def value_in(values: Any) -> object:
        value = getattr(values, "iloc", values)[row]
        return value.as_py() if series.is_arrow_array(values) else value

    if kind is not None and issubclass(kind, dict):
        return {name: value_in(values) for name, values in columns.items()}
    return value_in(columns[0]) if kind is None else tuple(map(value_in, columns.values()))


def _tracked_row(get: Callable[[int], Any], number: int) -> object:
    """Return a row that knows its number in the source, so that Go can copy its unchanged values."""
    row = get(number)
    return source_row(row, number) if type(row) is dict else row


def _tracked_sent_row(track: Callable[[int, Any], object], sent: _SentRow) -> object:
    return track(sent.number, sent.unpack())


class _SentRow:
    """Carries a row of an iterable to a worker.

    Workers can't index an iterable, so the Loader sends them this object as the index. It prints as the row's number,
    for error messages.
    """

    def __init__(self, number: int, row: object) -> None:
        self.number, self._row = number, row

    def __repr__(self) -> str:
        return str(self.number)

    def __reduce__(self) -> tuple[object, ...]:
        return _SentRow, (self.number, for_pickle(self._row))

    def unpack(self) -> object:
        return self._row
