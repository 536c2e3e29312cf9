"""Back up all that a sampler can change when it iterates, and restore it in place.

state_dict isn't enough for that. It may lack a cursor or a helper object, and a sampler's load_state_dict needn't be exact.
Restoring in place keeps the objects that a running iterator or the program refers to.
"""

from __future__ import annotations

import operator
import sys
from collections import deque
from collections.abc import Callable, Iterable
from types import FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

import numpy
import torch

from .._workers.generators import is_own
from .._workers.reach import origin_of
from .sampler_stack import SamplerStack, generator_state, set_generator_state

_MOST_OBJECTS = 5000  # with attributes. The search takes the nearest first, and the far ones are data or the trainer.
_MOST_CONTAINERS = 200_000
_LARGEST_FAR_ARRAY = 1 << 24  # bytes. Larger arrays are backed up only if they are attributes of a sampler.
_SCALARS = frozenset({int, float, bool, str, bytes, type(None)})


class Backup:
    """The contents of the samplers, and of the objects, containers, arrays and random generators that they refer to.

    The objects of an earlier backup are included too, so that restoring that one can be undone.
    """

    def __init__(self, samplers: SamplerStack, earlier: Backup | None = None) -> None:
        self._samplers = samplers
        self._own_attributes = {id(value) for value in samplers.attribute_values()}
        self._restores: list[Callable[[], None]] = []
        self._saved: dict[int, object] = {}  # by id
        self._objects_left, self._containers_left = _MOST_OBJECTS, _MOST_CONTAINERS
        waiting = deque(samplers.members)
        while waiting:
            waiting.extend(self._save(waiting.popleft()))
        if earlier is not None:
            self._objects_left, self._containers_left = _MOST_OBJECTS, _MOST_CONTAINERS
            self._own_attributes |= earlier._own_attributes
            for value in earlier._saved.values():
                self._save(value)

    def restore(self) -> None:
        """Give all objects their saved contents again. Those that haven't changed aren't written to."""
        for restore in self._restores:
            restore()

    def _save(self, value: Any) -> Iterable[object]:
        """Save the contents of one object, and return the objects that it refers to."""
        if id(value) in self._saved:
            return ()
        if isinstance(value, (numpy.ndarray, torch.Tensor)):
            self._save_array(value)
            return ()
        if is_own(value):
            state = generator_state(value)
            self._add(value, lambda: set_generator_state(value, state))
            return ()
        is_dataset = value is self._samplers.dataset
        if isinstance(value, (dict, list, set, deque, tuple)):
            return () if is_dataset else self._save_container(value)
        if self._objects_left == 0 or not _has_plain_attributes(value):
            return ()
        self._objects_left -= 1
        attributes = dict(vars(value))
        self._add(value, lambda: _restore_dict(vars(value), attributes))
        is_sampler = any(value is member for member in self._samplers.members)
        holds_data = is_dataset or isinstance(value, (torch.utils.data.Dataset, torch.nn.Module))
        return _without_scalars(attributes.values()) if is_sampler or not holds_data else ()

    def _save_container(self, container: Any) -> Iterable[object]:
        if self._containers_left == 0:
            return ()
        self._containers_left -= 1
        if isinstance(container, tuple):
            return _without_scalars(container)
        if isinstance(container, dict):
            entries = dict(container)
            self._add(container, lambda: _restore_dict(container, entries))
            return _without_scalars(entries.values())
        items = list(container)
        self._add(container, lambda: _restore_items(container, items))
        return _without_scalars(items)

    def _save_array(self, array: Any) -> None:
        if isinstance(array, torch.Tensor):
            is_writable = (
                not array.requires_grad
                and array.layout == torch.strided
                and array.is_contiguous()
                and not array.is_meta
            )
        else:
            is_writable = array.flags.writeable and not isinstance(array, numpy.memmap)
        if is_writable and (id(array) in self._own_attributes or array.nbytes <= _LARGEST_FAR_ARRAY):
            copy = array.clone() if isinstance(array, torch.Tensor) else array.copy()
            self._add(array, lambda: _restore_array(array, copy))

    def _add(self, value: object, restore: Callable[[], None]) -> None:
        self._saved[id(value)] = value
        self._restores.append(restore)


def _has_plain_attributes(value: object) -> bool:
    """Report whether an object keeps its state in attributes. Other threads may use those of the standard library, such as queues."""
    kind = type(value)
    if (
        issubclass(kind, (type, ModuleType, FunctionType, MethodType))
        or type(getattr(value, "__dict__", None)) is not dict
    ):
        return False
    return kind is SimpleNamespace or origin_of(sys.modules.get(kind.__module__)) != "standard"


def _without_scalars(values: Any) -> Iterable[object]:
    if _SCALARS.issuperset(map(type, values)):  # fast for a long list of indices
        return ()
    return [value for value in values if type(value) not in _SCALARS]


def _are_same(present: Any, saved: Any) -> bool:
    return len(present) == len(saved) and all(map(operator.is_, present, saved))


def _restore_dict(present: dict[Any, Any], saved: dict[Any, Any]) -> None:
    if not _are_same(present, saved):  # the keys, in their order
        present.clear()
    if not _are_same(present.values(), saved.values()):
        for key, value in saved.items():
            present[key] = value


def _restore_items(present: Any, saved: list[object]) -> None:
    if not _are_same(present, saved):
        present.clear()
        (present.update if isinstance(present, set) else present.extend)(saved)


def _restore_array(present: Any, saved: Any) -> None:
    if present.shape == saved.shape and not bool((present == saved).all()):
        present[...] = saved
