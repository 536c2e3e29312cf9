"""Write any Python data as shards."""

from __future__ import annotations

import os
from functools import partial
from typing import Any, Callable, Mapping, Optional, Sequence, Union

from .._options.checks import integer, one_split, with_home
from .._random.threads import claiming_generators
from . import Executor

_IN_THREAD = (
    "write() was called outside the main thread, and it reseeds the global random number generators for each row. Other threads that use "
    "them will get different numbers, and may affect the written rows. Set num_workers to 1 or more to avoid this."
)


def write(
    path: Union[str, os.PathLike[str]],
    data: Any,
    *,
    names: Optional[Sequence[str]] = None,
    rows_per_shard: Optional[int] = None,
    num_workers: Optional[int] = None,
    transform: Union[Callable[[Any], Any], Mapping[str, Callable[[Any], Any]], None] = None,
    batched: bool = False,
    part: Optional[tuple[int, int]] = None,
    resume: bool = False,
    seed: Optional[int] = None,
    executor: Optional[Executor] = None,
    tasks: Optional[int] = None,
    image_format: Union[str, Mapping[str, str], None] = None,
    image_quality: Union[int, Mapping[str, int], None] = None,
) -> int:
    """Write data to a new folder of shards, and return the number of rows.

    data is one of these:

    - a path or URL that shardfeed.Dataset reads, or a list of the paths of tables;
    - a shardfeed.Dataset, or a map-style Dataset of PyTorch, whose rows are each read once;
    - a shardfeed.Stream, whose rows are read once, in stored order, and go through its transform;
    - an iterable of rows. A row is a dict, or a tuple;
    - a dict of arrays or lists, one for each column, or a tuple of arrays;
    - a pandas Series, a pyarrow.Table, a datasets.Dataset, or anything else that exports Arrow.

    A Dataset of the output gives the same rows: also objects, nulls, times and decimals.
    Tensors and arrays keep their type and shape, which may differ between rows in any axis.
    bfloat16 is stored as float32, with the same values. Integers beside floats become float64, and integers of several types
    int64. A key that a row lacks is None. What the transform passes on is copied from the
    source, with its type, its unit and its class names. An unchanged image keeps its file.

    Arrow data may have every type that Loader reads in an Arrow file.
    Until write returns, up to two temporary copies of the data lie beside the folder.

    The folder appears when it is complete. If anything fails, nothing is left, unless
    resume or executor is set.

    Args:
        path: The folder, or the prefix at s3://, gs:// or az://, which must be empty or not exist.
        data: The rows.
        names: The names of columns if rows are tuples. The default is "0", "1", ...
        rows_per_shard: By default, shards have about 128 MiB.
        num_workers: The number of processes that read a map-style Dataset and run the transform.
            By default, and with 0, this process does that. With an executor, this is for each task.
        transform: A function from a row to a row, to None to drop it, or to a list or
            generator of rows. A list of numbers or arrays is the value of a single column,
            unless names has several. Or a dict of functions by column. The global generators
            of random, numpy and torch are seeded with the number of the row.
        batched: The transform maps a list of up to 64 rows to a list of any length. It is
            seeded once for each call.
        part: (i, n) writes part i of n, and returns its number of rows. The folder appears
            when the last part is done.
        resume: Go on where an earlier call was killed or has failed. The source and the
            options must be the same. Without workers, a stateful transform processes the stored rows
            again, which restores its state.
        seed: Selects the random numbers of the rows. The default is 0.
        executor: Runs the write as tasks: a Dask Client, a process pool, an executor of submitit,
            or anything else with submit(function, argument) whose result has result(). Its workers
            must reach the data and path. The rows don't depend on the number of tasks, unless the
            transform remembers earlier rows. Uncounted files, such as JSON lines, are divided by
            file: their first rows decide the columns, and the file and the row in it seed the
            generators. Other data is divided by rows.
        tasks: How many tasks the executor gets, at most one for each uncounted file. The default
            depends only on the data. A resume keeps the number of the first call.
        image_format: "png", "jpeg" or "webp", for new and changed PIL images, or a dict of
            these by column. By default, and if the format lacks an image's mode, they are
            stored without loss. So is a gray image with few values, such as a mask, with a warning.
        image_quality: From 1 to 100, for "jpeg" and "webp", or a dict by column. The default is 90.

    Raises:
        FileExistsError: The folder has files already.
        PermissionError: It can't be written, or credentials are missing.
        TypeError: The executor can't pickle the transform or the data.
        RuntimeError: The executor has lost a task. Call write again with resume=True.
        ValueError: A row can't be stored. The message names the row and the column.
            Or an earlier call or another part had another source, other options
            or a transform that gave other rows.
    """
    # Most programs don't write, and needn't import these.
    from . import driver, job, target, transforms
    from .images import ImageFormat
    from .rows import Rows
    from .sources import source_urls

    _check_executor(executor, tasks, part)
    images = ImageFormat.from_options(image_format, image_quality)
    transform = transforms.chain_transforms(data, transform, batched, names)
    try:
        path, earlier = target.check(with_home(os.fsdecode(path)), bool(resume) or part is not None, source_urls(data, transform, names))
    except FileExistsError:
        target.check_swapped_arguments(data)
        raise
    one_split(data)
    if rows_per_shard is not None and rows_per_shard < 1:
        raise ValueError(f"rows_per_shard must be at least 1, but got {rows_per_shard}.")
    if seed is not None:
        seed = integer("seed", seed, 0, 2**64 - 1)
    with claiming_generators(_IN_THREAD if executor is None else ""):  # each row has its seed, in whichever thread the program writes
        if executor is not None:
            tasks = None if tasks is None else integer("tasks", tasks, 1)
            workers = 0 if num_workers is None else integer("num_workers", num_workers, 0)
            return driver.write(path, data, names, rows_per_shard or 0, workers, transform, bool(resume), seed, executor, tasks, images, earlier)
        saves_progress = transform is not None or part is not None or bool(resume)
        make_rows = partial(Rows, data, names, transform, num_workers, seed, saves_progress, image_format=images)
        rows = make_rows(earlier=earlier)
        count = job.run(path, rows, rows_per_shard or 0, part, bool(resume))
        if earlier.must_recompute and part is not None:
            job.write_orphans(path, partial(make_rows, identity=rows.identity()), rows_per_shard or 0)
        return count


def _check_executor(executor: object, tasks: object, part: object) -> None:
    if executor is None:
        if tasks is not None:
            raise ValueError("The tasks argument requires an executor. Pass one, or use num_workers instead.")
    elif isinstance(executor, type) or not callable(getattr(executor, "submit", None)):
        raise TypeError(f"executor must be an object with a submit() method, such as a Dask Client or a ProcessPoolExecutor(), but got {executor!r}.")
    elif part is not None:
        raise ValueError("The `part` argument cannot be combined with `executor`. Omit `part`, and use `tasks` to set "
                         "how many tasks the write is split into.")
