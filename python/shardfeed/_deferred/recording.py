"""Know what is deferred in one batch, and have Go compute it."""

from __future__ import annotations

import sys
import weakref
from abc import ABC, abstractmethod
from base64 import b64encode
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import numpy

from .._native.engine import Buffer
from .._native.interception import recording_into, thread
from .._native.operations import resizes_width_first
from .._native.runner import Runner
from .recipes import DEPTHS, Recipe, Source, Step, copy_in, copy_out, decode, replay

_MOST_COPIES = 1 << 26  # bytes of copied pixels that wait for Go


class Output:
    """An image for Go to compute, and the memory for it. form and table are as in Go's deferred.Result."""

    def __init__(self, recipe: Recipe, form: str, table: bytes, buffer: Buffer) -> None:
        self.recipe = recipe
        self.form = form
        self.table = table
        self.buffer = buffer
        self._replayed: Any = None

    def store(self, image: Any) -> None:
        """Do Go's work with an image from Pillow."""
        if self.form == "image":
            self._replayed = image.im
            return
        if not self.table:
            self.buffer.array.data[:] = image.tobytes()
            return
        bands = len(self.recipe.mode)
        pixels = numpy.asarray(image).reshape(image.height, image.width, bands)
        table = numpy.frombuffer(self.table, f"u{len(self.table) // (256 * bands)}").reshape(bands, 256)
        values = self.buffer.array.view(table.dtype)
        planes = values.reshape(bands, *pixels.shape[:2]) if self.form == "planes" else values.reshape(pixels.shape).transpose(2, 0, 1)
        for band in range(bands):
            planes[band] = table[band][pixels[..., band]]

    def core(self) -> Any:
        """Return the core of a computed image."""
        return copy_in(self.buffer.array, self.recipe.mode, self.recipe.size) if self._replayed is None else self._replayed


class Deferred(ABC):
    """The pixels of an image or the values of a tensor, which are computed once."""

    value: Any = None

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
    """Go computes only for the thread that has the recording. Others, and all after its end, get Pillow's replay.

    permit reports whether recording is safe. It is asked late, so that Datasets without images never pay for the answer.
    """

    def __init__(self, runner: Runner, permit: Callable[[], bool]) -> None:
        self.runner = runner
        self.permit = permit
        self.is_collating = False
        self.is_wasteful = False
        self.lasting_obstacle = ""  # why the reader mustn't record again
        self.saved = 0  # pixels that Go has handled in place of Pillow
        self.calls = 0  # to Go
        self.sources = 0  # that Go has computed
        self.forced: Counter[str] = Counter()  # the calls that have needed pixels early
        self.refused = ""  # why Pillow has decoded a file or replayed a recipe
        self._watched: list[tuple[weakref.ref[Any], Callable[[Any], Deferred | None], Callable[[Any], None]]] = []
        self._computed: weakref.WeakSet[Source] = weakref.WeakSet()
        self._copied = 0  # bytes

    def watch(self, holder: Any, deferred_of: Callable[[Any], Deferred | None], make_ordinary: Callable[[Any], None]) -> None:
        """Note an image or a tensor that must be ordinary at the end, if it is alive then."""
        self._watched.append((weakref.ref(holder), deferred_of, make_ordinary))

    def buffer(self, size: int) -> Buffer:
        """Return memory for an Output."""
        return self.runner.buffer(size) if thread.recording is self else Buffer(numpy.empty(size, "uint8"), None)

    def copy_of(self, core: Any) -> Recipe:
        """Return the recipe of a copy of an image's core."""
        width, height = core.size
        size = DEPTHS[core.mode] * width * height
        if self._copied + size > _MOST_COPIES:  # large photos mustn't pile up
            self._copied = 0
            self._settle(is_pending)
        self._copied += size
        buffer = self.buffer(size)
        copy_out(core, buffer.array)
        return Recipe(Source(buffer, core.mode, core.size), (), core.mode, core.size)

    def force(self, deferred: Deferred, call: str) -> None:
        """Compute a value that is needed now. A collator will need the other tensors too, so they share the call."""
        together = [deferred]
        if thread.recording is self and self.is_collating:
            together += self._alive(lambda holder: is_pending(holder) and holder._shardfeed_values.is_like(deferred))
        elif thread.recording is self:
            self.forced[call or _library_call()] += 1
        self._compute(together)

    def finish(self) -> None:
        """Make all images and tensors that are alive ordinary."""
        self._settle(lambda _: True)
        self._watched = []

    def _settle(self, is_wanted: Callable[[Any], bool]) -> None:
        self._compute(self._alive(is_wanted))
        for reference, _, make_ordinary in self._watched:
            if (holder := reference()) is not None and is_wanted(holder):
                make_ordinary(holder)

    def _alive(self, is_wanted: Callable[[Any], bool]) -> list[Deferred]:
        self._watched = [entry for entry in self._watched if entry[0]() is not None]
        holders = ((reference(), deferred_of) for reference, deferred_of, _ in self._watched)
        found = (deferred_of(holder) for holder, deferred_of in holders if holder is not None and is_wanted(holder))
        return [deferred for deferred in found if deferred is not None]

    def _compute(self, values: Iterable[Deferred]) -> None:
        jobs = {deferred: deferred.outputs() for deferred in dict.fromkeys(values) if deferred.value is None}
        by_source: dict[Source, list[Output]] = {}
        for outputs in jobs.values():
            for output in outputs:
                by_source.setdefault(output.recipe.source, []).append(output)
        left = self._ask_go(by_source) if by_source and thread.recording is self else by_source
        with recording_into(None):
            for source, outputs in left.items():
                image = decode(source)
                for output in outputs:
                    output.store(replay(image, output.recipe.steps))
            for deferred, outputs in jobs.items():
                vars(deferred).setdefault("value", deferred.value_of(outputs))  # of two threads, the first wins

    def _ask_go(self, by_source: dict[Source, list[Output]]) -> dict[Source, list[Output]]:
        """Have Go compute some outputs, and return those that it refuses."""
        self.calls += 1
        sources = list(by_source)
        request = _Request(self.runner, by_source)
        refusals = self.runner.compute(request.fields, request.buffers)
        if refusals is None:
            return by_source
        left: dict[Source, list[Output]] = {}
        for refusal in refusals:
            source = sources[refusal["Source"]]
            left.setdefault(source, []).append(by_source[source][refusal["Result"]])
            self.refused = refusal["Error"].removeprefix("images: ")
        for source, outputs in by_source.items():
            if source not in left:
                self.sources += source not in self._computed
                self._computed.add(source)
                self.saved += sum(_pixels_of_work(output) for output in outputs)
        return left


class _Request:
    """The fields of Go's feed.Deferred, and the shared memory that they name."""

    def __init__(self, runner: Runner, by_source: dict[Source, list[Output]]) -> None:
        files = {source: source.data for source in by_source if isinstance(source.data, bytes)}
        tables = list({output.table: None for outputs in by_source.values() for output in outputs if output.table})
        packed = _pack(runner, [*files.values(), *tables])
        self.buffers = packed[:1]
        self._files = dict(zip(files, packed))
        self._tables = dict(zip(tables, packed[len(files) :]))
        sources = [self._source(source, outputs) for source, outputs in by_source.items()]
        self.fields = {"WidthFirst": resizes_width_first(), "Sources": sources}

    def _source(self, source: Source, outputs: list[Output]) -> dict[str, Any]:
        data, depth = (source.data, DEPTHS[source.mode]) if isinstance(source.data, Buffer) else (self._files[source], 0)
        self.buffers.append(data)
        width, height = source.size
        return {"Data": data.block(), "Depth": depth, "Width": width, "Height": height, "Results": list(map(self._result, outputs))}

    def _result(self, output: Output) -> dict[str, Any]:
        buffer = output.buffer
        assert buffer.place is not None
        self.buffers.append(buffer)
        steps = [_step(step) for step in output.recipe.steps if step.op != "rgb"]
        result = {"Steps": steps, "Channels": len(output.recipe.mode), "Form": output.form, "Output": buffer.block(), "Fresh": buffer.place.is_cold}
        if output.table:
            result["Table"] = self._tables[output.table].block()
        return result


def _step(step: Step) -> dict[str, Any]:
    return {"Op": step.op, "Table": b64encode(step.table).decode()} if step.table else {"Op": step.op, "Args": step.args}


def _pack(runner: Runner, contents: Sequence[bytes]) -> list[Buffer]:
    """Copy some bytes to shared memory, each to a multiple of 64."""
    sizes = [len(content) + -len(content) % 64 for content in contents]
    whole = runner.buffer(sum(sizes))
    parts = []
    start = 0
    for content, size in zip(contents, sizes):
        parts.append(whole.part(start, len(content)))
        parts[-1].array.data[:] = content
        start += size
    return parts


def _pixels_of_work(output: Output) -> int:
    """Estimate the work that Go has saved, as the number of pixels that would pass through one of Pillow's functions."""
    source, steps, _, (width, height) = output.recipe
    decoded = source.size[0] * source.size[1] if isinstance(source.data, bytes) else 0
    return decoded + width * height * (len(steps) + (output.form != "image"))


def _library_call() -> str:
    """Name the function of Pillow through which the program has reached us."""
    frame: Any = sys._getframe()
    name = "PIL.Image.load"
    while frame is not None and (module := frame.f_globals.get("__name__", "")).startswith(("PIL.", "shardfeed._deferred", "shardfeed._native")):
        if module.startswith("PIL."):
            name = f"{module}.{frame.f_code.co_name}"
        frame = frame.f_back
    return "numpy.asarray" if name == "PIL.Image.__array_interface__" else name


def is_pending(value: Any) -> bool:
    """Report whether a value is a tensor that hasn't been computed. torch.stack keeps such tensors pending."""
    return hasattr(type(value), "_shardfeed_values")
