"""Judge whether adding workers has made loading faster, and delay the next attempt if it has not.

A trial is an increase in the number of workers. It is judged by the need, which is the loading time per training step:
the time to build a batch, divided by the number of workers. Ideally, twice the workers halve the need. If storage or
the CPUs are saturated, each batch takes longer instead, and the trial fails.
"""

from __future__ import annotations

from typing import NamedTuple

_MIN_GROWTH = 1.5  # the workers must grow by this factor before the gain can be distinguished from noise
_MIN_GAIN = 0.25  # a trial must achieve this fraction of the ideal gain

# After a failed trial, the next one waits for some rounds. A round has one step for each worker.
_FIRST_RETRY_ROUNDS = 16
_MAX_RETRY_ROUNDS = 1024
_RETRY_BACKOFF = 4  # the factor by which each failure extends the delay
_EARLY_RETRY_SLOWDOWN = 1.25  # the delay ends early if the need rises to this multiple of the need in the failed trial


class _Baseline(NamedTuple):
    """The measurements from just before a trial added workers."""

    workers: int
    load_time: float


class ScalingTrials:
    """The trials of one loader. In all methods, workers and need are the current values."""

    def __init__(self) -> None:
        # A stack of the trials that have not failed. The top one is being evaluated. If it fails, the previous one is
        # evaluated again, since it may have passed thanks to a single fast measurement.
        self._baselines: list[_Baseline] = []
        self._failed_load_time = 0.0  # the need during the last trial if that trial failed, and 0 otherwise
        self._retry_rounds = 0  # the length of the latest delay
        self._steps_to_retry = 0  # the steps left in that delay

    def begin(self, workers: int, recent_load_time: float, average_load_time: float) -> None:
        """Start a trial, just before workers are added.

        If the current trial is still too small to judge, the new workers become part of that trial instead.
        recent_load_time covers only the latest steps, and average_load_time all steps since the last adjustment.
        """
        if not self._baselines or self._has_grown_enough(workers):
            load_time = recent_load_time
            is_retry_after_full_delay = self.last_trial_failed() and self._steps_to_retry == 0
            if is_retry_after_full_delay:
                load_time = min(
                    load_time, average_load_time
                )  # a few slow steps must not make the new workers look helpful
            self._baselines.append(_Baseline(workers, load_time))
        self._failed_load_time, self._steps_to_retry = 0.0, 0

    def _has_grown_enough(self, workers: int) -> bool:
        """Report whether the current trial has added enough workers for its gain to stand out from noise."""
        return workers >= _MIN_GROWTH * self._baselines[-1].workers

    def accept_all(self) -> None:
        """Stop evaluating the trials so far, so that their workers stay."""
        self._baselines.clear()

    def is_failing(self, workers: int, load_time: float) -> bool:
        """Report whether the current trial has achieved too little of the ideal gain."""
        if not self._baselines or not self._has_grown_enough(workers):
            return False
        before = self._baselines[-1]
        ideal_gain = before.load_time * (1 - before.workers / workers)
        return before.load_time - load_time <= _MIN_GAIN * ideal_gain

    def roll_back(self, load_time: float) -> int:
        """End the current trial, and start the delay before the next. Return the number of workers to keep.

        That number follows the measured speedup: if 16 workers were 1.125 times as fast as 8, it is 8 * 1.125 = 9.
        """
        before = self._baselines.pop()
        self._failed_load_time = max(1e-9, load_time)  # must be positive, since 0 means that no trial has failed
        speedup = max(1, before.load_time / self._failed_load_time)
        useful_workers = int(before.workers * speedup + 0.5)
        self._retry_rounds = min(max(_FIRST_RETRY_ROUNDS, _RETRY_BACKOFF * self._retry_rounds), _MAX_RETRY_ROUNDS)
        self._steps_to_retry = self._retry_rounds * useful_workers
        return useful_workers

    def last_trial_failed(self) -> bool:
        """Report whether a trial has failed, and no other has begun since."""
        return self._failed_load_time > 0

    def count_steps(self, steps: int) -> None:
        """Count training steps toward the delay after a failed trial."""
        self._steps_to_retry = max(0, self._steps_to_retry - steps)

    def is_backing_off(self, load_time: float) -> bool:
        """Report whether the next trial must still wait.

        If the need is now well above that in the failed trial, either those workers did help or the storage has
        changed, so there is no reason to wait.
        """
        return self._steps_to_retry > 0 and load_time < _EARLY_RETRY_SLOWDOWN * self._failed_load_time
