"""Judge whether adding workers has made loading faster, and delay the next attempt if it has not.

A trial is an increase in the number of workers. It is judged by the load time per training step: the time to build a
batch, divided by the number of workers. Ideally, doubling the workers halves the load time. If storage or the
CPUs are saturated, each batch takes longer instead, and the trial fails.
"""

from typing import NamedTuple

_MIN_GROWTH = 1.5  # the workers must grow by this factor before the gain can be distinguished from noise
_MIN_GAIN = 0.25  # a trial must achieve this fraction of the ideal gain

# After a failed trial, the next one waits for some rounds. A round has one step for each worker.
_FIRST_RETRY_ROUNDS = 16
_MAX_RETRY_ROUNDS = 1024
_RETRY_BACKOFF = 4  # the factor by which each failure extends the delay
_EARLY_RETRY_SLOWDOWN = 1.25  # the delay ends early if loading becomes this much slower than in the failed trial


class _Baseline(NamedTuple):
    """The worker count and the load time per step, measured just before workers were added."""

    workers: int
    load_time: float


class ScalingTrials:
    """Evaluates whether each increase in the worker count (a "trial") speeds up loading, and backs off if it doesn't.

    In all methods, `workers` is the current worker count, and `load_time` the current load time per training step.
    """

    def __init__(self) -> None:
        # A stack of the trials that have not failed. The top one is being evaluated. If it fails, the previous one is
        # evaluated again, since it may have passed thanks to a single fast measurement.
        self._baselines: list[_Baseline] = []
        self._failed_load_time = 0.0  # the load time during the last trial if that trial failed, and 0 otherwise
        self._retry_rounds = 0  # the length of the latest delay
        self._steps_to_retry = 0  # the steps left in that delay

    def begin(self, workers: int, recent_load_time: float, average_load_time: float) -> None:
        """Record a baseline just before workers are added, so that the speedup can be measured afterwards.

        If the previous increase was too small to evaluate, its baseline is kept instead. Both load times are per step:
        `recent_load_time` covers the latest steps, and `average_load_time` all steps since the last adjustment.
        """
        if not self._baselines or self._is_increase_measurable(workers):
            load_time = recent_load_time
            is_retry_after_full_delay = self.last_trial_failed() and self._steps_to_retry == 0
            if is_retry_after_full_delay:
                # A few slow steps must not make the new workers look helpful.
                load_time = min(load_time, average_load_time)
            self._baselines.append(_Baseline(workers, load_time))
        self._failed_load_time, self._steps_to_retry = 0.0, 0

    def _is_increase_measurable(self, workers: int) -> bool:
        """Report whether enough workers have been added for the resulting speedup to stand out from timing noise."""
        return workers >= _MIN_GROWTH * self._baselines[-1].workers

    def keep_added_workers(self) -> None:
        """Keep all workers added so far, and stop checking whether they have sped up loading."""
        self._baselines.clear()

    def scales_poorly(self, workers: int, load_time: float) -> bool:
        """Report whether raising the worker count to `workers` sped up loading far less than linear scaling would."""
        if not self._baselines or not self._is_increase_measurable(workers):
            return False
        before = self._baselines[-1]
        ideal_gain = before.load_time * (1 - before.workers / workers)
        return before.load_time - load_time <= _MIN_GAIN * ideal_gain

    def roll_back(self, load_time: float) -> int:
        """Abandon an unhelpful increase in workers, start a backoff delay, and return how many workers to keep.

        The result is proportional to the speedup that the current `load_time` shows. For example, if 16 workers were
        1.125 times as fast as 8, keep 8 * 1.125 = 9.
        """
        before = self._baselines.pop()
        self._failed_load_time = max(1e-9, load_time)  # must be positive, since 0 means that no trial has failed
        speedup = max(1, before.load_time / self._failed_load_time)
        useful_workers = int(before.workers * speedup + 0.5)
        self._retry_rounds = min(max(_FIRST_RETRY_ROUNDS, _RETRY_BACKOFF * self._retry_rounds), _MAX_RETRY_ROUNDS)
        self._steps_to_retry = self._retry_rounds * useful_workers
        return useful_workers

    def last_trial_failed(self) -> bool:
        """Report whether the most recent attempt to add workers was rolled back."""
        return self._failed_load_time > 0

    def advance_backoff(self, steps: int) -> None:
        """Count down the delay before the next attempt to add workers by the given number of training steps."""
        self._steps_to_retry = max(0, self._steps_to_retry - steps)

    def is_backing_off(self, load_time: float) -> bool:
        """Report whether it is too soon to add workers again after an attempt that didn't help.

        The backoff ends early if `load_time` is now well above its value during that attempt, because then either the
        extra workers did help, or the storage has become slower.
        """
        return self._steps_to_retry > 0 and load_time < _EARLY_RETRY_SLOWDOWN * self._failed_load_time
