"""Find the largest Python lists and dicts in a Dataset, which forked workers copy as they read them.

The search reads no row of the Dataset, and estimates a container's size from a sample of its items.
"""

import gc
import sys
from collections import Counter, deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from types import FunctionType, ModuleType
from typing import Any

from ..._base.hints import UserDataset
from ..._base.stand_ins import StandIn
from ..._data.wrappers import is_concatenation

_MIN_BYTES = 8 << 20  # smaller containers are not worth reporting
_MIN_ITEMS = 64  # a shorter container is searched for longer ones instead
_MAX_OBJECTS = 20_000  # the most objects to visit in the search, and in each sampled item
_SAMPLED_ITEMS = 32
_PAGE_BYTES = 4096
_CONTAINERS = dict, list, tuple, set, frozenset, deque
_SKIPPED = type, ModuleType, FunctionType, StandIn


def describe_largest_containers(dataset: UserDataset) -> str:
    """Describe up to three large containers in `dataset`, as in "COCO.anns (about 120 MiB)". Return "" if none."""
    sizes: Counter[str] = Counter()  # the parts of a ConcatDataset add up under the same name
    with suppress(Exception):  # another thread may be changing a container, or a custom __sizeof__ may fail
        for name, container in _find_large_containers(dataset):
            sizes[name] += _estimate_bytes(container)
    threshold = max(_MIN_BYTES, max(sizes.values(), default=0) // 2)
    return ", ".join(f"{name} (about {size >> 20} MiB)" for name, size in sizes.most_common(3) if size >= threshold)


def _find_large_containers(dataset: UserDataset) -> Iterator[tuple[str, Any]]:
    """Yield (name, container) for each container in `dataset` with at least _MIN_ITEMS items, without duplicates."""
    waiting = deque([("dataset", dataset)])
    seen: set[int] = set()
    while waiting and len(seen) < _MAX_OBJECTS:
        name, value = waiting.popleft()
        kind = type(value)
        if id(value) in seen or issubclass(kind, _SKIPPED):
            continue
        seen.add(id(value))
        if not issubclass(kind, _CONTAINERS):
            waiting += _attributes_of(value)
        elif _built_in_type(value).__len__(value) >= _MIN_ITEMS:
            yield name, value
        else:
            entries = dict.items(value) if issubclass(kind, dict) else enumerate(_items_of(value))
            waiting += [(f"{name}[{key!r}]", item) for key, item in entries]


def _attributes_of(value: Any) -> list[tuple[str, object]]:
    try:
        attributes = object.__getattribute__(value, "__dict__")
    except AttributeError:
        return []
    if "cumulative_sizes" in attributes and is_concatenation(value):  # search its parts, however many there are
        return [("the parts of the ConcatDataset", part) for part in value.datasets]
    return [(f"{type(value).__name__}.{name}", attribute) for name, attribute in attributes.items()]


def _built_in_type(container: object) -> Any:
    """Return a container's built-in base class, such as list or dict, so that callers can bypass overridden methods."""
    return next(kind for kind in _CONTAINERS if issubclass(type(container), kind))


def _items_of(container: Any) -> Iterator[object]:
    kind = _built_in_type(container)
    return iter(dict.values(container) if kind is dict else kind.__iter__(container))


def _estimate_bytes(container: Any) -> int:
    length: int = _built_in_type(container).__len__(container)
    if isinstance(container, list):  # iterating would touch every item, and so copy the list's pages after a fork
        first, *others = list.__getitem__(container, slice(None, None, length // _SAMPLED_ITEMS))
    else:
        entries = dict.items(container) if isinstance(container, dict) else _items_of(container)
        first, *others = islice(entries, _SAMPLED_ITEMS)
    seen = {id(container)}
    _copy_on_write_bytes(first, seen)  # marks the objects that all items have in common
    return sys.getsizeof(container) + length * sum(_copy_on_write_bytes(item, seen) for item in others) // len(others)


def _copy_on_write_bytes(item: object, seen: set[int]) -> int:
    """Estimate the bytes a forked worker would copy by reading `item`. `seen` tracks the objects already counted."""
    total = 0
    objects = [item]
    for value in islice(objects, _MAX_OBJECTS):
        if id(value) not in seen and not issubclass(type(value), _SKIPPED):
            seen.add(id(value))
            total += min(sys.getsizeof(value), _PAGE_BYTES)  # only the page with the reference count is copied
            objects += gc.get_referents(value)
    return total
