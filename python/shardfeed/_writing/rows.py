"""Read any range of the rows that write has got, and run the transform on the Loader's workers."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import closing
from functools import cached_property, partial
from itertools import chain, count, islice
from typing import Any

from .. import _columns
from .._dataset import Dataset, is_plain
from .._loader import Loader
from .._steps import Step
from . import fingerprint
from .blocks import Block, Encoder, encode
from .program import BLOCK


class Rows:
    """The source of write, and the user's code."""

    def __init__(self, data: Any, names: Sequence[str] | None, transform: Any, workers: int | None) -> None:
        if isinstance(data, (str, os.PathLike)):
            data = Dataset(data)
        elif type(data).__name__ == "TensorDataset":
            data = data.tensors
        self._transform, self._workers = transform, workers
        self._encoder = Encoder(names, transform is not None or is_plain(data))
        self.plan = {"names": repr(list(names)) if names else "", "transform": "" if transform is None else "given"}
        self.code = fingerprint.of_code(transform)
        self.classes: dict[str, list[str]] = {}
        self.length: int | None = None
        self.arrow: Any = None  # the data, if Go can copy it
        self._arrays: dict[Any, Any] | None = None  # the columns, if they needn't become rows
        self._stream: _Stream | None = None
        self._data = data  # for the Loader

        if is_plain(data):
            content = self._of_files(data)
        elif isinstance(data, dict) or _is_array(data) or (isinstance(data, tuple) and data and all(map(_is_array, data))):
            content = self._of_arrays(data, names)
        elif _columns.is_arrow(data) or _is_of_datasets(data):
            content = self._of_arrow(data, names)
        else:
            content = self._of_objects(data)
        self.plan["the source's number of rows"] = str(self.length)
        self.plan["the hash of the source's " + ("files and selection" if is_plain(data) else "data")] = fingerprint.of_data(content)

    # Each of these methods prepares to read one kind of data, and returns what identifies it.

    def _of_files(self, data: Dataset) -> Any:
        reader, transform = self._loader._reader, self._transform
        if reader.table["buckets"]:
            raise ValueError("write stores rows, and this Dataset has buckets of rows: write it before bucket")
        self.length = len(data)
        options = reader.source.files.options if reader.source.files else {}
        self.plan.update({f"the source's option {name}": repr(value) for name, value in options.items()})
        if not callable(transform):  # so it is known which columns stay as they are
            kept = [c for c in reader.table["stored"] if c["kind"] == "number" and c["name"] not in (transform or ())]
            self._encoder.types = {c["name"]: c["type"] for c in kept if c["type"] != "bfloat16"}
            self.classes = {name: classes for name, classes in data.categories.items() if name in self._encoder.types}
        return reader.table["version"], reader.table["order"]

    def _of_arrays(self, data: Any, names: Sequence[str] | None) -> Any:
        columns = data if isinstance(data, dict) else dict(enumerate(data if isinstance(data, tuple) else [data]))
        lengths = {name: len(values) for name, values in columns.items()}
        if len(set(lengths.values())) > 1:
            raise ValueError(f"the columns differ in length: {lengths}")
        self.length = max(lengths.values(), default=0)
        self._data = _Indexed(partial(_row_of_arrays, data), self.length)
        if self._transform is None and not (names and (columns is data or len(names) != len(columns))):  # or a row shows the mistake
            self._arrays = dict(zip(names or columns, columns.values()))
        return data

    def _of_arrow(self, data: Any, names: Sequence[str] | None) -> Any:
        import pyarrow  # type: ignore[import-untyped, unused-ignore]

        if _is_of_datasets(data):
            get, content = data.__getitem__, data._fingerprint
        else:
            data = pyarrow.table(data)
            get = partial(_row_of_table, data)
            content = [get(row) for row in fingerprint.spread(len(data), 256)]
        self.length, self._data = len(data), _Indexed(get, len(data))
        if self._transform is None and not names and _columns.is_arrow(data):
            self.arrow = data
        return content

    def _of_objects(self, data: Any) -> Any:
        self.code += fingerprint.of_code(data)
        streams = (Loader, *(getattr(sys.modules.get(module), "IterableDataset", ()) for module in ("torch.utils.data", "datasets")))
        if isinstance(data, Sized) and not isinstance(data, Iterator):
            self.length = len(data)
        if self.length is not None and hasattr(data, "__getitem__") and not isinstance(data, streams):
            if isinstance(data, (list, tuple)):
                self._data = _Indexed(data.__getitem__, self.length)
            return data
        if not isinstance(data, Iterable):
            raise TypeError(f"can't write a {type(data).__name__}: give a Dataset, an iterable of dicts or tuples, a dict of arrays, or a table")
        self._stream, self._data = _Stream(data), _Indexed(_Sent.unpack, 1)
        if self._transform is None:
            self._workers = 0
        return self._stream.head

    @cached_property
    def _loader(self) -> Loader:
        return Loader(
            self._data, BLOCK, shuffle=False, rank=0, world_size=1, as_="numpy", transform=self._transform, collate_rows=self._encoder,
            num_workers=self._workers, prefetch_factor=4, worker_init_fn=_one_thread, persistent_workers=False,
        )

    def blocks(self, first: int, end: int | None) -> Generator[Block, None, None]:
        """Yield the rows from first to end, or to the last."""
        if self._arrays is not None:
            yield from map(encode, _columns.from_arrays(self._arrays, BLOCK, first, end))
            return
        loader, runner = self._loader, self._loader._runner
        assert runner is not None
        runner.drops = True
        source = self._stream.steps(first, end) if self._stream else self._steps(first, len(self._data) if end is None else end)
        with closing(source) as steps, closing(runner.batches(loader._reader, 0, steps, loader._times)) as blocks:
            for step, block in blocks:
                if isinstance(block, _columns.RowError):
                    raise ValueError(f"row {step.positions[block.row]}: {block.problem}")
                yield block

    def _steps(self, first: int, end: int) -> Generator[Step, None, None]:
        """Yield the Loader's own steps, for which Go reads ahead, without the rows outside a range."""
        for step in islice(self._loader._reader.steps(0, first // BLOCK, False), -(-end // BLOCK) - first // BLOCK):
            within = slice(max(0, first - step.positions[0]), end - step.positions[0])
            if step.samples[within]:
                yield step._replace(samples=step.samples[within], positions=step.positions[within])

    def close(self) -> None:
        """End the Loader's process."""
        if "_loader" in vars(self):
            self._loader._reader._close()


def _one_thread(worker: int) -> None:
    os.environ.setdefault("TOKENIZERS_PARALLELISM", "false")  # the workers use all cores already


def _is_array(data: Any) -> bool:
    return hasattr(type(data), "dtype") and hasattr(data, "shape")


def _is_of_datasets(data: Any) -> bool:
    return type(data).__module__ == "datasets.arrow_dataset"


def _row_of_table(table: Any, row: int) -> Any:
    return table.slice(row, 1).to_pylist()[0]


def _row_of_arrays(data: Any, row: int) -> Any:
    def of(values: Any) -> Any:
        return getattr(values, "iloc", values)[row]

    if isinstance(data, Mapping):
        return {name: of(values) for name, values in data.items()}
    return tuple(map(of, data)) if isinstance(data, tuple) else of(data)


class _Indexed:
    """A map-style Dataset. A transform may change its rows, and the source stays the same."""

    def __init__(self, get: Callable[[Any], Any], length: int) -> None:
        self._get, self._length = get, length

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, index: Any) -> Any:
        row = self._get(index)
        return row.copy() if type(row) is dict else row


class _Sent:
    """A row of an iterable. It goes to a worker in place of its index, and prints as that."""

    def __init__(self, number: int, row: Any) -> None:
        self._number, self._row = number, row

    def __repr__(self) -> str:
        return str(self._number)

    def unpack(self) -> Any:
        return self._row


class _Stream:
    """An iterable, which this process reads."""

    def __init__(self, data: Iterable[Any]) -> None:
        self._data, rows = data, iter(data)
        self.head = list(islice(rows, BLOCK))
        self._rows: Iterator[Any] = chain(self.head, rows)
        self._next = 0
        self._last: list[Any] = []  # the rows before it, since a probe may read beyond the position

    def steps(self, first: int, end: int | None) -> Generator[Step, None, None]:
        if first < self._next - len(self._last):  # only for parts, whose data is no iterator
            self._rows, self._next = iter(self._data), 0
        elif first < self._next:
            self._rows, self._next = chain(self._last[first - self._next :], self._rows), first
        self._next += sum(1 for _ in islice(self._rows, first - self._next))
        if self._next < first:
            raise ValueError(f"the source has {self._next} rows, and should have at least {first}: use the same source as before")
        for number in count():
            rows = list(islice(self._rows, BLOCK if end is None else min(BLOCK, end - self._next)))
            if not rows:
                return
            positions = range(self._next, self._next + len(rows))
            self._next, self._last = positions.stop, rows
            yield Step(0, number, list(map(_Sent, positions, rows)), 0, False, positions)
