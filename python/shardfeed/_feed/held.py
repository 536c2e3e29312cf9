"""Refer to rows that stay in the Go process during a write, and fetch their image files on demand.

Go keeps the rows that it has read, so that it can copy the values that a transform doesn't change. Python therefore
needs only a handle to each block of rows. It needs an image's file only if the transform uses that image.
"""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from . import originals

_ROW_BITS = 36  # the low bits of a sample are the row in its file; the higher bits are the file's number
_SAMPLE_BITS = 64  # the low bits of a FileRow are the sample; the higher bits are the path's number


class FileRow(int):
    """Identifies a row in files whose rows weren't counted, such as JSON lines.

    Such a row has no known position in the whole data. So this number combines its path, its file, and its row in that
    file. It seeds the random generators for the row, and is the same however the write is divided into parts.
    """

    file: str

    @staticmethod
    def number(path: int, sample: int) -> int:
        """Return the value of a FileRow. path is an index into the write's paths, each of which may have many files."""
        return path << _SAMPLE_BITS | sample

    @property
    def file_number(self) -> int:
        """A number that only the rows of this file have."""
        return self >> _ROW_BITS

    def __repr__(self) -> str:
        return f"{self & (1 << _ROW_BITS) - 1} of {self.file}"


class HeldRows(Sequence[FileRow]):
    """A handle to a block of rows that stays in the Go process.

    number identifies the block there. If this input's columns are in another order than the output's, names has the
    output's order. Otherwise it is None.
    """

    def __init__(self, number: int, rows: range, file: str, names: list[str] | None) -> None:
        self.number, self.rows, self.file, self.names = number, rows, file, names

    @classmethod
    def of(cls, number: int, path: int, sample: int, count: int, file: str, names: list[str] | None) -> HeldRows:
        """Return the handle to a block of count consecutive rows. path and sample identify the first, as in FileRow.number."""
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

    The first use of any image fetches the files of the whole block. Go drops them when the same socket asks for the
    next rows. So if an image outlives its step, keep must fetch them before that.
    """

    def __init__(self, fetch: Callable[[], bytearray]) -> None:
        self._fetch: Callable[[], bytearray] | None = fetch
        self._files: bytearray | None = None
        self._lock = threading.Lock()

    def image(self, span: tuple[int, int], *others: Any) -> Any:
        """Return an unopened image. span is the start and end of its file among the bytes that fetch returns."""
        _unfetched.add(self)
        return originals.image_of(lambda: bytes(memoryview(self._fetched())[span[0] : span[1]]), *others)

    def _fetched(self) -> bytearray:
        """Return the bytes of all the block's files. Only the first call asks Go for them."""
        with self._lock:
            fetch, self._fetch = self._fetch, None  # try only once: a later call might get the files of other rows
            if fetch is not None:
                _unfetched.discard(self)
                self._files = fetch()
            if self._files is None:
                raise OSError(
                    "The image file is no longer available because shardfeed.write failed before the file was loaded."
                )
            return self._files

    def keep(self) -> None:
        """Fetch the files now if an image still needs them."""
        if self in _unfetched:
            with suppress(OSError):  # the error matters only if an image is used, and _fetched raises one then
                self._fetched()


_unfetched: weakref.WeakSet[HeldFiles] = weakref.WeakSet()


def _keep_all() -> None:
    """Fetch all outstanding files before a fork, since the child can't fetch them."""
    for files in list(_unfetched):
        files.keep()


if hasattr(os, "register_at_fork"):  # a child must not use its parent's socket
    os.register_at_fork(before=_keep_all)
