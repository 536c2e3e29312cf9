"""Write any Python data as shards."""

from __future__ import annotations

import os
from typing import Any, Callable, Mapping, Optional, Sequence, Union

from .._options.checks import integer, one_split, with_home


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
    seed: Optional[int] = None,
) -> int:
    """Write data to a new folder of shards, and return the number of rows.

    data is one of these:

    - a path or URL that shardfeed.Dataset reads, or a list of the paths of tables;
    - a shardfeed.Dataset, or a map-style Dataset of PyTorch. Worker processes read each row once;
    - an iterable of rows. A row is a dict, or a tuple;
    - a dict of arrays or lists, one for each column, or a tuple of arrays;
    - a pyarrow.Table, a datasets.Dataset, or anything else that exports Arrow.

    Tensors, arrays and numbers keep their type and shape; booleans become uint8.
    Integers beside floats become float64, and integers of several types int64. The
    first dimension may differ between rows. A PIL image is stored as PNG, or
    as the JPEG file it was read from.

    Arrow data may have every type that Loader reads in an Arrow file, and nulls. It
    reads back like that file, except in top-level columns without nulls: booleans become
    uint8, pyarrow.json_ becomes text, and lists of numbers of one length become tensors.
    Until write returns, up to two temporary copies of the data lie beside the folder.

    The folder appears when it is complete. If anything fails, nothing is left, unless
    resume is set.

    Args:
        path: The local folder, which must be empty or not exist.
        data: The rows.
        names: The names of columns if rows are tuples. The default is "0", "1", ...
        rows_per_shard: By default, shards have about 128 MiB.
        num_workers: Processes that read a map-style Dataset and run the transform; 0
            uses this process. The default is one for each core.
        transform: A function from a row to the row to store, or to None to drop it. Or a
            dict of functions by column. The global generators of random, numpy and torch
            are seeded with the number of the row, as they are for a map-style Dataset.
        part: (i, n) writes part i of n, and returns its number of rows. The folder appears
            when the last part is done.
        resume: Go on where an earlier call was killed or has failed. The source and the
            options must be the same.
        seed: Selects the random numbers of the rows. The default is 0.

    Raises:
        FileExistsError: The folder has files already.
        ValueError: A row can't be stored. The message names the row and the column.
            Or path is a URL. Or an earlier call or another part had another source, other
            options or a transform that gave other rows.
    """
    # Most programs don't write, and needn't import these.
    from . import job
    from .program import check_path
    from .rows import Rows

    path = with_home(os.fsdecode(path))
    check_path(path)
    one_split(data)
    again = (resume or part is not None) and os.path.exists(os.path.join(path, ".written"))
    if not again and os.path.lexists(path) and not (os.path.isdir(path) and not os.listdir(path)):
        raise FileExistsError(f"{os.fspath(path)} exists already: name another folder, or remove it")
    if rows_per_shard is not None and rows_per_shard < 1:
        raise ValueError(f"rows_per_shard is {rows_per_shard}: it must be at least 1")
    if seed is not None:
        seed = integer("seed", seed, 0, 2**64 - 1)
    rows = Rows(data, names, transform, num_workers, seed, transform is not None or part is not None or bool(resume))
    return job.run(os.path.abspath(path), rows, rows_per_shard or 0, part, bool(resume))
