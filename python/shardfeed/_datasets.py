"""Find files with the rows of a datasets.Dataset."""

from __future__ import annotations

import fcntl
import glob
import hashlib
import os
import shutil
import tempfile
from contextlib import suppress
from typing import Any, Iterator, List, Optional, Sequence, Tuple

from pyarrow import types


def files_of(dataset: Any, columns: Sequence[str], matrices: bool) -> Tuple[str, Sequence[str]]:
    """Return a path for the Go program, and the columns to read there: none means all.

    columns are those that the user has named, and matrices says that there are some. If
    the dataset isn't just files that it has mapped, it is saved to the cache.
    """
    if dataset._format_kwargs:
        raise ValueError(
            f"the format of the dataset has {list(dataset._format_kwargs)}, which Loader doesn't apply: "
            "use dataset.with_format(None), and a collate_fn that changes whole batches"
        )
    dataset = formatted(dataset)
    outside = [
        name
        for column in dataset.data.itercolumns()
        if "path: string" in str(column.type)  # others needn't be read
        for chunk in column.chunks
        for name in _outside(chunk)
    ]
    path, complete = (None, False) if outside else _own_files(dataset)
    if path and complete:
        return path, columns
    # The Go program doesn't know structs by name, and matrices may have all other columns.
    if path and not matrices and not any(isinstance(feature, dict) for feature in dataset.features.values()):
        return path, columns or dataset.column_names
    return _copy(dataset, outside), columns


def formatted(dataset: Any) -> Any:
    """Return a datasets.Dataset that has only the columns that its rows have."""
    if dataset._format_columns is None or dataset._output_all_columns:
        return dataset
    return dataset.select_columns(dataset._format_columns)


def _own_files(dataset: Any) -> Tuple[Optional[str], bool]:
    """Return a path for the files that the dataset has mapped, if they have just its rows.

    Also report whether it has all their columns.
    """
    if dataset._indices is not None:
        return None, False
    files: List[str] = []
    complete = True
    for row in getattr(dataset.data, "blocks", [[dataset.data]]):
        if len(row) != 1 or not hasattr(row[0], "path"):
            return None, False
        changes = {change[0] for change in row[0].replays} - {"replace_schema_metadata"}
        if not changes <= {"drop", "select"}:
            return None, False
        complete = complete and not changes
        files.append(os.path.abspath(row[0].path))
    if len(files) == 1:
        return files[0], complete
    start, end = os.path.commonprefix(files), os.path.commonprefix([file[::-1] for file in files])[::-1]
    pattern = f"{glob.escape(start)}*{glob.escape(end)}".replace("{", "?")  # the Go program expands braces
    return pattern if files and sorted(glob.glob(pattern)) == files else None, complete


def _outside(array: Any) -> Iterator[str]:
    """Yield the names of the files that an array refers to, such as images."""
    kind = array.type
    if types.is_struct(kind):
        fields = {kind.field(i).name: part for i, part in enumerate(array.flatten())}
        if fields.keys() == {"bytes", "path"}:
            yield from fields["path"].filter(fields["bytes"].is_null()).drop_null().to_pylist()
        else:
            for part in fields.values():
                yield from _outside(part)
    elif types.is_list(kind) or types.is_large_list(kind) or types.is_fixed_size_list(kind):
        yield from _outside(array.flatten())


def _copy(dataset: Any, outside: List[str]) -> str:
    """Return the folder of a copy in the cache, which is made if there is none."""
    cache = os.environ.get("SHARDFEED_CACHE")  # as in shards/cache.go
    if not cache:
        cache = os.path.join(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "shardfeed", "data")
    # The fingerprint doesn't tell whether the files have changed.
    key = hashlib.sha256(dataset._fingerprint.encode())
    for name in [file["filename"] for file in dataset.cache_files] + outside:
        key.update(os.fsencode(name))
        with suppress(OSError):  # a URL
            about = os.stat(name)
            key.update(b" %d %d\n" % (about.st_size, about.st_mtime_ns))
    path = os.path.join(cache, "datasets-" + key.hexdigest()[:16])
    if _use(path):
        return path
    os.makedirs(cache, exist_ok=True)
    lock = path + ".lock"
    with open(lock, "w") as file:
        with suppress(OSError):  # without locks, each rank makes a copy, and the first one stays
            fcntl.flock(file, fcntl.LOCK_EX)
        if not _use(path):
            size = dataset.data.nbytes + sum(os.path.getsize(name) for name in outside if os.path.exists(name))
            _make_room(cache, size * len(dataset) // max(1, dataset.data.num_rows))
            _save(dataset, path)
        with suppress(FileNotFoundError):
            os.remove(lock)
    return path


def _make_room(cache: str, size: int) -> None:
    """Remove the copies that were not used for the longest time, unless a tenth of the disk stays free."""
    copies = glob.glob(os.path.join(glob.escape(cache), "datasets-" + "[0-9a-f]" * 16, "about.json"))
    with suppress(FileNotFoundError):  # another process removes them, too
        for about in sorted(copies, key=os.path.getmtime):
            disk = shutil.disk_usage(cache)
            if disk.free - size >= disk.total / 10:
                break
            folder = os.path.dirname(about)
            ours = {"about.json", "state.json", "dataset_info.json"}
            shards = {os.path.basename(name) for name in glob.glob(os.path.join(glob.escape(folder), "data-*-of-*.arrow"))}
            if os.path.getsize(about) == len("{}") and set(os.listdir(folder)) == ours | shards:
                shutil.rmtree(folder, ignore_errors=True)


def _use(path: str) -> bool:
    """Report whether there is a copy, and note that it was used now.

    The Go program removes old ones as well if it needs room: see shards/cache.go.
    """
    about = os.path.join(path, "about.json")
    with suppress(OSError):  # it may belong to another user
        os.utime(about)
    return os.path.exists(about)


def _save(dataset: Any, path: str) -> None:
    private = tempfile.mkdtemp(dir=os.path.dirname(path), prefix=".")
    unfinished = os.path.join(private, "data")  # which other users may read
    try:
        dataset.save_to_disk(unfinished)
        with open(os.path.join(unfinished, "about.json"), "w") as file:
            file.write("{}")
        os.rename(unfinished, path)
    except OSError:
        if not _use(path):  # another rank was faster if it is there
            raise
    finally:
        shutil.rmtree(private, ignore_errors=True)
