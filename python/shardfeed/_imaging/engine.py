"""Start the Go process that decodes and augments images for one reader, and call it. Go's side is feed.ServeImages.

A call is JSON on a socket. Files and pixels are in shared memory, whose descriptors the process gets before their first
use.
"""

from __future__ import annotations

import itertools
import json
import multiprocessing.util
import os
import socket
import subprocess
import sys
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, Protocol, Union

import numpy

from .._base.forks import after_fork
from .._base.hints import Array, Json
from .._feed.calls import Calls, Ended
from .._feed.launch import connect, kill, launch, send

if TYPE_CHECKING:
    import torch

_SOCKET, _SHARE = 3, 7  # the messages to the process
_STATE_SIZE = 5056  # of torch's generator, in bytes

FileBytes = Union[bytes, bytearray, memoryview]
File = Union[str, FileBytes]  # a path, or the content


class Unavailable(Exception):
    """The process can't start."""


class Location(NamedTuple):
    """Where an array is in a Memory."""

    file: int  # its number
    descriptor: int
    offset: int
    is_cold: bool  # whether it has no pages yet


class Memory(Protocol):
    """Memory that another process can map."""

    def allocate(self, size: int) -> Array:
        """Return an array of bytes, which is ours while anything refers to it."""

    def locate(self, array: Array) -> Location:
        """Say where the last array that was allocated is."""

    def end_batch(self) -> None:
        """Note that a batch is complete. Memory that stays free for some batches gives its pages back."""

    def trim(self) -> None:
        """Give back the pages of all free memory."""


class Buffer(NamedTuple):
    """An array of bytes, and its location in shared memory. That is None if Go can't see the array."""

    array: Array
    location: Location | None

    def slice(self, start: int, size: int) -> Buffer:
        """Return some of the bytes."""
        location = self.location and Location(
            self.location.file, self.location.descriptor, self.location.offset + start, self.location.is_cold
        )
        return Buffer(self.array[start : start + size], location)

    def describe(self) -> dict[str, int]:
        """Return Go's feed.ByteRange."""
        assert self.location is not None
        return {"Memory": self.location.file, "Offset": self.location.offset, "Size": self.array.nbytes}

    def is_fresh(self) -> bool:
        """Report whether the memory has no pages yet."""
        return self.location is not None and self.location.is_cold


class Shape(NamedTuple):
    """The form and size of a result, as in Go's augment.Shape. Height and Width are 0 if they depend on the file."""

    Form: str
    Channels: int
    Height: int
    Width: int

    @staticmethod
    def of(form: str, array: Array) -> Shape:
        """Return the shape of a result."""
        return Shape(form, array.shape[2], *array.shape[:2]) if form == "picture" else Shape(form, *array.shape)

    def dimensions(self) -> tuple[int, int, int]:
        """Return the shape of the array."""
        return (
            (self.Height, self.Width, self.Channels)
            if self.Form == "picture"
            else (self.Channels, self.Height, self.Width)
        )

    def dtype(self) -> numpy.dtype[numpy.generic]:
        """Return the type of the array's values."""
        return numpy.dtype("float32" if self.Form == "floats" else "uint8")


class FileRequest(NamedTuple):
    """One file for Go."""

    spec: Json  # Go's images.Recipe
    form: str  # of its result
    file: File
    seed: int
    row: int


class FileResult(NamedTuple):
    """Go's answer to a FileRequest."""

    drawn: int  # words taken from torch's generator
    array: Array | None  # None if the pixels are in the request's row of the BatchArray
    error: str


class BatchArray:
    """An array in shared memory, with a row for each file of a batch."""

    def __init__(self, buffer: Buffer, count: int, shape: Shape) -> None:
        self.buffer = buffer
        self.shape = shape
        self.array = buffer.array.view(shape.dtype()).reshape(count, *shape.dimensions())


class ImageRows(NamedTuple):
    """Some rows of an array."""

    array: Array  # with the axes of an image in the order that they have in memory
    axes: str  # their names
    rows: Array

    def side(self, axis: str) -> int:
        """Return the length of the axis y, x or c."""
        return int(self.array.shape[1 + self.axes.index(axis)]) if axis in self.axes else 1

    def layout(self) -> dict[str, int]:
        """Return Go's rawimage.Layout for a contiguous copy."""
        strides, size = {"c": 0}, 1
        for axis in reversed(self.axes):
            strides[axis] = size
            size *= self.side(axis)
        sides = {"Height": self.side("y"), "Width": self.side("x"), "Channels": self.side("c")}
        return {**sides, "LineStride": strides["y"], "PixelStride": strides["x"], "ChannelStride": strides["c"]}


class Series(NamedTuple):
    """Images in shared memory that Go transforms in order, with one generator for all."""

    request: Json  # a feed.RawImages
    buffers: list[Buffer]  # all that the request names. Holding them keeps their memory.
    generator: Buffer  # for the state of torch's generator
    rows: BatchArray
    draws: bool


class _Idle(NamedTuple):
    """What an Engine has left for the next one."""

    share: Json
    process: _Process
    memory: Memory | None  # which the process has mapped


# By the owner that it ends with. There is at most one, since a program may keep hundreds of loaders.
_idle: weakref.WeakKeyDictionary[object, _Idle] = weakref.WeakKeyDictionary()


class Engine:
    """Starts the process on the first call, and restarts it if it has exited.

    The process exits with the Engine, unless leave_idle is called.

    Its methods raise Unavailable if the process can't start, and Ended if it ends twice in one call.
    """

    def __init__(self, new_memory: Callable[[], Memory], share: Json) -> None:
        self._new_memory = new_memory
        self._share = share  # a feed.Share
        self._pid = os.getpid()
        self._memory: Memory | None = None
        self._process: _Process | None = None

    def supported(self, ops: list[Json]) -> tuple[int, str, Shape]:
        """Return how many leading operations Go can run, why it cannot run the next, and the shape of the result."""
        plan = json.loads(self._exchange({"Plan": ops}, []))
        return plan["Count"], plan["Reason"], Shape(**plan["Shape"])

    def rows(self, count: int, shape: Shape) -> BatchArray:
        """Return memory for the results of a batch."""
        size = count * shape.Channels * shape.Height * shape.Width * shape.dtype().itemsize
        return BatchArray(self.buffer(size), count, shape)

    def run(self, requests: Sequence[FileRequest], rows: BatchArray | None = None) -> list[FileResult]:
        """Decode and transform files in Go.

        Results that match the shape of rows are written there. The others are returned.
        """
        self.end_batch()
        specs, forms, files, seeds, numbers = zip(*requests)
        distinct = {id(spec): spec for spec in specs}
        indices = {key: index for index, key in enumerate(distinct)}
        contents = _contents(files)
        sizes = list(map(len, contents))
        data = self.buffer(sum(sizes))
        buffers = [data]
        target = data.array.data
        for content, end in zip(contents, itertools.accumulate(sizes)):
            target[end - len(content) : end] = content
        jobs: Json = {
            "Recipes": list(distinct.values()),
            "Recipe": [indices[id(spec)] for spec in specs],
            "Seeds": seeds,
            "Input": data.describe(),
            "Sizes": sizes,
            "Paths": [isinstance(file, str) for file in files],
            "Rows": numbers,
        }
        if rows is not None:
            buffers.append(rows.buffer)
            jobs.update(Output=rows.buffer.describe(), Shape=rows.shape._asdict(), Fresh=rows.buffer.is_fresh())
        return _parse_results(self._exchange({"Run": jobs}, buffers), forms)

    def series(
        self, sources: Sequence[tuple[list[Json], ImageRows]], order: list[int], shape: Shape, draws: bool
    ) -> Series:
        """Copy images to shared memory for run_series.

        Each source consists of operations and images. order lists the source of each sample.
        """
        self.end_batch()
        generator = self.buffer(_STATE_SIZE)
        buffers = [generator]
        described = []
        for ops, images in sources:
            picked = images.array[images.rows]
            pixels = self.buffer(picked.nbytes)
            pixels.array.reshape(picked.shape)[...] = picked
            buffers.append(pixels)
            described.append({"Ops": json.dumps(ops), "Layout": images.layout(), "Input": pixels.describe()})
        rows = self.rows(len(order), shape)
        request = {
            "Sources": described,
            "Count": len(order),
            "Output": rows.buffer.describe(),
            "Fresh": rows.buffer.is_fresh(),
        }
        if len(sources) > 1:
            request["Order"] = order
        if draws:
            request["Generator"] = generator.describe()
        return Series(request, [*buffers, rows.buffer], generator, rows, draws)

    def run_series(self, series: Series, start: int, generator: torch.Generator) -> tuple[list[int], str]:
        """Make the images from start, until one fails. Return the words that each has drawn, and that error.

        Go draws from a copy of generator, which stays as it is.
        """
        if series.draws:
            state = generator.get_state().numpy()
            if len(state) != _STATE_SIZE:
                return [], "the state of PyTorch's random number generator has an unsupported format"
            series.generator.array[:] = state
        answer = self._exchange({"Series": {**series.request, "Start": start}}, series.buffers)
        count = int.from_bytes(answer[:8], sys.byteorder)
        return numpy.frombuffer(answer, "int64", count, 8).tolist(), answer[8 + 8 * count :].decode()

    def decode_images(self, images: Sequence[FileBytes], sizes: Sequence[int]) -> tuple[list[Array], list[str]]:
        """Decode images from rows, whose pixels take sizes bytes. Return the pixels of each, and its error or ""."""
        self.end_batch()
        inputs = self.pack(images)
        # The loop gets an array without a copy only if it was allocated alone.
        outputs = [self.buffer(size) for size in sizes]
        pairs = zip(inputs, outputs)
        requests = [
            {"Input": encoded.describe(), "Output": output.describe(), "Fresh": output.is_fresh()}
            for encoded, output in pairs
        ]
        errors = json.loads(self._exchange({"Photos": requests}, [*inputs, *outputs]))
        return [output.array for output in outputs], errors

    def buffer(self, size: int) -> Buffer:
        """Return memory that Go can see."""
        memory = self._own_memory()
        array = memory.allocate(size)
        return Buffer(array, memory.locate(array))

    def pack(self, contents: Sequence[FileBytes]) -> list[Buffer]:
        """Copy some contents to one buffer, each at a multiple of 64 bytes, and return their slices of it."""
        sizes = [len(content) + -len(content) % 64 for content in contents]
        whole = self.buffer(sum(sizes))
        parts = []
        start = 0
        for content, size in zip(contents, sizes):
            parts.append(whole.slice(start, len(content)))
            parts[-1].array.data[:] = content
            start += size
        return parts

    def compute(self, deferred: Json, buffers: Sequence[Buffer]) -> list[Json]:
        """Compute a feed.DeferredImages, which names these buffers. Return Go's refusals."""
        refusals: list[Json] = json.loads(self._exchange({"Compute": deferred}, buffers))
        return refusals

    def end_batch(self) -> None:
        """Note that a batch is complete."""
        if self._memory is not None:
            self._memory.end_batch()

    def cpu_time(self) -> float:
        """Return the seconds that the process has computed, or 0 if there is none."""
        return 0.0 if self._process is None else self._process.cpu_time()

    def leave_idle(self, owner: object) -> None:
        """Close the Engine, but keep its process for the next Engine with the same share.

        While idle, the process exits with owner, or when end_idle is called.
        """
        self._leave_parent()
        process, self._process = self._process, None
        if process is not None:
            if self._memory is not None:
                self._memory.trim()
            process.reset_cpu_time()
            _idle.clear()
            _idle[owner] = _Idle(self._share, process, self._memory)
        self.close()

    def close(self) -> None:
        """End the process. Results stay valid."""
        self._end_process()
        self._memory = None

    def _own_memory(self) -> Memory:
        self._leave_parent()
        self._take_idle()
        if self._memory is None:
            self._memory = self._new_memory()
        return self._memory

    def _take_idle(self) -> None:
        """Go on with the process and the memory of an earlier Engine, unless this one has its own."""
        if self._process is None and self._memory is None:
            for owner, idle in list(_idle.items()):
                if idle.share == self._share and _idle.pop(owner, None) is idle:  # another thread may be faster
                    self._process, self._memory = idle.process, idle.memory

    def _leave_parent(self) -> None:
        """In a fork, forget the parent's process and memory."""
        if self._pid != os.getpid():
            self._pid = os.getpid()
            self.close()

    def _exchange(self, request: Json, buffers: Sequence[Buffer]) -> bytearray:
        self._leave_parent()
        self._take_idle()
        locations = _locations(buffers)
        with suppress(Ended):
            return self._attempt(request, locations)
        return self._attempt(request, locations)

    def _attempt(self, request: Json, locations: list[Location]) -> bytearray:
        try:
            if self._process is None:
                self._process = _Process()
                self._process.exchange({"Share": {**self._share, "Chosen": os.environ.get("GOMAXPROCS", "")}})
            for location in locations:
                self._process.share(location.file, location.descriptor)
            return self._process.exchange(request)
        except BaseException:
            self._end_process()  # after Ctrl-C, it would go on writing into memory that is used again
            raise

    def _end_process(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.end()


class _Process:
    """One start of the Go process."""

    def __init__(self) -> None:
        environment = {**os.environ, "GOMAXPROCS": "1"}  # until it has its feed.Share
        try:
            process, self._socket = launch("/", f"--recipes-of={os.getpid()}", environment=environment)
        except OSError as error:
            raise Unavailable(error) from None
        self._seconds = 0.0  # that it has computed
        self._earlier_seconds = 0.0
        self._shared: set[int] = set()
        self.calls = connect(self._socket, set(), _SOCKET)
        # Unlike weakref.finalize, this also runs when a worker exits, so no zombie is left. In a fork it does nothing.
        self.end = multiprocessing.util.Finalize(self, _end, (process, self._socket, self.calls), exitpriority=0)

    def exchange(self, request: Json) -> bytearray:
        """Return the result of a call, without the CPU time at its end."""
        answer = self.calls.exchange(request)
        self._seconds = int.from_bytes(answer[-8:], sys.byteorder) / 1e9
        del answer[-8:]
        return answer

    def share(self, number: int, descriptor: int) -> None:
        if number not in self._shared:
            with suppress(ConnectionError):  # the next call reports that the process has ended
                send(self._socket, [_SHARE, number], [descriptor])
            self._shared.add(number)

    def cpu_time(self) -> float:
        return self._seconds - self._earlier_seconds

    def reset_cpu_time(self) -> None:
        self._earlier_seconds = self._seconds


def end_idle(owner: object) -> None:
    """End the idle process, if it is this owner's."""
    if (idle := _idle.pop(owner, None)) is not None:
        idle.process.end()


@after_fork
def _after_fork() -> None:
    """Leave the idle process to the parent."""
    _idle.clear()


def resizes_width_first() -> bool:
    """Report whether the imported Pillow always resizes the width before the height."""
    return int(sys.modules["PIL"].__version__.partition(".")[0]) < 13


def _end(process: subprocess.Popen[bytes], messages: socket.socket, calls: Calls) -> None:
    kill(process)
    messages.close()
    calls.socket.close()


def _contents(files: Sequence[File]) -> list[FileBytes]:
    """Return the bytes to send for each file. Paths become absolute, since the program may change its folder."""
    try:
        folder = os.path.join(os.getcwd(), "")
    except OSError:
        folder = "\0"  # which makes relative paths fail, so that Python tries them
    return [_path(file, folder) if isinstance(file, str) else memoryview(file).cast("B") for file in files]


def _path(path: str, folder: str) -> bytes:
    try:
        return os.fsencode(path if path.startswith("/") else folder + path)
    except UnicodeError:
        return b""


def _locations(buffers: Sequence[Buffer]) -> list[Location]:
    """Return one location in each file that some buffers are in."""
    return list({buffer.location.file: buffer.location for buffer in buffers if buffer.location is not None}.values())


def _parse_results(answer: bytearray, forms: Sequence[str]) -> list[FileResult]:
    """Read the answer that feed.FileImages describes."""
    numbers = numpy.frombuffer(answer, "int64", 5 * len(forms)).reshape(-1, 5)
    end = numbers.nbytes
    results = []
    for form, (channels, height, width, drawn, size) in zip(forms, numbers.tolist()):
        if size == 0 and drawn >= 0:
            results.append(FileResult(drawn, None, ""))
            continue
        start = end + -end % 64
        end = start + size
        if drawn < 0:
            results.append(FileResult(0, None, answer[start:end].decode() or "the native decoder cannot read the file"))
            continue
        shape = Shape(form, channels, height, width)
        pixels = numpy.frombuffer(answer, "uint8", size, start)
        results.append(FileResult(drawn, pixels.view(shape.dtype()).reshape(shape.dimensions()), ""))
    return results
