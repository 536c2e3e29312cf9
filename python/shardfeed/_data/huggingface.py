"""Find files with the rows of a datasets.Dataset."""

from __future__ import annotations

import glob
import hashlib
import json
import os
from contextlib import suppress
from subprocess import PIPE, Popen
from typing import Any, Iterator, List, Optional, Sequence, Tuple
from urllib.parse import unquote_to_bytes

from pyarrow import types

from .. import _command
from .._base.warning import warn
from .files import common_prefix


def files_of(dataset: Any, columns: Sequence[str], matrices: bool) -> Tuple[str, Sequence[str]]:
    """Return a path for the Go program, and the columns to read there: none means all.

    columns are those that the user has named, and matrices says that there are some. If
    the dataset isn't just files that it has mapped, it is saved to the cache.
    """
    if dataset._format_kwargs:
        raise ValueError(
            f"shardfeed.Dataset does not support the Hugging Face format arguments {list(dataset._format_kwargs)}. Use "
            "dataset.with_format(None), and pass a transform to the Loader instead."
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


def warn_of_other_rows(dataset: Any, columns: Optional[Sequence[str]]) -> None:
    """Warn if collate_rows gets other values than dataset[i] gives."""
    cure = "To get the same rows as dataset[i], use shardfeed.DataLoader, or pass torch.utils.data.Subset(dataset, range(len(dataset))) to the Loader"
    for name, feature in formatted(dataset).features.items():
        kind = _undecoded(feature)
        if kind and (columns is None or name in columns):
            warn(
                f"Column {name!r} contains each file's raw bytes and path, because Loader does not decode Hugging "
                f"Face {kind} features. {cure}. If you decode the bytes yourself, cast the feature to "
                f"{kind}(decode=False) to silence this warning."
            )
            return


def _undecoded(feature: Any) -> str:
    """Return the name of a feature, such as Audio, that datasets decodes and a Loader doesn't, or ""."""
    if isinstance(feature, (dict, list)):
        return max(map(_undecoded, feature.values() if isinstance(feature, dict) else feature), default="")
    if hasattr(feature, "feature"):  # a list
        return _undecoded(feature.feature)
    kind = type(feature).__name__
    return kind if getattr(feature, "decode", False) and kind != "Image" else ""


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
    start, end = common_prefix(files), common_prefix([file[::-1] for file in files])[::-1]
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
    # The fingerprint doesn't tell whether the files have changed.
    key = hashlib.sha256(dataset._fingerprint.encode())
    files, size = [], dataset.data.nbytes
    for name in [file["filename"] for file in dataset.cache_files] + outside:
        key.update(os.fsencode(name))
        with suppress(OSError):  # a URL
            about = os.stat(name)
            key.update(b" %d %d\n" % (about.st_size, about.st_mtime_ns))
            files.append(os.path.abspath(name))
    size += sum(os.path.getsize(name) for name in outside if os.path.exists(name))
    request = {
        "key": key.hexdigest(),
        "bytes": size * len(dataset) // max(1, dataset.data.num_rows),
        "source": os.path.dirname(files[0]) if files else "a datasets.Dataset in memory",
        "files": files,
    }
    # cmd/shardfeed/internal/cache/copy.go describes the protocol.
    with Popen([_command.path(), "cache-copy"], stdin=PIPE, stdout=PIPE, stderr=PIPE, errors="replace") as command:
        print(json.dumps(request), file=command.stdin, flush=True)
        for line in command.stdout:
            word, encoded = line.split()
            text = os.fsdecode(unquote_to_bytes(encoded))
            if word == "ready":
                return text
            if word == "warn":
                warn(text)
            else:
                dataset.save_to_disk(text)
                print("{}", file=command.stdin, flush=True)
        raise OSError(command.stderr.read().strip() or f"The command `shardfeed cache-copy` exited with status {command.wait()}.")
