"""Start and call the Go process that decodes and augments images. Its entry point is feed.ServeImages.

Requests are sent as JSON over a socket. Files and pixels are passed in shared memory, whose file descriptors are
sent to the process before their first use.
"""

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
from typing import TYPE_CHECKING, NamedTuple, Protocol

import numpy

from .._base.forks import after_fork
from .._base.hints import Array, Json
from .._base.oldest import is_before
from .._feed.calls import Calls, Ended
from .._feed.launch import connect, kill, launch, send

if TYPE_CHECKING:
    import torch

_SOCKET, _SHARE = 3, 7  # the types of the control messages sent to the process
_RNG_STATE_SIZE = 5056  # the size in bytes of the state of torch's random number generator

FileBytes = bytes | bytearray | memoryview
File = str | FileBytes  # a file's path or its content


class Unavailable(Exception):
    """Raised when the Go image process cannot be started."""


class Location(NamedTuple):
    """The position of an array in a shared memory file."""

    file: int  # the number that identifies the shared memory file
    descriptor: int
    offset: int
    is_cold: bool  # whether the memory has no physical pages allocated yet


class Memory(Protocol):
    """An allocator of shared memory that another process can map."""

    def allocate(self, size: int) -> Array:
        """Allocate an array of size bytes. Its memory is not reused while the array is referenced."""

    def locate(self, array: Array) -> Location:
        """Return the location of array, which must be the most recent allocation."""

    def end_batch(self) -> None:
        """Mark the end of a batch. Memory that stays unused for several batches is returned to the OS."""

    def trim(self) -> None:
        """Return the pages of all unused memory to the operating system."""


class Buffer(NamedTuple):
    """A byte array and its location in shared memory. location is None if the array is not shared."""

    array: Array
    location: Location | None

    def slice(self, start: int, size: int) -> Buffer:
        """Return a view of size bytes of this buffer, beginning at offset start."""
        location = self.location and Location(
            self.location.file, self.location.descriptor, self.location.offset + start, self.location.is_cold
        )
        return Buffer(self.array[start : start + size], location)

    def describe(self) -> dict[str, int]:
        """Return the buffer's shared memory location as JSON for the Go type feed.ByteRange."""
        assert self.location is not None
        return {"Memory": self.location.file, "Offset": self.location.offset, "Size": self.array.nbytes}

    def is_fresh(self) -> bool:
        """Return whether the buffer is in shared memory that has no physical pages allocated yet."""
        return self.location is not None and self.location.is_cold


class Shape(NamedTuple):
    """The format and dimensions of a transformed image. It mirrors the Go type augment.Shape.

    Form is "picture" (a Pillow image), "bytes" (a uint8 tensor) or "floats" (a float32 tensor). Height and Width
    are 0 if they depend on the input file.
    """

    Form: str
    Channels: int
    Height: int
    Width: int

    @staticmethod
    def of(form: str, array: Array) -> Shape:
        """Return the Shape of an image array, which is HWC if form is "picture", and CHW otherwise."""
        return Shape(form, array.shape[2], *array.shape[:2]) if form == "picture" else Shape(form, *array.shape)

    def dimensions(self) -> tuple[int, int, int]:
        """Return the numpy shape: (H, W, C) for a Pillow image, or (C, H, W) for a tensor."""
        return (
            (self.Height, self.Width, self.Channels)
            if self.Form == "picture"
            else (self.Channels, self.Height, self.Width)
        )

    def dtype(self) -> numpy.dtype[numpy.generic]:
        """Return the numpy dtype of the image's values."""
        return numpy.dtype("float32" if self.Form == "floats" else "uint8")


class FileRequest(NamedTuple):
    """A request for Go to decode and transform one image file."""

    spec: Json  # the transforms to apply, as JSON for the Go type images.Recipe
    form: str  # the output format: "picture", "bytes" or "floats"
    file: File
    seed: int
    row: int


class FileResult(NamedTuple):
    """The result of decoding and transforming one image file in Go."""

    drawn: int  # the number of 32-bit words consumed from torch's random number generator
    array: Array | None  # the pixels; None on error, or if they were written directly to the BatchArray
    error: str


class BatchArray:
    """An array in shared memory, with a row for each file of a batch."""

    def __init__(self, buffer: Buffer, count: int, shape: Shape) -> None:
        self.buffer = buffer
        self.shape = shape
        self.array = buffer.array.view(shape.dtype()).reshape(count, *shape.dimensions())


class ImageRows(NamedTuple):
    """A selection of images from an in-memory dataset. rows holds their indexes in array."""

    array: Array  # all images, with the axes of each image sorted in memory order
    axes: str  # the names of those axes, such as "yxc"
    rows: Array

    def side(self, axis: str) -> int:
        """Return the image size along axis ("y", "x" or "c"), or 1 if the images lack that axis."""
        return int(self.array.shape[1 + self.axes.index(axis)]) if axis in self.axes else 1

    def layout(self) -> dict[str, int]:
        """Return the dimensions and strides of a contiguous copy of one image, as a Go images.RawLayout."""
        strides, size = {"c": 0}, 1
        for axis in reversed(self.axes):
            strides[axis] = size
            size *= self.side(axis)
        sides = {"Height": self.side("y"), "Width": self.side("x"), "Channels": self.side("c")}
        return {**sides, "LineStride": strides["y"], "PixelStride": strides["x"], "ChannelStride": strides["c"]}


class Series(NamedTuple):
    """A batch of images in shared memory that Go transforms in order, using one random number generator."""

    request: Json  # JSON for the Go type feed.RawImages
    buffers: list[Buffer]  # keeps alive all shared memory that the request refers to
    generator: Buffer  # holds the state of torch's random number generator
    rows: BatchArray
    draws: bool


class _IdleProcess(NamedTuple):
    """A Go process and its shared memory, kept by a closed Engine for the next Engine to reuse."""

    share: Json
    process: _Process
    memory: Memory | None  # the shared memory that the process has mapped


# The idle process, keyed by the owner whose lifetime it is tied to. There is at most one entry, since a program may
# keep hundreds of loaders.
_idle: weakref.WeakKeyDictionary[object, _IdleProcess] = weakref.WeakKeyDictionary()


class Engine:
    """A client for the Go process that decodes and transforms images.

    The process is started on first use, and restarted if it has exited. It stops with the Engine, unless
    leave_idle is called. Methods raise Unavailable if the process can't start, and Ended if it exits twice during
    one call.
    """

    def __init__(self, new_memory: Callable[[], Memory], share: Json) -> None:
        self._new_memory = new_memory
        self._share = share  # determines the process's share of the CPU cores (the Go type feed.Share)
        self._pid = os.getpid()
        self._memory: Memory | None = None
        self._process: _Process | None = None

    def check_support(self, ops: list[Json]) -> tuple[int, str, Shape]:
        """Return how many leading operations Go can run, why it cannot run the next, and the shape of the result."""
        plan = json.loads(self._exchange({"Plan": ops}, []))
        return plan["Count"], plan["Reason"], Shape(**plan["Shape"])

    def rows(self, count: int, shape: Shape) -> BatchArray:
        """Allocate a shared memory array for count output images of the given shape."""
        size = count * shape.Channels * shape.Height * shape.Width * shape.dtype().itemsize
        return BatchArray(self.buffer(size), count, shape)

    def run(self, requests: Sequence[FileRequest], rows: BatchArray | None = None) -> list[FileResult]:
        """Decode and transform image files in Go, and return one result per request.

        An image that matches the shape of rows is written directly into rows. Any other image is returned in its
        result.
        """
        self.end_batch()
        specs, forms, files, seeds, numbers = zip(*requests)
        distinct = {id(spec): spec for spec in specs}
        indices = {key: index for index, key in enumerate(distinct)}
        contents = _encode_files(files)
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
        self, sources: Sequence[tuple[list[Json], ImageRows]], order: list[int], shape: Shape, is_random: bool
    ) -> Series:
        """Copy in-memory images to shared memory, and return a request to pass to run_series.

        Each source is a pair of operations and the images to apply them to. order holds the source index of each
        sample, and shape is the output shape. is_random is whether the operations use random numbers.
        """
        self.end_batch()
        generator = self.buffer(_RNG_STATE_SIZE)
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
        if is_random:
            request["Generator"] = generator.describe()
        return Series(request, [*buffers, rows.buffer], generator, rows, is_random)

    def run_series(self, series: Series, start: int, generator: torch.Generator) -> tuple[list[int], str]:
        """Transform the images in series from index start, stopping at the first failure.

        Return the number of 32-bit random words that each completed image consumed, and the error message or "".
        Go uses a copy of generator's state, so generator is not advanced.
        """
        if series.draws:
            state = generator.get_state().numpy()
            if len(state) != _RNG_STATE_SIZE:
                return [], "the state of PyTorch's random number generator has an unsupported format"
            series.generator.array[:] = state
        response = self._exchange({"Series": {**series.request, "Start": start}}, series.buffers)
        count = int.from_bytes(response[:8], sys.byteorder)
        return numpy.frombuffer(response, "int64", count, 8).tolist(), response[8 + 8 * count :].decode()

    def decode_images(self, images: Sequence[FileBytes], sizes: Sequence[int]) -> tuple[list[Array], list[str]]:
        """Decode encoded images in Go. sizes holds the decoded size of each image in bytes.

        Return the pixel arrays, and an error message for each image ("" on success).
        """
        self.end_batch()
        inputs = self.pack(images)
        # An array reaches the training loop without a copy only if it is a separate allocation.
        outputs = [self.buffer(size) for size in sizes]
        pairs = zip(inputs, outputs)
        requests = [
            {"Input": encoded.describe(), "Output": output.describe(), "Fresh": output.is_fresh()}
            for encoded, output in pairs
        ]
        errors = json.loads(self._exchange({"Photos": requests}, [*inputs, *outputs]))
        return [output.array for output in outputs], errors

    def buffer(self, size: int) -> Buffer:
        """Allocate size bytes of memory shared with the Go process."""
        memory = self._get_memory()
        array = memory.allocate(size)
        return Buffer(array, memory.locate(array))

    def pack(self, contents: Sequence[FileBytes]) -> list[Buffer]:
        """Copy contents into one shared buffer at 64-byte-aligned offsets, and return a slice for each item."""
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
        """Compute deferred images in Go, and return an entry for each image that Go rejected.

        deferred is JSON for the Go type feed.DeferredImages, and buffers lists the shared memory that it refers
        to.
        """
        refusals: list[Json] = json.loads(self._exchange({"Compute": deferred}, buffers))
        return refusals

    def end_batch(self) -> None:
        """Tell the shared memory allocator that a batch is complete, so that it can release unused pages."""
        if self._memory is not None:
            self._memory.end_batch()

    def cpu_time(self) -> float:
        """Return the CPU seconds used by the Go process, or 0 if it is not running."""
        return 0.0 if self._process is None else self._process.cpu_time()

    def leave_idle(self, owner: object) -> None:
        """Close the Engine, but keep its Go process for reuse by the next Engine with the same CPU settings.

        The idle process is stopped when owner is garbage collected, or when end_idle is called.
        """
        self._reset_if_forked()
        process, self._process = self._process, None
        if process is not None:
            if self._memory is not None:
                self._memory.trim()
            process.reset_cpu_time()
            _idle.clear()
            _idle[owner] = _IdleProcess(self._share, process, self._memory)
        self.close()

    def close(self) -> None:
        """Stop the Go process. Arrays that were already returned remain valid."""
        self._end_process()
        self._memory = None

    def _get_memory(self) -> Memory:
        self._reset_if_forked()
        self._reuse_idle_process()
        if self._memory is None:
            self._memory = self._new_memory()
        return self._memory

    def _reuse_idle_process(self) -> None:
        """Take over the Go process and shared memory of an idle Engine, if this Engine has neither."""
        if self._process is None and self._memory is None:
            for owner, idle in list(_idle.items()):
                if idle.share == self._share and _idle.pop(owner, None) is idle:  # another thread may take it first
                    self._process, self._memory = idle.process, idle.memory

    def _reset_if_forked(self) -> None:
        """If this is a forked child, drop the Go process and shared memory inherited from the parent."""
        if self._pid != os.getpid():
            self._pid = os.getpid()
            self.close()

    def _exchange(self, request: Json, buffers: Sequence[Buffer]) -> bytearray:
        """Send request to the Go process and return its response, retrying once if the process exits."""
        self._reset_if_forked()
        self._reuse_idle_process()
        locations = _distinct_locations(buffers)
        with suppress(Ended):
            return self._exchange_once(request, locations)
        return self._exchange_once(request, locations)

    def _exchange_once(self, request: Json, locations: list[Location]) -> bytearray:
        try:
            if self._process is None:
                self._process = _Process()
                self._process.exchange({"Share": {**self._share, "Chosen": os.environ.get("GOMAXPROCS", "")}})
            for location in locations:
                self._process.share(location.file, location.descriptor)
            return self._process.exchange(request)
        except BaseException:
            self._end_process()  # after Ctrl-C, it would keep writing to memory that is being reused
            raise

    def _end_process(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.end()


class _Process:
    """A running Go image process and the sockets connected to it."""

    def __init__(self) -> None:
        environment = {**os.environ, "GOMAXPROCS": "1"}  # until the process is told its share of the cores
        try:
            process, self._socket = launch("/", f"--recipes-of={os.getpid()}", environment=environment)
        except OSError as error:
            raise Unavailable(error) from None
        self._seconds = 0.0  # the total CPU time that the process has reported
        self._earlier_seconds = 0.0
        self._shared: set[int] = set()
        self.calls = connect(self._socket, set(), _SOCKET)
        # Unlike weakref.finalize, this also runs when a worker exits, so no zombie is left. In a fork it does nothing.
        self.end = multiprocessing.util.Finalize(
            self, _kill_and_close, (process, self._socket, self.calls), exitpriority=0
        )

    def exchange(self, request: Json) -> bytearray:
        """Send request and return the response, after removing and saving the CPU time appended to it."""
        response = self.calls.exchange(request)
        self._seconds = int.from_bytes(response[-8:], sys.byteorder) / 1e9
        del response[-8:]
        return response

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
    """Stop the idle Go process that was kept for owner, if there is one."""
    if (idle := _idle.pop(owner, None)) is not None:
        idle.process.end()


@after_fork
def _after_fork() -> None:
    """Forget the idle Go process in a forked child, since it belongs to the parent."""
    _idle.clear()


def resizes_width_first() -> bool:
    """Return whether the imported Pillow always resizes the width before the height."""
    return int(sys.modules["PIL"].__version__.partition(".")[0]) < 13


def rounds_colors() -> bool:
    """Return whether the imported Pillow has the newer arithmetic in Image.blend and ImageOps.autocontrast."""
    return not is_before("PIL", (13, 1))


def _kill_and_close(process: subprocess.Popen[bytes], messages: socket.socket, calls: Calls) -> None:
    kill(process)
    messages.close()
    calls.socket.close()


def _encode_files(files: Sequence[File]) -> list[FileBytes]:
    """Return the bytes to send to Go for each file: either its content or its path.

    Paths are made absolute, since the program may change its working directory.
    """
    try:
        folder = os.path.join(os.getcwd(), "")
    except OSError:
        folder = "\0"  # makes relative paths fail in Go, so that they fall back to Python
    return [_encode_path(file, folder) if isinstance(file, str) else memoryview(file).cast("B") for file in files]


def _encode_path(path: str, folder: str) -> bytes:
    try:
        return os.fsencode(path if path.startswith("/") else folder + path)
    except UnicodeError:
        return b""


def _distinct_locations(buffers: Sequence[Buffer]) -> list[Location]:
    """Return one Location for each distinct shared memory file that buffers use."""
    return list({buffer.location.file: buffer.location for buffer in buffers if buffer.location is not None}.values())


def _parse_results(response: bytearray, forms: Sequence[str]) -> list[FileResult]:
    """Parse Go's binary response into one FileResult per file. forms holds each file's output format.

    The Go type feed.FileImages documents the encoding.
    """
    numbers = numpy.frombuffer(response, "int64", 5 * len(forms)).reshape(-1, 5)
    end = numbers.nbytes
    results = []
    for form, (channels, height, width, drawn, size) in zip(forms, numbers.tolist()):
        if size == 0 and drawn >= 0:
            results.append(FileResult(drawn, None, ""))
            continue
        start = end + -end % 64
        end = start + size
        if drawn < 0:
            results.append(
                FileResult(0, None, response[start:end].decode() or "the native decoder cannot read the file")
            )
            continue
        shape = Shape(form, channels, height, width)
        pixels = numpy.frombuffer(response, "uint8", size, start)
        results.append(FileResult(drawn, pixels.view(shape.dtype()).reshape(shape.dimensions()), ""))
    return results
