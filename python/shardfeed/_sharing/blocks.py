"""Keep immutable bytes in an anonymous file, which needs neither /dev/shm nor any cleanup."""

import io
import mmap
import os
import weakref
import zlib
from multiprocessing import reduction
from typing import Any, BinaryIO

from .._base.memory_files import memory_file
from .._base.system import is_unix
from .._pace.memory import free_bytes

FILE_LABEL = "shardfeed-shared"
_MIN_FILE_BYTES = 1 << 20  # less data stays in a bytes object, which needs no file descriptors
_CHECK_BYTES = 64 << 20  # the free memory is checked each time that this much more has been written


class Block:
    """An immutable byte buffer that processes can share. It may be pickled only while starting a child process."""

    def __init__(self, data: bytes | mmap.mmap) -> None:
        self.data = memoryview(data)
        self.descriptor: int | None = None  # None if the data is a bytes object

    @staticmethod
    def from_file(descriptor: int) -> Block:
        """Return a Block that memory-maps the file `descriptor`. The caller must still close `descriptor`."""
        # Older kernels allow only private mappings of a sealed file. Nobody writes, so the pages are shared anyway.
        block = Block(mmap.mmap(descriptor, 0, flags=mmap.MAP_PRIVATE, prot=mmap.PROT_READ))
        block.descriptor = os.dup(descriptor)
        weakref.finalize(block, os.close, block.descriptor)
        return block

    def __reduce__(self) -> tuple[Any, ...]:
        if self.descriptor is None:
            return Block, (bytes(self.data),)
        return _receive_block, (reduction.DupFd(self.descriptor),)


def _receive_block(handle: Any) -> Block:
    with open(handle.detach(), "rb", 0) as file:
        return Block.from_file(file.fileno())


class BlockWriter:
    """Builds a Block incrementally. On Unix, it writes to an anonymous file, to avoid using private memory."""

    def __init__(self) -> None:
        self.size = 0
        self.checksum = 0
        self._has_file = is_unix()  # Windows cannot pass a descriptor to a worker
        self._file: BinaryIO = open(memory_file(FILE_LABEL), "w+b", 1 << 16) if self._has_file else io.BytesIO()
        self._next_check = _CHECK_BYTES

    def write(self, data: bytes | memoryview) -> None:
        self.size += self._file.write(data)
        self.checksum = zlib.crc32(data, self.checksum)
        if self.size > self._next_check and self._has_file:
            self._next_check = self.size + _CHECK_BYTES
            # The file counts toward no process's memory, so the OOM killer might choose an innocent process.
            if free_bytes() < 2 * _CHECK_BYTES:
                raise MemoryError(
                    f"shared() ran out of memory after {self.size:,} bytes. If many items refer to the same large "
                    "object, remove it from them, because each item stores its own copy."
                )

    def finish(self) -> Block:
        self._file.flush()
        if self.size >= _MIN_FILE_BYTES and self._has_file:
            return Block.from_file(self._file.fileno())
        self._file.seek(0)
        return Block(self._file.read())

    def close(self) -> None:
        self._file.close()
