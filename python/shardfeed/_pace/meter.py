"""Divide a loop's wait into the start, the gaps between epochs, and the recent steps."""

from __future__ import annotations

from dataclasses import dataclass

MOST_AHEAD = 16  # batches for each worker


@dataclass
class Sums:
    """The seconds of some steps."""

    steps: int = 0
    work: float = 0
    wait: float = 0
    blocked: float = 0  # the part of wait in which the loop's process had nothing to do
    need: float = 0  # the time to make the batches, divided by the workers
    computing: float = 0  # the part of need that needed a core
    running: float = 0  # the part of that which had one
    shortfall: float = 0  # how long the loop would have waited with the deepest queue
    sampling: float = 0  # the part of wait in which the user's sampler ran
    ended: int = 0  # the workers whose copy of an IterableDataset had ended, summed over the steps
    work_squares: float = 0  # sums of squares, which tell how much the steps vary
    need_squares: float = 0

    def __add__(self, other: Sums) -> Sums:
        return Sums(**{name: value + getattr(other, name) for name, value in vars(self).items()})

    def elapsed(self) -> float:
        """Return how long the steps have lasted."""
        return self.wait + self.work

    def share(self, part: float) -> float:
        """Return a time as a share of elapsed."""
        return part / (self.elapsed() or 1)

    def need_of_step(self) -> float:
        """Return the mean need."""
        return self.need / max(1, self.steps)

    def has_bursts(self, workers: int) -> bool:
        """Report whether the loop's steps vary more than the times of the batches."""
        steps = max(1, self.steps)
        return self.work_squares - self.work**2 / steps > max(
            1e-6, workers**2 * (self.need_squares - self.need**2 / steps)
        )

    def has_idled(self) -> bool:
        """Report whether the time that the workers had to spare would have covered half of the wait for them."""
        return self.elapsed() - self.need > self.blocked / 2


class Meter:
    """The waits of all iterations of a loader."""

    def __init__(self) -> None:
        self.start: Sums | None = None  # the first step
        self.gaps = Sums()  # the first steps of later iterations
        self.others = Sums()
        self._lead = 0.0  # that the workers would have over the loop, with the deepest queue
        self._older, self._newer = Sums(), Sums()

    def add_first(self, step: Sums) -> None:
        """Add the first step of an iteration."""
        if self.start is None:
            self.start = step
        else:
            self.gaps += step

    def shortfall(self, steps: Sums) -> float:
        """Return the shortfall of the steps that come next."""
        return max(0, steps.need - steps.work - self._lead)

    def add(self, steps: Sums, workers: int) -> None:
        """Add other steps."""
        steps.shortfall = self.shortfall(steps)
        length = min(max(1, self.others.elapsed() / 4), 30)
        if self._newer.steps >= max(64, 2 * workers) and self._newer.elapsed() > length:
            self._older, self._newer = self._newer, Sums()
        self._newer += steps
        self.others += steps
        greatest_lead = MOST_AHEAD * workers * self.others.work / max(1, self.others.steps)
        self._lead = min(max(0, self._lead + steps.work - steps.need), greatest_lead)
        if self._newer.steps == self.others.steps >= 2 * workers:  # two rounds since outdate
            self._older = Sums()

    def outdate(self) -> None:
        """Note that the steps so far had fewer workers. They count as recent only until two rounds of new ones are there."""
        self._older += self._newer
        self._newer, self.others, self.gaps = Sums(), Sums(), Sums()

    def recent(self) -> Sums:
        """Return the last of the other steps: up to half of the run, or a minute."""
        return self._older + self._newer
