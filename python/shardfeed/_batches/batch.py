from __future__ import annotations

import copy
import dataclasses
from collections.abc import MutableMapping
from typing import Any, Callable, Dict, Optional


class Batch(Dict[str, Any]):
    """A dict with the columns of a batch."""

    epoch: Optional[int] = None
    index: Optional[int] = None
    """The number of the batch in its epoch, counted from 0."""
    padded: int = 0
    """The number of rows at the end that repeat others, so that all ranks have
    equally many. Leave them out of an evaluation."""
    sources: Any = None
    """After mix or concat, the number of the data set that each row is from, as int64."""

    _samples: Any = None
    _tensors = False  # whether samples has yet to make a tensor of _samples

    @property
    def samples(self) -> Any:
        """The number of each row in the data set, as int64."""
        if self._tensors:
            from torch import from_numpy

            self._samples, self._tensors = from_numpy(self._samples), False
        return self._samples

    @samples.setter
    def samples(self, value: Any) -> None:
        self._samples, self._tensors = value, False

    def copy(self) -> "Batch":
        """Return a batch with the same columns."""
        copied = Batch(self)
        copied.__dict__.update(self.__dict__)
        return copied

    def to(self, device: Any, non_blocking: bool = False) -> "Batch":
        """Return a batch with the tensors on the device."""
        moved = self.copy()
        for name, value in self.items():
            moved[name] = apply(lambda tensor: tensor.to(device, non_blocking=non_blocking), value, "to")
        return moved


def apply(function: Callable[[Any], Any], value: Any, method: str) -> Any:
    """Apply a function to all that has the method, also within lists, tuples, mappings and dataclasses."""
    if isinstance(value, MutableMapping):
        changed = copy.copy(value)
        changed.update({key: apply(function, item, method) for key, item in value.items()})
        return changed
    if hasattr(value, method):
        return function(value)
    if type(value) in (list, tuple):
        return type(value)([apply(function, item, method) for item in value])
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        return type(value)(*[apply(function, item, method) for item in value])
    if hasattr(type(value), "__dataclass_fields__"):
        changed = copy.copy(value)
        for field in dataclasses.fields(value):  # which may be frozen
            object.__setattr__(changed, field.name, apply(function, getattr(value, field.name, None), method))
        return changed
    return value
