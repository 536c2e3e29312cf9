"""Keep the workers of "auto" within their memory budget.

A forked worker begins with almost no memory of its own, but may keep growing: reading a Python object changes its reference
count, and that copies its page. So each worker has an equal share of the budget. One that has outgrown its share pauses after
its batch, and a new one takes its place. If that takes too much of the workers' time, fewer workers get larger shares. A single
worker that still doesn't fit is kept, with a warning.
"""

from __future__ import annotations

from dataclasses import dataclass

_MOST_LOSS = 0.1  # the share of the workers' time that replacements may take
_ROOM_TO_GROW = 1.5  # a share is at least so many times a new worker's memory


@dataclass
class WorkerUsage:
    """What a worker has reported so far. Times are seconds."""

    batches: int = 0
    start: float = 0  # until it could take a task
    first: float = 0  # for its first batch, which may open files or fill caches
    later: float = 0  # for all others
    age: float = 0
    size: int = 0  # its own memory, in bytes
    is_over: bool = False  # whether that exceeds its share, so that it pauses

    def add(self, seconds: float, age: float, size: int) -> None:
        """Note a batch that has taken some seconds."""
        if self.batches:
            self.later += seconds
        else:
            self.first = seconds
        self.batches += 1
        self.age = age
        self.size = size

    def lost(self) -> float:
        """Return the time that a worker which was running already would have saved."""
        return self.start + max(0, self.first - self.later / max(1, self.batches - 1))


class WorkerBudget:
    """Decides how many workers fit into some bytes. With 0 bytes, there is no limit."""

    def __init__(self) -> None:
        self.bytes = 0
        self.replacements = 0
        self.of_new_worker = 0  # the bytes after its first batch
        self._lives: list[WorkerUsage] = []  # that have ended since the last decision

    def room(self, of_batches: int) -> int:
        """Return how many new workers fit, if the batches of each take so many bytes."""
        return int(self.bytes // (_ROOM_TO_GROW * self.of_new_worker + of_batches))

    def workers_after(self, life: WorkerUsage, workers: int) -> int:
        """Note that one of some workers has outgrown its share. Return how many there should be, or 0 if even one is too many."""
        if life.batches == 1:  # so would its replacement
            return min(workers, self.bytes // life.size)
        self._lives.append(life)
        if len(self._lives) < max(4, workers):
            return workers
        lives, self._lives = self._lives, []
        is_costly = sum(each.lost() for each in lives) > _MOST_LOSS * sum(each.age for each in lives)
        return workers * 3 // 4 if is_costly else workers
