"""Measure how long training has waited while a worker stayed on the same row, and report long stalls."""

from typing import NamedTuple

from .monitoring.diagnostics import Diagnostics
from .processes.worker import Activity, Worker

REPORT_SECONDS = 60.0  # the length of the first stall that is reported; each report doubles the threshold
_SAMPLE_SECONDS = 0.1  # the time spent waiting between progress checks
_MAX_POLL_SECONDS = 0.2  # a longer poll means that the whole job was suspended, which is no worker's fault


class Stall(NamedTuple):
    activity: Activity
    seconds: float


class StallWatch:
    """Samples the activities of a Pool's workers. It only reads their status arrays, so it cannot disturb them."""

    def __init__(self, diagnostics: Diagnostics) -> None:
        self.by_worker: dict[Worker, Stall] = {}  # the latest sample
        self._diagnostics = diagnostics
        self._unsampled_seconds = 0.0
        self._report_seconds = REPORT_SECONDS

    def add_wait(self, seconds: float) -> bool:
        """Record time spent waiting for the workers. Return True if it is time to check their progress again."""
        self._unsampled_seconds += min(seconds, _MAX_POLL_SECONDS)
        return self._unsampled_seconds >= _SAMPLE_SECONDS

    def sample(self, workers: list[Worker]) -> None:
        """Update how long each worker has gone without making progress, and report long stalls."""
        previous, self.by_worker = self.by_worker, {}
        for worker in workers:
            activity = worker.activity()
            is_stalled = worker in previous and previous[worker].activity == activity
            seconds = previous[worker].seconds + self._unsampled_seconds if is_stalled else 0
            self.by_worker[worker] = Stall(activity, seconds)
        self._unsampled_seconds = 0
        self._report_long_stalls()

    def _report_long_stalls(self) -> None:
        threshold = self._report_seconds
        for worker, stall in self.by_worker.items():
            if stall.seconds >= threshold:
                self._report_seconds = 2 * threshold
                self._diagnostics.report(
                    f"{worker.name()} has made no progress for {stall.seconds:.0f} seconds "
                    f"{worker.describe(stall.activity)}. The loader keeps waiting. The worker's stack is printed if "
                    "the wait exceeds the loader's timeout argument."
                )
