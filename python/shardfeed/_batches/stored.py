"""Subclasses of list and int that remember the dtype that they had in the file.

Plain Python numbers have no dtype, so an int16 column would become int64 on its way through a transform. These classes
preserve the dtype of values that a transform returns unchanged. See _transforms/values.
"""

from collections.abc import Iterable, Sequence
from typing import Any, TypeVar

_Code = TypeVar("_Code", bound="Code")


class StoredList(list[Any]):
    """A possibly nested list of numbers. `stored` is the name of their NumPy dtype. User code never receives one."""

    def __init__(self, values: Iterable[object], stored: str, column: str | None = None) -> None:
        super().__init__(values)
        self.stored = stored
        self.column = column  # If the numbers are class indices, the source column that defines the class names.


class Code(int):
    """A class or category index that is passed to a transform in shardfeed.write. Arithmetic returns a plain int."""

    stored: str  # The name of the NumPy dtype.
    column: str | None  # The source column, which defines the class names.

    @classmethod
    def of(cls: type[_Code], value: int, stored: str, column: str | None = None) -> _Code:
        code = cls(value)
        code.stored = stored
        code.column = column
        return code


class ConvertedCode(Code):
    """A Code that a transform converted to a NumPy or torch scalar. The attribute converted is that scalar."""

    converted: Any

    @classmethod
    def around(cls, converted: Any, column: str | None) -> ConvertedCode:
        code = cls.of(converted, str(converted.dtype).removeprefix("torch."), column)
        code.converted = converted
        return code


def stored_type(values: Sequence[object]) -> str | None:
    """Return the dtype of a column's values if all are StoredLists with the same dtype, or else None."""
    if not values or type(values[0]) is not StoredList:
        return None
    stored = values[0].stored
    return stored if all(type(value) is StoredList and value.stored == stored for value in values) else None
