"""Values that know the type that they were stored with, which Python's numbers don't. See _transforms/passing.py."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, TypeVar

_Number = TypeVar("_Number", bound="_StoredNumber")


class StoredList(list[Any]):
    """A list of numbers, or of such lists. No code of the user's gets one."""

    def __init__(self, values: Iterable[object], stored: str, column: str | None = None) -> None:
        super().__init__(values)
        self.stored = stored
        self.column = column  # as in Code, if it has the numbers of classes


class _StoredNumber:
    """The base of the numbers that know their stored type."""

    stored: str  # numpy's name for that type
    column: str | None  # of the source, which has the names if this is a Code

    @classmethod
    def of(cls: Callable[[float], _Number], value: float, stored: str, column: str | None = None) -> _Number:
        number = cls(value)
        number.stored = stored
        number.column = column
        return number


class StoredFloat(float, _StoredNumber):
    """A float that a transform of write has passed on."""


class StoredInt(int, _StoredNumber):
    """An integer that a transform of write has passed on."""


class Code(int, _StoredNumber):
    """The number of a class or category, as a transform of write gets it. Arithmetic gives plain integers."""


class ConvertedCode(Code):
    """A Code that a transform has returned as a number of numpy or torch."""

    converted: Any

    @classmethod
    def around(cls, converted: Any, column: str | None) -> ConvertedCode:
        code = cls.of(converted, str(converted.dtype).removeprefix("torch."), column)
        code.converted = converted
        return code


def stored_type(values: Sequence[object]) -> str | None:
    """Return the type of a column's values if all are StoredLists of one type, or else None."""
    if not values or type(values[0]) is not StoredList:
        return None
    stored = values[0].stored
    return stored if all(type(value) is StoredList and value.stored == stored for value in values) else None
