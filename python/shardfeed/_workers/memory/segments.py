"""Allocate reusable blocks of shared memory, called segments.

The memory consists of anonymous files, so it doesn't need /dev/shm, and the kernel frees it when its last user exits.
A segment is a range of such a file whose size is a power of two. It is in one of three states:

  - In use: some buffer or array refers to it.
  - Warm: it is free, but still has its physical pages, so it is preferred for reuse.
  - Cold: it is free, and its pages have been released. A warm segment becomes cold after _WARM_BATCHES batches.

An Allocator hands out segments as arrays. It learns that one is free again when that array is garbage collected.
"""

import ctypes
import functools
import mmap
import os
import weakref
from collections import defaultdict, deque
from typing import Any

import numpy

from ..._base.hints import Array
from ..._base.memory_files import discard, memory_file, reserve
from ..._base.system import is_linux
from ..._feed.leases import Leases, free_pages
from ..._imaging import Location

_WARM_BATCHES = 8
_MIN_FILE_BYTES = 1 << 26

Segment = tuple[int, int, int]  # index of the file, offset in bytes, size in bytes


class MappedFiles:
    """A set of memory-mapped files that tracks which buffers in them are still referenced."""

    def __init__(self) -> None:
        self._maps: list[mmap.mmap] = []
        # Tracks the buffers returned by _new_buffer. A buffer's "lease" ends when the buffer is garbage collected.
        self._leases = Leases()

    def _new_buffer(self, segment: Segment, label: object) -> Any:
        """Return a buffer backed by a shared-memory segment.

        Once the buffer has been garbage collected, self._leases.collect_released() returns `label` to identify it.
        """
        file, offset, size = segment
        buffer = _buffer_type(size).from_buffer(self._maps[file], offset)
        self._leases.add(buffer, label)
        return buffer


@functools.cache
def _buffer_type(size: int) -> Any:
    return type("Segment", (ctypes.c_char * size,), {})  # plain arrays of ctypes can't have weak references


class Allocator(MappedFiles):
    """Allocates arrays in segments, and reuses each segment after its array has been garbage collected."""

    def __init__(self) -> None:
        super().__init__()
        self._descriptors: list[int] = []  # the descriptor of each file
        self.new_files: list[int] = []  # the descriptors that a worker has yet to send to the training process
        self._end = 0  # the offset of the unallocated space in the last file
        # The bytes of disk space reserved for each segment. None on Linux, where the files are in memory, not on disk.
        self._reserved: dict[Segment, int] | None = None if is_linux() else {}

        self._batches = 0  # the number of finished batches
        # Free segments by size. Each warm segment is paired with the number of the batch during which it was freed.
        self._warm: dict[int, deque[tuple[int, Segment]]] = defaultdict(deque)
        self._cold: dict[int, list[Segment]] = defaultdict(list)

        # The buffers that were allocated for the current batch, and their segments, keyed by memory address.
        self._batch_buffers: dict[int, tuple[weakref.ref[object], Segment]] = {}
        self._last_was_cold = True  # whether the most recently allocated segment had no pages

    def allocate(self, size: int) -> Array:
        """Return an uninitialized array of `size` bytes in shared memory."""
        self._reclaim_segments()
        # Round up to a power of two, as from 5000 to 8192. Untouched pages cost nothing.
        segment_size = 1 << (max(size, mmap.PAGESIZE) - 1).bit_length()
        warm, cold = self._warm[segment_size], self._cold[segment_size]
        self._last_was_cold = not warm
        if warm:
            _, segment = warm.pop()
        elif cold:
            segment = cold.pop()
        else:
            segment = self._new_segment(segment_size)
        buffer = self._new_buffer(segment, label=segment)
        if self._reserved is not None:
            self._reserve_disk_space(self._reserved, segment, size)
        self._batch_buffers[ctypes.addressof(buffer)] = weakref.ref(buffer), segment
        return numpy.frombuffer(buffer, numpy.uint8, size)

    def _reserve_disk_space(self, reserved: dict[Segment, int], segment: Segment, size: int) -> None:
        """Preallocate disk space for the first `size` bytes of a file-backed segment, and record it in `reserved`."""
        reserved_bytes = reserved.get(segment, 0)
        if size > reserved_bytes:
            file, offset, _ = segment
            reserve(self._descriptors[file], offset + reserved_bytes, offset + size)
            reserved[segment] = size

    def locate(self, array: Array) -> Location:
        """Return the shared-memory file and offset of `array`, so that the Go process can write to it directly.

        `array` must be the most recently allocated array.
        """
        _, segment = self._batch_buffers[array.ctypes.data]
        file, offset, _ = segment
        return Location(file, self._descriptors[file], offset, self._last_was_cold)

    def end_batch(self) -> None:
        """Signal that the current batch is complete. The default implementation does nothing.

        Subclasses must call _finish_batch once per batch, either here or when they send the batch.
        """

    def trim(self) -> None:
        """Return the physical memory of all free segments to the operating system."""
        self._reclaim_segments()
        self._release_pages(freed_before=self._batches + 1)  # includes the current batch

    def _finish_batch(self) -> None:
        """Advance the batch counter, and release memory that has been unused for _WARM_BATCHES batches."""
        self._batch_buffers.clear()
        self._batches += 1
        self._release_pages(freed_before=self._batches - _WARM_BATCHES)

    def _reclaim_segments(self) -> None:
        """Move the memory segments whose arrays have been garbage collected to the free lists."""
        for segment in self._leases.collect_released():
            _, _, size = segment
            self._warm[size].append((self._batches, segment))

    def _release_pages(self, freed_before: int) -> None:
        """Release the physical pages of the segments that were freed before batch number `freed_before`."""
        for size, warm in self._warm.items():
            while warm:
                freed_in, segment = warm[0]  # the oldest
                if freed_in >= freed_before:
                    break
                warm.popleft()
                file, offset, _ = segment
                discard(self._maps[file], offset, size)
                self._cold[size].append(segment)

    def _new_segment(self, size: int) -> Segment:
        """Allocate a segment of `size` bytes at the end of the last shared-memory file, or in a new file if needed."""
        last_file_size = len(self._maps[-1]) if self._maps else 0
        if self._end + size > last_file_size:  # file sizes double, which keeps the number of descriptors low
            descriptor = memory_file("shardfeed-worker")
            os.ftruncate(descriptor, max(size, 2 * last_file_size, _MIN_FILE_BYTES))
            self._maps.append(mmap.mmap(descriptor, 0))
            self.new_files.append(descriptor)
            self._descriptors.append(descriptor)
            self._end = 0
        offset = self._end
        self._end += size
        return len(self._maps) - 1, offset, size


def free_unused_pages(maps: list[mmap.mmap], used: list[Segment]) -> None:
    """Release the physical pages of the memory maps, except for the segments listed in `used`."""
    for number, memory in enumerate(maps):
        free_pages(memory, [(offset, size) for file, offset, size in used if file == number])
