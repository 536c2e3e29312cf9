"""Search the attributes of arbitrary objects for tensors, without running any of the objects' own code."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import chain, islice
from types import FunctionType, MemberDescriptorType, ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

from .containers import SCALAR_TYPES

if TYPE_CHECKING:
    import torch

# An attribute may refer to a whole dataset, so a search stops after this many values.
_MAX_VALUES = 1000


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
    code_types = (torch.nn.Module, type, ModuleType, FunctionType)
    seen: set[int] = set()

    def walk(current: object) -> Iterator[object]:
        yield current
        if isinstance(current, (torch.Tensor, *code_types)) or id(current) in seen or not should_enter(current):
            return
        seen.add(id(current))
        for child in chain(_items_of(current), attributes_of(current).values()):
            yield from walk(child)

    try:
        values = list(islice(walk(value), _MAX_VALUES))
    except RecursionError:
        return Found([], is_complete=False)
    return Found([each for each in values if isinstance(each, torch.Tensor)], is_complete=len(values) < _MAX_VALUES)


def _items_of(value: object) -> Iterable[object]:
    """Return the items of a built-in container or of a subclass of one, unless all are numbers or strings."""
    items: Iterable[object] = ()
    if isinstance(value, dict):
        items = dict.values(value)
    elif isinstance(value, (list, tuple, set, frozenset, deque)):
        items = value
    return () if all(issubclass(kind, SCALAR_TYPES) for kind in set(map(type, items))) else items
