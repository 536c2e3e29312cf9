"""Name the rows that the Go process holds for write, and fetch their image files."""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from . import originals

_ROW_BITS = 36  # of a sample. The number of the file is above them.
_SAMPLE_BITS = 64  # of a FileRow. The number of the path is above them.


class FileRow(int):
    """The number of a row in uncounted files, which seeds the generators. It doesn't depend on the parts of the write."""

    file: str

    @staticmethod
    def number(path: int, sample: int) -> int:
        return path << _SAMPLE_BITS | sample

    @property
    def file_number(self) -> int:
        """A number that only the rows of this file have."""
        return self >> _ROW_BITS

    def __repr__(self) -> str:
        return f"{self & (1 << _ROW_BITS) - 1} of {self.file}"


class HeldRows(Sequence[FileRow]):
    """The samples of a step whose rows Go holds under a number. names is the order of their keys, if their path has another."""

    def __init__(self, number: int, rows: range, file: str, names: list[str] | None) -> None:
        self.number, self.rows, self.file, self.names = number, rows, file, names

    @classmethod
    def of(cls, number: int, path: int, sample: int, count: int, file: str, names: list[str] | None) -> HeldRows:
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
    """The image files that a payload has left out. Go has them until the socket asks for other rows.

    The first use of an image fetches all. So does keep, if an image outlives its step.
    """

    def __init__(self, fetch: Callable[[], bytearray]) -> None:
        self._fetch: Callable[[], bytearray] | None = fetch
        self._files: bytearray | None = None
        self._lock = threading.Lock()

    def image(self, span: tuple[int, int], *others: Any) -> Any:
        """Return the image whose file has this range of bytes."""
        _unfetched.add(self)
        return originals.image_of(lambda: bytes(memoryview(self._fetched())[span[0] : span[1]]), *others)

    def _fetched(self) -> bytearray:
        with self._lock:
            fetch, self._fetch = self._fetch, None  # a later call might get the files of other rows
            if fetch is not None:
                _unfetched.discard(self)
                self._files = fetch()
            if self._files is None:
                raise OSError("the file of this image was lost when the write failed")
            return self._files

    def keep(self) -> None:
        """Fetch the files now, if there are any."""
        if self in _unfetched:
            with suppress(OSError):  # a use of an image raises an error then
                self._fetched()


_unfetched: weakref.WeakSet[HeldFiles] = weakref.WeakSet()


def _keep_all() -> None:
    for files in list(_unfetched):
        files.keep()


if hasattr(os, "register_at_fork"):  # a child must not use its parent's socket
    os.register_at_fork(before=_keep_all)
