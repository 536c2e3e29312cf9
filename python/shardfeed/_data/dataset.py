"""The public class Dataset, and the functions concat and mix."""

from __future__ import annotations

import os
import random
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from operator import methodcaller
from typing import TYPE_CHECKING, Any, Literal, SupportsIndex, TypeVar, cast, overload

import numpy

from .._base.warning import warn
from .._batches.step import row_numbers
from .._feed.calls import Caller, ColumnInfo, Ended
from .._feed.layout import Layout
from .._feed.process import Feed
from .._feed.rows import decode
from .._feed.tables import Table
from .._options import images as image_options
from .._options.checks import integer, seconds
from .._options.reading import fill_of
from .._options.sequences import is_sequence
from . import operations
from .bad_rows import allows, may_skip, rows_after, samples_in
from .blame import is_bad_row
from .files import Files
from .holdout import allowed_in
from .operations import Operation
from .stream import Stream
from .summary import counted, listed, name_of, summary
from .wrappers import parts_of

_Self = TypeVar("_Self", bound="Dataset")
_Row = TypeVar("_Row")
_Answer = TypeVar("_Answer")

if TYPE_CHECKING:
    import torch.utils.data
    from numpy.typing import NDArray
    from typing_extensions import TypeAlias, Unpack

    from .._options.hints import HasRows, HuggingFaceDataset, Numbers, Options, Path, Row, Selection, Strategy
    from .._options.images import Array

    _Counted: TypeAlias = "Dataset | Path | HuggingFaceDataset"
    _Base = torch.utils.data.Dataset[Any]  # PyTorch takes any object with rows, but its annotations ask for this class
else:
    _Base = object
    # For typing.get_type_hints.
    Array = Buckets = Numbers = Options = Row = Selection = Strategy = _Counted = Any
    Unpack = {Options: Any}


class Dataset(_Base):
    """The rows of a file, a directory, a pattern or a URL, as dicts of Python values.

    Its rows are counted and numbered, unlike those of a Stream. Counting may read all files, unless the path is an
    index from the command `shardfeed index`. That is not the index.json that write and convert put beside their shards.

    It takes the options of Loader that say how to read, such as columns, fill and image_size.
    shardfeed.Loader reads it in Go, as fast as its path, and shards it by itself. It also works in a DataLoader,
    PyTorch's or shardfeed's, which reads it through Python and needs a sampler for several ranks. It can be pickled.
    It keeps to the files that it saw first: newer ones aren't read, and a changed one is an error.

    select, split, weighted, pack and bucket return another Dataset, and copy no data. But an operation with a value
    for each row, such as weighted, takes up to a few tens of bytes a row in each process that opens the result.

    Dataset(dataset, **options) overrides options, and None removes one. A Loader's options override them too, even with
    a default such as image_flip=False. There, None keeps the Dataset's value, except for split, config, csv, field,
    orient, marker and copy_files.

    The option timeout limits the wait for rows. While the data opens, it counts only the time in which a remote store
    sends nothing, or a stopped process blocks the cache: listing, decoding and packing may take any time. A Loader
    inherits its Dataset's timeout, and the result of an operation inherits the longest among its sources.

    For a type checker, it is a torch.utils.data.Dataset. At run time it is no subclass, and needs no torch. A subclass
    that overrides __getitem__ annotates the index as SupportsIndex or Any.
    """

    _is_closed = False

    def __init__(self, path: _Counted, **options: Unpack[Options]) -> None:
        if TYPE_CHECKING:
            Options(**options)  # for jedi
        if isinstance(path, Stream):
            raise TypeError(
                "Cannot create a Dataset from a Stream, which does not support indexing. Pass the file path to "
                "Dataset, or pass the Stream directly to shardfeed.Loader."
            )
        if is_sequence(path) or isinstance(path, (set, Iterator)):
            raise TypeError(
                f"Dataset expects a single path, but got {type(path).__name__}. To read several files, pass a glob "
                'pattern such as "data/*.parquet", or use shardfeed.concat(paths). To read in-memory rows, save them '
                "with shardfeed.write first."
            )
        timeout = seconds(options.pop("timeout", 0))
        files = (
            path._files.changed(**options)
            if isinstance(path, Dataset) and is_plain(path)
            else operations.describe(path, options)
        )
        files.timeout = timeout or files.timeout
        self._describe(files, None)
        self._open()

    @classmethod
    def _of(cls, files: Files, table: dict[str, Any]) -> Dataset:
        """Return a Dataset for files that a Loader has opened. It starts no process until it needs one."""
        dataset = cls.__new__(cls)
        dataset._describe(files, table)
        return dataset

    def _describe(self, files: Files, table: Any) -> None:
        self._files, self._table = files, table
        self._feed: Table | None = None
        self._skipped: set[int] = set()

    def __len__(self) -> int:
        return int(self._table["rows"])

    @property
    def columns(self) -> list[str]:
        """The keys of a row."""
        return list(self._table["names"] or self._open().table["names"])

    @property
    def classes(self) -> list[str] | None:
        """The names of the classes in the column "label", or else in the first column that has some. None if "label" has integers without names."""
        classes = self.categories
        for column in self._table["stored"]:
            if (
                column["name"] == "label"
                and column["kind"] == "number"
                and "int" in column["type"]
                and not column.get("shape")
            ):
                return classes.get("label") or None
        first = next((column["name"] for column in self._table["stored"] if column["name"] in classes), "")
        return classes.get("label") or classes.get(first)

    @property
    def categories(self) -> dict[str, list[str]]:
        """The names for the codes in each column of categories or classes, also of those in a matrix."""
        return {column: list(names or ()) for column, names in self._table["classes"].items()}

    def __getitem__(self, index: SupportsIndex) -> Row:
        if isinstance(index, (slice, str)) or is_sequence(index):
            raise TypeError(
                f"Dataset indices must be integers, not {type(index).__name__}. Use dataset.select(indices) to get "
                "several rows, or dataset.column(name) to get a column."
            )
        return self._read([index])[0]

    if TYPE_CHECKING:  # Python's loops call __getitem__ until it raises IndexError

        def __iter__(self: HasRows[_Row]) -> Iterator[_Row]: ...

    def __getitems__(self, indices: Iterable[SupportsIndex]) -> list[Any]:
        return self._read(indices) if is_plain(self) else [self[index] for index in indices]

    def column(self, name: str) -> Any:
        """Return all values of a column: numbers of one shape without nulls as a numpy array, others as a list."""
        self._check_open()
        if (
            name == "file_name" and name not in self.columns and not self._files.groups
        ):  # media folders have it on request
            names = Dataset._of(_only(self._files, name, []), self._table)
            try:
                names._open()
            except ValueError as error:
                raise KeyError(f"Column {name!r} was not found. Available columns: {self.columns}.") from error
            return names.column(name)
        if name not in self.columns:
            media = not {"image", "audio", "video"}.isdisjoint(self.columns)
            raise KeyError(
                f"Column {name!r} was not found. Available columns: {self.columns}."
                + (" A directory of media files also has the column 'file_name'." if media else "")
            )
        if self._files.groups:
            raise ValueError(
                f"column() is not supported after {self._files.groups}(). Call it on the original Dataset."
            )
        stored = [c for c in self._table["stored"] if _within(c["name"], name)]
        files = _only(self._files, name, stored)
        rows, numbers = Dataset._of(files, self._table), range(self._table["rows"])
        if [c["name"] for c in stored] == [name] and "images" not in files.options:
            with suppress(ValueError, OSError):  # it has nulls, or lists that differ in length
                if _is_number(stored[0]) and not _is_list(stored[0]):
                    return _array(files, name)
                if stored[0]["kind"] == "value" and numbers and _begins_with_number(rows._read(numbers[:1])[0][name]):
                    return _array(files, name)
        values = [row[name] for at in numbers[::1024] for row in rows._read(numbers[at : at + 1024])]
        _refuse_lost(rows._open(), name)
        return values

    def select(self, indices: Selection) -> Dataset:
        """Return the rows with these numbers, in this order, or those for which a mask is true."""
        return _apply("select", [self], Integers=operations.selection(indices, len(self), self._files.shown_path()))

    def split(
        self,
        fraction: float,
        seed: int = 0,
        stratify: str | Iterable[object] | Array | None = None,
        *,
        by: Literal["row", "shard"] = "row",
    ) -> tuple[Dataset, Dataset]:
        """Return a random fraction of the rows, and the rest.

        stratify is the name of a column, or has a value for each row. The rows of each value are
        then split by the fraction, rounded to whole rows.
        by="shard" keeps each shard whole, so reading one part of remote data downloads nothing of the other.
        A shard is what is fetched at once, such as a row group of Parquet, a tar file, or a few small files.
        This works after concat, pack and an ascending select. To hold out a share of each source, split them separately.
        It depends on the seed and the shards' numbers of rows, so it is the same on all ranks, with or without an index.
        """
        if isinstance(fraction, Mapping) or numpy.ndim(fraction):
            raise TypeError(
                f"fraction must be a single number, but got {fraction!r}. For an 80/10/10 split, call split() twice: "
                "train, rest = dataset.split(0.8); val, test = rest.split(0.5)"
            )
        arguments: dict[str, Any] = {
            "Floats": operations.floats("fraction", [fraction]),
            "Seed": integer("seed", seed, 0, 2**64 - 1),
        }
        if not isinstance(by, str) or by not in ("row", "shard"):
            raise ValueError(f'The by argument must be "row" or "shard", but got {by!r}.')
        if by == "shard" and stratify is not None:
            raise ValueError(
                'stratify cannot be combined with by="shard", because a stratified split selects individual rows.'
            )
        if by == "shard":
            arguments["Integers"] = _shard_sizes(self._files)
        elif stratify is not None:
            arguments["Integers"] = operations.class_numbers(
                self.column(stratify) if isinstance(stratify, str) else stratify
            )
        name = "split_shards" if by == "shard" else "split"
        return _apply(name, [self], **arguments), _apply(name, [self], Rest=True, **arguments)

    def weighted(self, weights: Numbers, length: int | None = None) -> Dataset:
        """Draw length rows in each epoch, with replacement. weights has one for each row.

        Call it last: dataset[i], your own sampler and later operations see the same draw in every epoch.
        """
        return _apply("weighted", [self], Floats=operations.floats("weights", weights), Length=_epoch_length(length))

    def pack(
        self,
        length: int,
        column: str | None = None,
        strategy: Strategy = "best_fit",
        *,
        pad: int = 0,
        loss_mask: str | None = None,
        flatten: bool = False,
        keep: Sequence[str] = (),
        too_long: Literal["drop"] | None = None,
    ) -> Dataset:
        """Pack the documents of a column into rows of length tokens, as transformers takes them.

        "best_fit" splits only documents that are longer than a row. "concat" lays all end to end
        and splits them into rows. Call the model with use_cache=False, or documents attend to each other.
        loss_mask names a column such as "completion_mask": the labels are -100 where it is 0.
        flatten gives batches the shape [1, batch_size * length] and the key seq_idx, which
        models with recurrent or convolutional layers need to keep documents apart. Use it only with
        flash attention or such layers' kernels, since other attention takes memory by the square of the length.

        column defaults to input_ids, tokens, or the only list of integers. A stored column labels replaces the tokens
        as labels. Other columns with a value for each token are packed too, and padded with 0, but attention_mask is
        left out. Each piece of a split document counts as a document, and so does a row's padding.

        keep names columns without a value for each token, such as pixel_values. A batch has each concatenated along its
        first axis, in the order of the documents. If none of them has a value, a batch lacks the key, and a row has None.
        A single number counts as a list of one, and booleans become uint8. A document with kept values is never split:
        one that is longer than a row is an error. too_long="drop" leaves out all such documents, with or without keep.

        keep may also name position_ids, stored as [tokens] or [tokens, axes]. A batch then has [axes, batch_size, length].
        Documents without them count from 0. Single rows get the key seq_idx, which numbers their documents.

        The first use reads the lengths of all documents, and caches a plan of about 8 bytes for each.
        """
        return _apply(
            "pack", [self], **operations.packing(length, column, strategy, pad, loss_mask, flatten, keep, too_long)
        )

    def bucket(self, tokens: float, column: str | Numbers | None = None) -> Buckets:
        """Group rows of similar length, with up to this many tokens after padding. batch_size counts the groups.

        column names a column of lists, or one with the length of each row. It may also be an array
        of lengths. Lengths can have any unit, such as seconds of audio, and tokens is then in that unit.
        A group's number of rows times its longest length is at most tokens.

        A column of lengths needn't be among the option columns. Each machine reads it once. For remote tar
        or JSON files, that downloads everything, so prefer an array.

        Lists are padded with 0 and labels with -100, unless the Loader has pad. Batches get an attention_mask
        if they have input_ids. dataset[i] is a list of rows.
        """
        size = operations.bucket_size(tokens)
        if column is None or isinstance(column, str):
            return cast("Buckets", _apply("bucket", [self], Column=column, **size))
        return cast("Buckets", _apply("bucket", [self], Floats=operations.lengths(column), **size))

    def close(self) -> None:
        """Close the files, and end the Go process unless other Datasets share it. Reading a row raises RuntimeError from now on.

        Copies of this Dataset, and the Datasets and Loaders that are made from it, stay open.
        """
        self._is_closed = True
        self._close_feed()

    def __enter__(self: _Self) -> _Self:
        self._check_open()
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return summary(self, self._facts)

    def _facts(self) -> list[str]:
        names = [repr(name) for name in self._table["names"] or ()]
        size = counted(self._table["rows"], "bucket" if self._table["buckets"] else "row")
        return [name_of(self), size, f"columns=[{listed(names)}]" if names else "", "closed" if self._is_closed else ""]

    def __getstate__(self) -> dict[str, object]:
        state = {**vars(self), "_feed": None}
        state.pop("_is_closed", None)
        return state

    def _check_open(self) -> None:
        if self._is_closed:
            raise RuntimeError(
                f"{self._files.text()} is closed and can no longer be read. Read it before calling close() or leaving "
                "the with block, or create a new Dataset."
            )

    def _close_feed(self) -> None:
        feed, self._feed = self._feed, None
        if feed is not None:
            feed.close()

    def _open(self) -> Table:
        """Return the open data. Forks share it."""
        self._check_open()
        feed = self._feed
        if feed is None:
            feed = _row_feed(self._files)
            weakref.finalize(self, feed.close)
            if self._table and feed.table["rows"] != self._table["rows"]:
                feed.close()
                raise OSError(
                    f"The number of rows changed from {self._table['rows']} to {feed.table['rows']} after the Dataset "
                    "was created. Create a new Dataset."
                )
            self._feed, self._table = feed, feed.table
            if self._is_closed:  # by another thread, meanwhile
                self._close_feed()
                self._check_open()
        return feed

    def _read(self, indices: Iterable[SupportsIndex]) -> list[Any]:
        numbers = row_numbers(indices, self._table["rows"])
        if self._table["buckets"]:
            return [self._rows(self._ask(methodcaller("resolve", [bucket]))[0]) for bucket in numbers]
        return self._rows(numbers)

    def _rows(self, numbers: list[int]) -> list[dict[str, Any]]:
        rows = self._fetch(numbers)
        return [self._good(rows, k, number) for k, number in enumerate(numbers)]

    def _fetch(self, numbers: list[int]) -> Sequence[dict[str, Any]]:
        options = self._files.options
        # There is no epoch here, so random crops and flips follow the generator that loaders seed.
        epoch = random.getrandbits(31) if image_options.is_random(options) else 0
        payload = self._ask(methodcaller("rows", epoch, 0, numbers))
        if options.get("skip_bad") and (read := samples_in(payload)) != numbers:  # others have replaced lost rows
            allowed = allowed_in(self)
            if not all(allows(allowed, row) for row in read):
                payload = self._ask(methodcaller("rows", epoch, 0, numbers, allowed=allowed))
        return decode(payload)

    def _replaces_rows(self) -> bool:
        return "_files" in vars(self) and bool(self._files.options.get("skip_bad")) and not self._table["buckets"]

    def _ask(self, call: Callable[[Table], _Answer]) -> _Answer:
        """Make a call. Open the data again if its process has ended, or if a loader or the parent of this fork has closed it."""
        has_ended = False
        while True:
            feed = self._open()
            try:
                return call(feed)
            except Ended:
                if self._feed is not feed:  # another thread has closed it
                    continue
                if has_ended:
                    raise
                has_ended = True
                self._close_feed()

    def _good(self, rows: Sequence[dict[str, Any]], k: int, number: int) -> dict[str, Any]:
        """Return rows[k], or the next good row as far as skip_bad allows."""
        others = None
        while True:
            try:
                return rows[k]
            except OSError as error:
                limit = min(self._files.options.get("skip_bad", 0), self._table["samples"] - 1)
                if not may_skip(number, self._skipped, limit) or not is_bad_row(error):
                    raise
                others = others or rows_after(number, self._table["samples"], allowed_in(self))
                other = next(others, None)
                if other is None:
                    raise
                if number not in self._skipped:
                    self._skipped.add(number)
                    warn(
                        f"Skipping row {number}: {error}. Row {other} is used instead. To keep held-out rows from "
                        "being used as replacements, split the data with Dataset.select() or Dataset.split()."
                    )
            number = other
            rows, k = self._fetch([number]), 0


if TYPE_CHECKING:

    class Buckets(Dataset):
        """The result of bucket: each item is a list of rows."""

        def __getitem__(self, index: SupportsIndex) -> list[dict[str, Any]]: ...


def concat(sets: Iterable[_Counted], *, timeout: float = 0) -> Dataset:
    """Return the rows of several Datasets or paths, in the order given. timeout is that of Dataset.

    The columns must fit each other as for mix, and batch.sources says where each row is from.
    """
    return _apply("concat", sets, timeout)


# A dict is also an Iterable of paths, so the first two forms name narrower types. The last is for a list of several kinds in a variable.
@overload
def mix(  # type: ignore[overload-overlap]
    sets: Sequence[_Counted] | Mapping[str, _Counted] | Iterator[_Counted],
    weights: Numbers | Mapping[str, float],
    length: int | None = None,
    *,
    timeout: float = 0,
) -> Dataset: ...
@overload
def mix(
    sets: Sequence[_Counted | Stream] | Mapping[str, _Counted | Stream] | Iterator[_Counted | Stream],
    weights: Numbers | Mapping[str, float],
    length: int | None = None,
    *,
    timeout: float = 0,
) -> Stream: ...
@overload
def mix(
    sets: Iterable[object], weights: Numbers | Mapping[str, float], length: int | None = None, *, timeout: float = 0
) -> Any: ...
def mix(sets: Iterable[Any] | Mapping[str, Any], weights: Any, length: int | None = None, *, timeout: float = 0) -> Any:
    """Draw length rows in each epoch from several Datasets, by weight. The default is all their rows.

    The weights of packed Datasets are shares of tokens. batch.sources says where each row is from.
    A dict gives the sources names, and weights may then be one too. With names and the Loader's
    allow_changes, a run can remove sources, and add them anywhere. timeout is that of Dataset.
    If a source is a Stream, so is the result. It is endless, unless the mixture or each Stream has a length.

    At any point, each source has its share to within one row, or with a streaming order to within a global batch.
    Weights are relative, and are rounded to a denominator of at most 65,536. For a smaller share, mix a mixture.
    batch.samples numbers the rows of all sources end to end. dataset[i] sees the same draw in every epoch.
    mix(...).pack(...) packs each source separately, and keeps the shares of documents.

    The sources need the same columns, types, classes and categories. But integers of different widths become int64, and
    times get the finest unit among the sources. If a nested column has other fields in each source, a batch has a list
    with each row's value, as JSON holds it: times are numbers, and bytes are base64.
    """
    if isinstance(sets, Mapping):
        names = operations.source_names(sets)
        weights = operations.weights_of(names, weights)
        files = _operation(
            "mix", list(sets.values()), timeout, Names=names, Floats=weights, Length=_epoch_length(length)
        )
    else:
        files = _operation(
            "mix", sets, timeout, Floats=operations.floats("weights", weights), Length=_epoch_length(length)
        )
    return Stream._of(files) if files.streams() else _opened(files)


def _shard_sizes(files: Files) -> NDArray[numpy.int64]:
    """Return the number of rows in each shard.

    A split by shard stores these sizes. A Loader's options can change how tiny files are joined into shards, and the two
    sides of the split would then overlap.
    """
    with closing(_row_feed(files)) as feed:
        return numpy.array(feed.call({"Units": True}) or [], "int64")


def _epoch_length(length: int | None) -> int:
    return 0 if length is None else integer("length", length, 1)


def _apply(name: str, sets: Iterable[Any], timeout: float = 0, **arguments: object) -> Dataset:
    """Return the result of an operation on counted rows."""
    files = _operation(name, sets, timeout, **arguments)
    if files.streams():
        raise TypeError(
            f"{name}() does not support Streams because they are infinite. Use shardfeed.mix, or a single Stream with "
            "a glob pattern that matches all files."
        )
    return _opened(files)


def _operation(name: str, sets: Iterable[Any], timeout: float, **arguments: object) -> Operation:
    """Describe an operation on Datasets, Streams and paths."""
    if isinstance(sets, (str, bytes, Mapping, set)) or hasattr(sets, "select"):
        raise TypeError(f"{name}() expects a list of Datasets, but got {type(sets).__name__}.")
    parts = []
    for i, data in enumerate(sets):
        described = is_plain(data) or isinstance(data, Stream)
        if not (
            described or isinstance(data, (str, bytes, os.PathLike)) or type(data).__module__.startswith("datasets.")
        ):
            raise TypeError(
                f"{name}() only supports file-based datasets, but source {i} has type {type(data).__name__}. Use "
                "shardfeed.Dataset and move any custom code into the Loader's transform, or save the rows with "
                "shardfeed.write first."
            )
        parts.append(data._files if described else operations.describe(data, {}))
    files = Operation(name, parts, **arguments)
    files.timeout = seconds(timeout) or files.timeout
    return files


def _opened(files: Operation) -> Dataset:
    """Return the Dataset for an operation. Go checks it, and finds its length."""
    with closing(_row_feed(files)) as feed:
        return Dataset._of(files, feed.table)


def _row_feed(files: Files) -> Table:
    feed = Table(
        {**files.request(), "AsRows": True, "OwnSampler": True, "Keep": "files"},
        files.folder,
        files.warned,
        files.timeout,
    )
    files.remember(iter(feed.table.pop("snapshots")))
    return feed


def is_plain(data: Any) -> bool:
    """Report whether data is a Dataset whose rows no subclass changes."""
    kind = type(data)
    return isinstance(data, Dataset) and kind.__getitem__ is Dataset.__getitem__ and kind.__len__ is Dataset.__len__


def end_process_of(data: object) -> None:
    """Close the files of the Datasets in some data, such as a Subset. They open them again when they are read."""
    for part in parts_of(data):
        if isinstance(part, Dataset) and "_feed" in vars(part):  # a subclass may not have called the constructor
            part._close_feed()


def _within(column: str, name: str) -> bool:
    return column == name or column.startswith(name + ".")


def _is_number(column: ColumnInfo) -> bool:
    return column["kind"] in ("number", "bool")


def _begins_with_number(value: object) -> bool:
    while isinstance(value, list) and value:
        value = value[0]
    return isinstance(value, (int, float, numpy.ndarray))


def _is_list(column: ColumnInfo) -> bool:
    return _is_number(column) and -1 in column.get("shape", ())


def _only(files: Files, name: str, stored: list[ColumnInfo]) -> Files:
    """Return the files with one column, and without the options that are for others."""
    if name in files.options.get("matrices", {}):  # it may be made of all other columns
        return files
    images = files.options.get("images")
    if isinstance(images, Mapping):
        if any(_within(column, name) for column in images):  # a mask needs its photo
            return files
        files = files.changed(images=None)
    fill = files.options.get("fill")
    if isinstance(fill, Mapping):  # a Series may name any columns
        fill = {column: value for column, value in fill_of(fill).items() if column == "*" or _within(column, name)}
    files = files.changed(columns=[name], matrices=None, pad=None, pad_multiple=None, fill=fill)
    if not any(_is_list(column) or column["kind"] in ("value", "json") for column in stored):
        files = files.changed(max_length=None)
    if not any(column["kind"] in ("image", "value") for column in stored):
        files = files.changed(images=None, image_size=None, image_crop=None, image_flip=None)
    return files


def _array(files: Files, name: str) -> NDArray[numpy.generic]:
    """Read a column of numbers of one shape."""
    with closing(
        Feed({**files.request(), "Order": "sequential", "BatchSize": 4096}, files.folder, files.timeout, files.warned)
    ) as feed:
        if not any(
            column["name"] == name and _is_number(column) and not _is_list(column) for column in feed.table["columns"]
        ):
            raise ValueError(f"Column {name!r} is not a numeric column with a fixed shape.")
        layout, queue = Layout(feed.table["columns"], numpy.array, False), feed.start(0, 0, 1)
        values = numpy.concatenate([layout.batch(*feed.take(queue))[name] for _ in range(feed.table["batches"])])
        _refuse_lost(feed.calls(), name)
        return values


def _refuse_lost(calls: Caller, name: str) -> None:
    """Fail if skip_bad has replaced the rows of a lost shard in a column. A split or selection by its values would pick other rows."""
    lost = calls.call({"Lost": True})
    if lost:
        raise FileNotFoundError(
            f"Cannot read column {name!r} because {lost} rows are in missing shards, and skip_bad does not apply to "
            "whole columns. Restore the files, or pass previously saved values to split(), select() or weighted()."
        )
