"""Map a function over the leaves of a nested batch, preserving the types of its containers.

A leaf is a value that is not searched any further, such as a tensor or a string.
"""

import array
import copy
import dataclasses
import operator
from collections import UserString
from collections.abc import Callable, Mapping, MutableMapping, MutableSequence, Sequence
from itertools import chain
from typing import Any

import numpy

# These sequence types cannot contain tensors, so they are treated as leaves.
_LEAF_SEQUENCE_TYPES = (str, bytes, bytearray, memoryview, range, array.array, UserString)
# Values of these types are called scalars here. They hold no tensors, and a batch may have very many of them.
SCALAR_TYPES = (int, float, complex, str, bytes, type(None), numpy.generic, numpy.ndarray)
BUILTIN_CONTAINERS = frozenset([list, tuple, dict])


def map_leaves(function: Callable[[Any], Any], value: Any, is_leaf: Callable[[object], bool]) -> Any:
    """Apply a function to each value within sequences, mappings and dataclasses, always in the same order.

    If is_leaf returns True for a container, the whole container is passed to the function. Scalars may be
    skipped unless is_leaf returns True for them. The input is never modified: a container is copied if any of its
    values changes.
    """
    if is_leaf(value) or not is_container(value):
        return function(value)
    if holds_only_scalars(value, is_leaf):
        return value
    return map_items(lambda item: map_leaves(function, item, is_leaf), value)


def map_items(function: Callable[[Any], Any], container: Any) -> Any:
    """Apply a function to a container's direct items, and return a copy of the container if any of them changes."""
    rebuild: Callable[[Any, list[Any]], Any]
    if isinstance(container, Mapping):
        items, rebuild = list(container.values()), _rebuild_mapping
    elif hasattr(type(container), "__dataclass_fields__"):
        # A field with init=False may be unset, and then counts as None.
        items = [getattr(container, field.name, None) for field in dataclasses.fields(container)]
        rebuild = _rebuild_dataclass
    else:
        items, rebuild = list(container), _rebuild_sequence
    mapped = [function(item) for item in items]
    if all(map(operator.is_, items, mapped)):  # nothing has changed
        return container
    return rebuild(container, mapped)


def is_container(value: object) -> bool:
    """Report whether a value is a mapping, a dataclass, or a sequence that may contain tensors."""
    if isinstance(value, _LEAF_SEQUENCE_TYPES):
        return False
    return isinstance(value, (Mapping, Sequence)) or hasattr(type(value), "__dataclass_fields__")


def has_method(value: object, name: str) -> bool:
    """Report whether a value has a method. A container's field or key with that name is not one."""
    if callable(getattr(type(value), name, None)):
        return True
    return not is_container(value) and callable(getattr(value, name, None))  # a proxy may forward the method


def holds_only_scalars(container: Any, is_leaf: Callable[[object], bool] = lambda value: False) -> bool:
    """Report whether a value is a list, tuple or dict with only scalars at any depth, none of which is_leaf selects.

    It inspects one value of each type at each depth, so long lists of token IDs or coordinates cost little.
    """
    if not isinstance(container, (list, tuple, dict)):
        return False
    items = container.values() if isinstance(container, dict) else container
    examples = dict(zip(map(type, items), items))
    for kind, example in examples.items():
        if not (kind in BUILTIN_CONTAINERS or issubclass(kind, SCALAR_TYPES)) or is_leaf(example):
            return False
    if BUILTIN_CONTAINERS.isdisjoint(examples):
        return True
    nested = (item.values() if type(item) is dict else item for item in items if type(item) in BUILTIN_CONTAINERS)
    return holds_only_scalars(list(chain.from_iterable(nested)), is_leaf)


def shallow_copy(container: Any) -> Any:
    """Copy a container with its instance attributes."""
    copied = copy.copy(container)
    if isinstance(container, dict) and getattr(container, "__dict__", None) is container:  # its keys are attributes
        object.__setattr__(copied, "__dict__", copied)
    return copied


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
            changed = shallow_copy(original)
            for key, value in items.items():  # update may be forbidden, or add the values as a Counter does
                changed[key] = value
            return changed
        return type(original)(items)
    except TypeError:  # the type cannot be rebuilt, so fall back to a dict, as PyTorch does
        return items


def _rebuild_dataclass(original: Any, values: list[object]) -> object:
    changed = shallow_copy(original)
    for field, value in zip(dataclasses.fields(original), values):
        object.__setattr__(changed, field.name, value)  # This also works for frozen dataclasses.
    return changed


def _rebuild_sequence(original: Any, values: list[Any]) -> object:
    if isinstance(original, tuple) and hasattr(original, "_fields"):  # a named tuple
        return type(original)(*values)
    try:
        if isinstance(original, MutableSequence):
            changed = shallow_copy(original)
            for index, value in enumerate(values):
                changed[index] = value
            return changed
        return type(original)(values)
    except TypeError:  # the type cannot be rebuilt, so fall back to a list, as PyTorch does
        return values
