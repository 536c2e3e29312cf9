"""Choose how many rows to give a worker at a time when the source is files.

Each block has a fixed overhead in the calling process, so rows that are cheap to transform belong in large blocks.
But a failure loses the whole block, so a block must remain a small fraction of the work. The output does not
depend on the block size.

Time that the workers spend waiting for a free core does not count as work. Otherwise a busy machine would get small
blocks, whose overhead would make it busier still.
"""

from collections import deque
from time import perf_counter
from typing import NamedTuple

from .._pace.meter import StepTimes
from .program import BLOCK_ROWS

MAX_BLOCK_ROWS = 16 * BLOCK_ROWS  # matches the limit in feed/writescan.go
_TARGET_SECONDS = 0.06  # target time for a worker to process one block
_MAX_SECONDS = 1.0  # limit on that time when waits for a core are included
_MIN_BLOCKS = 16  # a block is at most 1/16 the size of the work completed so far
_RATE_WINDOW = 16  # number of recent blocks over which throughput is measured
_GROWTH_INTERVAL = 8  # after the size limit grows, the completed work must grow by 1/8 before the limit can again


class _Progress(NamedTuple):
    """The running totals of a write at the time when a block was completed."""

    time: float
    rows: int
    worker_seconds: float  # the time spent on all blocks so far, averaged over the workers
    queued_seconds: float  # the part of worker_seconds spent waiting for a core


class BlockSizer:
    """Adapts the number of rows per block to the measured throughput."""

    def __init__(self) -> None:
        self.rows = BLOCK_ROWS  # ideal size of the next block, a multiple of BLOCK_ROWS
        self._limit = BLOCK_ROWS
        self._next_growth = 0  # number of completed rows from which _limit may grow again
        self._done = 0
        self._recent: deque[_Progress] = deque(maxlen=_RATE_WINDOW)

    def size_limit(self) -> int:
        """Return the maximum size of the next block.

        It follows `rows`, but changes rarely, because each change adds a segment to the saved progress (segments.py).
        """
        if self.rows > self._limit and self._done >= self._next_growth:
            self._limit, self._next_growth = self.rows, self._done + self._done // _GROWTH_INTERVAL
        elif self.rows <= self._limit // 2:
            self._limit = self.rows
        return self._limit

    def note(self, rows: int, workers: int, worker_times: StepTimes) -> None:
        """Record a completed block and update the size of the next one.

        `rows` must exclude dropped rows, because they say nothing about the size of later output. `worker_times`
        covers all blocks so far.
        """
        self._done += rows
        queued_seconds = worker_times.computing - worker_times.running
        self._recent.append(_Progress(perf_counter(), self._done, worker_times.load_time, queued_seconds))
        start, end = self._recent[0], self._recent[-1]
        if end.time > start.time:
            rate = (end.rows - start.rows) / (end.time - start.time) / max(1, workers)
            target_rows = min(MAX_BLOCK_ROWS, int(rate * _seconds_per_block(start, end)), self._done // _MIN_BLOCKS)
            self.rows = max(1, target_rows // BLOCK_ROWS) * BLOCK_ROWS


def _seconds_per_block(start: _Progress, end: _Progress) -> float:
    """Return how long a block should take, if the workers wait for cores as much as they did from start to end."""
    total = end.worker_seconds - start.worker_seconds
    working = total - (end.queued_seconds - start.queued_seconds)
    if working <= 0:  # nothing was measured
        return _TARGET_SECONDS
    return min(_MAX_SECONDS, _TARGET_SECONDS * total / working)
