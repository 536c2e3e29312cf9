"""Name the rows of uncounted files that the Go process holds for write."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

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
