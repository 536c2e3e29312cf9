"""Choose how many rows to give a worker at a time when the source is files.

Each block has a fixed overhead in the calling process, so rows that are cheap to transform belong in large blocks.
But a failure loses the whole block, so a block must remain a small fraction of the work. The output does not
depend on the block size.
"""

from __future__ import annotations

from collections import deque
from time import perf_counter

from .program import BLOCK

MOST_ROWS = 16 * BLOCK  # matches the limit in feed/writescan.go
_SECONDS = 0.06  # target time for a worker to process one block
_LEAST_BLOCKS = 16  # a block is at most 1/16 the size of the work completed so far
_RECENT = 16  # number of recent blocks over which throughput is measured


class Pace:
    """Adapts the number of rows per block to the measured throughput."""

    def __init__(self) -> None:
        self.rows = BLOCK  # size of the next block, a multiple of BLOCK_ROWS
        self._done = 0
        self._recent: deque[tuple[float, int]] = deque(maxlen=_RECENT)  # (time, total rows done)

    def note(self, rows: int, workers: int) -> None:
        """Record a completed block and update the size of the next one.

        `rows` must exclude dropped rows, because they say nothing about the size of later output.
        """
        self._done += rows
        now = perf_counter()
        self._recent.append((now, self._done))
        began, before = self._recent[0]
        if now > began:
            rate = (self._done - before) / (now - began) / max(1, workers)
            wanted = min(MOST_ROWS, int(rate * _SECONDS), self._done // _LEAST_BLOCKS)
            self.rows = max(1, wanted // BLOCK) * BLOCK
