"""Handles to rows that the reader process (the Go child process) holds in memory during shardfeed.write.

The reader process keeps each block of input rows, so that it can copy the values that the transform does not change.
Python therefore needs only a handle to the block, and fetches image files only if the transform uses an image.
"""

import os
import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from . import originals

# A write reads a list of paths, each of which may have many files. The bits of a FileRow, from high to low, are:
# path index | file index (28 bits) | row in the file (36 bits). The reader process sends the low 64 as the "sample".
_ROW_BITS = 36
_SAMPLE_BITS = 64


class FileRow(int):
    """Identifies a row in files whose rows weren't counted, such as JSON lines.

    The global index of such a row is unknown, so this ID combines its path, its file, and its row in that file. The ID
    seeds the row's random number generators, and does not depend on how the write is divided among processes.
    """

    file: str

    @staticmethod
    def number(path: int, sample: int) -> int:
        """Combine the index of an input path and a row's 64-bit ID within that path into one integer."""
        return path << _SAMPLE_BITS | sample

    def __repr__(self) -> str:
        row_in_file = self & ((1 << _ROW_BITS) - 1)
        return f"{row_in_file} of {self.file}"


class HeldRows(Sequence[FileRow]):
    """A handle to a block of rows in the reader process.

    number is the block's ID. names lists the columns in output order, or is None if the input already has that order.
    """

    def __init__(self, number: int, rows: range, file: str, names: list[str] | None) -> None:
        self.number = number
        self.rows = rows
        self.file = file
        self.names = names

    @classmethod
    def of(cls, number: int, path: int, sample: int, count: int, file: str, names: list[str] | None) -> HeldRows:
        """Return a handle to `count` consecutive rows in the block whose ID is `number`.

        path and sample identify the first row: see FileRow.number.
        """
        first = FileRow.number(path, sample)
        return cls(number, range(first, first + count), file, names)

    def __reduce__(self) -> tuple[object, ...]:
        return HeldRows, (self.number, self.rows, self.file, self.names)

    def __len__(self) -> int:
        return len(self.rows)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return [self[k] for k in range(len(self))[index]]
        row = FileRow(self.rows[index])
        row.file = self.file
        return row


class HeldFiles:
    """The image files of one block of rows, which Go sends only on demand.

    The first use of any image fetches the files of the whole block. The reader process discards them when the next
    block is requested on the same socket. Call prefetch() before that if an image may be used later.
    """

    def __init__(self, fetch: Callable[[], bytearray]) -> None:
        self._fetch: Callable[[], bytearray] | None = fetch
        self._files: bytearray | None = None
        self._lock = threading.Lock()

    def image(self, span: tuple[int, int], *image_options: Any) -> Any:
        """Return a lazily opened image. span is its byte range within the block's concatenated image files."""
        _unfetched.add(self)
        return originals.image_of(lambda: bytes(memoryview(self._fetched())[span[0] : span[1]]), *image_options)

    def _fetched(self) -> bytearray:
        """Return the block's concatenated image files, fetching them from the reader process on first use."""
        with self._lock:
            fetch, self._fetch = self._fetch, None  # try only once: a later call might get the files of other rows
            if fetch is not None:
                _unfetched.discard(self)
                self._files = fetch()
            if self._files is None:
                raise OSError(
                    "This image can no longer be loaded, because it comes from a shardfeed.write call that failed. "
                    "See the error from that call."
                )
            return self._files

    def prefetch(self) -> None:
        """Fetch the image files now if any lazily opened image still depends on them."""
        if self in _unfetched:
            with suppress(OSError):  # the error matters only if an image is used, and _fetched raises one then
                self._fetched()


# The blocks that have live images whose files have not been fetched yet.
_unfetched: weakref.WeakSet[HeldFiles] = weakref.WeakSet()


def _prefetch_all() -> None:
    """Fetch all pending image files before a fork, because the child cannot use the parent's socket."""
    for files in list(_unfetched):
        files.prefetch()


if hasattr(os, "register_at_fork"):  # a child must not use its parent's socket
    os.register_at_fork(before=_prefetch_all)
