"""The public class Dataset, and the functions concat and mix.

A Dataset reads no files itself. It requests rows from the reader process, a child process written in Go, and has three
main attributes. _files describes what to read: paths, options, and operations such as pack. _feed is the connection to
the reader process, which is opened on demand. _table is the metadata that the reader process returned, such as the row
count ("rows"), the keys of a row ("names") and the columns in the files ("stored").
"""

import os
import random
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import cached_property
from operator import methodcaller
from typing import TYPE_CHECKING, Any, Literal, SupportsIndex, TypeVar, cast, overload

import numpy

from .._base.warning import warn
from .._batches.step import row_numbers
from .._feed.calls import Caller, ColumnInfo, Ended, TableInfo
from .._feed.layout import Layout
from .._feed.process import Feed
from .._feed.rows import decode, try_decode_all
from .._feed.tables import Table
from .._options import images as image_options
from .._options.checks import integer, seconds
from .._options.reading import normalize_fill
from .._options.request import Request
from .._options.sequences import is_sequence
from . import fingerprints, operations
from .bad_rows import bitmap_contains, may_skip, replacement_candidates, payload_row_indices
from .blame import is_bad_row, message_of
from .concatenation import Concatenation, schemas_of
from .files import Files
from .holdout import allowed_replacements
from .operations import Operation
from .stream import Stream
from .summary import format_count, format_list, dataset_name, summary
from .wrappers import leaf_datasets

_Self = TypeVar("_Self", bound="Dataset")
_Row = TypeVar("_Row")
_Answer = TypeVar("_Answer")

if TYPE_CHECKING:
    from typing import Unpack

    import torch.utils.data
    from numpy.typing import NDArray

    from .._options.hints import HasRows, HuggingFaceDataset, Numbers, Options, Path, Row, Selection, Strategy
    from .._options.images import Array

    type _Counted = Dataset | Path | HuggingFaceDataset
    # PyTorch accepts any indexable object at run time, but its type annotations require this base class.
    _Base = torch.utils.data.Dataset[Any]
else:
    _Base = object
    # For typing.get_type_hints.
    Array = Buckets = Numbers = Options = Row = Selection = Strategy = _Counted = Any
    Unpack = {Options: Any}


class Dataset(_Base):
    """A map-style dataset that reads a file, directory, glob pattern or URL. Each row is a dict of Python values.

    Pass it to shardfeed.Loader, which reads it as fast as a plain path and shards it across ranks automatically. It
    also works with PyTorch's or shardfeed's DataLoader, which read it through Python and require a sampler for
    distributed training. It accepts the same reading options as Loader, such as columns, fill and image_size.

    Unlike a Stream, a Dataset has a length and supports indexing. Counting the rows may read every file, unless the
    path is an index created by `shardfeed index`. (That index is different from the index.json that write and convert
    store next to their shards.) The list of files is fixed when the Dataset is created: files added later are ignored,
    and a modified file raises an error. A Dataset can be pickled.

    select, split, weighted, pack and bucket return a new Dataset without copying data. Operations that store a value
    per row, such as weighted, use up to a few tens of bytes per row in each process that opens the result.

    Dataset(dataset, **options) overrides the options of an existing Dataset, and None removes an option. Options passed
    to a Loader also override the Dataset's, even default values such as image_flip=False. Passing None to a Loader
    keeps the Dataset's value, except for the options that Loader accepts through **options, such as split.

    The timeout option limits how long to wait for rows. While the dataset is being opened, it only counts time during
    which remote storage sends nothing or a stopped process blocks the cache, so listing, decoding and packing can take
    arbitrarily long. A Loader inherits its Dataset's timeout, and the result of an operation inherits the longest
    timeout of its sources.

    Type checkers treat this class as a torch.utils.data.Dataset, but at run time it is not a subclass and does not
    require torch. A subclass that overrides __getitem__ should annotate the index as SupportsIndex or Any.
    """

    _is_closed = False
    _concatenation: Concatenation | None = None  # Set if concat has created this Dataset.

    def __init__(self, path: _Counted, **options: Unpack[Options]) -> None:
        if TYPE_CHECKING:
            Options(**options)  # This lets editors that use Jedi complete the option names.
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
        if isinstance(path, Dataset) and is_plain(path):
            files = path._files.changed(**options)
        else:
            files = operations.describe(path, options)
        files.timeout = timeout or files.timeout
        self._describe(files)
        self._open()

    @classmethod
    def _of(cls, files: Files, table: TableInfo) -> Dataset:
        """Create a Dataset from known metadata. It connects to the reader process only when it is first read."""
        dataset = cls.__new__(cls)
        dataset._describe(files)
        dataset._table = table
        return dataset

    def _describe(self, files: Files) -> None:
        self._files = files
        self._feed: Table | None = None
        self._skipped: set[int] = set()

    @cached_property
    def _table(self) -> TableInfo:
        """The metadata. Only a concatenation that was extended without being opened has to request it here."""
        return _create_dataset(self._files)._table if self._is_closed else self._open().table

    def __len__(self) -> int:
        return self._concatenation.rows if self._concatenation else int(self._table["rows"])

    @property
    def columns(self) -> list[str]:
        """The column names, which are the keys of each row."""
        return list(self._table["names"] or self._open().table["names"])

    @property
    def classes(self) -> list[str] | None:
        """The class names of the "label" column, or otherwise of the first column that has class names.

        This is None if there are no class names, or if "label" contains integers without names.
        """
        classes = self.categories
        for column in self._table["stored"]:
            if column["name"] == "label" and _is_scalar_integer(column):
                return classes.get("label") or None
        first = next((column["name"] for column in self._table["stored"] if column["name"] in classes), "")
        return classes.get("label") or classes.get(first)

    @property
    def categories(self) -> dict[str, list[str]]:
        """The category names of each categorical or class column, indexed by code. Includes columns in matrices."""
        return {column: list(names or ()) for column, names in self._table["classes"].items()}

    def __getitem__(self, index: SupportsIndex) -> Row:
        if isinstance(index, (slice, str)) or is_sequence(index):
            raise TypeError(
                f"Dataset indices must be integers, not {type(index).__name__}. Use dataset.select(indices) to get "
                "several rows, or dataset.column(name) to get a column."
            )
        return self._read([index])[0]

    if TYPE_CHECKING:  # At run time, Python iterates by calling __getitem__ until it raises IndexError.

        def __iter__(self: HasRows[_Row]) -> Iterator[_Row]: ...

    def __getitems__(self, indices: Iterable[SupportsIndex]) -> list[Any]:
        return self._read(indices) if is_plain(self) else [self[index] for index in indices]

    def column(self, name: str) -> Any:
        """Return all values of a column.

        The result is a NumPy array if the column is numeric, has a fixed shape and has no nulls. Otherwise it is a
        list.
        """
        self._check_open()
        # A directory of media files has a file_name column, which is hidden unless it is requested explicitly.
        may_be_hidden = name == "file_name" and name not in self.columns
        if may_be_hidden and not self._files.groups:
            names = Dataset._of(_restrict_to_column(self._files, name, []), self._table)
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
                f"Dataset.column() cannot read from the result of {self._files.groups}(). Call column() before "
                f"{self._files.groups}() instead."
            )
        return self._read_column(name)

    def _read_column(self, name: str) -> Any:
        """Read all values of the named column, as a NumPy array if possible and as a list otherwise."""
        stored = [column for column in self._table["stored"] if _is_column_or_subfield(column["name"], name)]
        files = _restrict_to_column(self._files, name, stored)
        dataset = Dataset._of(files, self._table)
        indices = range(self._table["rows"])
        is_flat = [column["name"] for column in stored] == [name]
        if is_flat and "images" not in files.options:
            with suppress(ValueError, OSError):  # Nulls and variable-length lists cannot be read as one array.
                if _is_number(stored[0]) and not _is_list(stored[0]):
                    return _read_array(files, name)
                # The kind "value" does not reveal the type, so inspect the first row.
                can_inspect = stored[0]["kind"] == "value" and len(indices) > 0
                if can_inspect and _begins_with_number(dataset._read([0])[0][name]):
                    return _read_array(files, name)
        values = [row[name] for start in indices[::1024] for row in dataset._read(indices[start : start + 1024])]
        _check_no_missing_shards(dataset._open(), name)
        return values

    def select(self, indices: Selection) -> Dataset:
        """Return a Dataset with the rows at the given indices, in that order, or the rows where a mask is true."""
        return _apply_operation(
            "select", [self], Integers=operations.to_row_indices(indices, len(self), self._files.shown_path())
        )

    def split(
        self,
        fraction: float,
        seed: int = 0,
        stratify: str | Iterable[object] | Array | None = None,
        *,
        by: Literal["row", "shard"] = "row",
    ) -> tuple[Dataset, Dataset]:
        """Split the rows randomly into two Datasets: the given fraction, and the rest.

        For a stratified split, set stratify to a column name or to one value per row. Each group of rows with the same
        value is then split by the fraction, rounded to whole rows.

        Raises ValueError if a repeated row would be in both Datasets, so split before you repeat rows.

        by="shard" assigns whole shards, so reading one split of a remote dataset downloads nothing from the other. A
        shard is the unit that is fetched at once, such as a Parquet row group, a tar file, or a few small files. The
        result depends only on the seed and the shards' row counts, so it is the same on all ranks, with or without an
        index. Splitting by shard also works after concat, pack, and select with ascending indices. To hold out a
        fraction of every source, split the sources separately.
        """
        if isinstance(fraction, Mapping) or numpy.ndim(fraction):
            raise TypeError(
                f"fraction must be a single number, but got {fraction!r}. For an 80/10/10 split, call split() twice: "
                "train, rest = dataset.split(0.8); val, test = rest.split(0.5)"
            )
        arguments: dict[str, Any] = {
            "Floats": operations.to_float_array("fraction", [fraction]),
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
            arguments["Integers"] = operations.encode_classes(
                self.column(stratify) if isinstance(stratify, str) else stratify
            )
        name = "split_shards" if by == "shard" else "split"
        return _apply_operation(name, [self], **arguments), _apply_operation(name, [self], Rest=True, **arguments)

    def weighted(self, weights: Numbers, length: int | None = None) -> Dataset:
        """Return a Dataset that samples `length` rows per epoch with replacement, given one weight per row.

        Apply this operation last. dataset[i], custom samplers and later operations see the same rows in every epoch.
        If those lack some rows, a loader that shuffles raises ValueError in its second epoch, unless you apply select.
        """
        return _apply_operation(
            "weighted", [self], Floats=operations.to_float_array("weights", weights), Length=_epoch_length(length)
        )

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
        """Pack tokenized documents into rows of `length` tokens, in the format that transformers expects.

        shardfeed disables a transformers model's cache for packed batches, to keep documents apart. The first use reads
        the lengths of all documents, and caches a packing plan of about 8 bytes per document.

        The strategy "best_fit" splits only documents that are longer than a row. "concat" concatenates all documents
        and cuts the result into rows. Each piece of a split document is treated as a document, and so is a row's
        padding. too_long="drop" drops all documents that are longer than a row. Without either option, such a document
        is an error if its labels or loss mask exclude some of its tokens.

        column is the token column. It defaults to input_ids, tokens, or the only column of integer lists. The labels
        are the tokens, unless the data has a labels column. loss_mask names a column such as "completion_mask", and
        labels are set to -100 where that column is 0. Other per-token columns are also packed, and padded with 0.
        Tokens whose attention_mask is 0 are left out, and position_ids or seq_lengths can divide a row into documents.

        flatten=True produces batches of shape [1, batch_size * length] and adds the key seq_idx, which models with
        recurrent or convolutional layers need to separate documents. Use it only with flash attention or the kernels of
        such layers, because other attention implementations use memory quadratic in the length.

        keep lists columns that are not per-token, such as pixel_values. In a batch, their values are concatenated along
        the first axis, in document order. If no document has a value, the key is missing from a batch, and is None in a
        single row. A scalar is treated as a list of one item, and booleans become uint8. A document with kept values is
        never split, so one that is longer than a row raises an error unless too_long="drop".

        keep can also include position_ids, stored with shape [tokens] or [tokens, axes]. With axes, the shape in a
        batch is [axes, batch_size, length]. Documents without positions count from 0. Single rows then also have the
        key seq_idx, the document index of each token.
        """
        return _apply_operation(
            "pack", [self], **operations.pack_fields(length, column, strategy, pad, loss_mask, flatten, keep, too_long)
        )

    def bucket(self, tokens: float, column: str | Numbers | None = None) -> Buckets:
        """Group rows of similar length into buckets of at most `tokens` tokens, including padding.

        That is, a bucket's row count times its longest length is at most tokens. The Loader's batch_size then counts
        buckets, and dataset[i] is a list of rows. Lists are padded with 0 and labels with -100, unless the Loader's pad
        option says otherwise. Batches with input_ids also get an attention_mask.

        column is the name of a column of lists, the name of a column of lengths, or an array of lengths. Lengths can be
        in any unit, such as seconds of audio, and tokens is then in the same unit.

        A column of lengths does not have to be listed in the columns option. Each machine reads it once. For remote tar
        or JSON files, that downloads the whole dataset, so prefer an array.
        """
        size = operations.bucket_size_field(tokens)
        if column is None or isinstance(column, str):
            return cast("Buckets", _apply_operation("bucket", [self], Column=column, **size))
        return cast("Buckets", _apply_operation("bucket", [self], Floats=operations.to_length_array(column), **size))

    def close(self) -> None:
        """Close the files, and stop the reader process unless other Datasets share it.

        Reading a row afterwards raises RuntimeError. Copies of this Dataset, and Datasets and Loaders that were created
        from it, stay open.
        """
        self._is_closed = True
        self._close_feed()
        if self._concatenation:
            self._concatenation = self._concatenation._replace(last_source=None)

    def __enter__(self: _Self) -> _Self:
        self._check_open()
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return summary(self, self._facts)

    def _facts(self) -> list[str]:
        names = [repr(name) for name in self._table["names"] or ()]
        size = format_count(self._table["rows"], "bucket" if self._table["buckets"] else "row")
        return [
            dataset_name(self),
            size,
            f"columns=[{format_list(names)}]" if names else "",
            "closed" if self._is_closed else "",
        ]

    def __getstate__(self) -> dict[str, object]:
        if self._concatenation:
            self._table = self._table  # A pickle always contains the metadata.
        state = {**vars(self), "_feed": None}
        state.pop("_is_closed", None)
        state.pop("_concatenation", None)
        if isinstance(self._files, Operation):
            # pickle recurses into each object that it has not seen, so a deep tree is written from the bottom up.
            return {"_nodes": self._files.nodes()[::-1], **state}
        return state

    def __setstate__(self, state: dict[str, object]) -> None:
        vars(self).update(state)
        vars(self).pop("_nodes", None)

    def _check_open(self) -> None:
        if self._is_closed:
            raise RuntimeError(
                f"{self._files.text()} is closed and can no longer be read. Read it before calling close() or leaving "
                "the with block, or create a new Dataset."
            )

    def _fingerprint(self) -> str:
        """Return a short text that identifies the files, or "" if they are unknown."""
        return fingerprints.split(self._table["order"])[0]

    def _fingerprint_mismatch(self, saved: str) -> str:
        """Describe how the files differ from an earlier result of _fingerprint, or return "" if they match."""
        current = self._fingerprint()
        return "" if saved == current else fingerprints.mismatch(self._open(), saved, current)

    def _check_meanings(self, saved: str) -> None:
        """Raise ValueError if a column means something else than in an earlier result of _fingerprint."""
        current = self._fingerprint()
        if saved != current:
            fingerprints.check_meanings(self._open(), saved, current)

    def _has_draw(self) -> bool:
        """Report whether weighted or mix was applied. A subclass may not have called the constructor."""
        files = vars(self).get("_files")
        return isinstance(files, Operation) and files.has_draw()

    def _omitted_row(self) -> str:
        """Name a row that no index refers to because weighted or mix did not draw it, or return ""."""
        return str(self._ask(methodcaller("call", {"OmittedRow": True}))) if self._has_draw() else ""

    def _close_feed(self) -> None:
        feed, self._feed = self._feed, None
        if feed is not None:
            feed.close()

    def _open(self) -> Table:
        """Return the connection to the reader process, opening it if necessary. Forked processes share it."""
        self._check_open()
        feed = self._feed
        if feed is None:
            feed = _open_table(self._files)
            weakref.finalize(self, feed.close)
            rows = self._concatenation.rows if self._concatenation else vars(self).get("_table", feed.table)["rows"]
            if feed.table["rows"] != rows:
                feed.close()
                raise OSError(
                    f"The number of rows changed from {rows} to {feed.table['rows']} after the Dataset was created. "
                    "Create a new Dataset."
                )
            self._feed, self._table = feed, feed.table
            if self._is_closed:  # Another thread called close() in the meantime.
                self._close_feed()
                self._check_open()
        return feed

    def _read(self, indices: Iterable[SupportsIndex]) -> list[Any]:
        """Return the rows at the given indices. For a bucketed Dataset, each item is a list of rows."""
        numbers = row_numbers(indices, self._table["rows"])
        if self._table["buckets"]:
            return [self._rows(self._ask(methodcaller("resolve", [bucket]))[0]) for bucket in numbers]
        return self._rows(numbers)

    def _rows(self, indices: list[int]) -> list[dict[str, Any]]:
        """Read rows by index, replacing bad rows if skip_bad is set."""
        payload = self._fetch(indices)
        if (decoded := try_decode_all(payload)) is not None:
            return decoded
        rows = decode(payload)
        return [self._row_or_replacement(rows, k, number) for k, number in enumerate(indices)]

    def _fetch(self, indices: list[int]) -> bytearray:
        """Fetch encoded rows by index from the reader process. An unreadable row raises an error when decoded."""
        options = self._files.options
        # Random crops and flips are seeded by the epoch, which a Dataset does not know. Draw one from the global random
        # number generator, which loaders seed.
        epoch = random.getrandbits(31) if image_options.is_random(options) else 0
        payload: bytearray = self._ask(methodcaller("rows", epoch, 0, indices))
        # With skip_bad, the reader process replaces the rows of missing shards. If it chose held-out rows, repeat the
        # request with the set of allowed rows.
        if options.get("skip_bad") and (read := payload_row_indices(payload)) != indices:
            allowed = allowed_replacements(self)
            if not all(bitmap_contains(allowed, row) for row in read):
                payload = self._ask(methodcaller("rows", epoch, 0, indices, allowed=allowed))
        return payload

    def _replaces_rows(self) -> bool:
        """Report whether this Dataset replaces unreadable rows with readable ones (the skip_bad option).

        holdout.py calls this method.
        """
        return "_files" in vars(self) and bool(self._files.options.get("skip_bad")) and not self._table["buckets"]

    def _ask(self, call: Callable[[Table], _Answer]) -> _Answer:
        """Call the reader process, reconnecting once if the connection has ended.

        That happens if the process died, or if a loader or the parent of this forked process closed the connection.
        """
        has_retried = False
        while True:
            feed = self._open()
            try:
                return call(feed)
            except Ended:
                if self._feed is not feed:  # Another thread closed the connection. This does not count as a retry.
                    continue
                if has_retried:
                    raise
                has_retried = True
                self._close_feed()

    def _row_or_replacement(self, rows: Sequence[dict[str, Any]], position: int, row_index: int) -> dict[str, Any]:
        """Return rows[position], or a replacement row if it is unreadable and skip_bad allows skipping it.

        row_index is the row's index in the dataset. The replacement is the next readable row that is not held out.
        """
        candidates = None
        while True:
            try:
                return rows[position]
            except OSError as error:
                limit = min(self._files.options.get("skip_bad", 0), self._table["samples"] - 1)
                if not may_skip(row_index, self._skipped, limit) or not is_bad_row(error):
                    raise
                candidates = candidates or replacement_candidates(
                    row_index, self._table["samples"], allowed_replacements(self)
                )
                replacement = next(candidates, None)
                if replacement is None:
                    raise
                if row_index not in self._skipped:
                    self._skipped.add(row_index)
                    warn(
                        f"Skipping row {row_index}: {message_of(error)}. Row {replacement} is used instead. "
                        "Replacements can come from "
                        "anywhere in this Dataset, so make sure that it contains no validation rows if you train on "
                        "it. Dataset.select() or Dataset.split() can remove them."
                    )
            row_index = replacement
            rows, position = decode(self._fetch([row_index])), 0


if TYPE_CHECKING:

    class Buckets(Dataset):
        """The type that Dataset.bucket returns. Each item is a list of rows."""

        def __getitem__(self, index: SupportsIndex) -> list[dict[str, Any]]: ...


def concat(sets: Iterable[_Counted], *, timeout: float = 0) -> Dataset:
    """Concatenate several Datasets or paths, in the given order.

    The sources must have compatible columns, as described for mix. batch.sources gives the source of each row. timeout
    has the same meaning as for Dataset.
    """
    sources = _list_sources("concat", sets)
    is_extended = any(is_plain(source) and source._concatenation for source in sources)
    if is_extended and all(is_plain(source) or _is_path(source) for source in sources):
        return _extend(
            [source if is_plain(source) else Dataset(source, timeout=timeout) for source in sources], timeout
        )
    dataset = _apply_operation("concat", sources, timeout)
    dataset._concatenation = Concatenation(len(dataset))
    return dataset


def _extend(parts: list[Dataset], timeout: float) -> Dataset:
    """Concatenate Datasets of which at least one is a concatenation, as a loop does.

    Opening all earlier parts each time would take quadratic time. So the result is opened here only to check a part
    whose columns are new, and otherwise when it is first used.
    """
    schemas = [schemas_of(part) for part in parts]
    all_schemas = frozenset[str]().union(*schemas)
    if all_schemas in schemas:
        dataset = Dataset.__new__(Dataset)
        dataset._describe(_build_operation("concat", parts, timeout))
    else:
        dataset = _apply_operation("concat", parts, timeout)
    last_source = next((part for part in reversed(parts) if not part._concatenation), None)
    dataset._concatenation = Concatenation(sum(map(len, parts)), all_schemas, last_source)
    return dataset


# The first two overloads avoid Iterable, because any dict with str keys would match it as an Iterable of paths. The
# last overload covers a variable that holds a list of mixed source types.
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
    """Mix several Datasets or Streams by sampling rows from them in proportion to their weights.

    length is the number of rows per epoch, and defaults to the total of all sources. For packed Datasets, the weights
    are proportions of tokens. For packed Streams they count packed rows, and for bucketed Datasets they count buckets.
    batch.sources gives the source of each row. timeout has the same meaning as for Dataset.

    Pass a dict to name the sources, in which case weights can also be a dict. With named sources and the Loader's
    allow_changes option, a resumed run can remove sources or add them at any position.

    If any source is a Stream, the result is a Stream. It is endless unless the mixture or every Stream has a length.

    At any point, each source is within one row of its exact share, or within one global batch with a streaming order.
    Weights are relative. A share is rounded by at most 1%, and must be 0 or at least 1e-9. With a tiny share, the
    counts can be off by a few rows. batch.samples indexes into the concatenation of all sources. dataset[i] returns the
    same row in every epoch. mix(...).pack(...) packs each source separately, and preserves the proportions of
    documents.

    All sources must have the same columns, types, classes and categories, with three exceptions. Integers of different
    widths become int64. Times use the finest unit of any source. A nested column whose fields differ between sources
    becomes a list with one JSON-style value per row, in which times are numbers and bytes are base64.
    """
    if isinstance(sets, Mapping):
        names = operations.source_names(sets)
        weights = operations.source_weights(names, weights)
        files = _build_operation(
            "mix", list(sets.values()), timeout, Names=names, Floats=weights, Length=_epoch_length(length)
        )
    else:
        files = _build_operation(
            "mix", sets, timeout, Floats=operations.to_float_array("weights", weights), Length=_epoch_length(length)
        )
    return Stream._of(files) if files.streams() else _create_dataset(files)


def _shard_sizes(files: Files) -> NDArray[numpy.int64]:
    """Return the number of rows in each shard.

    split(by="shard") records these sizes to fix the shard boundaries. Otherwise, a Loader's options could change how
    small files are grouped into shards, and the two splits would overlap.
    """
    with closing(_open_table(files)) as feed:
        return numpy.array(feed.call({"Units": True}) or [], "int64")


def _epoch_length(length: int | None) -> int:
    return 0 if length is None else integer("length", length, 1)


def _apply_operation(name: str, sources: Iterable[Any], timeout: float = 0, **arguments: object) -> Dataset:
    """Apply the named operation to Datasets or paths, and return the resulting Dataset."""
    files = _build_operation(name, sources, timeout, **arguments)
    if files.streams():
        raise TypeError(
            f"{name}() does not support Streams because their rows are not counted in advance. Use shardfeed.mix, or a "
            "single Stream with a glob pattern that matches all files."
        )
    return _create_dataset(files)


def _build_operation(name: str, sources: Iterable[Any], timeout: float, **arguments: object) -> Operation:
    """Build the Operation node that applies the named operation to the given Datasets, Streams or paths."""
    parts = []
    for i, data in enumerate(_list_sources(name, sources)):
        has_description = is_plain(data) or isinstance(data, Stream)
        is_hugging_face = type(data).__module__.startswith("datasets.")
        if not (has_description or _is_path(data) or is_hugging_face):
            raise TypeError(
                f"{name}() only supports file-based datasets, but source {i} has type {type(data).__name__}. Use "
                "shardfeed.Dataset and move any custom code into the Loader's transform, or save the rows with "
                "shardfeed.write first."
            )
        parts.append(data._files if has_description else operations.describe(data, {}))
    files = Operation(name, parts, **arguments)
    files.timeout = seconds(timeout) or files.timeout
    return files


def _list_sources(name: str, sources: Iterable[Any]) -> list[Any]:
    """Return the sources of the named operation as a list. Raise TypeError if the user has passed a single source."""
    if isinstance(sources, (str, bytes, Mapping, set)) or hasattr(sources, "select"):
        raise TypeError(f"{name}() expects a list of Datasets, but got {type(sources).__name__}.")
    return list(sources)


def _is_path(data: object) -> bool:
    return isinstance(data, (str, bytes, os.PathLike))


def _create_dataset(operation: Files) -> Dataset:
    """Return the Dataset for an operation, after the reader process has validated it and computed its length."""
    with closing(_open_table(operation)) as feed:
        return Dataset._of(operation, feed.table)


def _open_table(files: Files) -> Table:
    """Open the files for random access in the reader process, and return the handle.

    A snapshot of the file listing is stored in `files`, so that later opens read the same files.
    """
    try:
        feed = Table(
            {**files.request(), "AsRows": True, "OwnSampler": True, "Keep": "files"},
            files.folder,
            files.warned,
            files.timeout,
        )
    except RecursionError:
        if not isinstance(files, Operation):
            raise
        raise RecursionError(
            "The dataset's operations are nested too deeply for Python's recursion limit. If you call concat in a "
            "loop, collect the parts in a list instead, and call concat(parts) once."
        ) from None
    files.remember(iter(feed.table.pop("snapshots")))
    return feed


def is_plain(data: Any) -> bool:
    """Report whether data is a Dataset that overrides neither __getitem__ nor __len__."""
    kind = type(data)
    return isinstance(data, Dataset) and kind.__getitem__ is Dataset.__getitem__ and kind.__len__ is Dataset.__len__


def close_dataset_files(data: object) -> None:
    """Close the files of every Dataset in data, which may be a Subset or ConcatDataset.

    The next read reopens them.
    """
    for part in leaf_datasets(data):
        if isinstance(part, Dataset) and "_feed" in vars(part):  # a subclass may not have called the constructor
            part._close_feed()


def _is_column_or_subfield(column: str, name: str) -> bool:
    """Report whether column equals name or is a nested field under it, such as "name.field"."""
    return column == name or column.startswith(name + ".")


def _is_number(column: ColumnInfo) -> bool:
    return column["kind"] in ("number", "bool")


def _is_scalar_integer(column: ColumnInfo) -> bool:
    return column["kind"] == "number" and "int" in column["type"] and not column.get("shape")


def _begins_with_number(value: object) -> bool:
    while isinstance(value, list) and value:
        value = value[0]
    return isinstance(value, (int, float, numpy.ndarray))


def _is_list(column: ColumnInfo) -> bool:
    return _is_number(column) and -1 in column.get("shape", ())


def _restrict_to_column(files: Files, name: str, stored: list[ColumnInfo]) -> Files:
    """Return a dataset description that reads only the named column, if it can be read alone.

    Options that only apply to other columns are removed. stored describes the column, or its nested fields, in the
    files.
    """
    if name in files.options.get("matrices", {}):  # A matrix may be built from any of the other columns.
        return files
    images = files.options.get("images")
    if isinstance(images, Mapping):
        if any(
            _is_column_or_subfield(column, name) for column in images
        ):  # A segmentation mask is cropped to match its image.
            return files
        files = files.changed(images=None)
    has_lists = any(_is_list(column) or column["kind"] in ("value", "json") for column in stored)
    if has_lists and "max_length" in files.options and name not in ("input_ids", "tokens"):
        return files  # The other lists decide whether this one has a fixed length, which max_length spares.
    fill = files.options.get("fill")
    if isinstance(fill, Mapping):  # A pandas Series needs no filtering, because it may list unknown columns.
        fill = {
            column: value
            for column, value in normalize_fill(fill).items()
            if column == "*" or _is_column_or_subfield(column, name)
        }
    files = files.changed(columns=[name], matrices=None, pad=None, pad_multiple=None, fill=fill)
    if not has_lists:
        files = files.changed(max_length=None)
    if not any(column["kind"] in ("image", "value") for column in stored):
        files = files.changed(images=None, image_size=None, image_crop=None, image_flip=None)
    return files


def _read_array(files: Files, name: str) -> NDArray[numpy.generic]:
    """Read a numeric column with a fixed shape into one array."""
    request: Request = {**files.request(), "Order": "sequential", "BatchSize": 4096}
    with closing(Feed(dict(request), files.folder, files.timeout, files.warned)) as feed:
        matching = [column for column in feed.table["columns"] if column["name"] == name]
        if not any(_is_number(column) and not _is_list(column) for column in matching):
            raise ValueError(f"Column {name!r} is not a numeric column with a fixed shape.")
        layout = Layout(feed.table["columns"], numpy.array, tensors=False)
        queue = feed.start(epoch=0, skip=0, end=1)
        values = numpy.concatenate([layout.batch(*feed.take(queue))[name] for _ in range(feed.table["batches"])])
        _check_no_missing_shards(feed.calls(), name)
        return values


def _check_no_missing_shards(calls: Caller, name: str) -> None:
    """Raise an error if skip_bad replaced the rows of a missing shard while a column was read.

    The column would contain the replacements' values, so a split or selection based on it would pick the wrong rows.
    """
    lost = calls.call({"Lost": True})
    if lost:
        raise FileNotFoundError(
            f"Cannot read column {name!r} because {lost} rows are in missing shards. Reading a whole column requires "
            "every shard, even with skip_bad. Restore the missing files, or use a saved copy of the column's values."
        )
