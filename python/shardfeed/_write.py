"""Write any Python data as shards."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Iterator, Optional, Sequence, Union

from . import _command
from ._options import one_split

if TYPE_CHECKING:
    from ._columns import Column, RowError

BLOCK = 64  # rows that are converted together


def write(
    path: Union[str, os.PathLike[str]],
    data: Any,
    *,
    names: Optional[Sequence[str]] = None,
    rows_per_shard: Optional[int] = None,
    num_workers: Optional[int] = None,
) -> int:
    """Write data to a new folder of shards, and return the number of rows.

    data is one of these:

    - a map-style Dataset of PyTorch. Worker processes read each row once;
    - an iterable of rows. A row is a dict, or a tuple;
    - a dict of arrays or lists, one for each column, or a tuple of arrays;
    - a pyarrow.Table, a datasets.Dataset, or anything else that exports Arrow.

    Tensors, arrays and numbers keep their type and shape; booleans become uint8.
    The first dimension may differ between rows. A PIL image is stored as PNG, or
    as the JPEG file it was read from.

    Arrow data may have every type that Loader reads in an Arrow file, and nulls. It
    reads back like that file, except in top-level columns without nulls: booleans become
    uint8, pyarrow.json_ becomes text, and lists of numbers of one length become tensors.
    Until write returns, up to two temporary copies of the data lie beside the folder.

    The folder appears when it is complete. If anything fails, nothing is left.

    Args:
        path: The folder, which must be empty or not exist.
        data: The rows.
        names: The names of columns if rows are tuples. The default is "0", "1", ...
        rows_per_shard: By default, shards have about 128 MiB.
        num_workers: Processes that read a map-style Dataset; 0 reads it in this
            process. The default is one for each core.

    Raises:
        FileExistsError: The folder has files already.
        ValueError: A row can't be stored. The message names the row and the column.
    """
    from . import _columns  # imports numpy, which the command shardfeed doesn't need

    one_split(data)
    if os.path.lexists(path) and not (os.path.isdir(path) and not os.listdir(path)):
        raise FileExistsError(f"{os.fspath(path)} exists already: name another folder, or remove it")
    if rows_per_shard is not None and rows_per_shard < 1:
        raise ValueError(f"rows_per_shard is {rows_per_shard}: it must be at least 1")
    if _columns.is_arrow(data) and not names and not isinstance(data, dict):
        return _write_arrow(path, data, rows_per_shard or 0)
    total = len(data) if hasattr(data, "__len__") and not isinstance(data, (dict, tuple)) else None
    blocks = _blocks(data, names, num_workers)
    first = next(blocks, None)  # starts the workers, which must not inherit the program's input
    if first is None:
        raise ValueError("the data has no rows: there is nothing to write")
    table = _columns.Table()
    done, progress = 0, _Progress(total)
    with _Program(path, rows_per_shard or 0) as program:
        try:
            for block in chain([first], blocks):
                columns = table.fit(block, done)
                if done == 0:
                    program.start(columns)
                program.send(columns)
                done += columns[0].rows
                progress.show(done)
        finally:
            progress.clear()
        program.end()
    return done


def _write_arrow(path: Union[str, os.PathLike[str]], data: Any, rows_per_shard: int) -> int:
    from ._arrow import Stream

    stream = Stream(data)
    if not stream.rows:
        raise ValueError("the data has no rows: there is nothing to write")
    progress = _Progress(stream.rows)
    try:
        with _Program(path, rows_per_shard) as program:
            program.line({"arrow_rows": stream.rows})
            stream.send(program.input, progress.show)
    finally:
        progress.clear()
    return stream.rows


def _blocks(data: Any, names: Optional[Sequence[str]], num_workers: Optional[int]) -> Iterator[Union[list[Column], RowError]]:
    """Return the data as columns, some rows at a time."""
    from . import _columns

    if type(data).__name__ == "TensorDataset":
        data = data.tensors
    if isinstance(data, tuple) and data and all(hasattr(column, "dtype") for column in data):
        data = dict(zip(names or map(str, range(len(data))), data))
    elif hasattr(data, "dtype") and hasattr(data, "shape"):
        data = {names[0] if names else "0": data}
    elif names and (isinstance(data, dict) or _columns.is_arrow(data)):
        raise ValueError("names are for rows that are tuples: this data names its columns itself")
    if isinstance(data, dict):
        return _columns.from_arrays(data, BLOCK)

    convert = _columns.FromRows(names)
    if hasattr(data, "__iter__"):
        rows = iter(data)
    elif hasattr(data, "__getitem__") and hasattr(data, "__len__"):
        if "torch" in sys.modules:
            return _read_by_workers(data, convert, num_workers)
        rows = map(data.__getitem__, range(len(data)))
    else:
        raise TypeError(f"can't write a {type(data).__name__}: give a Dataset, an iterable of dicts or tuples, a dict of arrays, or a pyarrow.Table")
    return map(convert, iter(lambda: list(islice(rows, BLOCK)), []))


def _read_by_workers(data: Any, convert: Any, num_workers: Optional[int]) -> Iterator[Any]:
    from torch.utils.data import DataLoader

    if num_workers is None:
        num_workers = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    num_workers = min(num_workers, -(-len(data) // BLOCK))
    return iter(DataLoader(data, batch_size=BLOCK, num_workers=num_workers, collate_fn=convert))


class _Program:
    """The Go program that writes the shards. cmd/shardfeed/write.go describes its input.

    If its input ends early, it removes what it has written.
    """

    def __init__(self, path: Union[str, os.PathLike[str]], rows_per_shard: int) -> None:
        self.process = subprocess.Popen(
            [_command.path(), "write", os.path.abspath(path), f"--rows={rows_per_shard}"],
            stdin=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,  # Ctrl-C interrupts Python alone
        )
        assert self.process.stdin and self.process.stderr
        self.input, self.errors = self.process.stdin, self.process.stderr

    def line(self, value: dict[str, Any]) -> None:
        self.input.write(json.dumps(value).encode() + b"\n")

    def start(self, columns: list[Column]) -> None:
        """Say what the columns hold, if it isn't numbers or bytes."""
        self.line({"kinds": {c.name: c.feature.get("dtype", "image") for c in columns if c.feature}})

    def send(self, columns: list[Column]) -> None:
        self.line({"rows": columns[0].rows, "columns": [{"name": c.name, "type": c.data.dtype.name, "shape": c.shape} for c in columns]})
        for c in columns:
            if c.offsets is not None:
                self.input.write(c.offsets.data)
            self.input.write(c.data.reshape(-1).data)

    def end(self) -> None:
        self.line({"rows": 0})
        self.input.flush()

    def __enter__(self) -> _Program:
        return self

    def __exit__(self, kind: Optional[type[BaseException]], *_: object) -> None:
        try:
            self.input.close()
        except BrokenPipeError:
            pass  # the program says why
        try:
            message = self.errors.read().decode(errors="replace").strip()
        except KeyboardInterrupt:  # the program may have all its input, and would finish the folder
            self.process.terminate()
            self.errors.read()
            self.process.wait()
            raise
        finally:
            self.errors.close()
        if self.process.wait() != 0 and (kind is None or issubclass(kind, BrokenPipeError)):
            if self.process.returncode == 2 and message.startswith("shardfeed: "):  # it refuses the data
                raise ValueError(message.splitlines()[0].removeprefix("shardfeed: ")) from None
            raise OSError(message or f"the program that writes the shards ended with status {self.process.returncode}") from None


class _Progress:
    """A line with the number of rows, if standard error is a terminal."""

    def __init__(self, total: Optional[int]) -> None:
        self.total = total
        self.began = self.shown = time.monotonic()
        self.visible = False

    def show(self, done: int) -> None:
        now = time.monotonic()
        if now - self.shown < 0.1 or not sys.stderr.isatty():
            return
        self.shown, self.visible = now, True
        of = f" / {self.total:,}" if self.total else ""
        print(f"\r{done:,}{of} rows, {done / (now - self.began):,.0f} a second\x1b[K", end="", file=sys.stderr, flush=True)

    def clear(self) -> None:
        if self.visible:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)
