"""Map a function over the leaves of a nested batch, preserving the types of its containers.

A leaf is a value that is not searched any further, such as a tensor or a string.
"""

from __future__ import annotations

import array
import copy
import dataclasses
import operator
from collections import UserString
from collections.abc import Callable, Mapping, MutableMapping, MutableSequence, Sequence
from typing import Any

# These sequence types cannot contain tensors, so they are treated as leaves.
_LEAF_SEQUENCE_TYPES = (str, bytes, bytearray, memoryview, range, array.array, UserString)


def map_leaves(function: Callable[[Any], Any], value: Any, is_leaf: Callable[[object], bool]) -> Any:
    """Apply a function to each value within sequences, mappings and dataclasses, always in the same order.

    If is_leaf returns True for a container, the whole container is passed to the function. The input is never
    modified: a container is copied if any of its values changes.
    """
    if is_leaf(value) or isinstance(value, _LEAF_SEQUENCE_TYPES):
        return function(value)
    rebuild: Callable[[Any, list[Any]], Any]
    if isinstance(value, Mapping):
        items, rebuild = list(value.values()), _rebuild_mapping
    elif hasattr(type(value), "__dataclass_fields__"):
        # A field with init=False may be unset, and then counts as None.
        items, rebuild = [getattr(value, field.name, None) for field in dataclasses.fields(value)], _rebuild_dataclass
    elif isinstance(value, Sequence):
        items, rebuild = list(value), _rebuild_sequence
    else:
        return function(value)
    mapped = [map_leaves(function, item, is_leaf) for item in items]
    if all(map(operator.is_, items, mapped)):  # nothing has changed
        return value
    return rebuild(value, mapped)


def leaves(value: object, is_leaf: Callable[[object], bool]) -> list[Any]:
    """Return the leaves of a value, in the order in which map_leaves visits them."""
    found = []

    def collect(leaf: object) -> object:
        found.append(leaf)
        return leaf

    map_leaves(collect, value, is_leaf)
    return found


def _rebuild_mapping(original: Any, values: list[object]) -> object:
    items = dict(zip(original.keys(), values))
    try:
        if isinstance(original, MutableMapping):
            changed = copy.copy(original)  # Copying preserves instance attributes.
            changed.update(items)
            return changed
        return type(original)(items)
    except TypeError:  # the type cannot be rebuilt, so fall back to a dict, as PyTorch does
        return items


def _rebuild_dataclass(original: Any, values: list[object]) -> object:
    changed = copy.copy(original)
    for field, value in zip(dataclasses.fields(original), values):
        object.__setattr__(changed, field.name, value)  # This also works for frozen dataclasses.
    return changed


def _rebuild_sequence(original: Any, values: list[Any]) -> object:
    if isinstance(original, tuple) and hasattr(original, "_fields"):  # a named tuple
        return type(original)(*values)
    try:
        if isinstance(original, MutableSequence):
            changed = copy.copy(original)  # Copying preserves instance attributes.
            for index, value in enumerate(values):
                changed[index] = value
            return changed
        return type(original)(values)
    except TypeError:  # the type cannot be rebuilt, so fall back to a list, as PyTorch does
        return values
