"""Detect when set_epoch changes the user's Dataset while persistent workers still have an older copy of it."""

from __future__ import annotations

import inspect
from types import ModuleType

import numpy

from .._data.source import Source
from .._workers.reach import code_of, reachable

WARNING = (
    "%s.set_epoch() has no effect on persistent workers, because they keep the copy of the object that they started "
    "with. Pass persistent_workers=False to the Loader to start new workers for each epoch."
)


class EpochWatch:
    """Records the attributes of every user object that has a set_epoch method, at the time the workers start."""

    def __init__(self, source: Source) -> None:
        # code_of returns the Dataset, transform and collator, and reachable adds everything that they refer to.
        user_objects = reachable(code_of(source))
        self._snapshots = [(each, _attributes(each)) for each in user_objects if _has_set_epoch(each)]

    def changed(self) -> str:
        """Return the class name of an object whose attributes have changed since the workers started, or ""."""
        for each, before in self._snapshots:
            for name, value in _attributes(each).items():
                # Ignore an attribute that was None or missing: it was probably initialized lazily, like an open file.
                # But never ignore one with "epoch" in its name, since set_epoch may have created it.
                old_value = before.get(name)
                looks_lazily_initialized = old_value is None and "epoch" not in str(name).lower()
                if value != old_value and not looks_lazily_initialized:
                    return type(each).__name__
        return ""


def _has_set_epoch(value: object) -> bool:
    """Report whether an object has a set_epoch method, and is neither a sampler nor part of shardfeed."""
    kind = type(value)
    if inspect.getattr_static(kind, "set_epoch", None) is None or str(kind.__module__).startswith("shardfeed."):
        return False
    return not any("Sampler" in base.__name__ for base in kind.__mro__)  # samplers run in the training process


def _attributes(value: object) -> dict[str, object]:
    """Summarize the attributes of an object, of its class, and of the objects that it holds, such as a transform."""
    attributes = {**vars(type(value)), **getattr(value, "__dict__", {})}
    for name, child in list(attributes.items()):
        has_instance_dict = type(child).__dictoffset__ != 0
        if has_instance_dict and not isinstance(child, (type, ModuleType)):
            attributes.update({f"{name}.{key}": each for key, each in getattr(child, "__dict__", {}).items()})
    return {name: _summary(each) for name, each in attributes.items()}


def _summary(value: object) -> object:
    """Return a cheap fingerprint of a value. For a list or an array, it covers only the first items.

    The contents of shared memory are ignored, because changes there do reach the workers.
    """
    if value is None:
        return None
    if isinstance(value, (int, float, numpy.number)):
        return repr(value)
    if isinstance(value, list):
        return [id(item) for item in value[:64]]
    if isinstance(value, numpy.ndarray) and value.base is None:  # the array owns its memory, so it is not shared
        return value.flat[:64].tobytes()
    return id(value)
