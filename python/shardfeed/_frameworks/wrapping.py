"""Wrap framework functions without applying any wrapper twice, and recognize shardfeed's loaders."""

import functools
from collections.abc import Callable
from types import FunctionType
from typing import Any, TypeGuard

from .protocols import DataLoaderClass, DataLoaderLike, LoaderLike


Function = Callable[..., Any]  # a framework function or its replacement

# A Wrapper takes a function and returns its replacement. Wrappers are compared by identity, so define them at module
# level.
Wrapper = Callable[[Function], Function]


def around(function: Function) -> Wrapper:
    """Turn function(original, *args, **kwargs) into a decorator that passes the decorated function as `original`."""
    return lambda original: functools.partial(function, original)


def wrap(owner: object, name: str, wrapper: Wrapper) -> None:
    """Replace the function `name` of the module or class `owner` with wrapper(function).

    Do nothing if the function does not exist or is already wrapped with `wrapper`.
    """
    original = getattr(owner, name, None)
    if original is None or has_wrapper(original, wrapper):
        return
    replacement = wrapper(original)

    def forward(*args: object, **kwargs: object) -> object:  # unlike a partial, a function binds as a method
        return replacement(*args, **kwargs)

    wrapped: Any = functools.wraps(original)(forward)
    wrapped._shardfeed_wrappers = (*_wrappers(original), wrapper)
    setattr(owner, name, wrapped)


def wrap_in_place(owner: object, name: str, wrapper: Wrapper) -> None:
    """Wrap the function owner.<name> by replacing its code object, so that existing references are affected too."""

    def forward(*args: object, _to: Function, **kwargs: object) -> object:
        return _to(*args, **kwargs)

    function: Any = getattr(owner, name, None)
    while getattr(function, "__closure__", None) and hasattr(function, "__wrapped__"):  # another library has wrapped it
        function = function.__wrapped__
    if function is None or has_wrapper(function, wrapper):
        return
    if getattr(function, "__closure__", True):  # a closure's code cannot be replaced with forward's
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
    """Report whether `function` has already been wrapped with `wrapper`."""
    return wrapper in _wrappers(function)


def _wrappers(function: object) -> tuple[Wrapper, ...]:
    return getattr(function, "_shardfeed_wrappers", ())


def is_loader(loader: object) -> TypeGuard[LoaderLike]:
    """Report whether `loader` is a shardfeed.Loader."""
    return hasattr(type(loader), "_skip_to")


def is_dataloader(loader: object) -> TypeGuard[DataLoaderLike]:
    """Report whether `loader` is a DataLoader that uses shardfeed's iterator."""
    return dataloader_class(loader) is not None


def is_shardfeed_instance(loader: object) -> bool:
    """Report whether `loader` is an instance of shardfeed.DataLoader, as opposed to a patched PyTorch DataLoader."""
    loader_class = dataloader_class(loader)
    return isinstance(loader_class, type) and isinstance(loader, loader_class)


def require_dataloader_class(loader: DataLoaderLike) -> DataLoaderClass:
    """Return the class shardfeed.DataLoader, asserting that `loader` uses shardfeed's iterator."""
    loader_class = dataloader_class(loader)
    assert loader_class is not None
    return loader_class


def dataloader_class(loader: object) -> DataLoaderClass | None:
    """Return the class shardfeed.DataLoader if `loader` uses shardfeed's iterator, and None otherwise.

    Call the class's methods with the loader as an explicit self argument. Under python -m shardfeed, PyTorch's
    DataLoader uses shardfeed's iterator but lacks its methods.
    """
    return getattr(getattr(type(loader), "_get_iterator", None), "_shardfeed", None)
