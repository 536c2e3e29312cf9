"""The sources that write() accepts, other than files (see file_sources.py).

Each class defines how its rows are read and fingerprinted.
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
    """Create the WriteSource for the data passed to write(), or for an executor task's slice of it."""
    if not isinstance(data, Excerpt):
        return _of_kind(_unwrapped(data, options), options)
    source = _of_kind(data.data, options)
    if data.first:
        source.begin_at(data.first)
    return source


def lists_paths(data: object, transform: object, names: Sequence[str] | None) -> bool:
    """Return whether `data` is a list of paths to data files that write() should read.

    If `transform` or `names` is given, the paths are treated as row values instead.
    """
    return transform is None and not names and _is_stored_sequence(data) and bool(data) and _are_data_paths(data)


def urls_of(data: Any, transform: object, names: Sequence[str] | None) -> list[str]:
    """Return the URLs that the data is read from, if they are known."""
    if is_plain(data) or isinstance(data, Stream):
        paths = [files.path for files in data._files.leaves()]
    else:
        paths = data if lists_paths(data, transform, names) else [data]
    return [os.fsdecode(path) for path in paths if isinstance(path, (str, bytes)) and "://" in os.fsdecode(path)]


def _is_stored_sequence(data: object) -> TypeGuard[Sequence[object]]:
    """Return whether `data` is a list-like container whose items can be read without running a Dataset."""
    return is_instance(data, (list, tuple)) or (
        is_sequence(data) and type(data).__module__ in ("collections", "omegaconf.listconfig")
    )


def _are_data_paths(items: Sequence[object]) -> bool:
    """Return whether `items` are paths to data files, such as "a.csv", rather than values, such as "cat.jpg"."""
    if not all(
        isinstance(item, os.PathLike) or (isinstance(item, str) and _TABLE_FILE.fullmatch(item)) for item in items
    ):
        return False
    return any(not isinstance(item, str) or "://" in item or os.path.exists(item) or glob.glob(item) for item in items)


def _unwrapped(data: Any, options: SourceOptions) -> Any:
    """Convert `data` to one of the types that _select_source supports.

    Paths become a Dataset, a TensorDataset becomes a tuple, and a Mapping becomes a dict. A Stream becomes a
    FilePartitioner if its row count is unknown, and a Dataset otherwise.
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
    """Wrap `data` in the matching WriteSource subclass, checking the most specific types first."""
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
    if length is not None and _should_read_by_index(data, options):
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


def _should_read_by_index(data: object, options: SourceOptions) -> bool:
    """Return whether to prefer indexing over iteration for `data`, which has a length."""
    iterables = (
        Loader,
        *(getattr(sys.modules.get(module), "IterableDataset", ()) for module in ("torch.utils.data", "datasets")),
    )
    if isinstance(data, iterables):
        return False
    return options.keeps_progress or not _has_own_iter(data)


class Arrays(WriteSource):
    """The WriteSource for a single array, or for a dict or tuple of columns."""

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
        # If the number of names is wrong, read row by row, so that encoding the first row raises the error.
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
    """Base class for sources with an Arrow schema that are read in Python rather than by the Go process."""

    def _set_class_columns(self, types: dict[str, str]) -> None:
        """Record which columns contain class labels. `types` maps each column name to its integer dtype."""
        self.stored = [{"name": name, "kind": "number", "type": stored} for name, stored in types.items()]
        self.classes = dict.fromkeys(types, [])  # the Go process reads the class names from the schema

    def _read_as_released(self, rows: Any) -> None:
        """Use the legacy row reader `rows`, in order to resume a write started by v0.2.0 or v0.3.0."""
        self.indexed = Indexed(rows, self.length or 0)
        self.stored, self.classes = rows.stored, rows.classes


class ArrowTable(_ArrowRows):
    """The WriteSource for in-memory data that can be converted to an Arrow table, such as a DataFrame."""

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
    """The WriteSource for a Hugging Face datasets.Dataset."""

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
    """The WriteSource for a list, tuple or range of rows."""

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
    """The WriteSource for a custom Dataset that defines __len__ and either __getitem__ or __getitems__."""

    has_code = True
    may_hold_file = True


class Iterated(WriteSource):
    """The WriteSource for a generic iterable, which is read sequentially. `length` may be an estimate."""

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
    """The WriteSource for a datasets.IterableDataset with declared features, whose types are preserved."""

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
    """Return whether `data` is a datasets.IterableDataset whose features should determine the column types.

    The features don't apply if the dataset has a format such as "torch". Older versions ignored the features, so
    they are also ignored when a job started by one of those versions is resumed.
    """
    if options.job_version <= UNTYPED_STREAMS_VERSION or not image_sources.is_stream_of_datasets(data):
        return False
    return bool(data.features) and getattr(data._formatting, "format_type", None) is None


def _refuse_names(options: SourceOptions) -> None:
    """Raise ValueError if `names` is set. Call this for sources that already have column names.

    `names` is still allowed with a transform, which may return tuples.
    """
    if options.names and options.transform is None:
        raise ValueError("The names argument only applies to tuple rows, but this data already has column names.")


def _has_own_iter(data: object) -> bool:
    """Return whether `data` defines a custom __iter__, which may yield different rows than __getitem__."""
    method = getattr(type(data), "__iter__", None)
    return method is not None and method is not Sequence.__iter__


def _computes_rows(data: object) -> bool:
    """Return whether `data` is an instance of a list or tuple subclass that overrides __getitem__."""
    return isinstance(data, (list, tuple)) and type(data).__getitem__ not in (list.__getitem__, tuple.__getitem__)


def _has_getitem(data: object) -> bool:
    """Return whether `data` implements __getitem__, not counting the stub in torch.utils.data.Dataset."""
    base = getattr(sys.modules.get("torch.utils.data"), "Dataset", None)
    method = getattr(type(data), "__getitem__", None)
    return method is not None and method is not getattr(base, "__getitem__", None)


def _is_of_datasets(data: object) -> bool:
    return type(data).__module__ == "datasets.arrow_dataset"


def _row_of_batch(data: Any, row: int) -> object:
    """Fetch one row from a Dataset that only implements __getitems__, by requesting a batch of size 1."""
    for item in data.__getitems__([row]):
        return item
    raise IndexError(
        "The Dataset's __getitems__ method returned no rows when one was requested. Check whether it raises "
        "StopIteration internally."
    )


def _row_of_arrays(columns: Mapping[Any, Any], kind: type | None, row: int) -> object:
    """Return one row of `columns` as a dict or tuple, according to `row_type`.

    If `row_type` is None, there is a single column, and its value is returned directly.
    """

    def value_in(values: Any) -> object:
        value = getattr(values, "iloc", values)[row]
        return value.as_py() if series.is_arrow_array(values) else value

    if kind is not None and issubclass(kind, dict):
        return {name: value_in(values) for name, values in columns.items()}
    return value_in(columns[0]) if kind is None else tuple(map(value_in, columns.values()))


def _tracked_row(get: Callable[[int], Any], number: int) -> object:
    """Fetch a row and, if it is a dict, tag it with its index so that unchanged values can be copied."""
    row = get(number)
    return source_row(row, number) if type(row) is dict else row


def _tracked_sent_row(track: Callable[[int, Any], object], sent: _SentRow) -> object:
    return track(sent.number, sent.unpack())


class _SentRow:
    """Wraps a row from an iterable so that it can be sent to a worker in place of a dataset index.

    This is needed because workers can't index an iterable. Its repr is the row number, for error messages.
    """

    def __init__(self, number: int, row: object) -> None:
        self.number, self._row = number, row

    def __repr__(self) -> str:
        return str(self.number)

    def __reduce__(self) -> tuple[object, ...]:
        return _SentRow, (self.number, for_pickle(self._row))

    def unpack(self) -> object:
        return self._row
