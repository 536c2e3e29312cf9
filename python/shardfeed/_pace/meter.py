"""Track the time that training waits for data, separately for startup, the gaps between epochs, and recent steps.

A step is one iteration of the training loop: waiting for a batch, and then working on it.
"""

from dataclasses import dataclass

MAX_PREFETCH_FACTOR = 16  # the maximum number of prefetched batches per worker


@dataclass
class StepTimes:
    """Training, waiting and load times in seconds, summed over a number of training steps."""

    steps: int = 0
    work: float = 0  # the time spent in the body of the training loop
    wait: float = 0  # the time spent waiting for batches
    blocked: float = 0  # the part of wait in which the main process was idle
    load_time: float = 0  # the time to build the batches, divided by the number of workers
    computing: float = 0  # the part of the load time spent running on a CPU or waiting for one
    running: float = 0  # the part of computing spent actually running
    shortfall: float = 0  # how long training would have waited even with the maximum prefetch depth
    sampling: float = 0  # the part of wait spent in a custom sampler
    ended: int = 0  # the workers that had exhausted their IterableDataset, summed over the steps
    work_squares: float = 0  # this and the next field are sums of squares, for computing variances
    load_time_squares: float = 0

    def __add__(self, other: StepTimes) -> StepTimes:
        return StepTimes(**{name: value + getattr(other, name) for name, value in vars(self).items()})

    def elapsed(self) -> float:
        """Return the total duration of the recorded training steps in seconds, including waits for data."""
        return self.wait + self.work

    def share(self, seconds: float) -> float:
        """Return `seconds` as a fraction of the total elapsed time."""
        return seconds / (self.elapsed() or 1)

    def mean_load_time(self) -> float:
        """Return the mean load time per step."""
        return self.load_time / max(1, self.steps)

    def has_bursts(self, workers: int) -> bool:
        """Report whether the training loop consumes batches in bursts, as it does with gradient accumulation.

        That is assumed if the training time per step varies more than the time to build a batch.
        """
        # Each variation is a sum of squared deviations from the mean, in squared seconds.
        steps = max(1, self.steps)
        work_variation = self.work_squares - self.work**2 / steps
        load_time_variation = self.load_time_squares - self.load_time**2 / steps
        loading_variation = workers**2 * load_time_variation  # building one batch takes `workers` times as long
        return work_variation > max(1e-6, loading_variation)  # less than 1e-6 is only noise

    def workers_were_idle(self) -> bool:
        """Report whether the workers had spare capacity even though training waited for data.

        That is assumed if the idle time per worker exceeds half the time that training was blocked.
        """
        idle_seconds = self.elapsed() - self.load_time  # per worker
        return idle_seconds > self.blocked / 2


class Meter:
    """Accumulates a loader's training and data load times across epochs, including a window of recent steps."""

    def __init__(self) -> None:
        self.start: StepTimes | None = None  # the first step
        self.gaps = StepTimes()  # the first steps of later iterations
        self.others = StepTimes()  # all remaining steps
        self._lead = 0.0  # how many seconds the workers would be ahead of training with the maximum prefetch depth
        # Together, these form a sliding window of recent steps. When _newer is full, it replaces _older.
        self._older, self._newer = StepTimes(), StepTimes()
        self._older_is_outdated = False  # whether _older was measured before workers were added

    def add_first_step(self, step: StepTimes) -> None:
        """Record the timing of an epoch's first step, which counts as startup time or as a gap between epochs."""
        if self.start is None:
            self.start = step
        else:
            self.gaps += step

    def shortfall(self, steps: StepTimes) -> float:
        """Estimate how many seconds training would have stalled during `steps`, even with the largest prefetch queue.

        For example, if loading took 5 s and training 3 s, and the workers had a lead of 0.5 s, the result is 1.5 s.
        """
        return max(0, steps.load_time - steps.work - self._lead)

    def mark_outdated(self) -> None:
        """Mark the existing measurements as outdated, because workers have been added.

        They remain in the sliding window until two new steps per worker have been recorded.
        """
        self._older += self._newer
        self._older_is_outdated = True
        self._newer, self.others, self.gaps = StepTimes(), StepTimes(), StepTimes()

    def add(self, steps: StepTimes, workers: int) -> None:
        """Add the timings of one or more training steps to the statistics. `workers` is the current worker count.

        For an epoch's first step, use add_first_step instead.
        """
        steps.shortfall = self.shortfall(steps)
        if self._should_rotate_window(workers):
            self._older, self._newer = self._newer, StepTimes()
            self._older_is_outdated = False
        self._newer += steps
        if self._older_is_outdated and self._newer.steps >= 2 * workers:
            self._older, self._older_is_outdated = StepTimes(), False
        self.others += steps

        # The workers' lead grows when training takes longer than loading. It is at most the time that
        # training takes to consume a full queue.
        full_queue_batches = MAX_PREFETCH_FACTOR * workers
        greatest_lead = full_queue_batches * self.others.work / max(1, self.others.steps)
        self._lead = min(max(0, self._lead + steps.work - steps.load_time), greatest_lead)

    def _should_rotate_window(self, workers: int) -> bool:
        """Report whether the newer half of the sliding window is long enough to replace the older half."""
        half_window_seconds = min(max(1, self.others.elapsed() / 4), 30)  # a quarter of the run, but 1 to 30 s
        return self._newer.steps >= max(64, 2 * workers) and self._newer.elapsed() > half_window_seconds

    def recent(self) -> StepTimes:
        """Return the summed timings of the training steps in the sliding window, which spans up to about a minute."""
        return self._older + self._newer
