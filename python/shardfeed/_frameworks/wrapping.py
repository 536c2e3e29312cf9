"""Wrap a function of a framework, once with each wrapper."""

from __future__ import annotations

import functools
from collections.abc import Callable
from types import FunctionType
from typing import TYPE_CHECKING, Any

from .protocols import DataLoaderClass, DataLoaderLike, LoaderLike

if TYPE_CHECKING:
    from typing_extensions import TypeGuard

Function = Callable[..., Any]  # of a framework, or its replacement

# A wrapper takes a function and returns its replacement. It is recognized by identity, so define it at the top of a
# module.
Wrapper = Callable[[Function], Function]


def around(function: Function) -> Wrapper:
    """Make a wrapper of a function that takes the original, and then the arguments of a call."""
    return lambda original: functools.partial(function, original)


def wrap(owner: object, name: str, wrapper: Wrapper) -> None:
    """Replace a function of a module or class by wrapper(function).

    Do nothing if it is missing, or has this wrapper.
    """
    original = getattr(owner, name, None)
    if original is None or has_wrapper(original, wrapper):
        return
    replacement = wrapper(original)

    def forward(*args: object, **kwargs: object) -> object:  # a partial can't be a method
        return replacement(*args, **kwargs)

    wrapped: Any = functools.wraps(original)(forward)
    wrapped._shardfeed_wrappers = (*_wrappers(original), wrapper)
    setattr(owner, name, wrapped)


def wrap_in_place(owner: object, name: str, wrapper: Wrapper) -> None:
    """Like wrap, but replace the function's code, so that existing imports of the function get the wrapper too."""

    def forward(*args: object, _to: Function, **kwargs: object) -> object:
        return _to(*args, **kwargs)

    function: Any = getattr(owner, name, None)
    while getattr(function, "__closure__", None) and hasattr(function, "__wrapped__"):  # another library has wrapped it
        function = function.__wrapped__
    if function is None or has_wrapper(function, wrapper):
        return
    if getattr(function, "__closure__", True):  # its code can't be replaced
        wrap(owner, name, wrapper)
        return
    original = FunctionType(function.__code__, function.__globals__, name, function.__defaults__)
    original.__kwdefaults__ = function.__kwdefaults__
    vars(original).update(vars(function))
    replacement = wrapper(original)
    function.__code__ = forward.__code__
    function.__defaults__ = None
    function.__kwdefaults__ = {"_to": replacement}
    function.__wrapped__ = original
    function._shardfeed_wrappers = (*_wrappers(original), wrapper)


def has_wrapper(function: object, wrapper: Wrapper) -> bool:
    """Report whether a function has been wrapped with a wrapper."""
    return wrapper in _wrappers(function)


def _wrappers(function: object) -> tuple[Wrapper, ...]:
    return getattr(function, "_shardfeed_wrappers", ())


def is_loader(loader: object) -> TypeGuard[LoaderLike]:
    """Report whether a framework's dataloader is a shardfeed.Loader."""
    return hasattr(type(loader), "_skip_to")


def is_dataloader(loader: object) -> TypeGuard[DataLoaderLike]:
    """Report whether a loader has the iterator of shardfeed.DataLoader."""
    return dataloader_class(loader) is not None


def is_of_our_class(loader: object) -> bool:
    """Report whether a loader is a shardfeed.DataLoader, and not one of PyTorch's class with our iterator."""
    ours = dataloader_class(loader)
    return isinstance(ours, type) and isinstance(loader, ours)


def class_of(loader: DataLoaderLike) -> DataLoaderClass:
    """Return dataloader_class of a loader that is known to have our iterator."""
    ours = dataloader_class(loader)
    assert ours is not None
    return ours


def dataloader_class(loader: object) -> DataLoaderClass | None:
    """Return the class shardfeed.DataLoader if a loader has its iterator, else None.

    Call its methods with the loader as self: under python -m shardfeed, PyTorch's class has our iterator but not our
    methods.
    """
    return getattr(getattr(type(loader), "_get_iterator", None), "_shardfeed", None)
