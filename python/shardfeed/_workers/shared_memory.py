"""Return a worker's batches through shared memory that is reused.

The memory is in files without a name, so it needs no /dev/shm, and the kernel frees it with its last user. The worker's Outbox divides
those files into segments, whose sizes are powers of two. Each large array has its own segment, so a loop that keeps the
labels of a batch doesn't keep its images.

Outbox.pack pickles a batch, and makes a loan of the segment of each large array. The loop's Inbox.unpack builds the arrays
on the same memory. When the last reference to one is gone, Inbox.returned names its loan, and the loop's next message
carries that to Outbox.take_back. A segment is free once neither side refers to it. A free segment is warm at first: it
still has its pages, and is reused first. After _PATIENCE batches, or when the worker rests, it gives them back, and is cold.
"""

from __future__ import annotations

import ctypes
import functools
import mmap
import os
import pickle
import weakref
from collections import defaultdict, deque
from typing import Any

import numpy

from .._base.hints import Array
from .._base.memory_files import discard, memory_file, reserve
from .._base.system import is_linux
from .._batches.memory import is_minor
from .._feed.leases import Leases, free_pages
from .._imaging import Location
from .tensor_pickling import dumps

LARGE = 1 << 14  # bytes from which an array is shared instead of copied
_PATIENCE = 8  # batches after which a free segment gives its pages back

Segment = tuple[int, int, int]  # file, offset, size
Loan = tuple[int, Segment, int]  # its number, the segment, bytes used


@functools.cache
def _buffer_type(size: int) -> Any:
    return type("Segment", (ctypes.c_char * size,), {})  # plain arrays of ctypes can't have weak references


def size_of(data: bytes, loans: list[Loan]) -> int:
    """Estimate the memory that a result of Outbox.pack takes in the loop. Python's objects take about 8 times their pickle."""
    return sum(size for _, _, size in loans) + 8 * (len(data) or loans[-1][2])


class _Files:
    """Mapped files, and buffers in them that report when they are no longer used."""

    def __init__(self) -> None:
        self._maps: list[mmap.mmap] = []
        self._leases = Leases()

    def _buffer(self, segment: Segment, label: object) -> Any:
        file, offset, size = segment
        buffer = _buffer_type(size).from_buffer(self._maps[file], offset)
        self._leases.add(buffer, label)
        return buffer


class Outbox(_Files):
    """The worker's side, which allocates."""

    def __init__(self) -> None:
        super().__init__()
        self.new_files: list[int] = []  # descriptors to send with the next message
        self._descriptors: list[int] = []  # of all files
        self._is_cold = True  # whether the last segment that was allocated has no pages
        self._end = 0  # of the segments in the last file
        self._batches = self._loans = 0
        self._warm: dict[int, deque[tuple[int, Segment]]] = defaultdict(
            deque
        )  # free segments by size, each with the batch that freed it
        self._cold: dict[int, list[Segment]] = defaultdict(list)  # free, without pages
        self._fresh: dict[
            int, tuple[weakref.ref[object], Segment]
        ] = {}  # allocated for this batch and not lent yet, by address
        self._lent: dict[int, object] = {}
        self._reserved: dict[Segment, int] | None = (
            None if is_linux() else {}
        )  # the bytes of each that have room on the disk

    def allocate(self, size: int) -> Array:
        """Return an array of bytes that pack sends without a copy."""
        self._collect()
        rounded = 1 << (max(size, mmap.PAGESIZE) - 1).bit_length()  # only pages that are used take memory
        warm, cold = self._warm[rounded], self._cold[rounded]
        self._is_cold = not warm
        segment = warm.pop()[1] if warm else cold.pop() if cold else self._grow(rounded)
        buffer = self._buffer(segment, segment)
        if self._reserved is not None and size > (done := self._reserved.get(segment, 0)):
            reserve(self._descriptors[segment[0]], segment[1] + done, segment[1] + size)
            self._reserved[segment] = size
        self._fresh[ctypes.addressof(buffer)] = weakref.ref(buffer), segment
        return numpy.frombuffer(buffer, numpy.uint8, size)

    def locate(self, array: Array) -> Location:
        """Say where the last array that was allocated is."""
        file, offset, _ = self._fresh[array.ctypes.data][1]
        return Location(file, self._descriptors[file], offset, self._is_cold)

    def end_batch(self) -> None:
        """Do nothing: a worker's batch ends in pack."""

    def trim(self) -> None:
        """Give back the pages of all free segments."""
        self._collect()
        self._cool(self._batches + 1)

    def pack(self, value: object) -> tuple[bytes, list[Loan]]:
        """Return the arguments of Inbox.unpack."""
        large: list[memoryview] = []

        def in_band(buffer: pickle.PickleBuffer) -> bool:
            if buffer.raw().nbytes < LARGE:
                return True
            large.append(buffer.raw())
            return False

        data = dumps(value, in_band)
        if len(data) >= 2 * LARGE:  # it would fill the socket, and make the worker wait
            large.append(memoryview(data))
            data = b""
        loans = [self.lend(numpy.frombuffer(memory, numpy.uint8)) for memory in large]
        self._end_batch()
        return data, loans

    def lend(self, array: Array) -> Loan:
        """Lend some bytes to the loop, until take_back is called. They are copied unless allocate has returned them."""
        if array.ctypes.data not in self._fresh:
            original, array = array, self.allocate(array.nbytes)
            array[:] = original
        reference, segment = self._fresh.pop(array.ctypes.data)
        self._loans += 1
        self._lent[self._loans] = reference()
        return self._loans, segment, array.nbytes

    def take_back(self, loans: list[int]) -> None:
        """End the loans that Inbox.returned has named."""
        for number in loans:
            del self._lent[number]

    def _end_batch(self) -> None:
        self._fresh.clear()
        self._batches += 1
        self._cool(self._batches - _PATIENCE)

    def _collect(self) -> None:
        for free in self._leases.ended():
            self._warm[free[2]].append((self._batches, free))

    def _cool(self, batch: int) -> None:
        """Give back the pages of the segments that were freed before a batch."""
        for size, warm in self._warm.items():
            while warm and warm[0][0] < batch:
                segment = warm.popleft()[1]
                discard(self._maps[segment[0]], segment[1], size)
                self._cold[size].append(segment)

    def _grow(self, size: int) -> Segment:
        last = len(self._maps[-1]) if self._maps else 0
        if self._end + size > last:  # files double, so that many kept batches need few descriptors
            file = memory_file("shardfeed-worker")
            os.ftruncate(file, max(size, 2 * last, 1 << 26))
            self._maps.append(mmap.mmap(file, 0))
            self.new_files.append(file)
            self._descriptors.append(file)
            self._end = 0
        self._end += size
        return len(self._maps) - 1, self._end - size, size


class OwnMemory(Outbox):
    """Memory that a reader shares only with its Go process, and never lends to the loop."""

    def __init__(self) -> None:
        super().__init__()
        weakref.finalize(self, _release, os.getpid(), self._descriptors, self._maps, self._leases).atexit = False

    def end_batch(self) -> None:
        """Note that a batch is complete."""
        self._end_batch()


def _release(owner: int, descriptors: list[int], maps: list[mmap.mmap], leases: Leases) -> None:
    for descriptor in descriptors:
        os.close(descriptor)
    if owner == os.getpid():
        leases.ended()
        _free_unused(maps, leases.labels())


def _free_unused(maps: list[mmap.mmap], used: list[Segment]) -> None:
    for number, memory in enumerate(maps):
        free_pages(memory, [(offset, size) for file, offset, size in used if file == number])


class Inbox(_Files):
    """The loop's side."""

    def __init__(self) -> None:
        super().__init__()
        self.largest = 0  # the size of the largest loan so far
        self._closed = False

    def add_files(self, descriptors: deque[int]) -> None:
        """Map the worker's new files, and close their descriptors."""
        while descriptors:
            with open(descriptors.popleft(), "r+b", 0) as file:
                self._maps.append(mmap.mmap(file.fileno(), 0))

    def borrow(self, loan: Loan) -> memoryview:
        """Return the bytes of a loan, which lasts while anything refers to them."""
        number, segment, size = loan
        self.largest = max(self.largest, size)
        return memoryview(self._buffer(segment, (number, segment))).cast("B")[:size]

    def unpack(self, data: bytes, loans: list[Loan]) -> Any:
        """Return the value that the worker has packed."""
        buffers: list[Any] = [self.borrow(loan) for loan in loans]
        if self._closed:  # by another thread, which may have freed their pages
            raise RuntimeError(
                "This iterator's workers were shut down because another iteration over the same loader started. "
                "Call iter(loader) again."
            )
        whole = data or buffers.pop()
        if (
            len(buffers) > 1
        ):  # kept labels would keep a file of each worker open, and workers may be new in each iteration
            largest = max(map(len, buffers))
            buffers = [bytearray(buffer) if is_minor(len(buffer), largest) else buffer for buffer in buffers]
        return pickle.loads(whole, buffers=buffers)

    def returned(self) -> list[int]:
        """Return the loans that have ended since the last call."""
        return [number for number, _ in self._leases.ended()]

    def close(self) -> None:
        """Free the segments that aren't in use, once the worker has ended. Otherwise one kept array would keep its whole file."""
        self._closed = True
        self._leases.ended()
        _free_unused(self._maps, [segment for _, segment in self._leases.labels()])
