"""See through a class that only calls another transform, as the presets of torchvision's training scripts do."""

from __future__ import annotations

import inspect
from types import CodeType, FunctionType
from typing import Any


def _pattern(self: Any, image: Any) -> Any:
    return self.transforms(image)


def inner_of(wrapper: Any) -> Any:
    """Return wrapper.name if its __call__ is no more than `return self.name(image)`, and else None."""
    cls = type(wrapper)
    call = inspect.getattr_static(cls, "__call__", None)
    if type(call) is not FunctionType or _behavior(call.__code__) != _behavior(_pattern.__code__):
        return None
    (name,) = call.__code__.co_names
    # A property or __getattribute__ may run any code.
    if any(name in vars(base) or "__getattribute__" in vars(base) for base in cls.__mro__[:-1]):
        return None
    return getattr(wrapper, "__dict__", {}).get(name)


def _behavior(code: CodeType) -> tuple[Any, ...]:
    """Return what a function does, apart from its names."""
    return code.co_code, code.co_argcount, code.co_kwonlyargcount, len(code.co_names)
