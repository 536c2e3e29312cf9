"""Implement Loader.__repr__, Loader.stats and Loader.close.

A closed Loader still reports its statistics and state. Loader.close therefore calls collect_final_stats, and
only then stops the reader process, which is the Go process that reads the files.

The functions receive the parts of a Loader. The Reader manages the reader process, and its `table` describes the data.
The Runner runs the user's code, if there is any. Times accumulates the timings of the training loop.
"""

from collections.abc import Iterator
from contextlib import suppress

from .._data.dataset import close_dataset_files
from .._data.summary import dataset_name, format_count
from .._pace.advice import Setup
from .._running.stats import Stats, Times
from .._workers.inspection.reach import has_custom_dataset
from .position import Position
from .reader import Reader, has_streams, is_endless
from .runner import Runner

_TIMEOUT = 5  # seconds to wait for the reader process
_NO_ANSWER = f"Cannot get statistics, because shardfeed's reader process did not respond within {_TIMEOUT} seconds."


def repr_parts(loader: object, batch_size: int | None, reader: Reader, position: Position) -> Iterator[str]:
    """Yield the parts of a Loader's repr: its data, settings and position. The caller omits empty parts."""
    yield f"{type(loader).__name__} of {dataset_name(reader.source.dataset)}"
    unit = "bucket" if reader.table["buckets"] else "row"
    yield "endless" if is_endless(reader) else format_count(reader.table["rows"], unit)
    has_custom_batch_sampler = "batch_sampler" in vars(loader)
    yield "batch_sampler" if has_custom_batch_sampler else f"batch_size={batch_size}"
    yield f"rank {reader.place.rank} of {reader.place.world_size}"
    yield "at epoch {}, batch {}".format(*position.epoch_and_batch())
    yield "closed" if reader.lifetime.closed else ""


def display_name(reader: Reader) -> str:
    """Return a Loader's name for printed statistics."""
    return f"Loader of {type(reader.source.dataset).__name__}"


def collect_stats(reader: Reader, runner: Runner | None, times: Times) -> Stats:
    """Return the result of Loader.stats. Any thread may call this."""
    if times.at_close is not None:  # the Loader is closed, and these are its final statistics
        return times.at_close
    calls = reader.ensure_running().connect()  # a new connection, since the training loop may be using the usual one
    calls.set_timeout(_TIMEOUT, lambda _: TimeoutError(_NO_ANSWER), all_calls=True)
    with calls.socket:
        reader_stats = calls.call({"Stats": True})
    # Setup describes the Loader's configuration, so that the statistics can include suitable advice.
    setup = Setup(
        cores=reader.table["cores"],
        for_gaps=_advice_for_epoch_stalls(reader, runner),
        auto=reader.request.get("AutoWorkers", False),
        streams=has_streams(reader),
    )
    setup.has_custom_dataset = has_custom_dataset(reader.source.data)
    setup.transforms_in_loop = reader.transforms_in_main_process()
    collate_seconds = times.collated  # the time in collate_fn in the main process
    setup.collates_in_loop = collate_seconds > times.wait / 4  # it causes much of the wait for batches
    return times.stats(setup, reader_stats)


def _advice_for_epoch_stalls(reader: Reader, runner: Runner | None) -> str:
    """Return advice for reducing the time that training waits for data between epochs."""
    if reader.request["OwnSampler"]:
        advice = "remove the custom sampler and set overlap_epochs=True"
    # runner.overlaps is the option overlap_epochs, with which workers begin the next epoch before the current one ends.
    elif runner is not None and not runner.overlaps and not has_streams(reader):
        advice = "set overlap_epochs=True"
    else:
        advice = "make epochs longer"
    if runner is not None and not runner.is_persistent():
        return f"set persistent_workers=True, and if that is not enough, {advice}"
    return advice


def advise_workers(stats: Stats, times: Times) -> None:
    """Warn if `stats` show that training mostly waits for the user's code, which runs in the main process."""
    if stats["bottleneck"] == "user code" and stats["recent_wait_share"] > 0.5:
        times.advise_once(
            f"Training waited for data {stats['recent_wait_share']:.0%} of the time, mostly for your Dataset, "
            "transform or collator, which runs in the main process. To run it in parallel in worker processes, set "
            'num_workers to a number or to "auto". To silence this warning, set num_workers=0.'
        )


def collect_final_stats(reader: Reader, runner: Runner | None, position: Position, times: Times) -> Stats | None:
    """Return the statistics of a Loader that is about to close, or None if they are unavailable.

    Also cache a Stream's file positions, so that state_dict still works afterwards.
    """
    feed = reader.feed  # the connection to the reader process
    if feed is None or reader.lifetime.closed:
        return None
    # A connection that was inherited through a fork belongs to the parent process.
    if feed.forked or feed.broken:
        return None
    stats = None
    with suppress(RuntimeError, OSError, ValueError):  # closing must succeed even if the reader process fails to answer
        stats = collect_stats(reader, runner, times)
        if has_streams(reader):
            position.state(reader)  # this caches the Stream's file positions for later state_dict calls
    return stats


def close(reader: Reader) -> None:
    """Stop a Loader's processes and threads, and close its datasets' files."""
    reader.lifetime.close()
    close_dataset_files(reader.source.dataset)
