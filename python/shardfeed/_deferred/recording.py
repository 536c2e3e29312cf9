"""Keep track of the deferred images and tensors of one batch, and have Go compute them."""

from __future__ import annotations

import sys
import weakref
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable
from types import FrameType
from typing import Any

import numpy

from .._imaging.engine import Buffer
from .._imaging.interception import recording_into, thread
from .._imaging.runner import NativeRunner
from .cost import CostEstimate
from .request import Output, Request
from .specs import DEPTHS, Core, ImageSpec, SourceImage, copy_out, decode, replay

Holder = Any  # a deferred Pillow image or a pending tensor

_MOST_BYTES = 1 << 26  # of copied pixels that wait for Go, and of results that wait for their copy


class Deferred(ABC):
    """The pixels of an image or the values of a tensor, which are computed once."""

    value: Any = None
    has_memory = False  # whether the memory for its outputs is reserved from the start

    def __init__(self, recording: Recording) -> None:
        self.recording = recording

    def get(self, call: str = "") -> Any:
        """Return the value. call names the function that needs it, if that isn't among the callers."""
        if self.value is None:
            self.recording.force(self, call)
        return self.value

    @abstractmethod
    def outputs(self) -> list[Output]:
        """Return the images that make up the value."""

    @abstractmethod
    def value_of(self, outputs: list[Output]) -> Any:
        """Return the value, given the computed images."""


class Recording:
    """The deferred values of one batch. It holds weak references, so a value that the program drops is never computed.

    Go computes only for the thread that has the recording. For other threads, and after the batch, Pillow replays the specs.
    permit reports whether recording is safe. It is asked late, so that Datasets without images never pay for the answer.
    """

    def __init__(self, runner: NativeRunner, permit: Callable[[], bool]) -> None:
        self.runner = runner
        self.permit = permit
        self.is_collating = False
        self.lasting_obstacle = ""  # why the reader mustn't record again
        self.cost = CostEstimate()
        self.calls = 0  # to Go
        self.sources = 0  # that Go has computed
        self.forced: Counter[str] = Counter()  # the calls that have needed pixels early
        self.refused = ""  # why Pillow has decoded a file or replayed a spec
        self._watched: list[tuple[weakref.ref[Holder], Callable[[Holder], Deferred | None], Callable[[Holder], None]]] = []
        self._computed: weakref.WeakSet[SourceImage] = weakref.WeakSet()
        self._copied = 0  # bytes

    def watch(self, holder: Holder, deferred_of: Callable[[Holder], Deferred | None], make_ordinary: Callable[[Holder], None]) -> None:
        """Note an image or a tensor that must be ordinary at the end, if it is alive then."""
        self._watched.append((weakref.ref(holder), deferred_of, make_ordinary))

    def buffer(self, size: int) -> Buffer:
        """Return memory for an Output."""
        return self.runner.engine.buffer(size) if thread.recording is self else Buffer(numpy.empty(size, "uint8"), None)

    def copy_of(self, core: Core) -> ImageSpec:
        """Copy the pixels of an image's core, and return a spec that begins with the copy."""
        width, height = core.size
        size = DEPTHS[core.mode] * width * height
        if self._copied + size > _MOST_BYTES:  # copies of large images mustn't pile up
            self._copied = 0
            self.settle(is_pending)
        self._copied += size
        self.cost.add_copy(core.size)
        buffer = self.buffer(size)
        copy_out(core, buffer.array)
        return ImageSpec(SourceImage(buffer, core.mode, core.size), (), core.mode, core.size)

    def force(self, deferred: Deferred, call: str) -> None:
        """Compute a value that is needed now. A collator will need the other tensors too, so they share the call."""
        together = [deferred]
        if thread.recording is self and self.is_collating:
            together += self._alive(lambda holder: is_pending(holder) and holder._shardfeed_values.is_like(deferred))
        elif thread.recording is self:
            self.forced[call or _library_call()] += 1
            self.cost.add_forcing()
        self._compute(together)

    def finish(self) -> None:
        """Make all images and tensors that are alive ordinary."""
        self.settle(lambda _: True)
        self._watched = []

    def settle(self, is_wanted: Callable[[Holder], bool]) -> None:
        """Compute the images and tensors that are alive and wanted, and make them ordinary."""
        self._compute(self._alive(is_wanted))
        for reference, _, make_ordinary in self._watched:
            if (holder := reference()) is not None and is_wanted(holder):
                make_ordinary(holder)

    def _alive(self, is_wanted: Callable[[Holder], bool]) -> list[Deferred]:
        self._watched = [entry for entry in self._watched if entry[0]() is not None]
        holders = ((reference(), deferred_of) for reference, deferred_of, _ in self._watched)
        found = (deferred_of(holder) for holder, deferred_of in holders if holder is not None and is_wanted(holder))
        return [deferred for deferred in found if deferred is not None]

    def _compute(self, values: Iterable[Deferred]) -> None:
        """Compute some values, in groups that need little shared memory. A shuffle buffer may have thousands."""
        jobs: dict[Deferred, list[Output]] = {}
        size = 0
        for deferred in dict.fromkeys(values):
            if deferred.value is not None:
                continue
            jobs[deferred] = deferred.outputs()
            size += 0 if deferred.has_memory else sum(output.buffer.array.nbytes for output in jobs[deferred])
            if size > _MOST_BYTES:
                self._compute_group(jobs)
                jobs = {}
                size = 0
        self._compute_group(jobs)

    def _compute_group(self, jobs: dict[Deferred, list[Output]]) -> None:
        by_source: dict[SourceImage, list[Output]] = {}
        for outputs in jobs.values():
            for output in outputs:
                by_source.setdefault(output.spec.source, []).append(output)
        left = self._ask_go(by_source) if by_source and thread.recording is self else by_source
        with recording_into(None):
            for source, outputs in left.items():
                image = decode(source)
                for output in outputs:
                    output.store(replay(image, output.spec.operations))
            for deferred, outputs in jobs.items():
                vars(deferred).setdefault("value", deferred.value_of(outputs))  # of two threads, the first wins

    def _ask_go(self, by_source: dict[SourceImage, list[Output]]) -> dict[SourceImage, list[Output]]:
        """Have Go compute some outputs, and return those that it refuses."""
        self.calls += 1
        sources = list(by_source)
        self.cost.add_call(sources, [source for source in sources if source in self._computed])
        request = Request(self.runner, by_source)
        refusals = self.runner.compute(request.fields, request.buffers)
        if refusals is None:
            return by_source
        left: dict[SourceImage, list[Output]] = {}
        for refusal in refusals:
            source = sources[refusal["Source"]]
            output = by_source[source][refusal["Result"]]
            left.setdefault(source, []).append(output)
            self.cost.add_refusal(output.spec)
            self.refused = refusal["Error"].removeprefix("images: ")
        for source in sources:
            if source not in left and source not in self._computed:
                self.sources += 1
                self._computed.add(source)
        return left


def _library_call() -> str:
    """Name the function of Pillow through which the program has reached us."""
    frame: FrameType | None = sys._getframe()
    name = "PIL.Image.load"
    while frame is not None and (module := frame.f_globals.get("__name__", "")).startswith(("PIL.", "shardfeed.")):
        if module.startswith("PIL."):
            name = f"{module}.{frame.f_code.co_name}"
        frame = frame.f_back
    return "numpy.asarray" if name == "PIL.Image.__array_interface__" else name


def is_pending(value: object) -> bool:
    """Report whether a value is a tensor that hasn't been computed. torch.stack keeps such tensors pending."""
    return hasattr(type(value), "_shardfeed_values")
