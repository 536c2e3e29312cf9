"""Tell whether the program or a library is behind a change that keeps work in Python.

A patch made by the user's program is intentional, and appears only in the statistics. But nobody expects that an
upgrade, or the import of some library, makes a run slower. So if the changed code is a library's, the reason is a
LibraryObstacle, and gets a warning.
"""

from __future__ import annotations

import functools
import os
import platform
import sys
from pathlib import Path
from types import FunctionType, MethodType, ModuleType
from typing import Any

from .interception import own_code

CHECKED = ("PIL", "torchvision", "torch")  # the libraries whose work Go takes over


class LibraryObstacle(str):
    """A reason against Go. versions names the libraries that may be its cause, and Python."""

    versions: str


def of_libraries(reason: str, *libraries: str) -> LibraryObstacle:
    """Return a reason whose cause is one of some libraries, or the version of Python."""
    obstacle = LibraryObstacle(reason)
    obstacle.versions = f"{', '.join(map(_with_version, libraries))} on Python {platform.python_version()}"
    return obstacle


def of_code(reason: str, value: object) -> str:
    """Return a reason caused by the code of a function, class, module or other object (None if it is missing).

    A new version of a library may have removed a function, or given it a decorator of its own or of the standard
    library.
    """
    file = _file_of(value)
    for library in CHECKED:
        if any(
            file.startswith(os.path.join(folder, "")) for folder in getattr(sys.modules.get(library), "__path__", ())
        ):
            return of_libraries(reason, *CHECKED)
    if package := package_of(file):
        return of_libraries(reason, package)
    is_standard = file.startswith((os.path.dirname(os.__file__), "<frozen")) and "unittest" not in file
    return (
        of_libraries(reason, *CHECKED) if value is None or (is_standard and hasattr(value, "__wrapped__")) else reason
    )


def patched(name: str, value: object) -> str:
    """Say that something in a checked library isn't what its source defines. value is what has its name now."""
    return of_code(f"{name} is patched", value)


def prefixed(prefix: str, reason: str) -> str:
    """Put some text before a reason, which stays a LibraryObstacle if it is one."""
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


def _file_of(value: Any) -> str:
    """Return the file that has the code of a function, module, class or other object, or ""."""
    if type(value) is MethodType:
        value = value.__func__
    elif type(value) is property:
        value = value.fget
    if type(value) is FunctionType:
        return own_code(value).co_filename
    cls = value if isinstance(value, type) else type(value)
    module = value if isinstance(value, ModuleType) else sys.modules.get(cls.__module__)
    return getattr(module, "__file__", None) or ""
