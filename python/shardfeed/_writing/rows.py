"""Decide what the data of write is, read any range of its rows, and run the transform on the Loader's workers."""

from __future__ import annotations

import glob
import os
import re
import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

from .._batches.step import Step
from .._data import stream as streams
from .._data.dataset import Dataset, concat, is_plain
from .._forks import cached_property
from .._loading.loader import Loader
from .._options.warning import warn
from .._workers.copying import copy_row
from . import excerpts, fingerprint, portable
from .blocks import Block, Encoder, encode
from .columns import RowError, from_arrays, is_arrow
from .digest import CodeDigest, DataDigest
from .division import Division, divide, files_of_stream
from .program import BLOCK
from .scanning import FileRow, Share
from .stream import Stream

_HAS_LOADER = sys.platform == "linux"
_TABLE_FILE = re.compile(r"[^\n?]*\.(csv|tsv|json|jsonl|ndjson|parquet|arrow|feather|tar|tfrecords?)(\.(gz|zst|bz2))?(\?.*)?", re.IGNORECASE)
_SEED_WARNING = (
    "the Dataset draws random numbers, and write seeds each row by its number, whatever torch.manual_seed or numpy.random.seed "
    "say: another write gets the same numbers. Give each write its own seed, as in write(..., seed=1)"
)


class Identity(NamedTuple):
    """What Rows.identify sets. A task has only some of the data, so it takes that of its driver."""

    plan: dict[str, str]
    checks: dict[str, str]
    fingerprints: dict[str, str]


@dataclass
class Memory:
    """What is known of the transform. The tasks of a write that run in one process share it."""

    remembers: bool | None = None  # whether it remembers rows


class Rows:
    """The source of write, and the user's code. keep says that the write has parts, resume or a transform."""

    turn: AbstractContextManager[Any] = nullcontext()  # is held while the user's code may run in this process
    is_partial = False  # whether other processes or calls transform some of the rows

    def __init__(
        self, data: Any, names: Sequence[str] | None, transform: Any, workers: int | None, seed: int | None, keep: bool, identity: Identity | None = None
    ) -> None:
        self._seed = seed
        self._identity = identity
        self.worker = ""  # in a task: see hash_code
        self.memory = Memory()
        if identity is not None:
            self.identify()
        self._first = 0  # the rows before an excerpt
        if isinstance(data, excerpts.Excerpt):
            data, self._first = data.data, data.first
        else:
            data = _unwrapped(data, transform, names, seed)
        self._division = data if isinstance(data, Division) else None
        if self._division is not None:
            data = self._division.share(range(len(self._division)))
        self._source, self._names, self._transform, self._workers = data, names, transform, workers
        files = is_plain(data) or isinstance(data, Share)
        self._encoder = Encoder(names, transform is not None or files)
        self.keeps_progress = keep or files  # whether the stored rows survive a kill
        self.classes: dict[str, list[str]] = {}
        self.length: int | None = None
        self.skip_bad = 0  # how often the transform may fail
        self.arrow: Any = None  # the data, if Go can copy it
        self._arrays: dict[Any, Any] | None = None  # the columns, if they needn't become rows
        self._stream: Stream | None = None
        self._data = data  # for the Loader
        self._options: dict[str, str] = {}  # of files
        self._sample: Callable[[], Any] = lambda: data  # returns what identifies the data in the plan
        self._in_memory = True  # whether the source holds its rows, and has no code

        if is_plain(data):
            self._of_files(data)
        elif isinstance(data, Share):
            self._of_uncounted(data)
        elif _has_columns(data):
            self._of_arrays(data, names)
        elif is_arrow(data) or _is_of_datasets(data):
            self._of_arrow(data, names)
        else:
            self._of_objects(data)
        if self._first:
            self.length = self._first + (self.length or 0)
            self._data = _Indexed(partial(_row_after, self._data, self._first), self.length)
        if transform is None and not names and not files and identity is None:
            self._warn_of_paths()

    # Each of these methods prepares to read one kind of data.

    def _of_files(self, data: Dataset) -> None:
        reader = self._loader._reader
        if reader.table["buckets"]:
            raise ValueError("write stores rows, and this Dataset has buckets of rows: write it before bucket")
        self.length = len(data)
        options = reader.source.files.options if reader.source.files else {}
        self._options = {f"the source's option {name}": repr(value) for name, value in options.items()}
        self.skip_bad = reader.source.skip_bad
        self._keep_types(reader.table["stored"], data.categories)
        self._sample = lambda: (reader.table["version"], reader.table["order"])
        self._in_memory = False

    def _of_uncounted(self, share: Share) -> None:
        self._stream = Stream(share, None)
        self._data = _Indexed(FileRow.unpack, 1)
        self.skip_bad = share.skip_bad
        self._keep_types(share.columns.stored, share.columns.classes)
        self._in_memory = False
        division = self._division
        if division is not None:
            self._sample = lambda: division.version
            self._options = {"the division of the source": "by file"}
            for number, options in enumerate(division.options):
                self._options.update({f"source {number}'s option {name}": repr(value) for name, value in options.items()})

    def _keep_types(self, stored: list[dict[str, Any]], categories: dict[str, list[str]]) -> None:
        """Give the columns of files their stored types and classes, if it is known that they stay as they are."""
        if not callable(self._transform):
            kept = [c for c in stored if c["kind"] == "number" and c["name"] not in (self._transform or ())]
            self._encoder.types = {c["name"]: c["type"] for c in kept if c["type"] != "bfloat16"}
            self.classes = {name: classes for name, classes in categories.items() if name in self._encoder.types}

    def _of_arrays(self, data: Any, names: Sequence[str] | None) -> None:
        columns = data if isinstance(data, dict) else dict(enumerate(data if isinstance(data, tuple) else [data]))
        for name, values in columns.items():
            if isinstance(values, (str, bytes)) or not isinstance(values, Sized):
                raise TypeError(f"column {name!r} is a {type(values).__name__}: give a dict of lists or arrays, or a list of rows, or one path")
        lengths = {name: len(values) for name, values in columns.items()}
        if len(set(lengths.values())) > 1:
            raise ValueError(f"the columns differ in length: {lengths}")
        self.length = max(lengths.values(), default=0)
        self._data = _Indexed(partial(_row_of_arrays, data), self.length)
        if names and columns is data and self._transform is None:
            raise ValueError("names are for rows that are tuples: this data names its columns itself")
        if self._transform is None and not (names and len(names) != len(columns)):  # or a row shows the mistake
            self._arrays = dict(zip(names or columns, columns.values()))

    def _of_arrow(self, data: Any, names: Sequence[str] | None) -> None:
        import pyarrow  # type: ignore[import-untyped, unused-ignore]

        if names and self._transform is None:
            raise ValueError("names are for rows that are tuples: this data names its columns itself")
        if _is_of_datasets(data):
            get = data.__getitem__
            self._sample = lambda: data._fingerprint
            self._in_memory = False
        else:
            data = self._source = pyarrow.table(data)
            get = partial(_row_of_table, data)
            self._sample = lambda: [get(row) for row in fingerprint.spread(len(data), 256)]
        self.length, self._data = len(data), _Indexed(get, len(data))
        if self._transform is None and is_arrow(data):
            self.arrow = data
        self._prefer_this_process()

    def _of_objects(self, data: Any) -> None:
        streams = (Loader, *(getattr(sys.modules.get(module), "IterableDataset", ()) for module in ("torch.utils.data", "datasets")))
        self._in_memory = isinstance(data, (list, tuple, range))
        if isinstance(data, Sized) and not isinstance(data, Iterator):
            self.length = len(data)
        indexed = self.length is not None and not isinstance(data, streams)
        if not self.keeps_progress and not self._in_memory and _has_own_iter(data):
            indexed = False
        if indexed and self._in_memory:
            self._data = _Indexed(data.__getitem__, len(data))
        elif indexed and _has_getitem(data):
            self._prefer_this_process()
        elif indexed and hasattr(data, "__getitems__"):
            self._data = _Indexed(partial(_row_of_batch, data), len(data))
            self._prefer_this_process()
        elif isinstance(data, Iterable):
            stream = self._stream = Stream(data, self.length)
            self._data = _Indexed(_Sent.unpack, 1)
            self._sample = lambda: stream.head
        else:
            raise TypeError(f"can't write a {type(data).__name__}: give a Dataset, an iterable of dicts or tuples, a dict of arrays, or a table")

    def _warn_of_paths(self) -> None:
        """Warn if the rows are only the names of files, whose rows the user may have meant."""
        data = self._source
        first: Sequence[Any] = ()
        if self._stream is not None:
            first = self._stream.head
        elif isinstance(data, (list, tuple)) or (_is_array(data) and len(data.shape) == 1):
            first = list(islice(data, BLOCK))
        if first and all(isinstance(row, str) and os.path.exists(row) for row in first):
            warn(
                f"write stores names such as {str(first[0])!r}, not what these files have: for their rows, give it "
                'shardfeed.concat(list(paths)); to store the names, set names=["path"]'
            )

    def _prefer_this_process(self) -> None:
        """Start no workers by default, unless the data looks made for those of torch. It may hold an open file, which they would share."""
        if self._workers is None and not self.keeps_progress and (isinstance(self._source, Iterable) or "torch" not in sys.modules):
            self._workers = 0

    @property
    def is_stream(self) -> bool:
        return self._stream is not None

    @property
    def is_table_copy(self) -> bool:
        """Whether the source is Arrow data in memory, which Go copies."""
        return self.arrow is not None and self._in_memory

    @property
    def has_transform(self) -> bool:
        return self._transform is not None

    @property
    def workers(self) -> int:
        """The number of processes that run the user's code."""
        return self._loader.num_workers if "_loader" in vars(self) else 0

    def identify(self) -> None:
        """Set what a job compares with other parts and runs. Call it before any rows are read."""
        if self._identity is not None:
            self.plan, self.checks, self.fingerprints = self._identity
            return
        data, files = self._source, is_plain(self._source) or self._division is not None
        whole = DataDigest(data if self._in_memory else None)
        program = CodeDigest([self._transform, whole.objects if self._in_memory or files else data])
        # If the plan or a check differs, the job is refused. If a fingerprint does, more rows are compared.
        self.checks = {"the source's data": whole.hash}
        self.fingerprints = {"code": program.code, "settings": program.hash}
        if self._division is not None:
            self.fingerprints["files"] = self._division.stamp
        elif files:
            self.fingerprints["files"] = self._loader._reader.calls().call({"Stamp": True})
        self.plan = {
            "names": repr(list(self._names)) if self._names else "",
            "transform": "" if self._transform is None else "given",
            "the source's number of rows": str(self.length),
            "the hash of the source's " + ("files and selection" if files else "data"): fingerprint.of_data(self._sample()),
            **self._options,
            **({"seed": str(self._seed)} if self._seed else {}),
        }

    def hash_code(self) -> str:
        """Return a hash of the user's code and settings, as this process has them."""
        has_code = _has_code(self._source) or not (self._in_memory or is_plain(self._source) or isinstance(self._source, Share))
        program = CodeDigest([self._transform, self._source if has_code else None])
        return program.code + program.hash

    def identity(self) -> Identity:
        """Return what identify has set."""
        return Identity(self.plan, self.checks, self.fingerprints)

    def excerpt(self, span: range) -> excerpts.Excerpt:
        """Return the data for the Rows of a task, which reads only these rows."""
        if not self._in_memory or _has_code(self._source):
            return excerpts.Excerpt(self._source, 0)
        return excerpts.of(self._source, range(self.length or 0)[span.start : span.stop], _has_columns(self._source))

    def skipped(self) -> tuple[int, int]:
        """Return how many rows skip_bad has left out: of uncounted files while they were decoded, and later."""
        runner = self._loader._runner if "_loader" in vars(self) else None
        return self._source.bad if isinstance(self._source, Share) else 0, 0 if runner is None else len(runner._skipped)

    @cached_property
    def _loader(self) -> Loader:
        options: dict[str, Any] = {"skip_bad": self.skip_bad} if isinstance(self._source, Share) else {}  # a Dataset has its own
        return Loader(
            self._data, BLOCK, shuffle=False, seed=self._seed or 0, rank=0, world_size=1, as_="numpy", transform=self._transform, collate_rows=self._encoder,
            num_workers=self._workers, prefetch_factor=4, worker_init_fn=_one_thread, persistent_workers=False, **options,
        )

    def blocks(self, spans: Sequence[range]) -> Generator[Block, None, None]:
        """Yield the rows of some ranges. A range may end beyond the last row."""
        if self._stream is None:
            spans = [range(self.length or 0)[span.start : span.stop] for span in spans]
        if self._arrays is not None:
            for span in spans:
                for columns in from_arrays(self._arrays, BLOCK, span.start - self._first, span.stop - self._first, self._first):
                    yield encode(columns)
            return
        with closing(self._encoded(spans)) as blocks:
            while True:
                with self.turn:
                    positions, block = next(blocks, ((), None))
                if block is None:
                    return
                if isinstance(block, RowError):
                    raise ValueError(f"row {positions[block.row]}: {block.problem}")
                yield block

    def _encoded(self, spans: Sequence[range]) -> Generator[tuple[Sequence[int], Any], None, None]:
        """Yield the numbers of some rows at a time, with what the encoder makes of them."""
        uncounted = isinstance(self._source, Share)
        if self._transform is None and self._stream is not None and not uncounted:
            for span in spans:
                for positions, rows in self._stream.read(span):
                    yield positions, self._encoder(rows)
        elif self._transform is None and type(self._source) in (list, tuple, range) and not _is_tuple_of_arrays(self._source):
            for span in spans:
                for first in span[::BLOCK]:
                    positions = range(first, min(first + BLOCK, span.stop))
                    yield positions, self._encoder(list(self._source[first - self._first : positions.stop - self._first]))
        elif self._transform is None and not is_plain(self._source) and not _HAS_LOADER:
            yield from portable.blocks(self._data, spans, self._encoder, self._workers, self._seed or 0)
        else:
            loader, runner = self._loader, self._loader._runner
            assert runner is not None
            runner.drops = True
            runner.notes_memory = self.has_transform and self.memory.remembers is None and (self.is_partial or self.workers > 1)
            if self._seed is None and not self.keeps_progress:
                runner.seed_warning = _SEED_WARNING
            with closing(self._steps(spans)) as steps, closing(runner.batches(loader._reader, 0, steps, loader._times)) as blocks:
                try:
                    for step, block in blocks:
                        if runner.remembers is not None:
                            self.memory.remembers = runner.remembers
                        yield step.samples if uncounted else step.positions, block
                except RuntimeError as error:
                    if isinstance(error.__cause__, StopIteration):  # Python's own message doesn't name the row
                        raise RuntimeError(f"your code has raised StopIteration, as next() does without a default: {error.__cause__}") from error.__cause__
                    raise

    def _steps(self, spans: Sequence[range]) -> Generator[Step, None, None]:
        for span in spans:
            if self._stream is None:
                yield from self._own_steps(span.start, span.stop)
                continue
            for number, (positions, rows) in enumerate(self._stream.read(span)):
                if isinstance(self._source, Share):  # its rows are their own numbers, which the parts don't change
                    yield Step(0, number, rows, 0, False, list(map(int, rows)))
                else:
                    yield Step(0, number, list(map(_Sent, positions, rows)), 0, False, positions)

    def _own_steps(self, first: int, end: int) -> Generator[Step, None, None]:
        """Yield the Loader's own steps, for which Go reads ahead, without the rows outside a range."""
        for step in islice(self._loader._reader.steps(0, first // BLOCK, False), -(-end // BLOCK) - first // BLOCK):
            within = slice(max(0, first - step.positions[0]), end - step.positions[0])
            if step.samples[within]:
                yield step._replace(samples=step.samples[within], positions=step.positions[within])

    def close(self) -> None:
        """End the Loader's process, and let go of an iterable."""
        if self._stream is not None:
            self._stream.close()
        if "_loader" in vars(self):
            self._loader._reader._close()


def _unwrapped(data: Any, transform: Any, names: Sequence[str] | None, seed: int | None) -> Any:
    """Return paths as a Dataset, uncounted files of a Stream as a Division, and other kinds of columns as a dict or tuple."""
    if isinstance(data, (str, bytes, os.PathLike)):
        return Dataset(data)
    if isinstance(data, streams.Stream):
        return divide(data, transform, seed) or Dataset(Dataset._of(files_of_stream(data), {}))
    if lists_paths(data, transform, names):
        return concat(data) if len(data) > 1 else Dataset(data[0])
    if type(data).__name__ == "TensorDataset":
        return data.tensors
    if isinstance(data, Mapping) and not isinstance(data, dict) and all(isinstance(name, str) for name in data):
        return dict(data)
    return data


def lists_paths(data: Any, transform: Any, names: Sequence[str] | None) -> bool:
    """Report whether the data stands for the rows of several files. With a transform or names, its items are the rows."""
    return transform is None and not names and isinstance(data, (list, tuple)) and bool(data) and _are_data_paths(data)


def urls_of(data: Any, transform: Any, names: Sequence[str] | None) -> list[str]:
    """Return the URLs that the data is read from, if they are known."""
    if is_plain(data) or isinstance(data, streams.Stream):
        paths = [files.path for files in data._files.leaves()]
    else:
        paths = data if lists_paths(data, transform, names) else [data]
    return [os.fsdecode(path) for path in paths if isinstance(path, (str, bytes)) and "://" in os.fsdecode(path)]


def _are_data_paths(items: Sequence[Any]) -> bool:
    """Report whether a list names tables. Other text is rows, even if it has the names of photos."""
    if not all(isinstance(item, os.PathLike) or (isinstance(item, str) and _TABLE_FILE.fullmatch(item)) for item in items):
        return False
    return any(not isinstance(item, str) or "://" in item or os.path.exists(item) or glob.glob(item) for item in items)


def _has_own_iter(data: Any) -> bool:
    """Report whether the data has an __iter__ that may give other rows than its __getitem__."""
    method = getattr(type(data), "__iter__", None)
    return method is not None and method is not Sequence.__iter__


def _has_code(data: Any) -> bool:
    """Report whether a subclass of list or tuple computes its rows."""
    return isinstance(data, (list, tuple)) and type(data).__getitem__ not in (list.__getitem__, tuple.__getitem__)


def _has_getitem(data: Any) -> bool:
    """Report whether the data has a __getitem__, other than that of torch's base class, which only fails."""
    base = getattr(sys.modules.get("torch.utils.data"), "Dataset", None)
    method = getattr(type(data), "__getitem__", None)
    return method is not None and method is not getattr(base, "__getitem__", None)


def _one_thread(worker: int) -> None:
    os.environ.setdefault("TOKENIZERS_PARALLELISM", "false")  # the workers use all cores already


def _is_array(data: Any) -> bool:
    return hasattr(type(data), "dtype") and hasattr(data, "shape")


def _is_tuple_of_arrays(data: Any) -> bool:
    return isinstance(data, tuple) and bool(data) and all(map(_is_array, data))


def _has_columns(data: Any) -> bool:
    return isinstance(data, dict) or _is_array(data) or _is_tuple_of_arrays(data)


def _is_of_datasets(data: Any) -> bool:
    return type(data).__module__ == "datasets.arrow_dataset"


def _row_after(data: Any, first: int, row: int) -> Any:
    return data[row - first]


def _row_of_table(table: Any, row: int) -> Any:
    return table.slice(row, 1).to_pylist()[0]


def _row_of_batch(data: Any, row: int) -> Any:
    for item in data.__getitems__([row]):
        return item
    raise IndexError("__getitems__ has returned no row: its code may have raised StopIteration")


def _row_of_arrays(data: Any, row: int) -> Any:
    def of(values: Any) -> Any:
        return getattr(values, "iloc", values)[row]

    if isinstance(data, Mapping):
        return {name: of(values) for name, values in data.items()}
    return tuple([of(values) for values in data]) if isinstance(data, tuple) else of(data)


class _Indexed:
    """A map-style Dataset. A transform may change its rows, and the source stays the same."""

    def __init__(self, get: Callable[[Any], Any], length: int) -> None:
        self._get, self._length = get, length

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, index: Any) -> Any:
        return copy_row(self._get(index))


class _Sent:
    """A row of an iterable. It goes to a worker in place of its index, and prints as that."""

    def __init__(self, number: int, row: Any) -> None:
        self._number, self._row = number, row

    def __repr__(self) -> str:
        return str(self._number)

    def unpack(self) -> Any:
        return self._row
