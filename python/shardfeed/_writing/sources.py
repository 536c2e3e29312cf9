"""The sources that write() accepts, other than files (see file_sources.py).

Each class defines how its rows are read and fingerprinted.
"""

import glob
import os
import re
import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence, Sized
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeGuard

from .._base.stand_ins import is_instance, plain_type
from .._batches.step import Step
from .._data.dataset import Dataset, concat, is_plain
from .._data.stream import Stream
from .._loading.loader import Loader
from .._loading.stepper import Stepper
from .._options.sequences import is_sequence
from .._transforms.values.copies import source_row
from . import fingerprint, image_sources, series, views
from .division import FilePartitioner, get_stream_files, make_partitioner
from .file_sources import CountedFiles, UncountedFiles
from .images import wrap_for_pickling
from .iterable import SequentialRows
from .program import BLOCK_ROWS
from .scanning import FileShare
from .source import Blocks, CallableDataset, Excerpt, SourceOptions, WriteSource, is_array, is_columnar
from .values import is_arrow

if TYPE_CHECKING:
    import datasets

_TABLE_FILE = re.compile(
    r"[^\n?]*\.(csv|tsv|json|jsonl|ndjson|parquet|arrow|feather|tar|tfrecords?)(\.(gz|zst|bz2))?(\?.*)?", re.IGNORECASE
)


def make_source(data: object, options: SourceOptions) -> WriteSource:
    """Create the WriteSource for the data passed to write(), or for an executor task's slice of it."""
    if not isinstance(data, Excerpt):
        return _select_source(_normalize_data(data, options), options)
    source = _select_source(data.data, options)
    if data.first:
        source.set_row_offset(data.first)
    return source


def is_path_list(data: object, transform: object, names: Sequence[str] | None) -> bool:
    """Return whether `data` is a list of paths to data files that write() should read.

    If `transform` or `names` is given, the paths are treated as row values instead.
    """
    return transform is None and not names and _is_plain_sequence(data) and bool(data) and _are_data_paths(data)


def source_urls(data: Any, transform: object, names: Sequence[str] | None) -> list[str]:
    """Return the URLs that the data is read from, if they are known."""
    if is_plain(data) or isinstance(data, Stream):
        paths = [files.path for files in data._files.leaves()]
    else:
        paths = data if is_path_list(data, transform, names) else [data]
    return [os.fsdecode(path) for path in paths if isinstance(path, (str, bytes)) and "://" in os.fsdecode(path)]


def _is_plain_sequence(data: object) -> TypeGuard[Sequence[object]]:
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


def _normalize_data(data: Any, options: SourceOptions) -> Any:
    """Convert `data` to one of the types that _select_source supports.

    Paths become a Dataset, a TensorDataset becomes a tuple, and a Mapping becomes a dict. A Stream becomes a
    FilePartitioner if its row count is unknown, and a Dataset otherwise.
    """
    if isinstance(data, (str, bytes, os.PathLike)):
        return Dataset(data)
    if isinstance(data, Stream):
        return make_partitioner(data, options.transform, options.seed) or Dataset(
            Dataset._of(get_stream_files(data), {})
        )
    if is_path_list(data, options.transform, options.names):
        return concat(data) if len(data) > 1 else Dataset(data[0])
    if type(data).__name__ == "TensorDataset":
        return data.tensors
    if isinstance(data, Mapping) and not isinstance(data, dict) and all(isinstance(name, str) for name in data):
        return dict(data)
    return views.unwrap_typed_dataset(data, options.transform is not None)


def _select_source(data: Any, options: SourceOptions) -> WriteSource:
    """Wrap `data` in the matching WriteSource subclass, checking the most specific types first."""
    if is_plain(data):
        return CountedFiles(data)
    if isinstance(data, FilePartitioner):
        return UncountedFiles(data.make_share(range(len(data))), data)
    if isinstance(data, FileShare):
        return UncountedFiles(data, None)
    if is_columnar(data):
        return ArraySource(data, options)
    if is_arrow(data) or _is_hf_dataset(data):
        _reject_names(options)
        return HuggingFaceSource(data, options) if _is_hf_dataset(data) else ArrowTableSource(data, options)
    if is_instance(data, (list, tuple, range)):
        return ListSource(data)
    length = len(data) if isinstance(data, Sized) and not isinstance(data, Iterator) else None
    if length is not None and _should_read_by_index(data, options):
        if _has_getitem(data):
            return MapStyleSource(data, image_sources.adapt_map_style(data), length)
        if hasattr(data, "__getitems__"):
            return MapStyleSource(data, CallableDataset(partial(_get_row_via_getitems, data), length), length)
    if _has_usable_features(data):
        return HuggingFaceStreamSource(data)
    if isinstance(data, Iterable):
        return IterableSource(image_sources.adapt_iterable(data), data, length)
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
    return options.saves_progress or not _has_custom_iter(data)


class ArraySource(WriteSource):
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
        self.runs_user_code = _overrides_getitem(data)
        if columns is data:
            _reject_names(options)
        by_row, columns = series.by_row(columns), series.to_encodable(columns)
        self.indexed = CallableDataset(
            partial(_get_row_from_columns, by_row, type(data) if isinstance(data, (dict, tuple)) else None), length
        )
        # If the number of names is wrong, read row by row, so that encoding the first row raises the error.
        if options.transform is None and not (options.names and len(options.names) != len(columns)):
            names = options.names or map(str, columns)
            self.arrays = columns = dict(zip(names, columns.values()))
        arrow_columns = {
            name: values for name, values in columns.items() if series.is_arrow_array(values) and isinstance(name, str)
        }
        if arrow_columns:
            import pyarrow  # type: ignore[import-untyped, unused-ignore]

            from .arrow import ArrowSource

            self.copy_source = ArrowSource(pyarrow.table(arrow_columns), options.transform is not None)
            self.indexed = CallableDataset(partial(_get_tracked_row, self.indexed.__getitem__), length)

    def head(self) -> Sequence[object]:
        return list(islice(self.data, BLOCK_ROWS)) if is_array(self.data) and len(self.data.shape) == 1 else ()


class _ArrowBackedSource(WriteSource):
    """Base class for sources with an Arrow schema that are read in Python rather than by the Go process."""

    def _set_class_columns(self, types: dict[str, str]) -> None:
        """Record which columns contain class labels. `types` maps each column name to its integer dtype."""
        self.stored = [{"name": name, "kind": "number", "type": stored} for name, stored in types.items()]
        self.classes = dict.fromkeys(types, [])  # the Go process reads the class names from the schema


class ArrowTableSource(_ArrowBackedSource):
    """The WriteSource for in-memory data that can be converted to an Arrow table, such as a DataFrame."""

    in_memory = True

    def __init__(self, data: Any, options: SourceOptions) -> None:
        from . import arrow, arrow_rows

        table = arrow.to_table(data)
        get: Any = partial(arrow.get_row, table)
        super().__init__(
            table, CallableDataset(partial(_get_tracked_row, get), len(table), returns_new_rows=True), len(table)
        )
        self.arrow = table if options.transform is None else None
        self.copy_source = arrow.ArrowSource(table, options.transform is not None)
        self._set_class_columns(arrow_rows.class_label_types(table.schema))

    def fingerprint_input(self) -> object:
        from .arrow import get_row

        return [get_row(self.data, row) for row in fingerprint.spaced_indices(len(self.data), 256)]


class HuggingFaceSource(_ArrowBackedSource):
    """The WriteSource for a Hugging Face datasets.Dataset."""

    runs_user_code = True

    def __init__(self, data: datasets.Dataset, options: SourceOptions) -> None:
        from .._data.huggingface import formatted
        from . import arrow, arrow_rows

        super().__init__(data, CallableDataset(data.__getitem__, len(data)), len(data))
        self.arrow = data if options.transform is None and is_arrow(data) else None
        has_plain_rows = data._format_type is None and not data._format_kwargs
        if self.arrow is None and not has_plain_rows:
            return
        self.copy_source = arrow.ArrowSource(data)
        self.changes_images = arrow_rows.converts_images(data)
        if self.changes_images or self.arrow is None:
            self.arrow = None
            rows = arrow_rows.DatasetRows(formatted(data).with_format(None))
            self.indexed = CallableDataset(partial(_get_tracked_row, rows), len(data), returns_new_rows=True)
            self.copy_source.names = [
                name for name in self.copy_source.names if not arrow_rows.decodes_audio(data.features[name])
            ]
            self._set_class_columns(arrow_rows.class_label_types(data.features.arrow_schema))

    def fingerprint_input(self) -> object:
        return self.data._fingerprint


class ListSource(WriteSource):
    """The WriteSource for a list, tuple or range of rows."""

    in_memory = True

    def __init__(self, data: Sequence[object]) -> None:
        super().__init__(data, CallableDataset(data.__getitem__, len(data)), len(data))
        self.runs_user_code = _overrides_getitem(data)

    def head(self) -> Sequence[object]:
        return list(islice(self.data, BLOCK_ROWS))

    def read(self, spans: Sequence[range]) -> Blocks | None:
        if plain_type(self.data) not in (list, tuple, range):
            return None
        blocks = (range(first, min(first + BLOCK_ROWS, span.stop)) for span in spans for first in span[::BLOCK_ROWS])
        return ((block, list(self.data[block.start - self.first : block.stop - self.first])) for block in blocks)


class MapStyleSource(WriteSource):
    """The WriteSource for a custom Dataset that defines __len__ and either __getitem__ or __getitems__."""

    runs_user_code = True


class IterableSource(WriteSource):
    """The WriteSource for a generic iterable, which is read sequentially. `length` may be an estimate."""

    runs_user_code = True
    iterable: SequentialRows

    def __init__(self, rows: Iterable[object], data: object, length: int | None) -> None:
        super().__init__(data, CallableDataset(_RowAsIndex.unpack, 1), length)
        self.iterable = SequentialRows(rows, length)

    def fingerprint_input(self) -> object:
        return self.iterable.head

    def head(self) -> Sequence[object]:
        return self.iterable.head

    def read(self, spans: Sequence[range]) -> Blocks:
        return (block for span in spans for block in self.iterable.read(span))

    def steps(self, span: range, stepper: Stepper, block_size: Callable[[], int]) -> Generator[Step]:
        for number, (positions, rows) in enumerate(self.iterable.read(span)):
            yield Step(0, number, list(map(_RowAsIndex, positions, rows)), 0, False, positions)


class HuggingFaceStreamSource(IterableSource, _ArrowBackedSource):
    """The WriteSource for a datasets.IterableDataset with declared features, whose types are preserved."""

    def __init__(self, data: datasets.IterableDataset) -> None:
        from . import arrow_rows
        from .stream_rows import StreamRows

        super().__init__(image_sources.adapt_iterable(data), data, None)
        self.copy_source = self._rows = StreamRows(data.features)
        self.indexed = CallableDataset(partial(_unpack_and_track, self._rows.track), 1, returns_new_rows=True)
        self._set_class_columns(arrow_rows.class_label_types(data.features.arrow_schema))

    def read(self, spans: Sequence[range]) -> Blocks:
        for numbers, rows in super().read(spans):
            yield numbers, list(map(self._rows.track, numbers, rows))


def _has_usable_features(data: Any) -> bool:
    """Return whether `data` is a datasets.IterableDataset whose features should determine the column types.

    The features don't apply if the dataset has a format such as "torch".
    """
    if not image_sources.is_hf_iterable_dataset(data):
        return False
    return bool(data.features) and getattr(data._formatting, "format_type", None) is None


def _reject_names(options: SourceOptions) -> None:
    """Raise ValueError if `names` is set. Call this for sources that already have column names.

    `names` is still allowed with a transform, which may return tuples.
    """
    if options.names and options.transform is None:
        raise ValueError("The names argument only applies to tuple rows, but this data already has column names.")


def _has_custom_iter(data: object) -> bool:
    """Return whether `data` defines a custom __iter__, which may yield different rows than __getitem__."""
    method = getattr(type(data), "__iter__", None)
    return method is not None and method is not Sequence.__iter__


def _overrides_getitem(data: object) -> bool:
    """Return whether `data` is an instance of a list or tuple subclass that overrides __getitem__."""
    return isinstance(data, (list, tuple)) and type(data).__getitem__ not in (list.__getitem__, tuple.__getitem__)


def _has_getitem(data: object) -> bool:
    """Return whether `data` implements __getitem__, not counting the stub in torch.utils.data.Dataset."""
    base = getattr(sys.modules.get("torch.utils.data"), "Dataset", None)
    method = getattr(type(data), "__getitem__", None)
    return method is not None and method is not getattr(base, "__getitem__", None)


def _is_hf_dataset(data: object) -> bool:
    return type(data).__module__ == "datasets.arrow_dataset"


def _get_row_via_getitems(data: Any, row: int) -> object:
    """Fetch one row from a Dataset that only implements __getitems__, by requesting a batch of size 1."""
    for item in data.__getitems__([row]):
        return item
    raise IndexError(
        "The Dataset's __getitems__ method returned no rows when one was requested. Check whether it raises "
        "StopIteration internally."
    )


def _get_row_from_columns(columns: Mapping[Any, Any], row_type: type | None, row: int) -> object:
    """Return one row of `columns` as a dict or tuple, according to `row_type`.

    If `row_type` is None, there is a single column, and its value is returned directly.
    """

    def get_value(values: Any) -> object:
        value = getattr(values, "iloc", values)[row]
        return value.as_py() if series.is_arrow_array(values) else value

    if row_type is not None and issubclass(row_type, dict):
        return {name: get_value(values) for name, values in columns.items()}
    return get_value(columns[0]) if row_type is None else tuple(map(get_value, columns.values()))


def _get_tracked_row(get: Callable[[int], Any], number: int) -> object:
    """Fetch a row and, if it is a dict, tag it with its index so that unchanged values can be copied."""
    row = get(number)
    return source_row(row, number) if type(row) is dict else row


def _unpack_and_track(track: Callable[[int, Any], object], index: _RowAsIndex) -> object:
    return track(index.number, index.unpack())


class _RowAsIndex:
    """Wraps a row from an iterable so that it can be sent to a worker in place of a dataset index.

    This is needed because workers can't index an iterable. Its repr is the row number, for error messages.
    """

    def __init__(self, number: int, row: object) -> None:
        self.number, self._row = number, row

    def __repr__(self) -> str:
        return str(self.number)

    def __reduce__(self) -> tuple[object, ...]:
        return _RowAsIndex, (self.number, wrap_for_pickling(self._row))

    def unpack(self) -> object:
        return self._row
