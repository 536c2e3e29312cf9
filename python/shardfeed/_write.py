"""Write any Python data as shards."""

from __future__ import annotations

import os
import sys
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Callable, Iterator, Mapping, Optional, Sequence, Union

from ._dataset import is_plain
from ._options import one_split
from ._writing.program import BLOCK, _Program
from ._writing.progress import _Progress

if TYPE_CHECKING:
    from ._columns import Column, RowError


def write(
    path: Union[str, os.PathLike[str]],
    data: Any,
    *,
    names: Optional[Sequence[str]] = None,
    rows_per_shard: Optional[int] = None,
    num_workers: Optional[int] = None,
    transform: Union[Callable[[Any], Any], Mapping[str, Callable[[Any], Any]], None] = None,
    part: Optional[tuple[int, int]] = None,
    resume: bool = False,
) -> int:
    """Write data to a new folder of shards, and return the number of rows.

    data is one of these:

    - a shardfeed.Dataset, or a map-style Dataset of PyTorch. Worker processes read each row once;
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

    The folder appears when it is complete. If anything fails, nothing is left, unless
    resume is set.

    Args:
        path: The folder, which must be empty or not exist.
        data: The rows.
        names: The names of columns if rows are tuples. The default is "0", "1", ...
        rows_per_shard: By default, shards have about 128 MiB.
        num_workers: Processes that read a map-style Dataset and run the transform; 0
            uses this process. The default is one for each core.
        transform: A function from a row to the row to store, or to None to drop it. Or a
            dict of functions by column. The global generators of random, numpy and torch
            are seeded with the number of the row.
        part: (i, n) writes part i of n, and returns its number of rows. The folder appears
            when the last part is done.
        resume: Go on where an earlier call was killed or has failed. The source and the
            options must be the same.

    Raises:
        FileExistsError: The folder has files already.
        ValueError: A row can't be stored. The message names the row and the column.
            Or an earlier call or another part had another source or other options.
    """
    from . import _columns  # imports numpy, which the command shardfeed doesn't need

    one_split(data)
    again = (resume or part is not None) and os.path.exists(os.path.join(path, ".written"))
    if not again and os.path.lexists(path) and not (os.path.isdir(path) and not os.listdir(path)):
        raise FileExistsError(f"{os.fspath(path)} exists already: name another folder, or remove it")
    if rows_per_shard is not None and rows_per_shard < 1:
        raise ValueError(f"rows_per_shard is {rows_per_shard}: it must be at least 1")
    if transform is not None or part is not None or resume or is_plain(data):
        from ._writing.job import run
        from ._writing.rows import Rows

        return run(os.path.abspath(path), Rows(data, names, transform, num_workers), rows_per_shard or 0, part, bool(resume))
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
            program.line({"arrow": stream.describe(range(stream.rows))})
            stream.send(range(stream.rows), program.input, progress.show)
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
