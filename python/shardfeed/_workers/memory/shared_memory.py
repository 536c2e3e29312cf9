"""Send a worker's batches to the training process through reusable shared memory.

The memory is divided into segments (segments.py). Each large array has its own segment, so keeping the labels of a
batch doesn't keep its images in memory.

The worker has an Outbox, and the training process has a matching Inbox. A segment goes through these steps:

 1. Outbox.pack pickles a batch, and lends the segment of each large array to the training process. This is a "loan".
 2. Inbox.unpack rebuilds the arrays on top of the same memory.
 3. When an array is garbage collected, Inbox.collect_ended_loans reports its loan, and the next message to the
    worker passes it to Outbox.end_loans. The segment is reused once neither process refers to it.

A packed value is a pair (pickle, loans). If the pickle itself is large, it becomes the last loan, and b"" replaces it.

The segments lie in memory-mapped files. The base classes map those (_maps), and track the buffers in them (_leases).
"""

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
from .segments import Allocator, MappedFiles, Segment, free_unused_pages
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
        """Pickle `value`, keeping its large arrays in shared memory. Return the pickle and references to the arrays."""
        large: list[memoryview] = []

        def in_band(buffer: pickle.PickleBuffer) -> bool:
            """Return True to embed a small buffer in the pickle. Collect large buffers to send via shared memory."""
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
        """Share a flat byte array with the training process, and return a Loan. Copy it unless it came from allocate.

        The memory is not reused until the loan's number is passed to end_loans.
        """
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
        """Release the shared-memory buffers that were lent to the training process under the given loan IDs."""
        for number in loans:
            del self._lent[number]


class Inbox(MappedFiles):
    """The training process's side of one worker's shared memory."""

    def __init__(self) -> None:
        super().__init__()
        self.largest = 0  # the size of the largest loan so far
        self._closed = False

    def add_files(self, descriptors: deque[int]) -> None:
        """Memory-map the shared-memory files received from the worker, and close their descriptors."""
        while descriptors:
            with open(descriptors.popleft(), "r+b", 0) as file:
                self._maps.append(mmap.mmap(file.fileno(), 0))

    def borrow(self, loan: Loan) -> memoryview:
        """Return a view of a worker's shared buffer. The worker will not reuse the buffer while the view is alive."""
        number, segment, size = loan
        self.largest = max(self.largest, size)
        # _leases.collect_released() returns the label once the buffer has been garbage collected.
        return memoryview(self._new_buffer(segment, label=(number, segment))).cast("B")[:size]

    def unpack(self, data: bytes, loans: list[Loan]) -> Any:
        """Unpickle a worker's result from `data` and the shared-memory buffers that `loans` refers to."""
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
        """Return the loan IDs of the buffers borrowed from the worker that have been freed since the last call."""
        return [number for number, _ in self._leases.collect_released()]

    def close(self) -> None:
        """Free an exited worker's unused shared memory, so that one live array doesn't keep all of it allocated."""
        self._closed = True
        used_segments = [segment for _, segment in _labels_in_use(self._leases)]
        free_unused_pages(self._maps, used_segments)


def _labels_in_use(leases: Leases) -> list[Any]:
    """Return the identifying labels of the shared-memory buffers that have not been garbage collected yet."""
    leases.collect_released()
    return leases.labels()


def unpacked_size(data: bytes, loans: list[Loan]) -> int:
    """Estimate the bytes that a pickled result and its shared-memory buffers will occupy after unpickling."""
    sizes = [size for _, _, size in loans]
    pickle_size = len(data) if data else sizes[-1]  # a large pickle is sent as the last loan
    return sum(sizes) + 8 * pickle_size  # Python objects are about 8 times as large as their pickle


class LocalAllocator(Allocator):
    """Replaces the Outbox where batches stay in this process. The memory is still shared, so that Go can fill it."""

    def __init__(self) -> None:
        super().__init__()
        finalizer = weakref.finalize(self, _close_files, os.getpid(), self._descriptors, self._maps, self._leases)
        finalizer.atexit = False  # at exit, the operating system frees the files

    def end_batch(self) -> None:
        """Mark the end of a batch, and release memory that has not been used recently."""
        self._finish_batch()


def _close_files(owner_pid: int, descriptors: list[int], maps: list[mmap.mmap], leases: Leases) -> None:
    """Close an allocator's files. Free unused pages only in the owner process, because forked children share them."""
    for descriptor in descriptors:
        os.close(descriptor)
    if owner_pid == os.getpid():
        used_segments = _labels_in_use(leases)  # unlike an Inbox, an Allocator labels a buffer with just its segment
        free_unused_pages(maps, used_segments)
