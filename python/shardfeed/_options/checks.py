"""Check the options of a Loader."""

from __future__ import annotations

import numbers
import operator
import os
from typing import Any, Dict, List, Mapping

from .sequences import is_sequence


def height_and_width(size: Any) -> List[int]:
    if size is None:
        return [0, 0]
    height, width = size if is_sequence(size) and len(size) == 2 else (size, size)
    return [integer("image_size", height, 1, 1 << 14), integer("image_size", width, 1, 1 << 14)]


def path_of(data: Any) -> str:
    one_split(data)
    try:
        return with_home(os.fsdecode(data))
    except TypeError:
        raise TypeError(
            f"data is of type {type(data).__name__}: use a path or a Dataset with __len__ and __getitem__, or store the data with shardfeed.write first"
        ) from None


def with_home(path: str) -> str:
    """Replace a leading ~ by the home directory, unless a file or folder has that name."""
    return path if os.path.lexists(path.partition(os.sep)[0]) else os.path.expanduser(path)


def one_split(data: Any) -> None:
    """Refuse a datasets.DatasetDict."""
    if type(data).__module__ == "datasets.dataset_dict":
        raise TypeError(f"data has the splits {list(data)}: choose one, as in data[{next(iter(data), 'train')!r}]")


def by_column(name: str, values: Any) -> Mapping[str, Any]:
    if values is None:
        return {}
    if not isinstance(values, Mapping):
        raise TypeError(f'{name} is {values!r}: name the columns, as in {name}={{"input_ids": 0}}')
    return values


def number(name: str, column: str, value: Any) -> str:
    """Return a number as text, since JSON has no infinity."""
    try:
        rounded = float(value)
    except (TypeError, ValueError, OverflowError):
        raise TypeError(f"{name} has {value!r} for column {column!r}: use a number") from None
    try:
        exact = operator.index(value)
    except TypeError:
        return str(rounded)
    if exact != rounded:
        raise ValueError(f"{name} has {exact} for column {column!r}: integers beyond 2**53 may be rounded, as this one is: use another")
    return str(rounded)


def seconds(timeout: Any) -> float:
    """Check timeout."""
    if not isinstance(timeout or 0, numbers.Real) or not (timeout or 0) >= 0:
        raise ValueError(f"timeout is {timeout!r}: use a number of seconds, or 0 for none")
    return min(float(timeout or 0), 1e6)


def integer(name: str, given: Any, least: int, most: int = 2**62) -> int:
    try:
        value: int = operator.index(given)
    except TypeError:
        raise TypeError(f"{name} is {given!r}: use an integer") from None
    if not least <= value <= most:
        raise ValueError(f"{name} is {value}: use {least} or more" + (f", up to {most}" if value > most else ""))
    return value
