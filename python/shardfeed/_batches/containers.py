"""Replace the values within a batch, and keep the types of its containers."""

from __future__ import annotations

import array
import copy
import dataclasses
import operator
from collections import UserString
from collections.abc import Callable, Mapping, MutableMapping, MutableSequence, Sequence
from typing import Any

_FLAT = (str, bytes, bytearray, memoryview, range, array.array, UserString)  # sequences that can't hold tensors


def map_leaves(function: Callable[[Any], Any], value: Any, is_leaf: Callable[[object], bool]) -> Any:
    """Apply a function to each value within sequences, mappings and dataclasses, always in the same order.

    A container for which is_leaf holds goes to the function whole. A container is copied if a value in it changes.
    """
    if is_leaf(value) or isinstance(value, _FLAT):
        return function(value)
    rebuild: Callable[[Any, list[Any]], Any]
    if isinstance(value, Mapping):
        items, rebuild = list(value.values()), _mapping
    elif hasattr(type(value), "__dataclass_fields__"):
        items, rebuild = [getattr(value, field.name, None) for field in dataclasses.fields(value)], _dataclass
    elif isinstance(value, Sequence):
        items, rebuild = list(value), _sequence
    else:
        return function(value)
    mapped = [map_leaves(function, item, is_leaf) for item in items]
    if all(map(operator.is_, items, mapped)):
        return value
    return rebuild(value, mapped)


def leaves(value: object, is_leaf: Callable[[object], bool]) -> list[Any]:
    """Return what map_leaves would give to its function."""
    found = []

    def note(leaf: object) -> object:
        found.append(leaf)
        return leaf

    map_leaves(note, value, is_leaf)
    return found


def _mapping(original: Any, values: list[object]) -> object:
    items = dict(zip(original.keys(), values))
    try:
        if isinstance(original, MutableMapping):
            changed = copy.copy(original)  # with its attributes
            changed.update(items)
            return changed
        return type(original)(items)
    except TypeError:  # PyTorch also falls back to a dict
        return items


def _dataclass(original: Any, values: list[object]) -> object:
    changed = copy.copy(original)
    for field, value in zip(dataclasses.fields(original), values):
        object.__setattr__(changed, field.name, value)  # it may be frozen
    return changed


def _sequence(original: Any, values: list[Any]) -> object:
    if isinstance(original, tuple) and hasattr(original, "_fields"):
        return type(original)(*values)
    try:
        if isinstance(original, MutableSequence):
            changed = copy.copy(original)  # with its attributes
            for index, value in enumerate(values):
                changed[index] = value
            return changed
        return type(original)(values)
    except TypeError:  # PyTorch also falls back to a list
        return values
