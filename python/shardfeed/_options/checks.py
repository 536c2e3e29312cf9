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
        if hasattr(data, "__len__") and hasattr(data, "__getitem__"):
            raise TypeError(
                f"Expected a path, but got {type(data).__name__}. Pass a map-style Dataset directly to the Loader, or "
                "save the rows with shardfeed.write first."
            ) from None
        raise TypeError(
            f"Expected a path or a Dataset with __len__ and __getitem__, but got {type(data).__name__}. Save other "
            "kinds of data with shardfeed.write first."
        ) from None


def with_home(path: str) -> str:
    """Replace a leading ~ by the home directory, unless a file or folder has that name."""
    return path if os.path.lexists(path.partition(os.sep)[0]) else os.path.expanduser(path)


def one_split(data: Any) -> None:
    """Refuse a datasets.DatasetDict."""
    if type(data).__module__ == "datasets.dataset_dict":
        raise TypeError(
            f"Expected a single dataset, but got a dict with the splits {list(data)}. Select one, for example "
            f"data[{next(iter(data), 'train')!r}]."
        )


def by_column(name: str, values: Any) -> Mapping[str, Any]:
    if values is None:
        return {}
    if not isinstance(values, Mapping):
        raise TypeError(
            f'{name} must be a dict keyed by column name, such as {name}={{"input_ids": 0}}, but got {values!r}.'
        )
    return values


def number(name: str, column: str, value: Any) -> str:
    """Return a number as text, since JSON has no infinity."""
    try:
        rounded = float(value)
    except (TypeError, ValueError, OverflowError):
        raise TypeError(f"The {name} value for column {column!r} must be a number, but got {value!r}.") from None
    try:
        exact = operator.index(value)
    except TypeError:
        return str(rounded)
    if exact != rounded:
        raise ValueError(
            f"The {name} value {exact} for column {column!r} cannot be represented exactly as a float64. Use an "
            "integer between -2**53 and 2**53."
        )
    return str(rounded)


def seconds(timeout: Any) -> float:
    """Check timeout."""
    if not isinstance(timeout or 0, numbers.Real) or not (timeout or 0) >= 0:
        raise ValueError(f"timeout must be a non-negative number of seconds (0 disables it), but got {timeout!r}.")
    return min(float(timeout or 0), 1e6)


def integer(name: str, given: Any, least: int, most: int = 2**62) -> int:
    try:
        value: int = operator.index(given)
    except TypeError:
        raise TypeError(f"{name} must be an integer, but got {given!r}.") from None
    if not least <= value <= most:
        raise ValueError(f"{name} must be between {least} and {most}, but got {value}." if value > most else f"{name} must be at least {least}, but got {value}.")
    return value
