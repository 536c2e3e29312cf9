"""Choose how many rows to give a worker at a time when the source is files.

Each block has a fixed overhead in the calling process, so rows that are cheap to transform belong in large blocks.
But a failure loses the whole block, so a block must remain a small fraction of the work. The output does not
depend on the block size.
"""

from __future__ import annotations

from collections import deque
from time import perf_counter

from .program import BLOCK_ROWS

MAX_BLOCK_ROWS = 16 * BLOCK_ROWS  # matches the limit in feed/writescan.go
_TARGET_SECONDS = 0.06  # target time for a worker to process one block
_MIN_BLOCKS = 16  # a block is at most 1/16 the size of the work completed so far
_RATE_WINDOW = 16  # number of recent blocks over which throughput is measured


class BlockSizer:
    """Adapts the number of rows per block to the measured throughput."""

    def __init__(self) -> None:
        self.rows = BLOCK_ROWS  # size of the next block, a multiple of BLOCK_ROWS
        self._done = 0
        self._recent: deque[tuple[float, int]] = deque(maxlen=_RATE_WINDOW)  # (time, total rows done)

    def note(self, rows: int, workers: int) -> None:
        """Record a completed block and update the size of the next one.

        `rows` must exclude dropped rows, because they say nothing about the size of later output.
        """
        self._done += rows
        now = perf_counter()
        self._recent.append((now, self._done))
        start_time, start_rows = self._recent[0]
        if now > start_time:
            rate = (self._done - start_rows) / (now - start_time) / max(1, workers)
            target_rows = min(MAX_BLOCK_ROWS, int(rate * _TARGET_SECONDS), self._done // _MIN_BLOCKS)
            self.rows = max(1, target_rows // BLOCK_ROWS) * BLOCK_ROWS
