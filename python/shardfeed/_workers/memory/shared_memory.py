"""Send a worker's batches to the training process through reusable shared memory.

The memory is divided into segments (segments.py). Each large array has its own segment, so keeping the labels of a
batch doesn't keep its images in memory.

The worker has an Outbox, and the training process has a matching Inbox. A segment goes through these steps:

 1. Outbox.pack pickles a batch, and lends the segment of each large array to the training process. This is a "loan".
 2. Inbox.unpack rebuilds the arrays on top of the same memory.
 3. When an array is garbage collected, Inbox.collect_ended_loans reports its loan, and the next message to the worker passes it
    to Outbox.end_loans. The segment is reused once neither process refers to it.

A packed value is a pair (pickle, loans). If the pickle itself is large, it becomes the last loan, and b"" replaces it.

The segments lie in memory-mapped files. The base classes map those (_maps), and track the buffers in them (_leases).
"""

from __future__ import annotations

import mmap
import os
import pickle
import weakref
from collections import deque
from typing import Any

import numpy

from ..._base.hints import Array
from ..._batches.memory import is_cheap_to_copy
from ..._feed.leases import Leases
from .segments import Allocator, MappedFiles, Segment, free_unused
from .tensor_pickling import dumps

LARGE = 1 << 14  # arrays of at least this many bytes are shared instead of copied

Loan = tuple[int, Segment, int]  # loan number, segment, bytes used


class Outbox(Allocator):
    """The worker's side of the shared memory. Arrays that come from its allocate method are sent without a copy."""

    def __init__(self) -> None:
        super().__init__()
        self._last_loan = 0  # the number of the most recent loan
        self._lent: dict[int, object] = {}  # keeps each lent buffer alive, by loan number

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
        self._finish_batch()  # lets the Allocator release the pages of segments that have long been free
        return data, loans

    def lend(self, array: Array) -> Loan:
        """Lend an array's bytes until end_loans is called. They are copied unless the array came from allocate."""
        # For each array that allocate has returned, _batch_buffers maps its address to (a weak reference, its segment).
        is_in_shared_memory = array.ctypes.data in self._batch_buffers
        if not is_in_shared_memory:
            original, array = array, self.allocate(array.nbytes)
            array[:] = original
        weak_buffer, segment = self._batch_buffers.pop(array.ctypes.data)
        self._last_loan += 1
        self._lent[self._last_loan] = weak_buffer()
        return self._last_loan, segment, array.nbytes

    def end_loans(self, loans: list[int]) -> None:
        """End the loans that Inbox.collect_ended_loans has named."""
        for number in loans:
            del self._lent[number]


class Inbox(MappedFiles):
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
        # _leases.collect_released() returns the label once the buffer has been garbage collected.
        return memoryview(self._new_buffer(segment, label=(number, segment))).cast("B")[:size]

    def unpack(self, data: bytes, loans: list[Loan]) -> Any:
        """Return the value that the worker has packed."""
        buffers: list[Any] = [self.borrow(loan) for loan in loans]
        # Check only after borrowing, since until then a close() in another thread may release the buffers' pages.
        if self._closed:
            raise RuntimeError(
                "This iterator's workers were shut down because another iteration over the same loader started. "
                "Call iter(loader) again."
            )
        pickled = data or buffers.pop()  # a large pickle is sent as the last loan
        if len(buffers) > 1:
            # Copy the arrays that are much smaller than the largest, such as class labels. Programs often keep those,
            # and a shared array would keep its worker's file open long after the worker has exited.
            largest_in_batch = max(map(len, buffers))
            buffers = [
                bytearray(buffer) if is_cheap_to_copy(len(buffer), largest_in_batch) else buffer for buffer in buffers
            ]
        return pickle.loads(pickled, buffers=buffers)

    def collect_ended_loans(self) -> list[int]:
        """Return the loans that have ended since the last call."""
        return [number for number, _ in self._leases.collect_released()]

    def close(self) -> None:
        """Release the unused segments after the worker has exited, so that one live array doesn't pin a whole file."""
        self._closed = True
        used_segments = [segment for _, segment in _labels_in_use(self._leases)]
        free_unused(self._maps, used_segments)


def _labels_in_use(leases: Leases) -> list[Any]:
    """Forget the buffers that have been garbage collected, and return the labels of the others."""
    leases.collect_released()
    return leases.labels()


def unpacked_size(data: bytes, loans: list[Loan]) -> int:
    """Estimate how much memory a result of Outbox.pack takes once it is unpacked."""
    sizes = [size for _, _, size in loans]
    pickle_size = len(data) if data else sizes[-1]  # a large pickle is sent as the last loan
    return sum(sizes) + 8 * pickle_size  # Python objects are about 8 times as large as their pickle


class OwnMemory(Allocator):
    """Replaces the Outbox where batches stay in this process. The memory is still shared, so that Go can fill it."""

    def __init__(self) -> None:
        super().__init__()
        finalizer = weakref.finalize(self, _release, os.getpid(), self._descriptors, self._maps, self._leases)
        finalizer.atexit = False  # at exit, the operating system frees the files

    def end_batch(self) -> None:
        """Note that a batch is complete."""
        self._finish_batch()


def _release(owner_pid: int, descriptors: list[int], maps: list[mmap.mmap], leases: Leases) -> None:
    """Close the files of an OwnMemory. Only the process that created it (owner) frees pages, since forks share them."""
    for descriptor in descriptors:
        os.close(descriptor)
    if owner_pid == os.getpid():
        used_segments = _labels_in_use(leases)  # unlike an Inbox, an Allocator labels a buffer with just its segment
        free_unused(maps, used_segments)
