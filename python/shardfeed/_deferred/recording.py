"""Keep track of the deferred images and tensors of one batch, and have Go compute them."""

from __future__ import annotations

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
from .specs import DEPTHS, Core, ImageSpec, Size, SourceImage, copy_out, replay

Holder = Any  # a deferred Pillow image or a pending tensor
BySource = dict[SourceImage, list[Output]]

_MOST_WAITING = 32 << 20  # bytes of files and copied pixels that wait for Go
# The shared memory limit for one call to Go, in bytes. It covers files, and results without their own memory.
_MOST_IN_CALL = 8 << 20


class Deferred(ABC):
    """The pixels of an image or the values of a tensor, which are computed once."""

    value: Any = None
    source: SourceImage | None = None  # if the value is a single image
    has_memory = False  # whether the memory for its outputs is reserved from the start

    def __init__(self, recording: Recording) -> None:
        self.recording = recording

    def get(self, call: str = "") -> Any:
        """Return the value. call names the function that needs it, if that isn't among the callers."""
        if self.value is None:
            self.recording.force(self, call)
        return self.value

    def is_like(self, other: Deferred) -> bool:
        """Report whether a collator that needs the other value will probably need this one."""
        return False

    def relief(self) -> Deferred | None:
        """Return what to compute so that the value no longer needs a large source, or None if it has none."""
        return self

    @abstractmethod
    def outputs(self) -> list[Output]:
        """Return the images that make up the value."""

    @abstractmethod
    def value_of(self, outputs: list[Output]) -> Any:
        """Return the value, given the computed images."""


class Recording:
    """The deferred values of one batch. It holds weak references, so a value that the program drops is never computed.

    Go computes only for the thread that has the recording. For other threads, and after the batch, Pillow replays the
    specs. find_obstacle says why recording isn't safe, or returns "". It is called lazily, so that Datasets without
    images never pay for the answer.
    """

    def __init__(self, runner: NativeRunner, find_obstacle: Callable[[], str], obstacle: str = "") -> None:
        self.runner = runner
        self.obstacle = obstacle  # why nothing may be deferred, as far as that is known
        self.lasting_obstacle = ""  # why the reader mustn't record again
        # The operations that Pillow must run. It is known once permit has agreed.
        self.differing: frozenset[str] = frozenset()
        self.min_file_pixels = 0  # the size below which the library decodes a file
        self.has_skipped_small_file = False  # whether a file was below that size
        self.is_collating = False
        self.was_called = False  # whether the program has called a diverted function
        self.cost = CostEstimate()
        self.has_computed = False  # whether Go or Pillow has computed a deferred value
        self.sources = 0  # how many sources Go has computed
        self.forced: Counter[str] = Counter()  # the calls that have needed pixels early
        self.refused = ""  # why Pillow has decoded a file or replayed a spec
        self.settle_strays: Callable[[Recording], None] | None = None  # set with the first pending tensor
        self._find_obstacle: Callable[[], str] | None = find_obstacle
        self._watched: list[
            tuple[weakref.ref[Holder], Callable[[Holder], Deferred | None], Callable[[Holder], None]]
        ] = []
        self._computed: weakref.WeakSet[SourceImage] = weakref.WeakSet()
        self._has_collator_forced = False
        self._waiting = 0  # bytes of sources

    def accepts_call(self, is_for_images: bool) -> bool:
        """Note the call of a diverted function, and report whether its handler should run."""
        self.was_called |= is_for_images
        return not self.obstacle

    def permit(self) -> bool:
        """Report whether an image may be deferred."""
        if self._find_obstacle is not None:
            find, self._find_obstacle = self._find_obstacle, None
            self.obstacle = find()
        return not self.obstacle

    def permit_file(self, size: Size) -> bool:
        """Report whether a file with an image of this size may be deferred. One that is too small doesn't start Go."""
        if area(size) < self.min_file_pixels:
            self.has_skipped_small_file = True
            return False
        return self.permit()

    def watch(
        self, holder: Holder, deferred_of: Callable[[Holder], Deferred | None], make_ordinary: Callable[[Holder], None]
    ) -> None:
        """Note an image or a tensor that must be ordinary at the end, if it is alive then."""
        self._watched.append((weakref.ref(holder), deferred_of, make_ordinary))

    def buffer(self, size: int) -> Buffer:
        """Return memory for an Output."""
        return self.runner.engine.buffer(size) if thread.recording is self else Buffer(numpy.empty(size, "uint8"), None)

    def copy_of(self, core: Core) -> ImageSpec:
        """Copy the pixels of an image's core, and return a spec that begins with the copy."""
        width, height = core.size
        size = DEPTHS[core.mode] * width * height
        self.make_room(size)
        self.cost.add_copy(core.size)
        buffer = self.buffer(size)
        copy_out(core, buffer.array)
        return ImageSpec(SourceImage(buffer, core.mode, core.size), (), core.mode, core.size)

    def make_room(self, size: int) -> None:
        """Count the bytes of a new source. If too many wait for Go, first free the earlier sources."""
        if self._waiting + size > _MOST_WAITING:
            self._waiting = 0
            self.compute(filter(None, (deferred.relief() for deferred in self._alive())))
            self._make_computed_ordinary()
        self._waiting += size

    def spec_of_result(self, output: Output) -> ImageSpec:
        """Return a spec that begins with a computed image."""
        source = output.as_source()
        self._computed.add(source)  # it is no new sample
        return ImageSpec(source, (), source.mode, source.size)

    def force(self, deferred: Deferred, call: str) -> None:
        """Compute a value that is needed now. A collator will need the other tensors too, so they share the call."""
        if thread.recording is not self:
            self.replay(deferred, f"{_name_of(call)} in another thread")
        elif self.is_collating:
            if self._has_collator_forced:  # once is usual, and costs nothing
                self.forced[_name_of(call)] += 1
            self._has_collator_forced = True
            self.compute([deferred, *(other for other in self._alive() if other.is_like(deferred))])
        else:
            self.forced[_name_of(call)] += 1
            self.cost.add_forcing()
            self.compute([deferred])

    def replay(self, deferred: Deferred, call: str) -> None:
        """Compute a value with Pillow, along with all live values that share its source, to decode it only once."""
        with interception.lock:
            if deferred.value is None:
                self.forced[call] += 1
                siblings = [
                    other for other in self._alive() if other.source is not None and other.source is deferred.source
                ]
                self.compute([deferred, *siblings], uses_go=False)

    def finish(self) -> None:
        """Make all images and tensors that are alive ordinary."""
        self.compute(self._alive(), uses_go=thread.recording is self)
        self._make_computed_ordinary()
        if self.settle_strays is not None:
            self.settle_strays(self)

    def _make_computed_ordinary(self) -> None:
        for reference, deferred_of, make_ordinary in self._watched:
            if (holder := reference()) is not None and deferred_of(holder) is None:
                make_ordinary(holder)

    def _alive(self) -> list[Deferred]:
        """Return the values that aren't computed, and that the program can still use. Any thread may call this."""
        if thread.recording is self:  # no other thread adds to the list
            self._watched = [entry for entry in self._watched if entry[0]() is not None]
        holders = ((reference(), deferred_of) for reference, deferred_of, _ in self._watched[:])
        found = (deferred_of(holder) for holder, deferred_of in holders if holder is not None)
        return [deferred for deferred in found if deferred is not None]

    def compute(self, values: Iterable[Deferred], uses_go: bool = True) -> None:
        """Compute some values, in groups that need little shared memory. A shuffle buffer may have thousands."""
        jobs: dict[Deferred, list[Output]] = {}
        size = 0
        for deferred in dict.fromkeys(values):
            if deferred.value is not None:
                continue
            jobs[deferred] = deferred.outputs()
            size += 0 if deferred.has_memory else sum(output.buffer.array.nbytes for output in jobs[deferred])
            if size > _MOST_IN_CALL and uses_go:
                self._compute_group(jobs, uses_go)
                jobs = {}
                size = 0
        if jobs:
            self._compute_group(jobs, uses_go)

    def _compute_group(self, jobs: dict[Deferred, list[Output]], uses_go: bool) -> None:
        self.has_computed = True
        left: BySource = {}
        for outputs in jobs.values():
            for output in outputs:
                left.setdefault(output.spec.source, []).append(output)
        if uses_go:
            left = {source: outputs for part in _in_calls(left) for source, outputs in self._ask_go(part).items()}
        with recording_into(None):
            for source, outputs in left.items():
                for output, image in zip(outputs, replay(source, [output.spec.operations for output in outputs])):
                    self.cost.add_replay()
                    output.store(image)
            for deferred, outputs in jobs.items():
                vars(deferred).setdefault("value", deferred.value_of(outputs))  # of two threads, the first wins

    def _ask_go(self, by_source: BySource) -> BySource:
        """Have Go compute some outputs, and return those that it refuses."""
        sources = list(by_source)
        self.cost.add_call(sources, [source for source in sources if source in self._computed])
        request = Request(self.runner, by_source)
        refusals = self.runner.compute(request.fields, request.buffers)
        if refusals is None:
            return by_source
        left: BySource = {}
        for refusal in refusals:
            source = sources[refusal["Source"]]
            left.setdefault(source, []).append(by_source[source][refusal["Result"]])
            self.refused = refusal["Error"].removeprefix("images: ")
        for source in sources:
            if source not in left and source not in self._computed:
                self.sources += 1
                self._computed.add(source)
        return left


def _in_calls(by_source: BySource) -> Iterator[BySource]:
    """Divide some sources among calls to Go, each of which copies its files to shared memory."""
    part: BySource = {}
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


def _name_of(call: str) -> str:
    """Name a call that needs pixels, and the torchvision function that made it.

    If no call is given, name the Pillow function.
    """
    frame: FrameType | None = sys._getframe()
    of_pillow = "PIL.Image.load"
    within = ""
    while frame is not None and (module := frame.f_globals.get("__name__", "")).startswith(
        ("PIL.", "shardfeed.", "torch.", "torchvision.")
    ):
        function = frame.f_code.co_name
        if module.startswith("PIL."):
            of_pillow = "numpy.asarray" if function == "__array_interface__" else f"{module}.{function}"
        elif module.startswith("torchvision.") and not function.startswith("_"):
            within = within or f" in torchvision's {function}"
        frame = frame.f_back
    return (call or of_pillow) + within


def is_pending(value: object) -> bool:
    """Report whether a value is a tensor that hasn't been computed. torch.stack keeps such tensors pending."""
    return hasattr(type(value), "_shardfeed_values")
