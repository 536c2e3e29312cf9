"""Send a worker's batches to the training process through reusable shared memory.

The memory consists of anonymous files, so it doesn't need /dev/shm, and the kernel frees it when its last user exits.
The files are divided into segments whose sizes are powers of two. Each large array has its own segment, so keeping the
labels of a batch doesn't keep its images in memory.

The worker has an Outbox, and the training process has a matching Inbox. A segment goes through these steps:

 1. Outbox.pack pickles a batch, and lends the segment of each large array to the training process. This is a "loan".
 2. Inbox.unpack rebuilds the arrays on top of the same memory.
 3. When an array is garbage collected, Inbox.returned reports its loan, and the next message to the worker passes it
    to Outbox.take_back. The segment is free once neither process refers to it.
 4. A free segment is "warm" at first: it still has its physical pages, and is preferred for reuse. After _WARM_BATCHES
    batches, or when the worker is idle, its pages are released and it becomes "cold".

A packed value is a pair (pickle, loans). If the pickle itself is large, it becomes the last loan, and b"" replaces it.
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

LARGE = 1 << 14  # arrays of at least this many bytes are shared instead of copied
_WARM_BATCHES = 8  # the number of batches for which a free segment keeps its pages

Segment = tuple[int, int, int]  # index of the file, offset in bytes, size in bytes
Loan = tuple[int, Segment, int]  # loan number, segment, bytes used


@functools.cache
def _buffer_type(size: int) -> Any:
    return type("Segment", (ctypes.c_char * size,), {})  # plain arrays of ctypes can't have weak references


def size_of(data: bytes, loans: list[Loan]) -> int:
    """Estimate how much memory a result of Outbox.pack takes once it is unpacked."""
    sizes = [size for _, _, size in loans]
    pickle_size = len(data) if data else sizes[-1]  # a large pickle is sent as the last loan
    return sum(sizes) + 8 * pickle_size  # Python objects are about 8 times as large as their pickle


class _Files:
    """Mapped files, and buffers in them that report when they are no longer used."""

    def __init__(self) -> None:
        self._maps: list[mmap.mmap] = []
        # Tracks this process's buffers, lent or not. A buffer's "lease" ends when the buffer is garbage collected.
        self._leases = Leases()

    def _buffer(self, segment: Segment, label: object) -> Any:
        """Return a buffer for a segment. Once it is garbage collected, self._leases.ended() returns the label."""
        file, offset, size = segment
        buffer = _buffer_type(size).from_buffer(self._maps[file], offset)
        self._leases.add(buffer, label)
        return buffer


class Outbox(_Files):
    """The worker's side of the shared memory, which allocates segments and lends them out."""

    def __init__(self) -> None:
        super().__init__()
        self.new_files: list[int] = []  # descriptors to send with the next message
        self._descriptors: list[int] = []  # the descriptor of each file
        self._is_cold = True  # whether the most recently allocated segment had no pages, which locate reports
        self._end = 0  # the offset of the unallocated space in the last file
        self._batches = 0  # the number of finished batches
        self._last_loan = 0  # the number of the most recent loan
        # Free segments by size. Each warm segment is paired with the number of the batch during which it was freed.
        self._warm: dict[int, deque[tuple[int, Segment]]] = defaultdict(deque)
        self._cold: dict[int, list[Segment]] = defaultdict(list)
        # The buffers that were allocated for the current batch and haven't been lent yet, by address.
        self._fresh: dict[int, tuple[weakref.ref[object], Segment]] = {}
        self._lent: dict[int, object] = {}  # keeps each lent buffer alive, by loan number
        # Outside Linux, the files are on disk. This records how many bytes are reserved there for each segment.
        self._reserved: dict[Segment, int] | None = None if is_linux() else {}

    def allocate(self, size: int) -> Array:
        """Return an array of bytes that pack sends without a copy."""
        self._collect()
        rounded = 1 << (max(size, mmap.PAGESIZE) - 1).bit_length()  # a power of two; untouched pages cost nothing
        warm, cold = self._warm[rounded], self._cold[rounded]
        self._is_cold = not warm
        if warm:
            _, segment = warm.pop()
        elif cold:
            segment = cold.pop()
        else:
            segment = self._grow(rounded)
        buffer = self._buffer(segment, label=segment)
        if self._reserved is not None:  # the file is on disk, so reserve space for the bytes that have none yet
            reserved_bytes = self._reserved.get(segment, 0)
            if size > reserved_bytes:
                file, offset, _ = segment
                reserve(self._descriptors[file], offset + reserved_bytes, offset + size)
                self._reserved[segment] = size
        self._fresh[ctypes.addressof(buffer)] = weakref.ref(buffer), segment
        return numpy.frombuffer(buffer, numpy.uint8, size)

    def locate(self, array: Array) -> Location:
        """Return where a Go process can write into an array, which must be the most recently allocated one."""
        _, segment = self._fresh[array.ctypes.data]
        file, offset, _ = segment
        return Location(file, self._descriptors[file], offset, self._is_cold)

    def end_batch(self) -> None:
        """Do nothing, because pack ends a worker's batch. The subclass OwnMemory overrides this."""

    def trim(self) -> None:
        """Release the pages of all free segments."""
        self._collect()
        self._cool(freed_before=self._batches + 1)  # includes the current batch

    def pack(self, value: object) -> tuple[bytes, list[Loan]]:
        """Pickle a value, and return the pickle and the loans for its large arrays."""
        large: list[memoryview] = []

        def in_band(buffer: pickle.PickleBuffer) -> bool:
            """Tell pickle to include a small buffer, and set a large one aside to be lent."""
            if buffer.raw().nbytes < LARGE:
                return True
            large.append(buffer.raw())
            return False

        data = dumps(value, in_band)  # fills `large`
        if len(data) >= 2 * LARGE:  # a large pickle would fill the socket, so send it as the last loan
            large.append(memoryview(data))
            data = b""
        loans = [self.lend(numpy.frombuffer(memory, numpy.uint8)) for memory in large]
        self._count_batch_and_cool()
        return data, loans

    def lend(self, array: Array) -> Loan:
        """Lend an array's bytes until take_back is called. They are copied unless the array came from allocate."""
        if array.ctypes.data not in self._fresh:
            original, array = array, self.allocate(array.nbytes)
            array[:] = original
        reference, segment = self._fresh.pop(array.ctypes.data)
        self._last_loan += 1
        self._lent[self._last_loan] = reference()
        return self._last_loan, segment, array.nbytes

    def take_back(self, loans: list[int]) -> None:
        """End the loans that Inbox.returned has named."""
        for number in loans:
            del self._lent[number]

    def _count_batch_and_cool(self) -> None:
        self._fresh.clear()
        self._batches += 1
        self._cool(freed_before=self._batches - _WARM_BATCHES)

    def _collect(self) -> None:
        """Add the segments that are no longer referenced to the warm lists."""
        for segment in self._leases.ended():
            _, _, size = segment
            self._warm[size].append((self._batches, segment))

    def _cool(self, freed_before: int) -> None:
        """Release the pages of the segments that were freed before the given batch."""
        for size, warm in self._warm.items():
            while warm:
                freed_in, segment = warm[0]  # the oldest
                if freed_in >= freed_before:
                    break
                warm.popleft()
                file, offset, _ = segment
                discard(self._maps[file], offset, size)
                self._cold[size].append(segment)

    def _grow(self, size: int) -> Segment:
        """Create a segment at the end of the last file, or in a new file if it doesn't fit."""
        last_file_size = len(self._maps[-1]) if self._maps else 0
        if self._end + size > last_file_size:  # file sizes double, which keeps the number of descriptors low
            descriptor = memory_file("shardfeed-worker")
            os.ftruncate(descriptor, max(size, 2 * last_file_size, 1 << 26))
            self._maps.append(mmap.mmap(descriptor, 0))
            self.new_files.append(descriptor)
            self._descriptors.append(descriptor)
            self._end = 0
        offset = self._end
        self._end += size
        return len(self._maps) - 1, offset, size


class OwnMemory(Outbox):
    """Memory that this process shares only with its Go child process. Its segments are never lent."""

    def __init__(self) -> None:
        super().__init__()
        weakref.finalize(self, _release, os.getpid(), self._descriptors, self._maps, self._leases).atexit = False

    def end_batch(self) -> None:
        """Note that a batch is complete."""
        self._count_batch_and_cool()


def _release(owner: int, descriptors: list[int], maps: list[mmap.mmap], leases: Leases) -> None:
    """Close the files of an OwnMemory. Only the process that created it (owner) frees pages, since forks share them."""
    for descriptor in descriptors:
        os.close(descriptor)
    if owner == os.getpid():
        leases.ended()  # forgets the collected buffers, so that labels() lists only those in use
        _free_unused(maps, leases.labels())


def _free_unused(maps: list[mmap.mmap], used: list[Segment]) -> None:
    """Release all pages of the files, except those of the segments in `used`."""
    for number, memory in enumerate(maps):
        free_pages(memory, [(offset, size) for file, offset, size in used if file == number])


class Inbox(_Files):
    """The training process's side of one worker's shared memory."""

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
        if self._closed:  # another thread has closed the Inbox, and may have released the buffers' pages
            raise RuntimeError(
                "This iterator's workers were shut down because another iteration over the same loader started. "
                "Call iter(loader) again."
            )
        pickled = data or buffers.pop()  # a large pickle is sent as the last loan
        if len(buffers) > 1:
            # Copy the relatively small arrays. Programs often keep labels, which would otherwise keep one file open
            # for every worker that has ever run.
            largest = max(map(len, buffers))
            buffers = [bytearray(buffer) if is_minor(len(buffer), largest) else buffer for buffer in buffers]
        return pickle.loads(pickled, buffers=buffers)

    def returned(self) -> list[int]:
        """Return the loans that have ended since the last call."""
        return [number for number, _ in self._leases.ended()]

    def close(self) -> None:
        """Release the unused segments after the worker has exited, so that one live array doesn't pin a whole file."""
        self._closed = True
        self._leases.ended()  # forgets the collected buffers, so that labels() lists only those in use
        _free_unused(self._maps, [segment for _, segment in self._leases.labels()])
