"""Search the attributes of arbitrary objects for tensors, without running any of the objects' own code."""

import sys
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import lru_cache
from itertools import chain
from types import FunctionType, MemberDescriptorType, ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

from .containers import SCALAR_TYPES, holds_only_scalars

if TYPE_CHECKING:
    import torch

# An attribute may refer to a whole dataset, so a search stops after this many values. Items of built-in containers
# are cheap to rule out, and count as a fraction of a value until they are visited.
_MAX_VALUES = 20_000
_ITEMS_PER_VALUE = 16


class Found(NamedTuple):
    """The result of find_tensors."""

    tensors: list[torch.Tensor]
    is_complete: bool  # false if the search stopped at its limit


def attributes_of(value: object) -> dict[str, Any]:
    """Return an object's instance attributes and slots, except those that its class lists in `_cpu_attributes`."""
    found: dict[str, Any] = {}
    with suppress(AttributeError):
        instance_dict = object.__getattribute__(value, "__dict__")
        if instance_dict is not value:  # a dict can be its own __dict__, and then its attributes are its items
            found.update(instance_dict)
    for name in _slots_of(type(value)):  # type: ignore[arg-type]
        with suppress(AttributeError):  # the slot is unset
            found[name] = object.__getattribute__(value, name)
    for name in getattr(type(value), "_cpu_attributes", ()):
        found.pop(name, None)
    return found


@lru_cache(maxsize=256)
def _slots_of(kind: type) -> list[str]:
    members = chain.from_iterable(vars(base).items() for base in kind.__mro__ if "__slots__" in vars(base))
    return [name for name, member in members if isinstance(member, MemberDescriptorType)]


def find_tensors(value: object, should_enter: Callable[[object], bool] = lambda value: True) -> Found:
    """Find the tensors that a value refers to, through attributes and the items of built-in containers.

    Only the objects for which should_enter returns True are searched. Models, classes and functions never are, since
    they are not part of a batch's data.
    """
    torch = sys.modules["torch"]
    skipped_types = (*SCALAR_TYPES, torch.nn.Module, type, ModuleType, FunctionType)
    tensors, seen, pending, budget = [], set(), [value], _MAX_VALUES
    while pending and budget > 0:
        current = pending.pop()
        budget -= 1
        if isinstance(current, torch.Tensor):
            tensors.append(current)
        elif not isinstance(current, skipped_types) and id(current) not in seen and should_enter(current):
            seen.add(id(current))
            items = _items_of(current)
            budget -= len(items) // _ITEMS_PER_VALUE
            if budget > 0 and not holds_only_scalars(list(items)):
                pending += items
            pending += attributes_of(current).values()
    return Found(tensors, is_complete=budget > 0)


def _items_of(value: object) -> Collection[object]:
    """Return the items of a built-in container or of a subclass of one, and nothing for any other value."""
    if isinstance(value, dict):
        return dict.values(value)
    return value if isinstance(value, (list, tuple, set, frozenset, deque)) else ()
