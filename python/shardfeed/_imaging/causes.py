"""Determine whether user code or a library caused a fallback from Go to Python.

A patch made by user code is intentional, and appears only in the statistics. But nobody expects upgrading or
importing a library to slow down a run. So if the changed code belongs to a library, the reason is a
LibraryObstacle, which triggers a warning.
"""

import functools
import os
import platform
import sys
from pathlib import Path
from types import FunctionType, MethodType, ModuleType
from typing import Any

from .interception import undiverted_code

CHECKED_LIBRARIES = ("PIL", "torchvision", "torch")  # the libraries whose work Go takes over


class LibraryObstacle(str):
    """A message explaining a fallback to Python that was caused by a library rather than by user code.

    versions lists the versions of the suspected libraries and of Python, for the warning.
    """

    versions: str


def blame_libraries(reason: str, *libraries: str) -> LibraryObstacle:
    """Return reason as a LibraryObstacle that lists the versions of the given libraries and of Python."""
    obstacle = LibraryObstacle(reason)
    obstacle.versions = f"{', '.join(map(_with_version, libraries))} on Python {platform.python_version()}"
    return obstacle


def blame_owner(reason: str, value: object) -> str:
    """Return reason as a LibraryObstacle if value comes from a library, or unchanged if it is user code.

    value is the offending function, class, module or object, or None if it is missing. A missing function, or one
    wrapped by a standard library decorator, is also blamed on a library, since a new release may have changed it.
    """
    file = _source_file(value)
    for library in CHECKED_LIBRARIES:
        if any(
            file.startswith(os.path.join(folder, "")) for folder in getattr(sys.modules.get(library), "__path__", ())
        ):
            return blame_libraries(reason, *CHECKED_LIBRARIES)
    if package := package_of(file):
        return blame_libraries(reason, package)
    is_standard = file.startswith((os.path.dirname(os.__file__), "<frozen")) and "unittest" not in file
    return (
        blame_libraries(reason, *CHECKED_LIBRARIES)
        if value is None or (is_standard and hasattr(value, "__wrapped__"))
        else reason
    )


def patched(name: str, value: object) -> str:
    """Return the message "<name> is patched", where value is the object now bound to name.

    The message is a LibraryObstacle if a library is responsible for the patch.
    """
    return blame_owner(f"{name} is patched", value)


def add_prefix(prefix: str, reason: str) -> str:
    """Return prefix + reason, preserving the LibraryObstacle type and its versions."""
    if not isinstance(reason, LibraryObstacle):
        return prefix + reason
    obstacle = LibraryObstacle(prefix + reason)
    obstacle.versions = reason.versions
    return obstacle


@functools.lru_cache(1024)
def package_of(file: str) -> str:
    """Return the name of the installed package that contains a file, or "". The package may be in any directory."""
    for child in Path(file), *Path(file).parents:
        name = child.name.partition(".")[0]
        if child.parent.name in ("site-packages", "dist-packages"):
            return name
        if name.isidentifier() and str(child.parent) in sys.path and any(child.parent.glob(f"{name}-*.dist-info")):
            return name
    return ""


def _with_version(library: str) -> str:
    version = getattr(sys.modules.get(library), "__version__", "")
    return f"{'Pillow' if library == 'PIL' else library} {version}".rstrip()


def _source_file(value: Any) -> str:
    """Return the path of the source file that defines value (or its class), or "" if it is unknown."""
    if type(value) is MethodType:
        value = value.__func__
    elif type(value) is property:
        value = value.fget
    if type(value) is FunctionType:
        return undiverted_code(value).co_filename
    cls = value if isinstance(value, type) else type(value)
    module = value if isinstance(value, ModuleType) else sys.modules.get(cls.__module__)
    return getattr(module, "__file__", None) or ""
