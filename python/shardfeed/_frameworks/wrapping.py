"""Wrap a function of a framework, once."""

from __future__ import annotations

import functools
from collections.abc import Callable
from types import FunctionType
from typing import Any


def wrap(owner: Any, name: str, wrapper: Callable[[Any], Any]) -> None:
    """Replace a function of a module or class by wrapper(function). Do nothing if it is missing, or was replaced before."""
    original = getattr(owner, name, None)
    if original is not None and not hasattr(original, "_shardfeed"):
        wrapped: Any = functools.wraps(original)(wrapper(original))
        wrapped._shardfeed = True
        setattr(owner, name, wrapped)


def wrap_in_place(owner: Any, name: str, wrapper: Callable[[Any], Any]) -> None:
    """Change the function itself, since programs and libraries have imported it by name."""

    def forward(*args: Any, _to: Any, **kwargs: Any) -> Any:
        return _to(*args, **kwargs)

    function: Any = getattr(owner, name, None)
    if function is None or hasattr(function, "_shardfeed"):
        return
    if getattr(function, "__closure__", True):  # another library has wrapped it
        wrap(owner, name, wrapper)
        return
    original = FunctionType(function.__code__, function.__globals__, name, function.__defaults__)
    original.__kwdefaults__ = function.__kwdefaults__
    function.__code__, function.__defaults__, function.__kwdefaults__ = forward.__code__, None, {"_to": wrapper(original)}
    function.__wrapped__, function._shardfeed = original, True


def is_loader(loader: Any) -> bool:
    """Report whether a framework's dataloader is a shardfeed.Loader."""
    return hasattr(type(loader), "_skip_to")
