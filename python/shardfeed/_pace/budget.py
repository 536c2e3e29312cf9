"""Keep the workers of num_workers="auto" within their memory limit.

A forked worker starts with almost no private memory, but may keep growing: reading a Python object changes its
reference count, which copies its page. Each worker is therefore allowed an equal share of the limit. A worker that
exceeds its share pauses after its current batch, and is replaced by a new one.

If replacements take too much time, the number of workers is reduced, so that each has a larger share. If even a single
worker exceeds the limit, it is kept, with a warning.
"""

from dataclasses import dataclass

_MAX_RESTART_OVERHEAD = 0.1  # the fraction of the workers' time that replacements may take
_GROWTH_HEADROOM = 1.5  # a worker's share must be at least this multiple of a new worker's memory


@dataclass
class WorkerUsage:
    """The time and memory that one worker has used so far. Times are in seconds."""

    batches: int = 0
    start: float = 0  # the startup time, until the worker could accept a task
    first: float = 0  # the time for the first batch, which may open files or fill caches
    later: float = 0  # the total time for all later batches
    age: float = 0  # the time since the worker started
    size: int = 0  # the worker's private memory, in bytes
    is_over_limit: bool = False  # whether the worker has exceeded its share and paused

    def add(self, build_seconds: float, age: float, size: int) -> None:
        """Record a batch's build time, along with the worker's current age in seconds and memory size in bytes."""
        if self.batches:
            self.later += build_seconds
        else:
            self.first = build_seconds
        self.batches += 1
        self.age = age
        self.size = size

    def startup_overhead(self) -> float:
        """Return the time lost to starting this worker, including the extra time for its first batch."""
        mean_batch_time = self.later / max(1, self.batches - 1)
        return self.start + max(0, self.first - mean_batch_time)


class WorkerBudget:
    """Decides how many workers fit within the memory limit."""

    def __init__(self) -> None:
        self.bytes = 0  # the limit for all workers together, or 0 for no limit
        self.replacements = 0  # the number of workers replaced so far
        self.new_worker_bytes = 0  # a worker's memory after its first batch, in bytes
        self._replaced: list[WorkerUsage] = []  # the workers replaced since the last decision

    def workers_that_fit(self, batch_bytes: int) -> int:
        """Return how many new workers fit in the memory limit, if each needs an extra `batch_bytes` for its batches."""
        return int(self.bytes // (_GROWTH_HEADROOM * self.new_worker_bytes + batch_bytes))

    def record_overrun(self, usage: WorkerUsage, workers: int) -> int:
        """Record that a worker has exceeded its share of the memory limit, and return how many workers to keep.

        `usage` describes that worker, and `workers` is the current count. A result of 0 means that the limit is too
        small even for one worker.
        """
        if usage.batches == 1:
            # One batch was enough to exceed the share, so a replacement would too. Keep as many workers as fit.
            return min(workers, self.bytes // usage.size)
        self._replaced.append(usage)
        if len(self._replaced) < max(4, workers):  # too few replacements to estimate their cost
            return workers
        # If the replacements took too much of the workers' time, remove a quarter of the workers.
        replaced, self._replaced = self._replaced, []
        lost_seconds = sum(each.startup_overhead() for each in replaced)
        is_costly = lost_seconds > _MAX_RESTART_OVERHEAD * sum(each.age for each in replaced)
        return workers * 3 // 4 if is_costly else workers
