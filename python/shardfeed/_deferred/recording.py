"""Keep track of the deferred images and tensors of one batch, and have Go compute them."""

import sys
import weakref
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from types import FrameType
from typing import Any

import numpy

from .._imaging import interception
from .._imaging.engine import Buffer
from .._imaging.interception import recording_into, thread
from .._imaging.runner import NativeRunner
from .cost import CostEstimate, area
from .request import Output, Request
from .specs import BYTES_PER_PIXEL, Core, ImageSpec, Size, SourceImage, copy_from_core, replay

Holder = Any  # a deferred Pillow image or a pending tensor
OutputsBySource = dict[SourceImage, list[Output]]

_MOST_WAITING = 32 << 20  # the limit in bytes on files and copied pixels waiting to be processed by Go
# The shared memory limit for one call to Go, in bytes. It covers files, and results without their own memory.
_MOST_IN_CALL = 8 << 20


class Deferred(ABC):
    """Base class for lazily computed image pixels or tensor values. The result is computed once."""

    value: Any = None
    source: SourceImage | None = None  # the source image, if the value consists of a single image
    keeps_buffer = False  # whether the output buffer is the value's final memory rather than temporary space

    def __init__(self, recording: Recording) -> None:
        self.recording = recording

    def get(self, call: str = "") -> Any:
        """Return the value, computing it first if necessary.

        call names the function that needs the value, for statistics. If empty, the name is taken from the call
        stack.
        """
        if self.value is None:
            self.recording.force(self, call)
        return self.value

    def is_similar_to(self, other: Deferred) -> bool:
        """Return whether a collate function that accesses other will probably access this value too."""
        return False

    def compaction_job(self) -> Deferred | None:
        """Return the Deferred to compute in order to free this value's source images, which may be large.

        Return None if there is nothing to free.
        """
        return self

    @abstractmethod
    def outputs(self) -> list[Output]:
        """Allocate and return an Output for each image that must be computed to produce the value."""

    @abstractmethod
    def build_value(self, outputs: list[Output]) -> Any:
        """Build the final value from outputs, whose images have been computed."""


class Recording:
    """Tracks the deferred images and tensors of one batch, and computes them when they are needed.

    It holds weak references, so a value that user code discards is never computed. Only the thread that owns the
    recording uses Go. In other threads, and after the batch, Pillow computes the values.

    find_obstacle returns the reason why deferring is unsafe, or "". It is called lazily, so that Datasets without
    images never pay for the check.
    """

    def __init__(self, runner: NativeRunner, find_obstacle: Callable[[], str], obstacle: str = "") -> None:
        self.runner = runner
        self.obstacle = obstacle  # why nothing may be deferred, or "" if no reason is known yet
        self.permanent_obstacle = ""  # why later batches must not be recorded either
        # The operations that must run in Pillow because Go's results differ. Valid once can_defer has returned True.
        self.mismatched_ops: frozenset[str] = frozenset()
        self.min_file_pixels = 0  # files with fewer pixels are not deferred
        self.has_skipped_small_file = False  # whether a file was below that size
        self.is_collating = False
        self.was_called = False  # whether user code has called an intercepted image function
        self.cost = CostEstimate()
        self.has_computed = False  # whether Go or Pillow has computed a deferred value
        self.sources = 0  # the number of source images that Go has processed
        self.forced: Counter[str] = Counter()  # early pixel accesses, counted by function name
        self.refused = ""  # why a file or an operation fell back to Pillow
        # Converts untracked tensors at the end of the batch (see tensor_classes.py). Set by the first pending
        # tensor.
        self.convert_untracked: Callable[[Recording], None] | None = None
        self._find_obstacle: Callable[[], str] | None = find_obstacle
        self._tracked: list[
            tuple[weakref.ref[Holder], Callable[[Holder], Deferred | None], Callable[[Holder], None]]
        ] = []
        self._computed: weakref.WeakSet[SourceImage] = weakref.WeakSet()
        self._has_collator_forced = False
        self._waiting_bytes = 0  # the total size of the source images waiting for Go

    def accepts_call(self, is_for_images: bool) -> bool:
        """Record that an intercepted function was called, and return whether its handler should run."""
        self.was_called |= is_for_images
        return not self.obstacle

    def can_defer(self) -> bool:
        """Return whether image operations may be deferred to Go. The first call runs the safety checks."""
        if self._find_obstacle is not None:
            find, self._find_obstacle = self._find_obstacle, None
            self.obstacle = find()
        return not self.obstacle

    def can_defer_file(self, size: Size) -> bool:
        """Return whether the decoding of an image file with the given dimensions may be deferred to Go.

        Images smaller than min_file_pixels are rejected without starting the Go process.
        """
        if area(size) < self.min_file_pixels:
            self.has_skipped_small_file = True
            return False
        return self.can_defer()

    def track(
        self, holder: Holder, get_deferred: Callable[[Holder], Deferred | None], make_ordinary: Callable[[Holder], None]
    ) -> None:
        """Track holder, a lazy image or tensor, so that it is computed if still alive when the batch ends.

        get_deferred returns the holder's uncomputed value, or None. make_ordinary converts the holder to a regular
        image or tensor in place.
        """
        self._tracked.append((weakref.ref(holder), get_deferred, make_ordinary))

    def buffer(self, size: int) -> Buffer:
        """Allocate size bytes: in memory shared with Go if this thread owns the recording, else privately."""
        return self.runner.engine.buffer(size) if thread.recording is self else Buffer(numpy.empty(size, "uint8"), None)

    def spec_from_pixels(self, core: Core) -> ImageSpec:
        """Copy the pixels of core (Pillow's C image object), and return an ImageSpec that reads the copy."""
        width, height = core.size
        size = BYTES_PER_PIXEL[core.mode] * width * height
        self.reserve_source_bytes(size)
        self.cost.add_copy(core.size)
        buffer = self.buffer(size)
        copy_from_core(core, buffer.array)
        return ImageSpec(SourceImage(buffer, core.mode, core.size), (), core.mode, core.size)

    def reserve_source_bytes(self, size: int) -> None:
        """Account for a new source image of size bytes.

        If that would exceed the memory limit, first compute the outstanding images to free their sources.
        """
        if self._waiting_bytes + size > _MOST_WAITING:
            self._waiting_bytes = 0
            self.compute(filter(None, (deferred.compaction_job() for deferred in self._live_values())))
            self._make_computed_ordinary()
        self._waiting_bytes += size

    def spec_from_output(self, output: Output) -> ImageSpec:
        """Return a new ImageSpec whose source is the image that was computed into output."""
        source = output.as_source()
        self._computed.add(source)  # don't count it as a new sample
        return ImageSpec(source, (), source.mode, source.size)

    def force(self, deferred: Deferred, call: str) -> None:
        """Compute deferred immediately, because the function named by call needs its value.

        During collation, similar tensors are computed along with it, since they will probably be needed next.
        """
        if thread.recording is not self:
            self.replay(deferred, f"{_describe_call(call)} in another thread")
        elif self.is_collating:
            if self._has_collator_forced:  # the first access is expected, and adds no cost
                self.forced[_describe_call(call)] += 1
            self._has_collator_forced = True
            self.compute([deferred, *(other for other in self._live_values() if other.is_similar_to(deferred))])
        else:
            self.forced[_describe_call(call)] += 1
            self.cost.add_early_access()
            self.compute([deferred])

    def replay(self, deferred: Deferred, call: str) -> None:
        """Compute deferred with Pillow instead of Go. call names the function that needs it.

        All live values with the same source image are computed too, so that the source is decoded only once.
        """
        with interception.lock:
            if deferred.value is None:
                self.forced[call] += 1
                siblings = [
                    other
                    for other in self._live_values()
                    if other.source is not None and other.source is deferred.source
                ]
                self.compute([deferred, *siblings], use_go=False)

    def finish(self) -> None:
        """Compute all lazy images and tensors that are still referenced, and convert them to regular ones."""
        self.compute(self._live_values(), use_go=thread.recording is self)
        self._make_computed_ordinary()
        if self.convert_untracked is not None:
            self.convert_untracked(self)

    def _make_computed_ordinary(self) -> None:
        for reference, get_deferred, make_ordinary in self._tracked:
            if (holder := reference()) is not None and get_deferred(holder) is None:
                make_ordinary(holder)

    def _live_values(self) -> list[Deferred]:
        """Return the uncomputed values that are still referenced. This may be called from any thread."""
        if thread.recording is self:  # no other thread adds to the list
            self._tracked = [entry for entry in self._tracked if entry[0]() is not None]
        holders = ((reference(), get_deferred) for reference, get_deferred, _ in self._tracked[:])
        found = (get_deferred(holder) for holder, get_deferred in holders if holder is not None)
        return [deferred for deferred in found if deferred is not None]

    def compute(self, values: Iterable[Deferred], use_go: bool = True) -> None:
        """Compute values in Go, or with Pillow if use_go is false.

        They are sent to Go in groups to limit shared memory use, since a shuffle buffer may hold thousands of
        images.
        """
        jobs: dict[Deferred, list[Output]] = {}
        size = 0
        for deferred in dict.fromkeys(values):
            if deferred.value is not None:
                continue
            jobs[deferred] = deferred.outputs()
            size += 0 if deferred.keeps_buffer else sum(output.buffer.array.nbytes for output in jobs[deferred])
            if size > _MOST_IN_CALL and use_go:
                self._compute_group(jobs, use_go)
                jobs = {}
                size = 0
        if jobs:
            self._compute_group(jobs, use_go)

    def _compute_group(self, jobs: dict[Deferred, list[Output]], use_go: bool) -> None:
        self.has_computed = True
        remaining: OutputsBySource = {}
        for outputs in jobs.values():
            for output in outputs:
                remaining.setdefault(output.spec.source, []).append(output)
        if use_go:
            remaining = {
                source: outputs
                for part in _split_into_calls(remaining)
                for source, outputs in self._compute_in_go(part).items()
            }
        with recording_into(None):
            for source, outputs in remaining.items():
                for output, image in zip(outputs, replay(source, [output.spec.operations for output in outputs])):
                    self.cost.add_replay()
                    output.store(image)
            for deferred, outputs in jobs.items():
                vars(deferred).setdefault("value", deferred.build_value(outputs))  # if two threads race, the first wins

    def _compute_in_go(self, by_source: OutputsBySource) -> OutputsBySource:
        """Compute the outputs in Go, and return the ones that Go could not compute, grouped by source image."""
        sources = list(by_source)
        self.cost.add_go_call(sources, [source for source in sources if source in self._computed])
        request = Request(self.runner, by_source)
        refusals = self.runner.compute(request.fields, request.buffers)
        if refusals is None:
            return by_source
        remaining: OutputsBySource = {}
        for refusal in refusals:
            source = sources[refusal["Source"]]
            remaining.setdefault(source, []).append(by_source[source][refusal["Result"]])
            self.refused = refusal["Error"].removeprefix("images: ")
        for source in sources:
            if source not in remaining and source not in self._computed:
                self.sources += 1
                self._computed.add(source)
        return remaining


def _split_into_calls(by_source: OutputsBySource) -> Iterator[OutputsBySource]:
    """Split by_source into groups, one per call to Go, to limit the file bytes copied to shared memory."""
    part: OutputsBySource = {}
    size = 0
    for source, outputs in by_source.items():
        file_size = len(source.data) if isinstance(source.data, bytes) else 0
        if part and size + file_size > _MOST_IN_CALL:
            yield part
            part = {}
            size = 0
        part[source] = outputs
        size += file_size
    if part:
        yield part


def _describe_call(call: str) -> str:
    """Describe the call that accessed an image's pixels, for the loader's statistics.

    If call is empty, use the Pillow function on the call stack. Append the calling torchvision function, if any.
    """
    frame: FrameType | None = sys._getframe()
    pillow_function = "PIL.Image.load"
    suffix = ""
    while frame is not None and (module := frame.f_globals.get("__name__", "")).startswith(
        ("PIL.", "shardfeed.", "torch.", "torchvision.")
    ):
        function = frame.f_code.co_name
        if module.startswith("PIL."):
            pillow_function = "numpy.asarray" if function == "__array_interface__" else f"{module}.{function}"
        elif module.startswith("torchvision.") and not function.startswith("_"):
            suffix = suffix or f" in torchvision's {function}"
        frame = frame.f_back
    return (call or pillow_function) + suffix


def is_pending(value: object) -> bool:
    """Return whether value is a lazy tensor that hasn't been computed yet. torch.stack keeps it lazy."""
    return hasattr(type(value), "_shardfeed_values")
