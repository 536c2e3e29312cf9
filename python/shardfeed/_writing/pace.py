"""Choose how many rows of files a worker gets at once.

Each block costs the calling process some time, so rows that are quick to transform should be in large blocks. But a
failure loses the whole block, so a block must stay a small share of the work. The stored rows don't depend on the size.
"""

from __future__ import annotations

from collections import deque
from time import perf_counter

from .program import BLOCK

MOST_ROWS = 16 * BLOCK  # as in Go's feed/writescan.go
_SECONDS = 0.06  # the time that a worker should spend on a block
_LEAST_BLOCKS = 16  # a block has at most 1/16 of the rows that are done
_RECENT = 16  # the speed is measured over this many blocks


class Pace:
    """Measures how fast blocks arrive, and sets the size of the next one."""

    def __init__(self) -> None:
        self.rows = BLOCK  # the size of the next block, a multiple of BLOCK
        self._done = 0
        self._recent: deque[tuple[float, int]] = deque(maxlen=_RECENT)  # times, and the rows that were done then

    def note(self, rows: int, workers: int) -> None:
        """Record a finished block. rows must exclude dropped rows, which do not predict the size of later results."""
        self._done += rows
        now = perf_counter()
        self._recent.append((now, self._done))
        began, before = self._recent[0]
        if now > began:
            rate = (self._done - before) / (now - began) / max(1, workers)
            wanted = min(MOST_ROWS, int(rate * _SECONDS), self._done // _LEAST_BLOCKS)
            self.rows = max(1, wanted // BLOCK) * BLOCK
