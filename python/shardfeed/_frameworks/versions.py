"""Check that a patch fits the installed version of a library, and warn if it doesn't."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Iterator, Mapping
from types import CodeType, FunctionType
from typing import NamedTuple

from .._base.oldest import upgrade_advice
from .._base.warning import warn
from .wrapping import Function, Wrapper

_warned: set[tuple[str, str]] = set()


class Patch(NamedTuple):
    """A function of another library that we replace, and what we assume about it."""

    owner: str  # "module" or "module:Class", within the package
    name: str
    parameters: str  # the first ones, with spaces between them. Any others must be optional.
    wrapper: Wrapper | None  # None if the function is only called or overridden, or is replaced elsewhere
    why: str
    needs: Mapping[str, str] = {}  # by owner, the other attributes that the wrapper uses
    in_place: bool = False  # whether programs may hold the function before it is patched: see wrap_in_place
    since: tuple[int, ...] = ()  # older versions of the library don't need the patch


def find(package: str, owner: str) -> object:
    """Return a module or class of a package, or None if it is missing or isn't imported."""
    module, _, cls = owner.partition(":")
    found = sys.modules.get(f"{package}.{module}")
    return getattr(found, cls, None) if cls else found


def mismatch(package: str, patch: Patch) -> str:
    """Describe the first assumption of a patch that doesn't hold, or return ""."""
    function = getattr(find(package, patch.owner), patch.name, None)
    if not callable(function):
        return f"{_title(patch.owner, patch.name)} is missing"
    if not _takes(function, patch.parameters.split()):
        return f"{_title(patch.owner, patch.name)} has an unexpected signature"
    for owner, names in patch.needs.items():
        for name in names.split():
            if not _has(find(package, owner), name):
                return f"{_title(owner, name)} is missing"
    return ""


def _title(owner: str, name: str) -> str:
    return f"{owner.rpartition(':')[2]}.{name}"


def _takes(function: Function, expected: list[str]) -> bool:
    """Report whether a function can be called with just these parameters.

    Another library's wrapper may take them as *args.
    """
    try:
        signature = inspect.signature(function)
        signature.bind(*expected)
    except (TypeError, ValueError):
        return False
    for parameter, name in zip(signature.parameters.values(), expected):
        if parameter.kind is parameter.VAR_POSITIONAL:
            break
        if parameter.name != name:
            return False
    return True


def _has(owner: object, name: str) -> bool:
    """Report whether a module, a class or its instances have an attribute.

    There is no instance yet, so the class's code must tell.
    """
    if owner is not None and hasattr(owner, name):
        return True
    return isinstance(owner, type) and any(name in code.co_names for code in _methods(owner))


def _methods(cls: type) -> Iterator[CodeType]:
    for base in cls.__mro__:
        for member in vars(base).values():
            function = inspect.unwrap(member) if isinstance(member, FunctionType) else None
            if isinstance(function, FunctionType):
                yield function.__code__


def warn_of_version(package: str, reason: str, loss: str, category: type[UserWarning] = UserWarning) -> None:
    """Warn, once for each package and loss, that our patches don't fit it."""
    if (package, loss) in _warned:
        return
    name = package.partition(".")[0]
    version = getattr(sys.modules.get(name), "__version__", "(unknown version)")
    advice = upgrade_advice(name) or f"Upgrade shardfeed, or install a different version of {name}"
    warn(f"shardfeed is not compatible with {name} {version}: {reason}. {loss}. {advice}.", category)
    _warned.add((package, loss))  # a warning that is raised as an error is raised again next time
