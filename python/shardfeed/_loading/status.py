"""The parts of Loader.__repr__ and Loader.close. A closed Loader still reports its status, so close first asks Go for it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from .._data.dataset import end_process_of
from .._data.summary import counted, name_of
from .position import Position, has_streams, is_endless
from .reader import Reader
from .stats import Stats, Times

if TYPE_CHECKING:
    from .loader import Loader

_PATIENCE = 5  # seconds


def of_loader(loader: Loader) -> Iterator[str]:
    """Yield the parts of a Loader's repr: its data, settings and position."""
    reader = loader._reader
    position = loader._position
    yield f"{type(loader).__name__} of {name_of(reader.source.dataset)}"
    yield "endless" if is_endless(reader) else counted(reader.table["rows"], "bucket" if reader.table["buckets"] else "row")
    yield "batch_sampler" if "batch_sampler" in vars(loader) else f"batch_size={loader.batch_size}"
    yield f"rank {reader.place.rank} of {reader.place.world_size}"
    yield "at epoch {}, batch {}".format(*position.epoch_and_batch())
    yield "closed" if reader.lifetime.closed else ""


def last_answers(reader: Reader, position: Position, times: Times) -> Stats | None:
    """Ask Go for the stats and bookmarks, which a Loader still reports after close. Return the stats, or None if no process answers."""
    feed = reader.feed
    if feed is None or feed.forked or feed.broken or reader.lifetime.closed:
        return None
    stats = None
    with suppress(RuntimeError, OSError, ValueError):
        calls = feed.connect()  # the loop may be in a call on the usual socket
        calls.limit(_PATIENCE, lambda _: TimeoutError(), all_calls=True)
        with calls.socket:
            stats = times.stats(calls)
        if has_streams(reader):
            position.state(reader)  # the reader remembers its bookmarks
    return stats


def close(reader: Reader) -> None:
    """End the processes and threads of a Loader, and close the files of its Datasets."""
    reader.lifetime.close()
    end_process_of(reader.source.dataset)
