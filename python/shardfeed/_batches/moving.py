"""Move all tensors of a batch to a device. The same rule applies to every device:

1. An object with a `to` method moves itself. If that method returns None, it has worked in place.
2. A sequence, mapping or dataclass is copied, with its items and its attributes moved.
3. Any other object stays as it is. If it holds a tensor, the loader warns.

An attribute may refer to something that all batches share, such as a model or the dataset. So within attributes, only
tensors and copies of ordinary containers are moved, and no other object is changed or iterated over.

A mutable mapping with a `to` method can be moved in either of the first two ways, and each can leave tensors behind.
Its method may miss nested values, and a mapping with a device of its own moves its items back. So if one way fails, the
other follows. A dict or UserDict is copied first, since that lets a loader upload its tensors in the background.
"""

import dataclasses
import sys
from collections import UserDict, deque
from collections.abc import Callable, Mapping, MutableMapping
from typing import TYPE_CHECKING, Any

from .._base.warning import warn
from .attributes import attributes_of, find_tensors
from .containers import (
    BUILTIN_CONTAINERS,
    SCALAR_TYPES,
    has_method,
    holds_only_scalars,
    is_container,
    map_items,
    map_leaves,
    shallow_copy,
)

if TYPE_CHECKING:
    import torch


class MoveHistory:
    """What a loader remembers about the batches that it has moved, across iterations."""

    def __init__(self) -> None:
        self.warned: set[str] = set()  # the attributes that it has warned about, such as "Sample.mask"
        self.uninspected_types: set[type] = set()  # the types that it has warned about, or found too large to search
        self.step_events: deque[Any] = deque()  # a CUDA event for each recent batch: see GpuCopier.finish

    def __reduce__(self) -> tuple[type[MoveHistory], tuple[()]]:
        return MoveHistory, ()  # events cannot be pickled


def moves_itself(value: object) -> bool:
    """Report whether a value is moved by its own `to` method, rather than by moving its items."""
    return has_method(value, "to") and not isinstance(value, (dict, UserDict))


class BatchMove:
    """Moves one batch to a device.

    `call_to` calls a value's `to` method, by default with the device as the only argument. Tensors that stay behind
    cause a warning only if there is a `history`.
    """

    def __init__(
        self, device: Any, history: MoveHistory | None = None, call_to: Callable[[Any], Any] | None = None
    ) -> None:
        self.attribute_tensors: list[torch.Tensor] = []  # the originals of the tensors that were moved in attributes
        self._device = device
        self._target = _as_device(device)
        self._history = history
        self._call_to = call_to
        self._attribute: tuple[object, str] | None = None  # the owner and name of the attribute that is being moved
        # The keys of these dicts are IDs, and the values keep the objects alive so that no ID is reused.
        self._results: dict[int, object] = {}  # a container's attributes can lead to its moved items again
        self._moved_attributes: dict[int, tuple[object, object]] = {}  # the original and the result

    def run(self, value: Any) -> Any:
        """Return a batch, or a part of one, on the device."""
        return value if isinstance(value, SCALAR_TYPES) else map_leaves(self._move_once, value, _is_object)

    def _move_once(self, value: Any) -> Any:
        if id(value) in self._results or isinstance(value, SCALAR_TYPES):
            return value
        moved = (
            self._move_object(value) if self._attribute is None else self._move_in_attribute(value, *self._attribute)
        )
        if moved is not value or self._attribute is None:  # an item may move what an attribute has left alone
            self._results[id(moved)] = moved
        return moved

    def _move_in_attribute(self, value: Any, owner: object, name: str) -> Any:
        is_tensor = isinstance(value, sys.modules["torch"].Tensor)
        is_copied = isinstance(value, (list, dict, UserDict)) or dataclasses.is_dataclass(value)
        if is_tensor or isinstance(value, tuple) and moves_itself(value):  # such as a PackedSequence
            self.attribute_tensors += find_tensors(value).tensors
        elif not (isinstance(value, tuple) or is_copied and not moves_itself(value)):
            if self._misplaced_tensors(value):
                self._warn(owner, f".{name}", "Make its object an item or a field, or store the tensor directly.")
            return value
        return self._move_object(value)

    def _move_object(self, value: Any) -> Any:
        if moves_itself(value):
            moved = self._let_move_itself(value)
            if isinstance(moved, MutableMapping) and self._has_missed_tensors(moved):
                return self._move_attributes(map_items(self.run, moved))
            return moved
        if not is_container(value):
            self._warn_about_attributes(value)
            return value
        moved, refused_keys = (value, []) if holds_only_scalars(value) else self._move_items(value)
        if refused_keys and has_method(moved, "to"):
            return self._let_move_itself(moved)
        if refused_keys:
            self._warn(moved, f"[{refused_keys[0]!r}]")
        return self._move_attributes(moved)

    def _move_items(self, container: Any) -> tuple[Any, list[object]]:
        """Return a container with its items moved and, for a mapping, the keys whose values it has moved back."""
        results: list[object] = []

        def move(item: object) -> object:
            results.append(self.run(item))
            return results[-1]

        moved = map_items(move, container)
        if moved is container or not isinstance(container, Mapping):
            return moved, []
        replaced = [key for key, result in zip(container.keys(), results) if moved[key] is not result]
        return moved, [key for key in replaced if self._has_missed_tensors(moved[key])]

    def _let_move_itself(self, value: Any) -> Any:
        # A mapping's method may have no other parameter than the device.
        if self._call_to is None or isinstance(value, MutableMapping):
            result = value.to(self._device)
        else:
            result = self._call_to(value)
        return value if result is None else result

    def _move_attributes(self, container: Any) -> Any:
        """Return a container with the tensors in its attributes moved."""
        if self._target is None:
            return container
        result = container
        for name, value in attributes_of(container).items():
            moved = value if isinstance(value, SCALAR_TYPES) else self._move_attribute(container, name, value)
            if moved is value:
                continue
            try:
                result = shallow_copy(container) if result is container else result
                object.__setattr__(result, name, moved)
            except AttributeError, TypeError:  # the container cannot be copied, or the attribute cannot be set
                self._warn(container, f".{name}")
        return result

    def _move_attribute(self, owner: object, name: str, value: object) -> object:
        if id(value) not in self._moved_attributes:
            self._moved_attributes[id(value)] = value, value  # ends the recursion if the attributes form a cycle
            outer, self._attribute = self._attribute, (owner, name)
            self._moved_attributes[id(value)] = value, self.run(value)
            self._attribute = outer
        return self._moved_attributes[id(value)][1]

    def _misplaced_tensors(self, value: object, should_enter: Callable[[object], bool] = lambda _: True) -> list[Any]:
        """Return the tensors in a value that are not on the device."""
        target = self._target
        if target is None:
            return []
        return [tensor for tensor in find_tensors(value, should_enter).tensors if not _is_on(tensor, target)]

    def _has_missed_tensors(self, value: object) -> bool:
        """Report whether a moved value has tensors on another device, other than in objects with a `to` method."""
        return bool(self._misplaced_tensors(value, _is_mapping_or_passive_container))

    def _warn_about_attributes(self, value: object) -> None:
        """Warn about the tensors in an object that cannot be moved."""
        if self._history is None or self._target is None or type(value) in self._history.uninspected_types:
            return
        found = find_tensors(value)
        if found.is_complete and all(_is_on(tensor, self._target) for tensor in found.tensors):
            return
        places = [f".{name}" for name, attribute in attributes_of(value).items() if self._misplaced_tensors(attribute)]
        if places or self._misplaced_tensors(value):  # a set, for example, has no attributes
            self._warn(value, f" or {type(value).__name__}".join(places))
        self._history.uninspected_types.add(type(value))

    def _warn(self, owner: object, place: str, advice: str = "") -> None:
        kind = type(owner).__name__
        if self._history is None or kind + place in self._history.warned:
            return
        advice = advice or f"Put it in a list, dict or dataclass, or give {kind} a method to(device) that moves it."
        warn(f'A tensor in {kind}{place} was not moved to device="{self._device}". {advice}')
        self._history.warned.add(kind + place)


def _is_object(value: object) -> bool:
    return type(value) not in BUILTIN_CONTAINERS and not isinstance(value, SCALAR_TYPES)


def _is_mapping_or_passive_container(value: object) -> bool:
    return isinstance(value, Mapping) or (is_container(value) and not moves_itself(value))


def _as_device(device: Any) -> torch.device | None:
    """Return the device that an argument of Tensor.to names, or None for another argument, such as a dtype."""
    torch = sys.modules.get("torch")
    return torch.device(device) if torch is not None and isinstance(device, (str, int, torch.device)) else None


def _is_on(tensor: torch.Tensor, device: torch.device) -> bool:
    actual = tensor.device
    return actual.type == device.type and (None in (actual.index, device.index) or actual.index == device.index)
