"""Estimate from counts whether recording a batch is certain to save or to lose time.

trials.py measures the cases in between.

A program that resizes images and returns tensors gets faster. One that crops an image into small patches, and hands
each to numpy, pays a call to Go for work that takes Pillow no time. The unit is the time that a Pillow function spends
on one pixel, which is a few nanoseconds.
"""

from __future__ import annotations

from .specs import ImageSpec, Size, SourceImage

_STEP = 6_000  # to make an image or a tensor deferred, and to describe it to Go
_CALL = 60_000  # for one call to Go, with its copies and cold caches
_MOST_LOSS = 400_000  # after which the rest of a batch isn't recorded
# Pillow runs these operations about as fast as they can be recorded.
_FREE_OPERATIONS = frozenset({"crop", "pad", "rgb", "transpose"})


class CostEstimate:
    """Bounds for the time that Go saves in one batch, and the time that recording adds."""

    def __init__(self) -> None:
        self._least_saved = 0  # by resizing and by conversions to tensors, at which Go is always faster
        self._most_saved = 0
        self._added = 0
        self._is_interrupted = False  # whether pixels were needed early, or Pillow has replayed a spec
        self._last_file: SourceImage | None = None  # which Go keeps decoded

    def has_gained(self) -> bool:
        """Report whether it is certain that the batch has gained."""
        return self._least_saved > self._added and not self._is_interrupted

    def has_lost(self) -> bool:
        """Report whether it is certain that the batch has gained nothing."""
        return self._most_saved <= 0 or self.is_hopeless()

    def is_hopeless(self) -> bool:
        """Report whether the rest of this batch should be left to Pillow."""
        return self._added - self._most_saved > _MOST_LOSS

    def insist(self) -> None:
        """Record all of this batch, whatever it costs."""
        self._most_saved = 1 << 50

    def give_up(self) -> None:
        """Leave the rest of this batch to Pillow."""
        self._most_saved = -(1 << 50)

    def add_image(self, spec: ImageSpec, before: Size = (0, 0)) -> None:
        """Count the last operation of a spec. before is the size of its input."""
        if not spec.operations or spec.operations[-1].op in _FREE_OPERATIONS:
            self._added += _STEP // 2
            return
        pixels = area(before) + area(spec.size)
        self._add_step(2 * pixels)
        if spec.operations[-1].op == "resize":
            self._least_saved += pixels

    def add_file(self, size: Size) -> None:
        """Count a file that is deferred."""
        self._add_step(area(size))

    def add_tensor(self, size: Size) -> None:
        """Count a conversion to a tensor."""
        self._add_step(2 * area(size))
        self._least_saved += area(size)

    def add_tensor_call(self) -> None:
        """Count a recorded call on a pending tensor."""
        self._add_step(0)

    def add_copy(self, size: Size) -> None:
        """Count a copy of an ordinary image."""
        self._added += _STEP + area(size) // 4

    def add_forcing(self) -> None:
        """Count a call that needs pixels in the middle of a sample."""
        self._is_interrupted = True

    def add_call(self, sources: list[SourceImage], repeated: list[SourceImage]) -> None:
        """Count a call to Go. repeated lists the sources that Go computed before and may have to decode again."""
        self._added += _CALL
        self._added += sum(
            area(each.size) for each in repeated if isinstance(each.data, bytes) and each is not self._last_file
        )
        if isinstance(sources[-1].data, bytes):
            self._last_file = sources[-1]

    def add_replay(self) -> None:
        """Count a spec that Pillow has to replay."""
        self._is_interrupted = True

    def _add_step(self, most_saved: int) -> None:
        """Count a recorded call.

        Recording can pay off even for a tiny image, since the library's own call also has overhead.
        """
        self._added += _STEP
        self._most_saved += 2 * _STEP + most_saved


def area(size: Size) -> int:
    """Return the number of pixels."""
    return size[0] * size[1]
