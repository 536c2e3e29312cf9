"""Back up everything that a sampler can modify while it iterates, and restore it in place.

lockstep.py uses this to undo extra calls to iter(sampler). A sampler's state_dict is not enough: it may omit a counter
or a helper object, and load_state_dict may be inexact. Restoring in place keeps existing references valid, such as
those of a running iterator.
"""

import operator
import sys
from collections import deque
from collections.abc import Callable, Iterable
from types import FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

import numpy
import torch

from ..._base.devices import is_own_cuda_generator
from ..._random.states import generator_state, set_generator_state
from ..._workers.inspection.generators import is_non_global_generator
from ..._workers.inspection.reach import module_origin
from ..state.sampler_stack import SamplerStack

# Limits of the breadth-first search from the samplers. Objects beyond them are usually the data or the trainer.
_MAX_OBJECTS = 5000
_MAX_CONTAINERS = 200_000
_MAX_ARRAY_BYTES = 1 << 24  # larger arrays are backed up only if they are direct attributes of a sampler
_SCALARS = frozenset({int, float, bool, str, bytes, type(None)})


class Backup:
    """A copy of the contents of the samplers, and of the objects, arrays and random number generators they refer to.

    If you are about to restore an older Backup and want to undo that later, pass it as `earlier`. Its objects are then
    backed up too, since restoring it writes to them even if the samplers no longer refer to them.
    """

    def __init__(self, samplers: SamplerStack, earlier: Backup | None = None) -> None:
        self._samplers = samplers
        self._sampler_attribute_ids = {id(value) for value in samplers.attribute_values()}
        self._restores: list[Callable[[], None]] = []
        self._saved: dict[int, object] = {}  # the objects that are backed up, by id
        self._objects_left, self._containers_left = _MAX_OBJECTS, _MAX_CONTAINERS
        # Search breadth-first, starting with the loader's sampler and the samplers nested in it.
        waiting = deque(samplers.members)
        while waiting:
            waiting.extend(self._save(waiting.popleft()))
        if earlier is not None:  # reset the limits, so that the objects of `earlier` are not crowded out
            self._objects_left, self._containers_left = _MAX_OBJECTS, _MAX_CONTAINERS
            self._sampler_attribute_ids |= earlier._sampler_attribute_ids
            for value in earlier._saved.values():
                self._save(value)  # earlier.restore() writes only to these objects, so ignore their references

    def restore(self) -> None:
        """Restore the saved contents of all objects. Unchanged objects are not written to."""
        for restore in self._restores:
            restore()

    def _save(self, value: Any) -> Iterable[object]:
        """Back up the contents of `value` if possible, and return the referenced objects to visit next."""
        if id(value) in self._saved:  # already backed up
            return ()
        if isinstance(value, (numpy.ndarray, torch.Tensor)):
            self._save_array(value)
            return ()
        if is_non_global_generator(value) or is_own_cuda_generator(value):
            state = generator_state(value)
            self._add(value, lambda: set_generator_state(value, state))
            return ()
        is_dataset = value is self._samplers.dataset
        if isinstance(value, (dict, list, set, deque, tuple)):
            return () if is_dataset else self._save_container(value)  # a Dataset may be a plain list of samples

        # Any other object is backed up through its attributes.
        if self._objects_left == 0 or not _has_plain_attributes(value):
            return ()  # neither backed up nor searched
        self._objects_left -= 1
        attributes = dict(vars(value))
        self._add(value, lambda: _restore_dict(vars(value), attributes))
        is_sampler = any(value is member for member in self._samplers.members)
        holds_data = is_dataset or isinstance(value, (torch.utils.data.Dataset, torch.nn.Module))
        if holds_data and not is_sampler:
            return ()  # do not search inside datasets and models
        return _without_scalars(attributes.values())

    def _save_container(self, container: Any) -> Iterable[object]:
        """Save a shallow copy of a container, and return the items to search next."""
        if self._containers_left == 0:
            return ()
        self._containers_left -= 1
        if isinstance(container, tuple):  # immutable, but its items may not be
            return _without_scalars(container)
        if isinstance(container, dict):
            entries = dict(container)
            self._add(container, lambda: _restore_dict(container, entries))
            return _without_scalars(entries.values())
        items = list(container)
        self._add(container, lambda: _restore_items(container, items))
        return _without_scalars(items)

    def _save_array(self, array: Any) -> None:
        """Save a copy of an array or tensor, if it can be restored in place and is not too large."""
        if isinstance(array, torch.Tensor):
            has_plain_values = not array.requires_grad and not array.is_meta
            is_writable = has_plain_values and array.layout == torch.strided and array.is_contiguous()
        else:
            is_writable = array.flags.writeable and not isinstance(array, numpy.memmap)
        is_sampler_attribute = id(array) in self._sampler_attribute_ids
        if is_writable and (is_sampler_attribute or array.nbytes <= _MAX_ARRAY_BYTES):
            copy = array.clone() if isinstance(array, torch.Tensor) else array.copy()
            self._add(array, lambda: _restore_array(array, copy))

    def _add(self, value: object, restore: Callable[[], None]) -> None:
        """Mark an object as backed up, and keep the function that restores it."""
        self._saved[id(value)] = value
        self._restores.append(restore)


def _has_plain_attributes(value: object) -> bool:
    """Report whether an object can be backed up through its __dict__.

    Standard library objects, such as queues, are excluded because other threads may be using them. SimpleNamespace is
    allowed, since it only holds attributes.
    """
    kind = type(value)
    if issubclass(kind, (type, ModuleType, FunctionType, MethodType)):
        return False
    if type(getattr(value, "__dict__", None)) is not dict:
        return False
    return kind is SimpleNamespace or module_origin(sys.modules.get(kind.__module__)) != "standard"


def _without_scalars(values: Any) -> Iterable[object]:
    if _SCALARS.issuperset(map(type, values)):  # fast for a long list of indices
        return ()
    return [value for value in values if type(value) not in _SCALARS]


def _have_identical_items(current: Any, saved: Any) -> bool:
    """Report whether two collections contain the very same objects, in the same order."""
    return len(current) == len(saved) and all(map(operator.is_, current, saved))


def _restore_dict(current: dict[Any, Any], saved: dict[Any, Any]) -> None:
    """Update `current` in place to contain exactly the entries of `saved`, in the same order."""
    has_same_keys = _have_identical_items(current, saved)
    if has_same_keys and _have_identical_items(current.values(), saved.values()):
        return
    if not has_same_keys:
        current.clear()
    for key, value in saved.items():
        current[key] = value


def _restore_items(current: Any, saved: list[object]) -> None:
    if not _have_identical_items(current, saved):
        current.clear()
        if isinstance(current, set):
            current.update(saved)
        else:
            current.extend(saved)


def _restore_array(current: Any, saved: Any) -> None:
    """Copy `saved` into `current` if they differ. An array whose shape has changed is left as it is."""
    if current.shape == saved.shape and not bool((current == saved).all()):
        current[...] = saved
