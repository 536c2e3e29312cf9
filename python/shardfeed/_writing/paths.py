"""Tell the paths of files from rows of text."""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Sequence
from typing import Any

from .._data import stream as streams
from .._data.dataset import is_plain

_TABLE_FILE = re.compile(r"[^\n?]*\.(csv|tsv|json|jsonl|ndjson|parquet|arrow|feather|tar|tfrecords?)(\.(gz|zst|bz2))?(\?.*)?", re.IGNORECASE)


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
