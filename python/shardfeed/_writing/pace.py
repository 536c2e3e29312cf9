"""Choose how many rows of files a worker gets at once.

Each block costs the calling process some time, so quick rows come in large blocks. The stored rows don't depend on that.
A block is lost as a whole if the write fails in it, so it stays a small part of the work.
"""

from __future__ import annotations

from collections import deque
from time import perf_counter

from .program import BLOCK

MOST_ROWS = 16 * BLOCK  # as in Go's feed/writescan.go
_SECONDS = 0.06  # that a worker should need for a large block
_LEAST_BLOCKS = 16  # so many blocks of a size must fit into the rows that are done
_RECENT = 16  # blocks, from which the speed is taken


class Pace:
    """Watches the blocks that have arrived."""

    def __init__(self) -> None:
        self.rows = BLOCK  # for the next step: a multiple of BLOCK
        self._done = 0
        self._recent: deque[tuple[float, int]] = deque(maxlen=_RECENT)  # times, and the rows that were done then

    def note(self, rows: int, workers: int) -> None:
        """Count the rows of a block. Dropped ones mustn't count, since they don't tell how large the next results will be."""
        self._done += rows
        now = perf_counter()
        self._recent.append((now, self._done))
        began, before = self._recent[0]
        if now > began:
            rate = (self._done - before) / (now - began) / max(1, workers)
            wanted = min(MOST_ROWS, int(rate * _SECONDS), self._done // _LEAST_BLOCKS)
            self.rows = max(1, wanted // BLOCK) * BLOCK
