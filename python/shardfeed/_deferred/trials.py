"""Measure whether a reader is faster with recording or without it.

The unit is a round: batches that are made in the same way, and are enough for a measurement. A trial is one round in
the slower mode. It gives a ratio: the CPU time of a row with recording divided by the time without it. Both modes
should run under the same load on the machine. So the batches of a trial alternate with usual ones, and are compared
with those. A trial of one batch is compared with the round before it. The median of some ratios evens out rows of
different cost.

The rounds between two trials double for as long as the same mode wins. There are always enough of them to keep the
overhead of trials small.
"""

from __future__ import annotations

import math
import statistics
from collections import deque
from dataclasses import dataclass

_FEWEST_ROWS = 32  # of a round
_SHORTEST = 0.02  # seconds of a round
_LONG_ENOUGH = 0.25  # seconds, after which a round ends with any number of rows
_RATIOS = 5  # that are remembered
_LEAST_GAIN = 0.97  # the ratio below which recording wins. Go's process also works a little between batches.
_NOISE = 0.25  # the measurement error to expect in a single ratio
_ALLOWED_LOSS = 0.02  # by trials, as a share of the time
_LONGEST_WAIT = 128  # rounds


@dataclass
class _Round:
    """The sum of some batches that were made in the same way."""

    seconds: float = 0.0
    rows: int = 0
    is_in_doubt: bool = False  # whether any batch may have lost

    def is_complete(self) -> bool:
        return self.seconds >= (_SHORTEST if self.rows >= _FEWEST_ROWS else _LONG_ENOUGH)

    def row_seconds(self) -> float:
        return self.seconds / self.rows


class Trials:
    """Chooses the way for each batch of one reader.

    Recording counts as faster until at least two trials say otherwise. It can gain much more than it can lose, and a
    single trial may have happened to get cheap rows.
    """

    def __init__(self) -> None:
        self.recording_wins = True
        self._is_trial = False  # whether the next batch belongs to a trial
        self._is_warm = False
        self._wait = 1  # rounds between the last trial and the next
        self._rounds_left = 1
        self._ratios: deque[float] = deque(maxlen=_RATIOS)
        self._last = _Round()  # the last complete one that was no trial
        self._usual = _Round()
        self._trial = _Round()

    def should_record(self) -> bool:
        """Report whether to record the next batch."""
        return self.recording_wins != self._is_trial

    def add(self, seconds: float, rows: int, has_gained: bool) -> None:
        """Count a batch that was loaded as should_record advised.

        has_gained means that recording is certain to have saved time.
        """
        if not self._is_warm or seconds <= 0:  # Go's process has started, or has started again
            self._is_warm = True
            return
        current = self._trial if self._is_trial else self._usual
        current.seconds += seconds
        current.rows += max(rows, 1)
        current.is_in_doubt = current.is_in_doubt or not has_gained
        if self._trial.rows and not self._trial.is_complete():
            self._is_trial = not self._is_trial
        elif current.is_complete():
            self._end_round(current)
            self._usual = _Round()
            self._trial = _Round()

    def _end_round(self, ended: _Round) -> None:
        if not ended.is_in_doubt:
            self.recording_wins = True
            self._is_trial = False
            self._ratios.clear()
        elif self._is_trial:
            usual = self._usual if self._usual.rows else self._last
            ratio = usual.row_seconds() / ended.row_seconds()
            self._end_trial(ratio if self.recording_wins else 1 / ratio)
        else:
            self._last = ended
            self._rounds_left -= 1
            self._is_trial = self._rounds_left <= 0

    def _end_trial(self, ratio: float) -> None:
        self._ratios.append(ratio)
        median = statistics.median(self._ratios)
        recording_wins = median < _LEAST_GAIN or len(self._ratios) == 1
        has_turned = recording_wins != self.recording_wins
        # The minimum time that a trial loses, in rounds.
        loss = min(max(each, 1 / each) for each in (median, ratio)) - 1 - _NOISE / len(self._ratios)
        if has_turned or (ratio < _LEAST_GAIN) != recording_wins:  # the trials disagree, so look again soon
            self._wait = 2
        else:
            self._wait = min(max(2 * self._wait, math.ceil(loss / _ALLOWED_LOSS)), _LONGEST_WAIT)
        self._rounds_left = self._wait
        self.recording_wins = recording_wins
        self._is_trial = False
