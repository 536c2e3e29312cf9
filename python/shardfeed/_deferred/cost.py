"""Estimate from operation counts whether recording is certain to speed up or slow down a batch.

trials.py measures the uncertain cases.

A program that resizes images and returns tensors gets faster. One that crops an image into small patches, and
passes each to numpy, pays for a call to Go to do work that is nearly free in Pillow. Costs are in units of the
time that a Pillow function spends on one pixel, which is a few nanoseconds.
"""

from .specs import ImageSpec, Size, SourceImage

_RECORDING_COST = 6_000  # the cost of deferring one image or tensor and describing it to Go
_GO_CALL_COST = 60_000  # the cost of one call to Go, including copies and cache misses
_MOST_LOSS = 400_000  # recording stops for the rest of a batch once its net cost exceeds this
# Pillow runs these operations about as fast as they can be recorded.
_FREE_OPERATIONS = frozenset({"crop", "pad", "rgb", "transpose"})


class CostEstimate:
    """Estimates how much time Go saves on one batch, and how much overhead recording the calls adds."""

    def __init__(self) -> None:
        self._min_saved = 0  # counts only resizes and tensor conversions, where Go is always faster
        self._max_saved = 0
        self._overhead = 0
        self._is_interrupted = False  # whether pixels were needed early, or Pillow has replayed a spec
        self._last_file: SourceImage | None = None  # the file most recently sent to Go, which Go keeps decoded

    def has_saved_time(self) -> bool:
        """Return whether recording is certain to have made this batch faster."""
        return self._min_saved > self._overhead and not self._is_interrupted

    def has_lost(self) -> bool:
        """Return whether recording is certain to have saved no time on this batch."""
        return self._max_saved <= 0 or self.is_hopeless()

    def is_hopeless(self) -> bool:
        """Return whether the overhead so far is high enough that Pillow should process the rest of the batch."""
        return self._overhead - self._max_saved > _MOST_LOSS

    def force_recording(self) -> None:
        """Keep recording for the whole batch, regardless of the cost."""
        self._max_saved = 1 << 50

    def stop_recording(self) -> None:
        """Stop deferring images, so that Pillow processes the rest of this batch."""
        self._max_saved = -(1 << 50)

    def add_image(self, spec: ImageSpec, input_size: Size = (0, 0)) -> None:
        """Add the cost and savings of the last operation in spec, whose input image has input_size."""
        if not spec.operations or spec.operations[-1].op in _FREE_OPERATIONS:
            self._overhead += _RECORDING_COST // 2
            return
        pixels = area(input_size) + area(spec.size)
        self._add_recorded_call(2 * pixels)
        if spec.operations[-1].op == "resize":
            self._min_saved += pixels

    def add_file(self, size: Size) -> None:
        """Add the cost and savings of decoding an image file in Go. size is its width and height."""
        self._add_recorded_call(area(size))

    def add_tensor(self, size: Size) -> None:
        """Add the cost and savings of converting an image of the given size to a tensor in Go."""
        self._add_recorded_call(2 * area(size))
        self._min_saved += area(size)

    def add_tensor_call(self) -> None:
        """Add the cost and savings of recording one tensor operation instead of running it."""
        self._add_recorded_call(0)

    def add_copy(self, size: Size) -> None:
        """Add the cost of copying the pixels of an already decoded image of the given size."""
        self._overhead += _RECORDING_COST + area(size) // 4

    def add_early_access(self) -> None:
        """Record that an image had to be computed early, because user code accessed its pixels."""
        self._is_interrupted = True

    def add_go_call(self, sources: list[SourceImage], repeated: list[SourceImage]) -> None:
        """Add the cost of one call to the Go process for the given source images.

        repeated lists the sources that Go has processed before, and may have to decode again.
        """
        self._overhead += _GO_CALL_COST
        self._overhead += sum(
            area(each.size) for each in repeated if isinstance(each.data, bytes) and each is not self._last_file
        )
        if isinstance(sources[-1].data, bytes):
            self._last_file = sources[-1]

    def add_replay(self) -> None:
        """Record that Pillow had to compute a deferred image instead of Go."""
        self._is_interrupted = True

    def _add_recorded_call(self, max_saved: int) -> None:
        """Add the overhead of recording one call. max_saved is the most pixel work that it can save.

        Recording can pay off even for a tiny image, since the library call that it avoids also has overhead.
        """
        self._overhead += _RECORDING_COST
        self._max_saved += 2 * _RECORDING_COST + max_saved


def area(size: Size) -> int:
    """Return the number of pixels in an image of the given (width, height)."""
    return size[0] * size[1]
