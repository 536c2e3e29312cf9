"""Estimate whether recording a batch saves time.

It may not. A program that crops a photo into small patches, and hands each to numpy, would pay a call to Go for work that takes
Pillow no time. The unit is the time of one pixel in a function of Pillow, which is some nanoseconds. We count pixels and not
seconds, so that a busy machine decides alike.
"""

from __future__ import annotations

from .specs import ImageSpec, Size, SourceImage

_CALL = 20_000  # for one call to Go
_FORCING = 60_000  # more, for a call in the middle of a sample. Copies and cold caches take most of it.
_TENSOR = 6_000  # to make a tensor pending, and to describe it to Go
_COPY = 8_000  # to get shared memory for the pixels of an ordinary image
_MOST_LOSS = 400_000  # after which the rest of a batch isn't recorded
_FREE_OPERATIONS = frozenset({"crop", "pad", "rgb", "transpose"})  # which take Pillow about as long as recording them takes


class CostEstimate:
    """The time that Go saves in one batch, less the time that recording adds."""

    def __init__(self) -> None:
        self._gain = 0
        self._last_file: SourceImage | None = None  # which Go keeps decoded

    def has_gained(self) -> bool:
        """Report whether the next batch should be recorded."""
        return self._gain > 0

    def is_hopeless(self) -> bool:
        """Report whether the rest of this batch should be left to Pillow."""
        return self._gain < -_MOST_LOSS

    def insist(self) -> None:
        """Record all of this batch, whatever it costs."""
        self._gain = 1 << 50

    def give_up(self) -> None:
        """Leave the rest of this batch to Pillow."""
        self._gain = -(1 << 50)

    def add_image(self, spec: ImageSpec) -> None:
        """Count the last operation of a spec."""
        if spec.operations and spec.operations[-1].op not in _FREE_OPERATIONS:
            self._gain += 2 * area(spec.size)

    def add_file(self, size: Size) -> None:
        """Count a file that is deferred."""
        self._gain += area(size)

    def add_tensor(self, size: Size) -> None:
        """Count a conversion to a tensor."""
        self._gain += area(size) - _TENSOR

    def add_copy(self, size: Size) -> None:
        """Count a copy of an ordinary image."""
        self._gain -= _COPY + area(size) // 4

    def add_forcing(self) -> None:
        """Count a call that needs pixels in the middle of a sample."""
        self._gain -= _FORCING

    def add_call(self, sources: list[SourceImage], repeated: list[SourceImage]) -> None:
        """Count a call to Go. repeated has those of its sources that Go has computed before, and may have to decode again."""
        self._gain -= _CALL
        self._gain -= sum(area(each.size) for each in repeated if isinstance(each.data, bytes) and each is not self._last_file)
        if isinstance(sources[-1].data, bytes):
            self._last_file = sources[-1]

    def add_replay(self, spec: ImageSpec) -> None:
        """Take back about what was counted for a spec that Pillow has to replay."""
        self._gain -= area(spec.source.size) + 2 * area(spec.size) * (len(spec.operations) + 1)


def area(size: Size) -> int:
    """Return the number of pixels."""
    return size[0] * size[1]
