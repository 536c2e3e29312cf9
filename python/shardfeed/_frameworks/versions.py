"""Check that a hook fits the installed version of a framework, and warn if it doesn't."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Mapping

from .._options.warning import warn

_warned: set[str] = set()


def mismatch(package: str, functions: Mapping[str, list[str]]) -> str | None:
    """Describe the first function that is missing or has other required parameters. Return None if all fit.

    functions maps "module:name" or "module:Class.name", within the package, to the names of its first parameters.
    """
    for path, expected in functions.items():
        module, name = path.split(":")
        function = sys.modules.get(f"{package}.{module}")
        for part in name.split("."):
            function = getattr(function, part, None)
        if not callable(function):
            return f"{name} is missing"
        signature = inspect.signature(function)
        if list(signature.parameters)[: len(expected)] != expected or not _accepts(signature, len(expected)):
            return f"{name} has other parameters"
    return None


def _accepts(signature: inspect.Signature, arguments: int) -> bool:
    try:
        signature.bind(*range(arguments))
    except TypeError:
        return False
    return True


def warn_of_version(package: str, reason: str, loss: str) -> None:
    """Warn, once for each package, that our hooks don't fit it."""
    if package in _warned:
        return
    _warned.add(package)
    name = package.partition(".")[0]
    version = getattr(sys.modules.get(name), "__version__", "in this version")
    warn(f"shardfeed doesn't fit {name} {version}: {reason}. {loss}. Upgrade shardfeed, or use an earlier {name}.")
