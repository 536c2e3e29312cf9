"""Track the time that training waits for data, separately for startup, the gaps between epochs, and recent steps.

A step is one turn of the training loop: waiting for a batch, and then working on it.
"""

from __future__ import annotations

from dataclasses import dataclass

MAX_PREFETCH_FACTOR = 16  # the maximum number of prefetched batches per worker


@dataclass
class Sums:
    """Times in seconds, summed over a number of steps."""

    steps: int = 0
    work: float = 0  # the time spent in the body of the training loop
    wait: float = 0  # the time spent waiting for batches
    blocked: float = 0  # the part of wait in which the main process was idle
    need: float = 0  # the loading time: the time to build the batches, divided by the number of workers
    computing: float = 0  # the part of need spent running on a CPU or waiting for one
    running: float = 0  # the part of computing spent actually running
    shortfall: float = 0  # how long training would have waited even with the maximum prefetch depth
    sampling: float = 0  # the part of wait spent in a custom sampler
    ended: int = 0  # the workers that had exhausted their IterableDataset, summed over the steps
    work_squares: float = 0  # the sums of squares of work and need, for computing their variance
    load_time_squares: float = 0

    def __add__(self, other: Sums) -> Sums:
        return Sums(**{name: value + getattr(other, name) for name, value in vars(self).items()})

    def elapsed(self) -> float:
        """Return the total duration of the steps, in seconds."""
        return self.wait + self.work

    def share(self, seconds: float) -> float:
        """Return the duration `part` as a fraction of the elapsed time."""
        return seconds / (self.elapsed() or 1)

    def mean_loading_time(self) -> float:
        """Return the mean loading time per step."""
        return self.need / max(1, self.steps)

    def has_bursts(self, workers: int) -> bool:
        """Report whether training time varies more between steps than loading time, as with gradient accumulation."""
        # Each variation is a sum of squared deviations from the mean, in squared seconds.
        steps = max(1, self.steps)
        work_variation = self.work_squares - self.work**2 / steps
        load_time_variation = self.load_time_squares - self.need**2 / steps
        loading_variation = workers**2 * load_time_variation  # building one batch takes workers * need
        return work_variation > max(1e-6, loading_variation)  # less than 1e-6 is only noise

    def workers_were_idle(self) -> bool:
        """Report whether the workers' idle time exceeds half of the time that training was blocked on them."""
        idle_seconds = self.elapsed() - self.need  # per worker
        return idle_seconds > self.blocked / 2


class Meter:
    """Accumulates the step times of all iterations over a loader."""

    def __init__(self) -> None:
        self.start: Sums | None = None  # the first step
        self.gaps = Sums()  # the first steps of later iterations
        self.others = Sums()  # all remaining steps
        self._lead = 0.0  # how many seconds the workers would be ahead of training with the maximum prefetch depth
        # Together, these form a sliding window of recent steps. When _newer is full, it replaces _older.
        self._older, self._newer = Sums(), Sums()
        self._older_is_outdated = False  # whether _older was measured before workers were added

    def add_first_step(self, step: Sums) -> None:
        """Add the first step of an iteration."""
        if self.start is None:
            self.start = step
        else:
            self.gaps += step

    def shortfall(self, steps: Sums) -> float:
        """Return how long these new steps would have waited even with the maximum prefetch depth.

        For example, if loading took 5 s and training 3 s, and the workers had a lead of 0.5 s, the result is 1.5 s.
        """
        return max(0, steps.need - steps.work - self._lead)

    def mark_outdated(self) -> None:
        """Mark the steps so far as outdated after adding workers. They are dropped after two new steps per worker."""
        self._older += self._newer
        self._older_is_outdated = True
        self._newer, self.others, self.gaps = Sums(), Sums(), Sums()

    def add(self, steps: Sums, workers: int) -> None:
        """Add steps that are not the first of an iteration."""
        steps.shortfall = self.shortfall(steps)
        if self._should_rotate_window(workers):
            self._older, self._newer = self._newer, Sums()
            self._older_is_outdated = False
        self._newer += steps
        if self._older_is_outdated and self._newer.steps >= 2 * workers:
            self._older, self._older_is_outdated = Sums(), False
        self.others += steps

        # The workers' lead grows when training (work) takes longer than loading (need). It is at most the time that
        # training takes to consume a full queue.
        full_queue_batches = MAX_PREFETCH_FACTOR * workers
        greatest_lead = full_queue_batches * self.others.work / max(1, self.others.steps)
        self._lead = min(max(0, self._lead + steps.work - steps.need), greatest_lead)

    def _should_rotate_window(self, workers: int) -> bool:
        """Report whether _newer has enough steps and seconds to form one half of the sliding window."""
        half_window_seconds = min(max(1, self.others.elapsed() / 4), 30)  # a quarter of the run, but 1 to 30 s
        return self._newer.steps >= max(64, 2 * workers) and self._newer.elapsed() > half_window_seconds

    def recent(self) -> Sums:
        """Return the sums of the recent steps, which cover at most about half of the run or one minute."""
        return self._older + self._newer
