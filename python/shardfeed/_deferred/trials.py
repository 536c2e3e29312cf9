"""Measure whether batches load faster with or without recording.

A round is a group of batches that are loaded in the same mode, and take long enough to measure. A trial is one
round in the mode that is currently considered slower. It yields a ratio: the CPU time per row with recording,
divided by the time without. Both modes should run under the same machine load, so a trial's batches alternate with
regular ones, and are compared with those. A single-batch trial is compared with the preceding round. Taking the
median of several ratios evens out differences in cost between rows.

The number of rounds between trials doubles as long as the same mode wins. It is always large enough to keep the
overhead of trials small.
"""

import math
import statistics
from collections import deque
from dataclasses import dataclass

_MIN_ROUND_ROWS = 32
_MIN_ROUND_SECONDS = 0.02
_LONG_ROUND_SECONDS = 0.25  # a round this long is complete regardless of its row count
_RATIO_HISTORY = 5  # the number of recent ratios whose median is used
# Recording wins below this ratio. It is less than 1 because the Go process also does some work between batches.
_WINNING_RATIO = 0.97
_NOISE = 0.25  # the measurement error to expect in a single ratio
_MAX_TRIAL_OVERHEAD = 0.02  # the fraction of the total time that trials may waste
_MAX_ROUNDS_BETWEEN_TRIALS = 128


@dataclass
class _Round:
    """The total CPU time and row count of a group of batches that were loaded in the same mode."""

    seconds: float = 0.0
    rows: int = 0
    is_uncertain: bool = False  # whether any of the batches was not certain to be faster with recording

    def is_complete(self) -> bool:
        return self.seconds >= (_MIN_ROUND_SECONDS if self.rows >= _MIN_ROUND_ROWS else _LONG_ROUND_SECONDS)

    def seconds_per_row(self) -> float:
        return self.seconds / self.rows


class Trials:
    """Decides whether to defer each batch's image operations to Go, by occasionally timing both modes.

    Deferring (recording) is assumed to be faster until at least two trials have been run. Its potential savings
    far exceed its overhead, and a single trial may happen to get cheap rows.
    """

    def __init__(self) -> None:
        self.recording_wins = True
        self._is_trial = False  # whether the next batch belongs to a trial
        self._is_warm = False
        self._trial_interval = 1  # rounds between the last trial and the next
        self._rounds_left = 1
        self._ratios: deque[float] = deque(maxlen=_RATIO_HISTORY)
        self._last = _Round()  # the last complete round that was not a trial
        self._baseline = _Round()
        self._trial = _Round()

    def should_record(self) -> bool:
        """Return whether the image operations of the next batch should be recorded and run in Go."""
        return self.recording_wins != self._is_trial

    def add(self, seconds: float, rows: int, has_saved_time: bool) -> None:
        """Add the CPU time and row count of a batch that was loaded in the mode chosen by should_record.

        has_saved_time is true if recording is already known to have made the batch faster.
        """
        if not self._is_warm or seconds <= 0:  # ignore a batch during which the Go process started or restarted
            self._is_warm = True
            return
        current = self._trial if self._is_trial else self._baseline
        current.seconds += seconds
        current.rows += max(rows, 1)
        current.is_uncertain = current.is_uncertain or not has_saved_time
        if self._trial.rows and not self._trial.is_complete():
            self._is_trial = not self._is_trial
        elif current.is_complete():
            self._end_round(current)
            self._baseline = _Round()
            self._trial = _Round()

    def _end_round(self, ended: _Round) -> None:
        if not ended.is_uncertain:
            self.recording_wins = True
            self._is_trial = False
            self._ratios.clear()
        elif self._is_trial:
            baseline = self._baseline if self._baseline.rows else self._last
            ratio = baseline.seconds_per_row() / ended.seconds_per_row()
            self._end_trial(ratio if self.recording_wins else 1 / ratio)
        else:
            self._last = ended
            self._rounds_left -= 1
            self._is_trial = self._rounds_left <= 0

    def _end_trial(self, ratio: float) -> None:
        self._ratios.append(ratio)
        median = statistics.median(self._ratios)
        recording_wins = median < _WINNING_RATIO or len(self._ratios) == 1
        has_winner_changed = recording_wins != self.recording_wins
        # A lower bound on the time that a trial wastes, in rounds.
        loss = min(max(each, 1 / each) for each in (median, ratio)) - 1 - _NOISE / len(self._ratios)
        if (
            has_winner_changed or (ratio < _WINNING_RATIO) != recording_wins
        ):  # the trials disagree, so measure again soon
            self._trial_interval = 2
        else:
            self._trial_interval = min(
                max(2 * self._trial_interval, math.ceil(loss / _MAX_TRIAL_OVERHEAD)), _MAX_ROUNDS_BETWEEN_TRIALS
            )
        self._rounds_left = self._trial_interval
        self.recording_wins = recording_wins
        self._is_trial = False
